"""The worker's lifespan, in its own process and in child processes."""

import asyncio
import contextlib
import subprocess
import sys

import pytest

import jobq
from jobq._worker import lifespan as lifespans

APP = """
import asyncio, contextlib, os, fastapi, jobq

@contextlib.asynccontextmanager
async def lifespan(app):
    assert not os.getenv("BROKEN"), "no cache server"
    app.state.loop = asyncio.get_running_loop()
    async with asyncio.TaskGroup():
        print("start", os.getpid(), flush=True)
        yield {{"ignored": True}}
        await asyncio.sleep(0)
        print("stop", os.getpid(), flush=True)

app = fastapi.FastAPI(lifespan=lifespan)
app.include_router(fastapi.APIRouter())

@jobq.job(queue="{queue}")
async def work():
    assert app.state.loop is asyncio.get_running_loop()
    print("work", os.getpid(), flush=True)
"""

idle = jobq.job(queue="unused")(lambda: None)


def run_command(folder, queue, *options):
    (folder / "app.py").write_text(APP.format(queue=queue))
    command = [sys.executable, "-m", "jobq", "app", "--max-jobs", "1", *options]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=120)


@pytest.mark.parametrize("name", ["app:lifespan", "app:app"])
@pytest.mark.parametrize("options", [[], ["--processes", "1"]])
def test_a_fastapi_lifespan_surrounds_the_handlers(db, queue, tmp_path, name, options):
    db.execute("SELECT jobq.enqueue(%s, name => 'work')", [queue])
    worker = run_command(tmp_path, queue, "--lifespan", name, *options)
    assert worker.returncode == 0, worker.stderr
    words = worker.stdout.split()
    assert words[::2] == ["start", "work", "stop"]
    assert len(set(words[1::2])) == 1


@pytest.mark.parametrize("options", [[], ["--processes", "1"]])
def test_a_failed_startup_claims_no_job(db, queue, jobs, tmp_path, monkeypatch, options):
    db.execute("SELECT jobq.enqueue(%s, name => 'work')", [queue])
    monkeypatch.setenv("BROKEN", "1")
    worker = run_command(tmp_path, queue, "--lifespan", "app:lifespan", *options)
    assert worker.returncode == 1
    assert "no cache server" in worker.stderr.splitlines()[-1]
    assert jobs.column("attempt") == [0]


def test_the_command_explains_a_wrong_name(tmp_path):
    worker = run_command(tmp_path, "unused", "--lifespan", "app:startup")
    assert 'module "app" does not define "startup"' in worker.stderr


def test_cleanup_follows_the_running_jobs_even_if_the_worker_is_cancelled(db, queue):
    events, started = [], asyncio.Event()

    @contextlib.contextmanager
    def lifespan(unused_app):
        yield
        events.append("cleanup")

    @jobq.job(queue=queue)
    async def work():
        started.set()
        while not worker.health()["stopping"]:  # noqa: ASYNC110
            await asyncio.sleep(0.005)
        events.append("job")

    async def main():
        serving = asyncio.create_task(worker.serve())
        await started.wait()
        serving.cancel()
        with pytest.raises(asyncio.CancelledError):
            await serving

    work.enqueue(db)
    worker = jobq.Worker(jobs=[work], lifespan=lifespan)
    asyncio.run(main())
    assert events == ["job", "cleanup"]


def test_stop_cancels_a_startup_that_hangs():
    errors = []

    async def lifespan():
        worker.stop()
        try:
            await asyncio.wait_for(asyncio.Event().wait(), 60)
        except BaseException as error:
            errors.append(type(error))
            raise
        yield

    worker = jobq.Worker(jobs=[idle], lifespan=lifespan)
    asyncio.run(asyncio.wait_for(worker.serve(), 90))
    assert errors == [asyncio.CancelledError]


def test_a_cleanup_that_hangs_is_an_error(queue, monkeypatch):
    async def lifespan():
        yield
        await asyncio.Event().wait()

    monkeypatch.setattr(lifespans, "CLEANUP_TIMEOUT", 0)
    worker = jobq.Worker(jobs=[idle], queues={queue: 1}, lifespan=lifespan, until_empty=True)
    with pytest.raises(TimeoutError, match="cleanup did not finish"):
        worker.run()


def test_a_failed_background_task_stops_the_worker(queue):
    async def fail():
        raise ConnectionError

    async def lifespan():
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(fail())
            yield

    with pytest.RaisesGroup(ConnectionError):
        jobq.Worker(jobs=[idle], queues={queue: 1}, lifespan=lifespan).run()


def test_mistakes_are_explained():
    async def hook(ctx): ...

    @contextlib.asynccontextmanager
    async def uses_app(app):
        app.state.ready = True
        yield

    for lifespan, message in [
        (hook, "add a yield"),
        (uses_app(None), "without calling it"),
        ("app:lifespan", "not str"),
        (lambda: None, "must return a context manager"),
        (uses_app, "pass the application itself"),
    ]:
        with pytest.raises(TypeError, match=message):
            jobq.Worker(jobs=[idle], lifespan=lifespan).run()
    with pytest.raises(ValueError, match="cannot import the lifespan"):
        jobq.Worker(jobs=[sys.modules[__name__]], lifespan=uses_app, processes=1)
