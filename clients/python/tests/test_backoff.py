"""Backoff functions. The conformance scenarios cover what all libraries have in common."""

from __future__ import annotations

import asyncio
import datetime

import pytest

import jobq
from jobq.testing import run_all


@pytest.mark.parametrize("backoff", ["fixed", 0, asyncio.sleep])
def test_backoff_must_be_a_synchronous_function(backoff):
    with pytest.raises(TypeError, match=r"backoff option of .* must be a synchronous function"):
        jobq.job(queue="q", backoff=backoff)(lambda payload: None)
    with pytest.raises(TypeError, match=r"backoff option of .* must be a synchronous function"):
        jobq.job_many(queue="q", size=2, wait=0, backoff=backoff)(lambda payloads: None)


@pytest.mark.parametrize("in_worker", [True, False])
@pytest.mark.parametrize("delay", [30, "soon", "", datetime.timedelta.max])
def test_an_invalid_delay_is_logged_and_ignored(db, queue, jobs, caplog, delay, in_worker):
    @jobq.job(queue=queue, backoff=lambda attempt, error: delay)
    def flaky(payload, job):
        if job.attempt == 1:
            raise ConnectionError

    flaky.enqueue(db, None)
    run_all("" if in_worker else db, [flaky], ignore_errors=True)
    assert jobs.column("state") == ["completed"]
    assert "will use the queue's backoff" in caplog.text


@pytest.mark.parametrize("delay", [datetime.timedelta(hours=1), jobq.RetryIn("1 hour")])
def test_retry_in_without_a_delay_uses_the_backoff_function(db, queue, jobs, delay):
    @jobq.job(queue=queue, backoff=lambda attempt, error: delay)
    def busy(payload):
        raise jobq.RetryIn(None, "busy")

    busy.enqueue(db, None)
    run_all(db, [busy])
    assert jobs.column("run_at > now() + '50 min'") == [True]
