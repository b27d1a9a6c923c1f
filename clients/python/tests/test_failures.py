"""Tests for how workflows fail in ways that are specific to threads and asyncio."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import pickle
import threading

import pytest
from conftest import until, working

import jobq
from jobq._job import lifecycle, unwinding
from jobq.testing import run_all


def fail(error):
    raise error


async def hang():
    await asyncio.Event().wait()


def test_step_failed_hides_the_original_error_until_it_leaves_the_handler():
    original = ConnectionError("declined")

    @jobq.job(queue="unused")
    def pay(_, job):
        with pytest.raises(jobq.StepFailed) as caught:
            job.step("charge", lambda: fail(original))
        for error in (caught.value, pickle.loads(pickle.dumps(caught.value))):
            assert (error.step, str(error)) == ("charge", "declined")
            assert error.__cause__ is error.__context__ is None
        raise caught.value

    with pytest.raises(ConnectionError) as raised:
        pay.perform(None)
    assert raised.value is original
    assert original.__context__ is None


def test_wait_in_another_thread_is_held_to_detect_a_second_wait(db, queue, jobs, monkeypatch):
    monkeypatch.setattr(lifecycle, "WAIT_HOLD_TIME", 60)

    @jobq.job(queue=queue)
    def order(_, job):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            first = pool.submit(job.suspend, "paid")
            concurrent.futures.wait([first], timeout=0.3)  # ample time to suspend without the hold
            job.suspend("cancelled")

    order.enqueue(db, None)
    with working(order):
        assert jobs.states() == ["dead"]
    assert "one thing at a time" in jobs.column("last_error")[0]


def test_wait_that_would_deadlock_with_its_step_is_fatal():
    @jobq.job(queue="unused")
    def poll(_, job):
        with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.suppress(Exception):
            job.step("round", lambda: pool.submit(job.suspend, "vote").result())

    with pytest.raises(RuntimeError, match="another thread"):
        poll.perform(None)


def test_cancelled_step_fails_the_attempt_until_it_fails_finally(db, queue, jobs):
    @jobq.job(queue=queue)
    async def order(_, job):
        with contextlib.suppress(TimeoutError):
            try:
                await asyncio.wait_for(job.step("quote", hang), 0.01)
            except jobq.StepFailed as error:
                return str(error)
        return "went on"

    order.enqueue(db, None)
    with pytest.raises(RuntimeError, match='step "quote" was cancelled'):
        run_all(db, [order])
    assert jobs.column("attempt") == [3]
    assert "was cancelled" in jobs.column("result")[0]


def test_cancelled_step_can_be_retried_at_once(db, queue, jobs):
    @jobq.job(queue=queue)
    async def order(_, job):
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(job.step("quote", hang), 0.01)
        return await job.step("quote", lambda: job.attempt)

    order.enqueue(db, None)
    run_all(db, [order])
    assert jobs.column("result") == [1]


@pytest.mark.parametrize("in_step", [False, True])
@pytest.mark.parametrize("gives_up", [False, True])
def test_task_group_reports_its_step_error(db, queue, jobs, in_step, gives_up):
    original, seen = ConnectionError("declined"), []

    def backoff(attempt, error):
        seen.append(error)
        return jobq.Discard() if gives_up else "1 hour"

    @jobq.job(queue=queue, backoff=backoff)
    async def order(_, job):
        async def both():
            async with asyncio.TaskGroup() as group:
                group.create_task(job.step("charge", lambda: fail(original)))
                group.create_task(hang())

        await (job.step("both", both) if in_step else both())

    order.enqueue(db, None)
    with pytest.raises(ConnectionError):
        run_all(db, [order])
    assert seen == [original]
    assert jobs.column("state") == ["dead" if gives_up else "delayed"]


def test_step_that_a_final_failure_cancels_fails_finally_too(db, queue, jobs):
    @jobq.job(queue=queue, backoff=lambda *_: "1 hour")
    async def order(_, job):
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(job.step("hotel", hang))
                group.create_task(job.step("charge", lambda: jobq.Discard("declined")))
        except* jobq.StepFailed as failures:
            failed = [error.step for error in failures.exceptions]
        return await job.step("undo", lambda: failed)

    order.enqueue(db, None)
    run_all(db, [order], ignore_errors=True)
    assert jobs.column("result") == [["charge", "hotel"]]


def test_step_error_that_is_retrieved_late_fails_the_attempt(db, queue, jobs):
    @jobq.job(queue=queue, backoff=lambda *_: "1 hour")
    async def order(_, job):
        charge = asyncio.create_task(job.step("charge", lambda: 1 / 0))
        await asyncio.wait([charge])
        try:
            await job.step("ship", pytest.fail)
        finally:
            charge.exception()

    order.enqueue(db, None)
    with pytest.raises(ZeroDivisionError):
        run_all(db, [order])
    assert 'Hint: Step "charge" is retried' in jobs.column("last_error")[0]


CALLS = {
    "mistake": lambda job: job.step("same", int),
    "final failure": lambda job: job.step("charge", lambda: jobq.Discard("no")),
}


@pytest.mark.parametrize("call", CALLS)
def test_endless_loop_with_except_exception_marks_the_job_dead(db, queue, jobs, call):
    @jobq.job(queue=queue)
    def plain(_, job):
        while True:
            with contextlib.suppress(Exception):
                CALLS[call](job)

    plain.enqueue(db, None)
    with working(plain):
        assert jobs.states() == ["dead"]
    assert jobs.column("attempt") == [1]


def test_async_loop_that_catches_everything_is_logged_and_slowed(db, queue, caplog):
    done = threading.Event()

    @jobq.job(queue=queue)
    async def stubborn(_, job):
        while not done.is_set():
            with contextlib.suppress(BaseException):
                await job.suspend("paid")

    stubborn.enqueue(db, None)
    with working(stubborn):
        try:
            until(lambda: "keeps catching BaseException" in caplog.text)
        finally:
            done.set()


def test_sync_loop_that_catches_everything_is_logged_and_slowed(db, queue, caplog):
    done, rounds = threading.Event(), []

    @jobq.job(queue=queue)
    def stubborn(_, job):
        while not done.is_set():
            rounds.append(None)
            with contextlib.suppress(BaseException):
                job.suspend("paid")

    stubborn.enqueue(db, None)
    with working(stubborn):
        try:
            until(lambda: "keeps catching BaseException" in caplog.text)
        finally:
            done.set()
    assert len(rounds) < unwinding.MAX_REFUSALS + 60
