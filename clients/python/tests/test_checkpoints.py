"""Checkpoints. The conformance scenarios cover what all libraries share."""

import asyncio
import concurrent.futures
import contextvars
import datetime
import itertools
import operator

import psycopg
import pytest
from conftest import until, working

import jobq
from jobq._job.run import InMemoryWriter


def test_perform_starts_from_a_checkpoint_and_reports_new_ones():
    @jobq.job(queue="unused")
    def export(payload, job):
        job.checkpoint["page"] += 1
        job.save_checkpoint((job.checkpoint["page"], "2030-01-02"))
        with pytest.raises(TypeError, match=r"checkpoint\[0\] has type date.*isoformat"):
            job.save_checkpoint([datetime.date(2030, 1, 2)])
        return job.checkpoint

    saved = []
    result = export.perform(1, checkpoint={"page": 4}, on_checkpoint=saved.append)
    assert saved == [result] == [[5, "2030-01-02"]]


@pytest.mark.parametrize("rejected", [None, 0, 1, 2])
def test_overlapping_saves_keep_the_last_stored_value_in_any_wakeup_order(monkeypatch, rejected):
    responses = []

    def call(*_):
        responses.append(concurrent.futures.Future())
        return responses[-1]

    monkeypatch.setattr(InMemoryWriter, "call", call)

    @jobq.job(queue="unused")
    async def export(order, job):
        responses.clear()
        saves = [asyncio.create_task(job.save_checkpoint(page)) for page in range(3)]
        await asyncio.sleep(0)  # let them all send their values
        for page in order:
            if page == rejected:
                responses[page].set_exception(OSError())
            else:
                responses[page].set_result([])
            await asyncio.gather(saves[page], return_exceptions=True)
        return job.checkpoint

    for order in map(list, itertools.permutations(range(3))):
        assert asyncio.run(export.perform(order)) == (1 if rejected == 2 else 2), order


def test_retry_resumes_from_the_last_successfully_saved_checkpoint(db, queue, jobs):
    @jobq.job(queue=queue)
    async def export(payload, job):
        if job.attempt > 1:
            return job.checkpoint
        await asyncio.gather(*map(job.save_checkpoint, range(1500)))
        with pytest.raises(jobq.ServerError):
            await job.save_checkpoint("x" * 5_000_000)
        raise OSError(f"stopped at {job.checkpoint}")

    export.enqueue(db, 1)
    with working(export):
        assert jobs.states() == ["completed"]
    assert jobs.column("result", "last_error ~ 'stopped at 1499'") == [1499]


def test_a_retried_transaction_sees_the_committed_checkpoint(db, queue, jobs):
    seen = []

    @jobq.job(queue=queue, tx=psycopg.connect)
    def export(payload, job, tx):
        seen.append(job.checkpoint.pop())
        if len(seen) == 1:
            tx.execute("DO 'BEGIN RAISE serialization_failure; END'")

    export.enqueue(db, 1)
    db.execute(
        """SELECT jobq.step(job_id, token, 'jobq.checkpoint', '[1, 2]'),
        jobq.release(job_id, token) FROM jobq.dequeue(%s)""",
        [queue],
    )
    with working(export):
        assert jobs.states() == ["completed"]
    assert seen == [2, 2]


def test_one_approval_does_not_release_two_payments(db, queue, jobs):
    @jobq.job(queue=queue)
    def pay(parts, job):
        for part in range(job.checkpoint or 0, parts):
            job.save_checkpoint(part + 1)
            job.suspend("approved")

    jobq.signal(db, pay.enqueue(db, 1), "approved")
    job_id = pay.enqueue(db, 3)
    with working(pay):
        assert jobs.states() == ["completed", "suspended"]
        jobq.signal(db, job_id, "approved")
        assert jobs.states() == ["completed", "dead"]
    assert 'wait "approved" already finished' in jobq.get_job(db, job_id).last_error


