"""Tests returning an outcome instead of raising it. The conformance scenarios cover more cases."""

import asyncio

import pytest
from conftest import working

import jobq


def returns_before(job):
    if job.attempt == 1:
        return jobq.Discard("no tenant")
    yield


def returns_after(job):
    yield
    return jobq.Discard("no tenant")


@pytest.mark.parametrize(
    "middleware", [returns_before, returns_after, lambda job: jobq.Discard("no tenant")]
)
def test_middleware_can_return_an_outcome(db, queue, jobs, middleware):
    @jobq.job(queue=queue, around_job=[middleware])
    def send(payload): ...

    send.enqueue(db, 1)
    with working(send):
        assert jobs.states() == ["dead"]
    assert jobs.column("attempt = 1 AND last_error ~ 'no tenant'") == [True]


@pytest.mark.parametrize("outcome", [jobq.Discard("never"), jobq.Discard])
def test_bulk_handler_can_return_one_outcome_for_all_jobs(db, queue, jobs, outcome):
    @jobq.job_many(queue=queue, size=2, wait=0.1)
    def send(payloads):
        return outcome

    send.enqueue_many(db, [1, 2])
    with working(send):
        assert jobs.states() == ["dead", "dead"]
    assert jobs.column("attempt") == [1, 1]


def test_perform_raises_an_outcome_that_the_handler_returns():
    @jobq.job(queue="unused")
    async def later(payload):
        return jobq.Snooze("1 min")

    with pytest.raises(jobq.Snooze):
        asyncio.run(later.perform(1))
    with pytest.raises(jobq.RetryIn):
        jobq.job(queue="unused")(lambda payload: jobq.RetryIn("1 min")).perform(1)
