"""A call that an async handler does not await is fatal, but one that it awaits later is not."""

import asyncio
import contextlib

import psycopg
import pytest
from conftest import working

import jobq

child = jobq.job(queue="children", name="child")(lambda payload: None)

FORGOTTEN = {
    "step": lambda job: job.step("charge", int),
    "suspend": lambda job: job.suspend("paid"),
    "save_checkpoint": lambda job: job.save_checkpoint(1),
    "start": lambda job: job.start("a", child, 1),
    "run": lambda job: job.run("a", child, 1),
    "run_many": lambda job: job.run_many("a", child, [1]),
    "continue_as_new": lambda job: job.continue_as_new(1),
}


@pytest.mark.parametrize("method", FORGOTTEN)
@pytest.mark.parametrize("then", ["step", "gather", "helpers", "nested"])
def test_next_step_does_not_run(method, then):
    shipped = []

    async def forget(job):
        FORGOTTEN[method](job)

    async def ship(job, n):
        await job.step(f"ship {n}", lambda: shipped.append(n))

    @jobq.job(queue="q")
    async def fulfill(_, job):
        await (job.step("outer", lambda: forget(job)) if then == "nested" else forget(job))
        with contextlib.suppress(Exception):
            if then == "helpers":
                await asyncio.gather(ship(job, 1), ship(job, 2))
            step = job.step("ship", lambda: shipped.append(0))
            await (asyncio.gather(step) if then == "gather" else step)

    with pytest.raises(RuntimeError, match=rf"^{method}\(\) was called without await"):
        asyncio.run(fulfill.perform(None))
    assert not shipped


@pytest.mark.parametrize("method", FORGOTTEN)
def test_keeping_the_coroutine_does_not_hide_the_mistake(method):
    shipped = []

    @jobq.job(queue="q")
    async def fulfill(_, job):
        paid = FORGOTTEN[method](job)
        if paid:
            await job.step("ship", lambda: shipped.append(1))

    with pytest.raises(RuntimeError, match=rf"^{method}\(\) was called without await.*that point"):
        asyncio.run(fulfill.perform(None))
    assert not shipped or method in ("step", "start", "save_checkpoint")


def test_job_is_marked_dead_when_its_handler_returns(db, queue, jobs):
    @contextlib.asynccontextmanager
    async def begin():
        async with await psycopg.AsyncConnection.connect() as connection:
            yield connection

    async def refund(result, job):
        job.step("refund", int)
        return result

    async def refund_all(results, jobs):
        return [await refund(*pair) for pair in zip(results, jobs, strict=True)]

    handlers = [
        jobq.job(queue=queue)(refund),
        jobq.job(queue=queue, name="tx", tx=begin)(refund),
        jobq.job(queue=queue, name="decorated")(lambda result, job: refund(result, job)),
        jobq.job_many(queue=queue, size=2, wait=0)(refund_all),
    ]
    for handler in handlers:
        handler.enqueue_many(db, [None, {}])
    with working(*handlers):
        assert jobs.states() == ["dead"] * 8
    assert jobs.column("attempt", "last_error ~ 'without await'") == [1] * 8


async def in_a_loop(calls, job):
    for call in calls:
        await call


async def in_tasks_beside_a_step(calls, job):
    async def nested():
        await asyncio.gather(*(asyncio.wait_for(call, 60) for call in calls))

    task = asyncio.create_task(nested())
    await job.step("other", int)
    await task


async def out_of_order_behind_a_limiter(calls, job):
    turns = [asyncio.Event() for _ in range(len(calls) + 1)]

    async def limited(turn, call):
        await turns[turn].wait()
        await call
        turns[turn + 1].set()

    turns[0].set()
    await asyncio.gather(*(limited(*pair) for pair in enumerate(reversed(calls))))


async def in_reverse(calls, job):
    await in_a_loop(reversed(calls), job)


async def held_back_until_a_later_step(calls, job):
    gate = asyncio.Event()

    async def later(call):
        await gate.wait()
        await call

    task = asyncio.create_task(later(calls.pop()))
    await job.step("ship", int)
    await asyncio.gather(*map(later, calls), job.step("audit", gate.set), task)


async def cancelled(calls, job):
    for call in calls:
        asyncio.create_task(call).cancel()


async def abandoned_after_a_failure(calls, job):
    await asyncio.gather(*calls)
    first, second = job.step("fails", lambda: jobq.Discard("no")), job.step("next", int)
    with contextlib.suppress(jobq.StepFailed):
        await first
    await job.step("undo", int)
    second.close()


async def returned(calls, job):
    return calls


@pytest.mark.parametrize(
    "use",
    [
        *(in_a_loop, in_tasks_beside_a_step, out_of_order_behind_a_limiter),
        *(in_reverse, held_back_until_a_later_step, cancelled, abandoned_after_a_failure, returned),
    ],
)
def test_calls_that_are_awaited_later_are_fine(db, queue, jobs, use):
    @jobq.job(queue=queue)
    async def fan_out(_, job):
        return await use([job.step(f"part {n}", int) for n in range(3)], job)

    fan_out.enqueue(db, None)
    with working(fan_out):
        assert jobs.states() == ["completed"], jobs.column("last_error")
