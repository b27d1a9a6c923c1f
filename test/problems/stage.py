"""A temporary server whose queue "q" keeps real workers busy, and the jobs that they run."""

import asyncio
import contextlib
import os
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Literal

import jobq
import psycopg
from psycopg.rows import namedtuple_row

SCALE = int(os.environ.get("JOBQ_TIMEOUT_SCALE", "1"))
TIMEOUT = 60 * SCALE

Behavior = Literal["fail", "succeed", "snooze", "suspend", "hang"]


def wait_for(probe: Callable[[], object], failure: Callable[[], str], limit: int = TIMEOUT) -> None:
    """Call probe until it returns a true value. After `limit` seconds, fail with a message."""
    deadline = time.monotonic() + limit
    while not probe():
        assert time.monotonic() < deadline, failure()
        time.sleep(0.1)


class Stage:
    """One scenario's server and workers. As a context manager, it removes them on exit."""

    def __init__(self) -> None:
        self.path = Path(tempfile.mkdtemp(dir=os.environ["JOBQ_TMP"], prefix="s"))
        self.data = self.path / "data"
        self.database = "postgres"
        self.behavior: Behavior = "fail"  # of the jobs named "flaky" and "bill"
        self.is_producing = True  # whether "work" and "thumb" jobs enqueue their successors
        self.jobs_started = 0  # with those names
        self.workers: dict[str, tuple[jobq.Worker, threading.Thread]] = {}
        self.open_session: psycopg.Connection | None = None
        self._sessions: dict[tuple[int, str], psycopg.Connection] = {}

    def __enter__(self) -> "Stage":
        subprocess.run(["chown", os.environ["JOBQ_OS_USER"], self.path], check=True)
        subprocess.run(["cp", "-a", os.environ["TEMPLATE_DATA"], self.data], check=True)
        self.configure({"unix_socket_directories": self.path, "port": 5663})
        return self

    def __exit__(self, *error: object) -> None:
        if self.open_session:
            self.open_session.close()
        for name in list(self.workers):
            self.stop_worker(name)
        self.stop_server("immediate")
        shutil.rmtree(self.path)

    def _shell(self, *command: object) -> None:
        """Call one of the functions that run.sh exports."""
        subprocess.run(["bash", "-c", '"$@"', "bash", *map(str, command)], check=True)

    def configure(self, settings: dict[str, object]) -> None:
        self._shell("jobq_configure", self.data, *(f"{k}={v}" for k, v in settings.items()))

    def start_server(self) -> None:
        self._shell("jobq_launch", self.data, self.path / "server.log")

    def stop_server(self, mode: str = "fast") -> None:
        if (self.data / "postmaster.pid").exists():
            pg_ctl = Path(os.environ["JOBQ_BIN"], "pg_ctl")
            self._shell("as_pg", pg_ctl, "-s", "-D", self.data, "-m", mode, "stop")
        self.close_sessions()

    def url(self, database: str | None = None) -> str:
        return f"host={self.path} port=5663 user=postgres dbname={database or self.database}"

    def connect(self, database: str | None = None) -> psycopg.Connection:
        return psycopg.connect(
            self.url(database),
            options=f"-c statement_timeout={TIMEOUT}s -c default_transaction_read_only=off",
            autocommit=True,
            row_factory=namedtuple_row,
        )

    def close_sessions(self) -> None:
        while self._sessions:
            self._sessions.popitem()[1].close()

    def sql(self, statement: str, *parameters: object, database: str | None = None) -> list[Any]:
        """Run SQL in this thread's session, and return the first statement's rows."""
        key = threading.get_ident(), database or self.database
        session = self._sessions.get(key)
        if session is None or session.closed:
            session = self._sessions[key] = self.connect(database)
        cursor = session.execute(statement, parameters or None)
        return cursor.fetchall() if cursor.description else []

    def start_worker(self, name: str = "old", slots: int = 2, thumbs: bool = False) -> None:
        """Start a worker, which has a handler for jobs named "thumb" only if `thumbs` is true."""
        jobs = [job for job in self._define_jobs() if thumbs or job.name != "thumb"]
        worker = jobq.Worker(self.url(), jobs=jobs, queues={"q": slots}, name=name, prefetch=0)
        thread = threading.Thread(target=worker.run, daemon=True)
        self.workers[name] = worker, thread
        thread.start()

    def stop_worker(self, name: str = "old") -> None:
        worker, thread = self.workers.pop(name)
        worker.stop(0)
        thread.join(TIMEOUT)

    def _define_jobs(self) -> list[jobq.Definition[Any]]:
        def renew(seconds: float, job: jobq.Job) -> None:
            """Enqueue a successor, so that the backlog has a constant length on any machine."""
            self.jobs_started += 1
            with contextlib.suppress(psycopg.OperationalError):  # the server is restarting
                self.sql(
                    "SELECT jobq.enqueue('q', to_jsonb(%s), %s, group_key => %s) WHERE %s",
                    *(seconds, job.name, job.group_key, self.is_producing),
                )
            time.sleep(seconds)

        async def flaky(_: object, job: jobq.Job) -> None:
            await asyncio.sleep(0.4)
            match self.behavior:
                case "fail":
                    raise RuntimeError("out of stock")
                case "snooze":
                    raise jobq.Snooze("1 hour")
                case "suspend":
                    await job.suspend("restocked")
                case "hang":
                    await hang(None)

        async def hang(_: object) -> None:
            await asyncio.Event().wait()

        async def broken(_: object) -> None:
            if self.behavior == "fail":
                raise RuntimeError("bad address")

        @contextlib.contextmanager
        def transaction() -> Iterator[psycopg.Connection]:
            if self.behavior == "fail":
                raise RuntimeError("no such tenant")
            with psycopg.connect(self.url()) as db:
                yield db

        return [
            jobq.job(queue="q", name="work")(renew),
            jobq.job(queue="q", name="thumb")(renew),
            jobq.job(queue="q")(flaky),
            jobq.job(queue="q")(hang),
            jobq.job(queue="q")(broken),
            jobq.job(queue="q", name="quick")(lambda _: None),
            jobq.job(queue="q", name="bill", tx=transaction)(lambda _, job, db: None),
        ]
