"""Times as text, bulk outcomes, and the job log."""

import asyncio

import pydantic
import pytest
from conftest import working

import jobq
from jobq.testing import run_all


@pytest.mark.parametrize(
    "text", ["2040-03-05T09:00", "2040-03-05", "03/05/2040 09:00Z", "tomorrow", "infinity"]
)
def test_a_time_without_an_offset_is_refused(db, queue, text):
    waits = jobq.job(queue=queue)(lambda _, job: job.suspend("timer", run_at=text))
    for call in (
        lambda: waits.enqueue(db, None, run_at=text),
        lambda: waits.enqueue_many(db, [None], run_at=text),
        lambda: jobq.alter_job(db, 1, run_at=text),
        lambda: waits.perform(None),
    ):
        with pytest.raises(ValueError, match=r"run_at must be .* ISO 8601"):
            call()


def test_iso_times_with_an_offset_are_accepted(db, queue, jobs):
    post = jobq.job(queue=queue)(lambda _: None)
    for text in ("2040-03-05t09:00z", "2040-03-05 10:00:00+01", "2040-03-05T03:30:00.000-0530"):
        post.enqueue(db, None, run_at=text)
    assert jobs.column("run_at = '2040-03-05 09:00Z'") == [True] * 3


def test_a_bulk_handler_can_return_what_gather_returns(db, queue, jobs):
    async def invert(n):
        return 1 / n

    @jobq.job_many(queue=queue, size=3, wait=60, max_attempts=1)
    async def invert_all(numbers):
        return await asyncio.gather(*map(invert, numbers), return_exceptions=True)

    invert_all.enqueue_many(db, [1, 0, 2])
    with working(invert_all):
        assert jobs.states() == ["completed", "dead", "completed"]
    assert jobs.column("result") == [1, None, 0.5]


def test_log_lines_and_progress_show_awkward_values_as_text(db, queue, jobs):
    @jobq.job(queue=queue)
    def report(_, job):
        job.log([float("nan"), {1: "a", "1": "b"}, pydantic.SecretStr("abc")])
        job.progress(float("inf"))

    job_id = report.enqueue(db, None)
    run_all(db, [report])
    lines = [line.line for line in jobq.follow("", job_id)]
    assert lines == [["NaN", {"1": "a", "1 (str)": "b"}, "**********"]]
