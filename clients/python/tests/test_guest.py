"""Tests a worker embedded in a program with its own signals, event loop, forks and pools."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import pathlib
import signal
import subprocess
import sys
import threading

import psycopg_pool
import pytest
import sqlalchemy
from conftest import until, working
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import sessionmaker

import jobq
import jobq.testing
from jobq._worker import signals


def test_worker_stopped_before_starting_does_not_connect():
    urls = []
    worker = jobq.Worker(lambda: urls.append(1), jobs=[jobq.job(queue="q")(lambda payload: None)])
    with pytest.raises(ValueError, match="number of seconds"):
        worker.stop("1 s")
    assert not worker.health()["stopping"]
    worker.stop()
    worker.run()
    worker.stop(0)
    assert not urls


def test_repeatedly_cancelling_serve_does_not_abort_jobs(db, queue, jobs):
    started, resume = asyncio.Event(), asyncio.Event()

    @jobq.job(queue=queue)
    async def slow(payload):
        started.set()
        await resume.wait()

    async def application():
        worker = jobq.Worker(jobs=[slow], stop_after=600)
        serving = asyncio.create_task(worker.serve())
        await started.wait()
        worker.stop()
        for turn in range(10**9):  # cancel repeatedly, as anyio does
            if not serving.cancel():
                break
            if turn == 1000:
                resume.set()
            await asyncio.sleep(0)
        assert serving.cancelled()

    slow.enqueue(db, 1)
    asyncio.run(application())
    assert jobs.column("state") == ["completed"]


def test_job_is_released_if_the_event_loop_exits_before_the_worker(db, queue, jobs):
    started, tasks = asyncio.Event(), []

    @jobq.job(queue=queue, max_attempts=1)
    async def slow(payload):
        started.set()
        await asyncio.sleep(600)

    async def application():
        tasks.append(asyncio.create_task(jobq.Worker(jobs=[slow]).serve()))
        await started.wait()

    slow.enqueue(db, 1)
    asyncio.run(application())
    assert jobs.column("state") == ["ready"]


def test_run_installs_no_signal_handlers_and_stops_gracefully_on_ctrl_c(db, queue, jobs):
    @jobq.job(queue=queue)
    async def interrupt(payload):
        assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
        os.kill(os.getpid(), signal.SIGINT)
        until(lambda: worker.health()["stopping"])
        await asyncio.to_thread(until, lambda: not worker._claimer.claiming)  # shutdown has begun

    interrupt.enqueue(db, 1)
    worker = jobq.Worker(jobs=[interrupt])
    with contextlib.ExitStack() as at_end, pytest.raises(KeyboardInterrupt):
        before = signal.signal(signal.SIGINT, signal.default_int_handler)
        at_end.callback(signal.signal, signal.SIGINT, before)
        worker.run()
    assert jobs.column("state") == ["completed"]


def test_only_a_second_ctrl_c_aborts_running_jobs(monkeypatch):
    graces = []
    interrupts = signals.StopSignalHandler(graces.append)
    for now, name in [(1, "TERM"), (2, "TERM"), (3, "INT"), (3.05, "INT"), (4, "TERM"), (5, "INT")]:
        with monkeypatch.context() as patch:
            patch.setattr(signals.time, "monotonic", lambda now=now: now)
            interrupts.handle(signal.Signals["SIG" + name])
    assert graces == [None] * 5 + [0]


def test_worker_created_before_a_fork_uses_the_new_pid_in_its_name(db, queue, jobs):
    program = f"""
import jobq, os
worker = jobq.Worker(jobs=[jobq.job(queue="{queue}", name="*")(lambda n: os.getpid())], max_jobs=1)
if os.fork():
    os.wait()
worker.run()
"""
    db.execute("SELECT jobq.enqueue_many(%s, '[1, 2]')", (queue,))
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)
    sql = "SELECT worker ~ ('-' || result::text || '-') FROM jobq.job(%s)"
    assert [db.execute(sql, (id,)).fetchone() for id in jobs.column("job_id")] == [(True,)] * 2


@pytest.mark.parametrize(
    ("name", "processes"),
    [
        ("in_thread", None),
        ("in_thread", 1),
        ("in_executor", None),
        ("in_executor", 1),
        ("in_chunk", None),
    ],
)
def test_jobs_reuse_threads_without_sharing_context_variables(db, queue, jobs, name, processes):
    """Runs the worker in a subprocess, because other tests have set up Django in this process."""
    program = f"""
import jobq
from child_jobs import in_executor, in_thread

@jobq.job_many(queue="*", size=1, wait=0)
def in_chunk(payloads):
    return [in_thread.function(payload) for payload in payloads]

