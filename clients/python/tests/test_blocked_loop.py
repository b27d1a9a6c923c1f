"""A job pays nothing for the time in which another handler blocks the event loop."""

import asyncio
import contextlib
import threading

import psycopg
import pytest
from conftest import until, working

import jobq


@pytest.mark.parametrize("kind", ["async", "bulk", "group", "transactional"])
def test_job_is_released_before_it_times_out_without_starting(db, queue, jobs, caplog, kind):
    blocking, unblock, started = threading.Event(), threading.Event(), []

    @jobq.job(queue=f"{queue}-scans")
    async def scan(_):
        blocking.set()
        unblock.wait(60)

    @contextlib.asynccontextmanager
    async def begin():
        if not blocking.is_set():  # the job's task is running, but its handler is not
            scan.enqueue(db, None)
            await asyncio.to_thread(blocking.wait, 60)
        async with await psycopg.AsyncConnection.connect() as connection:
            yield connection

    async def send(payload):
        started.append(payload)

    options = {"queue": queue, "name": "mail", "timeout": "3 s", "max_attempts": 1}
    if kind == "bulk":
        mail = jobq.job_many(size=5, wait=0.01, **options)(lambda chunk: started.extend(chunk))
    else:
        mail = jobq.job(tx=begin if kind == "transactional" else None, **options)(send)
    payloads = [0] if kind == "transactional" else [0, 1, 2]
    with working(scan, mail):
        try:
            if kind != "transactional":
                scan.enqueue(db, None)
                assert blocking.wait(60)
            mail.enqueue_many(db, payloads, group_key="g" if kind != "async" else None)
            until(
                lambda: "blocking the event loop" in caplog.text or "dead" in jobs.column("state")
            )
        finally:
            unblock.set()
        assert jobs.states() == ["completed"] * len(payloads)
    assert (sorted(started), jobs.column("attempt")) == (payloads, [1] * len(payloads))
