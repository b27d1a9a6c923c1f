"""Unserializable step results, and wait names. Conformance scenarios cover server-side errors."""

from __future__ import annotations

import contextlib
import enum
import functools

import psycopg
import pytest
from conftest import until, working

import jobq
from jobq.testing import run_all

MESSAGE = (
    'step "charge" ran, but its result cannot be stored, so the job is not retried, and retrying it'
    " by hand runs the step again: "
)
CIRCULAR: list[object] = []
CIRCULAR.append(CIRCULAR)
RESULTS = {
    "object": object(),
    "nan": float("nan"),
    "circular": CIRCULAR,
    "deep": functools.reduce(lambda inner, _: [inner], range(100_000), []),
    "surrogate": "\ud800",
}


def plain(kind, job):
    job.step("charge", lambda: RESULTS[kind])


async def wraps(kind, job):
    try:
        await job.step("charge", lambda: RESULTS[kind])
    except Exception as error:
        raise ValueError("payment failed") from error


def catches(kind, job, db):
    with contextlib.suppress(Exception):
        plain(kind, job)


@contextlib.contextmanager
def transaction():
    with psycopg.connect(autocommit=True) as db, db.transaction():
        yield db


def assert_not_retried(jobs):
    assert set(jobs.states()) == {"dead"}
    assert set(jobs.column("attempt")) == {1}
    assert all(MESSAGE in error for error in jobs.column("last_error"))


@pytest.mark.parametrize(("handler", "tx"), [(plain, None), (wraps, None), (catches, transaction)])
def test_a_step_with_an_unserializable_result_is_not_retried(db, queue, jobs, handler, tx):
    pay = jobq.job(queue=queue, tx=tx)(handler)
    pay.enqueue_many(db, list(RESULTS))
    with working(pay, queues={queue: 1}):
        assert_not_retried(jobs)


def test_step_with_an_unserializable_result_is_not_retried_after_shutdown(db, queue, jobs):
    @jobq.job(queue=queue)
    def pay(kind, job):
        catches(kind, job, None)
        worker.stop(0)
        until(lambda: job.reason)
        job.check()

    with working(pay, queues={queue: 1}) as worker:
        pay.enqueue(db, "object")
        assert_not_retried(jobs)


def test_async_step_in_a_sync_handler_raises_type_error(queue):
    async def charge(): ...

    @jobq.job(queue=queue)
    def pay(_, job):
        job.step("charge", charge)

    with pytest.raises(TypeError, match="must be an async def"):
        pay.perform(None)


def test_perform_and_run_all_raise_for_an_unserializable_step_result(db, queue, jobs):
    pay = jobq.job(queue=queue)(plain)
    with pytest.raises(RuntimeError, match=f"{MESSAGE}.*object"):
        pay.perform("object")
    with db.transaction(force_rollback=True):
        pay.enqueue(db, "object")
        with pytest.raises(RuntimeError, match=MESSAGE):
            run_all(db, [pay])
        assert_not_retried(jobs)


def test_a_wait_named_by_a_string_enum_counts_as_reached(db, queue, jobs, caplog):
    stage = enum.Enum("Stage", {"PAID": "paid"}, type=str).PAID
    workflow = jobq.job(queue=queue)(lambda _, job: job.suspend(stage))
    job_id = workflow.enqueue(db, None)
    with working(workflow):
        assert jobs.states() == ["suspended"]
        jobq.signal(db, job_id, stage)
        assert jobs.states() == ["completed"]
    assert "without reaching the wait" not in caplog.text
