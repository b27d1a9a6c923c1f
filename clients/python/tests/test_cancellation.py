"""How a save that reports a cancellation interrupts an async handler. See also the scenarios."""

import asyncio

import psycopg
import pytest
from conftest import working

import jobq
from jobq.testing import run_all


def cancel(job):
    with psycopg.connect() as db:
        return jobq.cancel(db, job.id)


@pytest.mark.parametrize(
    "go_on",
    [
        lambda job: asyncio.Event().wait(),
        lambda job: job.step("publish", pytest.fail),
        lambda job: job.save_checkpoint(1),
    ],
    ids=["await", "step", "checkpoint"],
)
def test_the_handler_is_interrupted_exactly_once(db, queue, jobs, go_on):
    seen = []

    @jobq.job(queue=queue)
    async def post(_, job):
        seen.append(await job.step("load", lambda: cancel(job)))
        seen.append(job.reason)
        try:
            await go_on(job)
        finally:
            await asyncio.to_thread(int)
            seen.append("cleaned up")

    post.enqueue(db, None)
    with working(post):
        assert jobs.states() == ["cancelled"]
    assert seen == ["active", "cancelled", "cleaned up"]


def test_run_all_notices_a_cancellation(db, queue, jobs):
    @jobq.job(queue=queue)
    def post(_, job):
        job.step("load", lambda: jobq.cancel(db, job.id))
        job.step("publish", pytest.fail)

    post.enqueue(db, None)
    run_all(db, [post])
    assert jobs.states() == ["cancelled"]