def test_moving_a_loop_into_a_step_cures_a_job_that_is_already_suspended(db, queue, jobs):
    is_deployed = False

    @jobq.job(queue=queue)
    def load(_, job):
        def loop():
            job.save_checkpoint((job.checkpoint or 0) + 1)

        job.step("load", loop) if is_deployed else loop()
        job.suspend("approved")

    job_id = load.enqueue(db, None)
    with working(load):
        assert jobs.states() == ["suspended"]
        is_deployed = True
        jobq.signal(db, job_id, "approved")
        assert jobs.states() == ["completed"]


CHILD_CALLS = {
    "run": lambda job, name, child, n: job.run(name, child, n),
    "run_many": lambda job, name, child, n: job.run_many(name, child, [n]),
    "result": lambda job, name, child, n: job.start(name, child, n).result(),
}


@pytest.mark.parametrize("method", CHILD_CALLS)
@pytest.mark.parametrize("name", ["pay", "pay {}"])
def test_one_child_does_not_stand_in_for_the_next(db, queue, jobs, method, name):
    pay = jobq.job(queue=queue, name="pay")(lambda part: part)

    @jobq.job(queue=queue)
    def pay_all(_, job):
        for part in range(job.checkpoint or 0, 2):
            job.save_checkpoint(part + 1)
            CHILD_CALLS[method](job, name.format(part), pay, part)

    job_id = pay_all.enqueue(db, None)
    with working(pay_all, pay):
        until(lambda: jobq.get_job(db, job_id).ended)
    if name == "pay":
        assert jobs.states() == ["dead", "completed"]
        # If the child is quick, the loop goes on in the same run.
        errors = 'wait "pay" already finished', 'step name "pay" is used twice'
        assert any(error in jobq.get_job(db, job_id).last_error for error in errors)
    else:
        assert jobs.states() == ["completed"] * 3


def test_a_child_may_run_beside_a_loop_that_resumes(db, queue, jobs):
    child = jobq.job(queue=queue, name="child")(lambda n: n)

    @jobq.job(queue=queue)
    def load(_, job):
        started = job.start("child", child, 7)
        for page in range(job.checkpoint or 0, 3):
            job.save_checkpoint(page + 1)
            if page == 0:
                until(lambda: jobs.column("result", "name = 'child'") == [7])
                raise OSError
        return started.result()

    load.enqueue(db, None)
    with working(load, child):
        assert jobs.states() == ["completed"] * 2
    assert jobs.column("result") == [7, 7]


def test_perform_gives_its_checkpoint_to_the_first_step_that_asks():
    @jobq.job(queue="unused")
    def copy(_, job):
        return [job.step(table, lambda: job.checkpoint) for table in ("users", "orders")]

    assert copy.perform(None, checkpoint=7) == [7, None]


def test_middleware_may_read_the_checkpoint_of_a_job_that_uses_them_in_steps(db, queue, jobs):
    seen = []

    def watch(job):
        seen.append(job.checkpoint)
        try:
            yield
        finally:
            seen.append(job.checkpoint)

    @jobq.job(queue=queue, around_job=[watch])
    def copy(_, job):
        def rows():
            job.save_checkpoint((job.checkpoint or 0) + 1)
            if job.checkpoint == 1:
                raise OSError
            return job.checkpoint

        return job.step("rows", rows)

    copy.enqueue(db, None)
    with working(copy):
        assert jobs.states() == ["completed"]
    assert (jobs.column("result"), seen) == ([2], [None] * 4)


def test_a_steps_thread_must_have_its_context():
    def copy(job, run):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            return pool.submit(run, lambda: job.checkpoint).result()

    @jobq.job(queue="unused")
    def export(keeps_context, job):
        def loop():
            return copy(job, contextvars.copy_context().run if keeps_context else operator.call)

        return job.step("users", loop)

    @jobq.job(queue="unused")
    async def export_async(payload, job):
        async def loop():
            await asyncio.get_running_loop().run_in_executor(None, lambda: job.checkpoint)

        await job.step("users", loop)

    assert export.perform(True, checkpoint=4) == 4
    with pytest.raises(Exception, match="copy_context"):
        export.perform(False)
    with pytest.raises(Exception, match="copy_context"):
        asyncio.run(export_async.perform(1))
