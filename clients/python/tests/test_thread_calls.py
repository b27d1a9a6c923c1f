"""Work that an async handler leaves in threads, and the default executor that runs it."""

import asyncio
import concurrent.futures
import contextlib
import subprocess
import sys
import threading
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest
from asgiref.sync import sync_to_async
from conftest import until, working
from starlette.concurrency import run_in_threadpool

import jobq
from jobq._worker.event_loop import THREADS_PER_JOB


class Blocker:
    """A blocking function that records its calls."""

    def __init__(self) -> None:
        self.started: list[object] = []
        self.release = threading.Event()

    def block(self, label: object = None) -> None:
        self.started.append(label)
        assert self.release.wait(120)


@pytest.fixture
def blocker() -> Iterator[Blocker]:
    blocker = Blocker()
    yield blocker
    blocker.release.set()


def stuck(worker: jobq.Worker) -> set[str]:
    return {p.split()[2].strip("()") for p in worker.health()["problems"] if p.endswith("is stuck")}


@contextlib.asynccontextmanager
async def transaction() -> Any:
    async with await psycopg.AsyncConnection.connect() as connection:
        yield connection


def test_cancelled_handler_keeps_its_slot_until_its_threads_return(db, queue, jobs, blocker):
    block, own = blocker.block, concurrent.futures.ThreadPoolExecutor(4)
    job = jobq.job(queue=queue)

    @job
    async def to_thread(_):
        await asyncio.to_thread(block)

    @job
    async def own_executor(_):
        await asyncio.get_running_loop().run_in_executor(own, block)

    @job
    async def task_group(_):
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(asyncio.to_thread(block))

    @job
    async def step(_, job):
        await asyncio.gather(job.step("export", lambda: asyncio.to_thread(block)))

    @job
    async def swallows(_):
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.to_thread(block)

    @job
    async def asgiref(_):
        await sync_to_async(block)()

    @job
    async def starlette(_):
        await run_in_threadpool(block)

    @job
    def returns_coroutine(_):
        return asyncio.to_thread(block)

    @job
    def returns_futures(_):
        return [asyncio.sleep(600), own.submit(block)]

    @jobq.job(queue=queue, tx=transaction)
    async def transactional(_, job, tx):
        await asyncio.to_thread(block)

    @jobq.job_many(queue=queue, size=1, wait=0)
    async def bulk(_):
        await asyncio.to_thread(block)

    kinds = [to_thread, own_executor, task_group, step, swallows, asgiref, starlette]
    kinds += [returns_coroutine, returns_futures, transactional, bulk]
    ids = [kind.enqueue(db, None) for kind in kinds]
    with own, working(*kinds, queues={queue: 20}, heartbeat_interval=0.05, stuck_after=0) as worker:
        until(lambda: len(blocker.started) == len(kinds))
        for job_id in ids:
            jobq.cancel(db, job_id)
        until(lambda: stuck(worker) == {kind.name for kind in kinds})
        assert jobs.column("state") == ["active"] * len(kinds)
        blocker.release.set()
        assert jobs.states() == ["completed" if k is swallows else "cancelled" for k in kinds]
        until(lambda: worker.health()["running"] == 0)


def test_retry_waits_for_the_thread_of_a_timed_out_attempt(db, queue, jobs, blocker):
    @jobq.job(queue=queue, timeout="1 s", max_attempts=100)
    async def export(_, job):
        await asyncio.to_thread(blocker.block, job.attempt)

    job_id = export.enqueue(db, None)
    with working(export, stuck_after=100):
        explain = "SELECT string_agg(e::text, '') FROM jobq.explain_job(%s) e"
        until(lambda: "is still running" in db.execute(explain, (job_id,)).fetchone()[0])
        assert len(blocker.started) == 1
        blocker.release.set()
        assert jobs.states() == ["completed"]


def test_each_job_has_its_own_limit_on_threads(db, queue, jobs, blocker):
    @jobq.job(queue=queue)
    async def greedy(_):
        await asyncio.gather(*(asyncio.to_thread(blocker.block) for _ in range(100)))

    @jobq.job(queue=queue)
    async def healthy(_):
        await asyncio.get_running_loop().getaddrinfo("127.0.0.1", None)

    greedy.enqueue(db, None)
    with working(greedy, healthy):
        until(lambda: len(blocker.started) >= THREADS_PER_JOB)
        healthy.enqueue(db, None)
        until(lambda: jobs.column("state") == ["active", "completed"])
        assert len(blocker.started) == THREADS_PER_JOB
        blocker.release.set()
        assert jobs.states() == ["completed"] * 2
    assert len(blocker.started) == 100


def test_lifespan_can_replace_the_default_executor(db, queue, jobs):
    @contextlib.asynccontextmanager
    async def lifespan():
        with concurrent.futures.ThreadPoolExecutor(1, "mine") as executor:
            asyncio.get_running_loop().set_default_executor(executor)
            yield

    @jobq.job(queue=queue)
    async def thread_name(_):
        return await asyncio.to_thread(lambda: threading.current_thread().name)

    thread_name.enqueue(db, None)
    with working(thread_name, lifespan=lifespan):
        assert jobs.states() == ["completed"]
    assert jobs.column("result") == ["mine_0"]


def run_program(source: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", source]
    return subprocess.run(command, capture_output=True, text=True, timeout=100)


def test_exit_waits_only_for_calls_that_were_left_on_purpose(db, queue, jobs):
    db.execute("SELECT jobq.enqueue(%s, name => 'leave')", (queue,))
    db.execute("SELECT jobq.enqueue(%s, name => 'hang', timeout => '1 s')", (queue,))
    ended = run_program(f"""
import asyncio, jobq, threading, time

def outlast_worker():
    threading.main_thread().join()
    print("finished")

@jobq.job(queue="{queue}")
async def leave(_):
    asyncio.get_running_loop().run_in_executor(None, outlast_worker)

@jobq.job(queue="{queue}")
async def hang(_):
    await asyncio.to_thread(time.sleep, 600)

jobq.Worker(jobs=[leave, hang], queues={{"{queue}": 1}}, stuck_after=0, stop_after=600).run()
""")
    assert "Stuck: all slots" in ended.stderr
    assert ended.stdout == "finished\n"
    assert jobs.column("state")[0] == "completed"


def test_command_exits_although_a_handler_hangs_in_its_own_executor(db, queue, jobs):
    db.execute("SELECT jobq.enqueue(%s, name => 'hang')", (queue,))
    ended = run_program(f"""
import asyncio, concurrent.futures, jobq.__main__, jobq._worker.worker, time

jobq.__main__.ABORT_GRACE = jobq._worker.worker.ABORT_GRACE = 0.1

def block():
    worker.stop(0)
    time.sleep(600)

@jobq.job(queue="{queue}")
async def hang(_):
    await asyncio.get_running_loop().run_in_executor(concurrent.futures.ThreadPoolExecutor(), block)

worker = jobq.Worker(jobs=[hang])
jobq.__main__.run_command(worker)
""")
    assert ended.returncode == 0
    assert "did not stop before shutdown" in ended.stderr
    assert jobs.column("state") == ["delayed"]
