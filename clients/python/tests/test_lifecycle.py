"""Tests for the parts of a run's lifecycle that the random workflows do not reach."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import threading
import time

import psycopg
import pytest
from conftest import until, working

import jobq


def test_first_run_sees_the_same_values_as_a_replay(db, queue, jobs):
    value = {"long": (1e16, 1.0, -0.0, 1e-7, 10**30), "é": {"b": 1, "a": 2}, "1": "one"}
    seen = []

    @jobq.job(queue=queue)
    def replayed(_, job):
        if job.checkpoint is None:
            job.save_checkpoint(value)
        seen.extend(map(repr, [job.step("load", lambda: value), job.checkpoint]))
        job.suspend("pause", "20 ms")

    replayed.perform(None)
    replayed.enqueue(db, None)
    with working(replayed):
        assert jobs.states() == ["completed"]
    assert len(seen) >= 4
    assert len(set(seen)) == 1


def test_suspension_escapes_a_task_group_and_stops_later_steps(db, queue, jobs):
    calls = []

    @jobq.job(queue=queue)
    async def order(_, job):
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(job.suspend("paid"))
            calls.append("shipped")
        finally:
            with pytest.raises(jobq.Suspended):
                await job.step("refund", lambda: calls.append("refunded"))
            calls.append(job.outcome)

    order.enqueue(db, None)
    with working(order):
        assert jobs.states() == ["suspended"]
    assert calls == ["suspended"]


def test_wait_does_not_hide_the_failure_of_a_parallel_step(db, queue, jobs):
    @jobq.job(queue=queue)
    async def order(_, job):
        await asyncio.gather(job.step("check", lambda: jobq.Discard("no")), job.suspend("paid"))

    order.enqueue(db, None)
    with working(order):
        assert jobs.states() == ["dead"]


@pytest.mark.parametrize("is_async", [False, True])
def test_abort_does_not_interrupt_a_step_that_is_being_saved(db, queue, jobs, is_async):
    running, exited = [], threading.Event()

    def lock_job(job):
        locker.execute("SELECT jobq.step(%s, %s, 'lock', '1')", (job.id, job.token))
        running.append(job)

    def plain(_, job):
        job.step("charge", lambda: lock_job(job))
        job.check()

    async def asynchronous(_, job):
        await job.step("charge", lambda: lock_job(job))

    def watch(job):
        yield
        exited.set()

    charge = jobq.job(queue=queue, around_job=[watch])(asynchronous if is_async else plain)
    charge.enqueue(db, None)
    with psycopg.connect() as locker, working(charge) as worker:
        until(lambda: running)
        worker.stop(0)
        until(lambda: running[0].reason)
        assert not exited.wait(0.7)
        locker.rollback()
    assert jobs.column("state") == ["ready"]
    claim = "SELECT job_id, token, steps FROM jobq.dequeue(%s)"
    job_id, token, steps = db.execute(claim, (queue,)).fetchone()
    db.execute("SELECT jobq.complete(%s, %s)", (job_id, token))
    assert steps == {"charge": None}


def test_abort_cancels_the_steps_that_a_failed_handler_left_running(db, queue, jobs):
    cancelled = threading.Event()

    async def hang():
        try:
            await asyncio.sleep(600)
        finally:
            cancelled.set()

    @jobq.job(queue=queue, timeout="300 ms", max_attempts=1)
    async def order(_, job):
        await asyncio.gather(job.step("hang", hang), job.step("fail", lambda: 1 / 0))

    order.enqueue(db, None)
    with working(order):
        assert jobs.states() == ["dead"]
        assert cancelled.wait(30)


def test_step_that_outlives_an_abort_cannot_write_outside_the_transaction(db, queue, jobs):
    db.execute("CREATE TABLE late_write (n int)")
    started, written = threading.Event(), threading.Event()

    @contextlib.contextmanager
    def transaction():
        with shared.transaction():
            yield shared

    def write_late(job, tx):
        started.set()
        until(lambda: job.reason)
        time.sleep(0.2)
        tx.execute("INSERT INTO late_write VALUES (1)")
        written.set()

    @jobq.job(queue=queue, tx=transaction)
    def order(_, job, tx):
        pool.submit(job.step, "write", lambda: write_late(job, tx))
        until(lambda: job.reason)
        job.check()

    order.enqueue(db, None)
    with (
        psycopg.connect(autocommit=True) as shared,
        concurrent.futures.ThreadPoolExecutor() as pool,
    ):
        with working(order) as worker:
            assert started.wait(30)
            worker.stop(0)
        assert written.wait(30)
    assert db.execute("SELECT * FROM late_write").fetchall() == []


def test_step_that_outlives_a_completed_job_returns_its_result(db, queue, jobs):
    started, completed, steps = threading.Event(), threading.Event(), []

    def slow():
        started.set()
        return completed.wait(30)

    @jobq.job(queue=queue)
    def order(_, job):
        steps.append(pool.submit(job.step, "slow", slow))
        started.wait(30)

    order.enqueue(db, None)
    with concurrent.futures.ThreadPoolExecutor() as pool, working(order):
        assert jobs.states() == ["completed"]
        completed.set()
        assert steps[0].result() is True