jobq.Worker(jobs=[{name}], queues={{"{queue}": 1}}, max_jobs=20, processes={processes}).run()
"""
    db.execute("SELECT jobq.enqueue(%s, name => %s) FROM generate_series(1, 20)", (queue, name))
    here = pathlib.Path(__file__).parent
    subprocess.run([sys.executable, "-c", program], check=True, timeout=120, cwd=here)
    jobs_in_thread, inherited = zip(*jobs.column("result"), strict=True)
    assert max(jobs_in_thread) > 1
    assert inherited == ("",) * 20


def test_handler_threads_exit_when_the_worker_stops(db, queue):
    together = threading.Barrier(3, timeout=60)
    job = jobq.job(queue=queue)(lambda payload: together.wait())
    job.enqueue_many(db, [1, 2, 3])
    before = set(threading.enumerate())
    jobq.Worker(jobs=[job], max_jobs=3).run()
    until(lambda: before.issuperset(threading.enumerate()))


def transactions_of_four_connections():
    pool = psycopg_pool.ConnectionPool(min_size=1, max_size=4, open=False)
    engine = sqlalchemy.create_engine("postgresql+psycopg://", pool_size=4)
    async_engine = create_async_engine("postgresql+asyncpg://", pool_size=4)
    yield from (pool.connection, functools.partial(pool.connection, timeout=1))
    yield psycopg_pool.AsyncConnectionPool(min_size=4, open=False).connection
    yield from (engine.begin, sessionmaker(engine).begin)
    yield from (async_engine.begin, async_sessionmaker(async_engine).begin)


@pytest.mark.parametrize("tx", list(transactions_of_four_connections()))
def test_default_concurrency_splits_the_pool_between_queues(tx):
    def slots(**options):
        worker = jobq.Worker(jobs=jobs, **options)
        return [queue.limit for queue in worker._slots.queues.values()]

    jobs = [jobq.job(queue=name, tx=tx)(lambda payload: None) for name in ("a1", "a2")]
    jobs.append(jobq.job(queue="b")(lambda payload: None))
    assert slots() == [2, 2, 10]
    assert slots(queues={"a1": 3, "a2": None}) == [3, 1]
    assert slots(queues={"a*": None}) == [4]


def test_worker_warns_if_concurrency_exceeds_the_pool_size(db, queue, jobs, caplog):
    together = threading.Barrier(2, timeout=60)
    with psycopg_pool.ConnectionPool(min_size=2) as pool:
        job = jobq.job(queue=queue, tx=pool.connection)(lambda payload: together.wait())
        for queues, warnings in ((None, 0), ({queue: 3}, 1)):
            job.enqueue_many(db, [1, 2])
            with working(job, queues=queues):
                assert set(jobs.states()) == {"completed"}
            assert caplog.text.count("max_size") == warnings
    assert f"3 slots for {queue}, but the handlers' pool has only 2 connections" in caplog.text


def test_closed_pool_stops_the_worker_without_using_an_attempt(db, queue):
    with psycopg_pool.ConnectionPool(min_size=1) as pool:
        job = jobq.job(queue=queue, tx=pool.connection, max_attempts=1)(lambda payload: None)
    job_id = job.enqueue(db, 1)
    with pytest.raises(RuntimeError, match="close it only after the worker has stopped"):
        jobq.Worker(jobs=[job], until_empty=True).run()
    assert jobq.get_job(db, job_id).state in ("ready", "delayed")


def test_closing_the_pool_does_not_fail_a_job_waiting_for_a_connection(db, queue):
    async def handle(payload): ...

    async def main():
        async with psycopg_pool.AsyncConnectionPool(min_size=1, open=False) as pool:
            job = jobq.job(queue=queue, tx=pool.connection, max_attempts=1)(handle)
            job_id, taken = job.enqueue(db, 1), await pool.getconn()
            serving = asyncio.create_task(jobq.Worker(jobs=[job], until_empty=True).serve())
            await asyncio.to_thread(until, lambda: pool.get_stats()["requests_waiting"])
        await taken.close()
        with pytest.raises(RuntimeError, match="is closed"):
            await serving
        assert jobq.get_job(db, job_id).state in ("ready", "delayed")

    asyncio.run(main())


def test_connection_proxy_is_not_mistaken_for_an_async_connection(db, queue):
    class Proxy:
        """Defines special methods that its target lacks, as Werkzeug and wrapt proxies do."""

        def __getattr__(self, name):
            return getattr(db, name)

        def __aenter__(self):
            return db.__aenter__()

        def __call__(self):
            return db()

    class Late:
        """Resolves methods only when they are called, so it appears to have every attribute."""

        def __getattr__(self, name):
            return lambda *args, **options: getattr(db, name)(*args, **options)

    job = jobq.job(queue=queue)(lambda payload: None)
    with pytest.raises(AttributeError):
        job.enqueue(Late(), 1)
    with db.transaction(force_rollback=True):
        job_id = job.enqueue(Proxy(), 1)
        jobq.testing.run_all(Proxy(), [job])
        assert jobq.get_job(db, job_id).state == "completed"
