"""Tests for continue_as_new() that the conformance scenarios cannot express."""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import itertools

import pytest
from conftest import working

import jobq
from jobq.testing import run_all

DAY = datetime.date(2030, 1, 31)


def test_perform_starts_each_round_afresh_with_the_unread_signals():
    @jobq.job(queue="unused")
    def collect(seen, job):
        key = job.step("key", lambda: job.idempotency_key)
        seen.append([job.round, key, job.checkpoint, job.suspend("m")])
        job.save_checkpoint("saved")
        return seen if job.round == 2 else job.continue_as_new(seen, delay="1 day")

    seen = collect.perform([], signals=[("m", "a"), ("m", "b")], checkpoint="given")
    assert seen == [[1, "0", "given", "a"], [2, "0r2", None, "b"]]


@pytest.mark.parametrize("is_async", [False, True])
def test_perform_gives_up_after_1000_rounds(is_async):
    rounds = itertools.count()

    def plain(_, job):
        return job.continue_as_new(next(rounds))

    async def awaits(_, job):
        await plain(_, job)

    endless = jobq.job(queue="unused")(awaits if is_async else plain)
    with pytest.raises(RuntimeError, match="still continuing as new after 1000 rounds"):
        asyncio.run(endless.perform(None))
    assert next(rounds) == 1000


def test_the_next_payload_has_the_declared_type(db, queue, jobs):
    @jobq.job(queue=queue)
    def daily(day: datetime.date, job):
        if job.round == 1:
            job.continue_as_new(day + datetime.timedelta(days=1), delay=datetime.timedelta(days=1))
        return day.month

    @jobq.job(queue=queue)
    def untyped(_, job):
        job.continue_as_new(DAY)

    assert daily.perform(DAY) == 2
    with db.transaction(force_rollback=True):
        daily.enqueue(db, DAY)
        run_all(db, [daily], "2 days")
        assert jobs.column("result") == [2]
    with pytest.raises(TypeError, match="annotate the handler's first parameter"):
        untyped.perform(None)


def test_a_forgotten_await_or_an_ignored_error_does_not_complete_the_job(db, queue, jobs):
    @jobq.job(queue=queue)
    async def careless(mistake, job):
        with contextlib.suppress(TypeError):
            if mistake == "await":
                job.continue_as_new(None).close()  # avoids Python's own warning
            elif mistake == "delay":
                await job.continue_as_new(None, delay=5)
            else:
                await job.continue_as_new(object())

    careless.enqueue_many(db, ["await", "delay", "payload"])
    with working(careless):
        assert jobs.states() == ["dead"] * 3
    words = ["forget an await", "catch its error", "TypeError"]
    for some, error in zip(words, jobs.column("last_error"), strict=True):
        assert some in error.partition("\n")[0]


def test_a_bulk_handler_cannot_continue_as_new():
    @jobq.job_many(queue="unused", size=1, wait=0)
    def many(_, jobs):
        jobs[0].continue_as_new(None)

    with pytest.raises(RuntimeError, match="or continue as new"):
        many.perform(None)
