"""Tests for a step's max_attempts that the conformance scenarios cannot express."""

from __future__ import annotations

import asyncio
import contextlib
import pickle

import psycopg
import pytest
from conftest import working

import jobq


@pytest.mark.parametrize("limit", [0, 2**31, 1.5, "1", True])
def test_max_attempts_must_be_a_positive_integer(limit):
    @jobq.job(queue="unused")
    def publish(_, job):
        job.step("post", int, max_attempts=limit)

    with pytest.raises((TypeError, ValueError), match="max_attempts must be a positive"):
        publish.perform(None)


@pytest.mark.parametrize("retries_at_once", [False, True])
def test_a_step_cancelled_before_it_starts_keeps_its_attempt(db, queue, jobs, retries_at_once):
    starts = []

    def post():
        starts.append(None)
        raise ConnectionError("down")

    @jobq.job(queue=queue)
    async def publish(_, job):
        if job.attempt == 1:
            # The lock keeps the server from responding before the timeout.
            with contextlib.suppress(TimeoutError if retries_at_once else ()), db.transaction():
                db.execute("SELECT FROM jobq_internal.job WHERE id = %s FOR UPDATE", [job.id])
                await asyncio.wait_for(job.step("post", post, max_attempts=1), 0.05)
        await job.step("post", post, max_attempts=1)

    publish.enqueue(db, None)
    with working(publish), psycopg.connect(autocommit=True) as jobs.db:
        assert jobs.states() == ["dead"]
        assert "down" in jobs.column("last_error")[0]
        assert jobs.column("attempt") == [1 if retries_at_once else 2]
    assert len(starts) == 1


def test_a_step_cancelled_during_its_last_start_is_interrupted():
    @jobq.job(queue="unused")
    async def publish(_, job):
        with pytest.raises(jobq.StepFailed) as caught:
            await asyncio.wait_for(job.step("post", asyncio.Event().wait, max_attempts=1), 0.01)
        return pickle.loads(pickle.dumps(caught.value)).interrupted

    assert asyncio.run(publish.perform(None)) is True


@pytest.mark.parametrize("is_async", [False, True])
def test_a_stopping_worker_hands_over_a_whole_chunk(db, queue, jobs, is_async):
    posted = []

    def post(n):
        posted.append(n)
        if len(posted) == 1:
            worker.stop()

    def posts(payloads, jobs):
        for n, job in zip(payloads, jobs, strict=True):
            yield job.step("post", lambda n=n: post(n), max_attempts=1)

    async def in_loop(payloads, jobs):
        return [await call for call in posts(payloads, jobs)]

    handler = in_loop if is_async else lambda payloads, jobs: list(posts(payloads, jobs))
    publish = jobq.job_many(queue=queue, size=3, wait=60)(handler)
    publish.enqueue_many(db, [0, 1, 2], max_attempts=1)
    (worker := jobq.Worker(jobs=[publish])).run()
    assert (posted, jobs.column("state")) == ([0], ["ready"] * 3)
    with working(publish):
        assert jobs.states() == ["completed"] * 3
    assert sorted(posted) == [0, 1, 2]
