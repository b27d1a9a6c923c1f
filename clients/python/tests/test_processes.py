"""Handlers in child processes."""

from __future__ import annotations

import asyncio
import ctypes
import os
import pathlib
import signal
import subprocess
import sys
import time

import psycopg
import pytest
import sqlalchemy
from conftest import until, working

import jobq

pytestmark = pytest.mark.filterwarnings("ignore:.* is multi-threaded")


def has_ended(pid):
    """Without a parent, a process can stay a zombie for long."""
    try:
        return ") Z " in pathlib.Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return True


def test_a_handler_in_a_process_has_all_of_its_job(db, queue, jobs):
    @jobq.job(queue=queue)
    def plain(payload, job):
        job.progress(payload)
        new = os.urandom(8).hex()
        stored = job.step("first", lambda: new)
        return [job.suspend("paid"), stored != new, job.headers["h"]]

    @jobq.job(queue=queue)
    async def asynchronous(payload, job):
        if job.attempt == 1:
            raise jobq.RetryIn("0")
        return await job.step("parent", os.getppid) != os.getpid()

    @jobq.job(queue=queue, tx=psycopg.connect)
    def in_transaction(payload, job, tx):
        return tx.execute("SELECT 7").fetchone()[0]

    waits = plain.enqueue(db, 40, headers={"h": 1})
    asynchronous.enqueue(db, 0)
    in_transaction.enqueue(db, 0)
    with working(plain, asynchronous, in_transaction, processes=2):
        until(lambda: "suspended" in jobs.column("state"))
        jobq.signal(db, waits, "paid", 30)
        assert jobs.states() == ["completed"] * 3
    assert jobs.column("result") == [[30, True, 1], True, 7]
    assert jobs.column("progress")[0] == 40


def test_a_crash_and_the_time_limit_end_only_their_own_job(db, queue, jobs, tmp_path):
    @jobq.job(queue=queue)
    async def work(what):
        if what == "crash":
            os.kill(os.getpid(), signal.SIGKILL)
        if what == "polite":
            await asyncio.sleep(600)
        if what == "deaf":
            program = subprocess.Popen(["sleep", "600"])  # noqa: ASYNC220
            (tmp_path / "pids").write_text(f"{os.getpid()} {program.pid}")
            ctypes.PyDLL(None).sleep(600)

    work.enqueue(db, "crash", max_attempts=1)
    work.enqueue_many(db, ["deaf", "polite"], max_attempts=1, timeout="3 s")
    work.enqueue_many(db, ["quick"] * 50)
    with working(work, processes=2) as worker:
        assert jobs.states() == ["dead"] * 3 + ["completed"] * 50
        while not (tmp_path / "pids").exists():  # the limit has come before the process was up
            work.enqueue(db, "deaf", max_attempts=1, timeout="10 s")
            until(jobs.ended)
        until(lambda: worker.health()["running"] == 0)
        until(lambda: all(map(has_ended, (tmp_path / "pids").read_text().split())))
    assert "has ended by signal 9" in jobs.column("last_error")[0]


@pytest.mark.parametrize("processes", [None, 1])
def test_an_exit_in_a_task_of_the_handler_fails_its_job(db, queue, jobs, processes):
    async def leave():
        sys.exit(2)

    @jobq.job(queue=queue, max_attempts=1)
    async def work(payload):
        await asyncio.gather(leave())

    work.enqueue(db, 0)
    with working(work, processes=processes):
        assert jobs.states() == ["dead"]
    assert jobs.column("last_error")[0].startswith("SystemExit: 2")


def test_a_pool_of_psycopg_is_refused_as_tx():
    class Pool:
        __module__ = "psycopg_pool.pool"

        def connection(self): ...

    work = jobq.job(queue="q", tx=Pool().connection)(lambda payload: None)
    with pytest.raises(ValueError, match="does not work in child processes"):
        jobq.Worker(jobs=[work], processes=1)


def test_all_queues_share_the_processes_but_no_connection(db, queue, jobs):
    engine = sqlalchemy.create_engine("postgresql+psycopg://")

    def backend():
        with engine.connect() as connection:
            return connection.exec_driver_sql("SELECT pg_backend_pid()").scalar()

    @jobq.job(queue=queue)
    def work(payload):
        time.sleep(0.01)
        with pytest.raises(psycopg.OperationalError):
            db.execute("SELECT 1")
        return [os.getpid(), backend()]

    own = backend()
    db.execute("SELECT jobq.create_queue(%s)", (queue + "b",))
    for name in (queue + "b", queue):
        work.enqueue_many(db, [0] * 30, queue=name, max_attempts=1)
    with working(work, processes=2, queues={queue: 5, queue + "b": 5}) as worker:
        until(lambda: worker.health()["connected"])  # the lock of db must be free at the fork
        assert jobs.states() == ["completed"] * 30
    pairs = {tuple(pair) for pair in jobs.column("result")}
    assert len(pairs) <= 2
    assert own == backend() not in [pair[1] for pair in pairs]
    engine.dispose()


def test_the_processes_end_with_a_worker_that_is_killed(db, queue, jobs, tmp_path):
    (tmp_path / "hogs.py").write_text(
        f"import ctypes, jobq, os\n\n@jobq.job(queue='{queue}')\ndef hog(payload, job):\n"
        "    job.progress(os.getpid())\n    ctypes.PyDLL(None).sleep(600)\n"
    )
    command = [sys.executable, "-m", "jobq", "hogs", "--processes", "2", "--name", queue]
    with subprocess.Popen(command, cwd=tmp_path) as worker:
        try:
            db.execute("SELECT jobq.enqueue(%s, name => 'hog')", (queue,))
            (child,) = until(lambda: jobs.column("progress", "progress IS NOT NULL"))
        finally:
            worker.kill()
    until(lambda: has_ended(child))
    db.execute("SELECT jobq.drop_queue(%s, force => true)", (queue,))
