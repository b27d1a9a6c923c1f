"""The worker: starts the parts, waits for the end, and stops them in the right order."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import socket
import threading
import time
import types
import uuid
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Literal

from . import _runner, _signals
from ._claims import ClaimOptions, Claims
from ._connection import Url
from ._definition import Definition
from ._handlers import Definitions
from ._health import serve_health
from ._limits import Limits
from ._processes import Processes
from ._report import LAST_WITHIN, Report
from ._results import Results
from ._slots import Slots
from .errors import Stuck

log = logging.getLogger("jobq")

CONCURRENCY = 10
STOP_GRACE = 3.0  # seconds that an aborted handler has


def find_jobs(sources: Iterable[types.ModuleType | Definition[Any]]) -> Definitions:
    """The jobs that modules define or import."""
    found: dict[tuple[str, str], Definition[Any]] = {}
    for source in sources:
        values = vars(source).values() if isinstance(source, types.ModuleType) else [source]
        for value in values:
            if not isinstance(value, Definition):
                continue
            if found.setdefault((value.queue, value.name), value) is not value:
                raise ValueError(f"there are two jobs named {value.name}; rename one of them")
    if not found:
        raise ValueError("there is no job to run: pass functions with @jobq.job, or their modules")
    return found


async def _until(done: Callable[[], bool], limit: float) -> None:
    """Polls, because it waits for threads, and only at the end."""
    while not done() and time.monotonic() < limit:  # noqa: ASYNC110
        await asyncio.sleep(0.005)


def _limit_exit() -> None:
    """At its exit, Python waits for the threads of executors, in which a stuck handler may hang."""
    exiting = threading.Event()

    def end_process() -> None:
        exiting.wait()
        time.sleep(STOP_GRACE)
        os._exit(1)

    threading.Thread(target=end_process, daemon=True).start()
    # The functions of atexit are called only after that wait.
    threading._register_atexit(exiting.set)  # type: ignore[attr-defined]


class Worker:
    """Runs the jobs of some queues until it is stopped.

    `url` is a connection URL or string of PostgreSQL; empty: the PG variables of the environment.
    It can be a function that returns one, which is called before each attempt to connect.
    `jobs` are the modules with the jobs, or the jobs themselves. `queues` says how many jobs of
    each queue run at a time; the default is ten of each queue that the jobs name. A name that
    ends with * stands for all queues that begin like it, also for those that are created later.

    The worker ends by itself, once its jobs have ended: with `until_empty` when no job is ready,
    with `max_jobs` when it has taken so many, and with `max_memory` when the process uses more
    bytes than that.

    A handler that still runs `stuck_after` seconds after its abort is stuck. If all slots of a
    queue are stuck, the worker stops, and `run` raises `jobq.Stuck`.

    The view `jobq.workers` shows `version`, that of the application. The default is the value of
    the environment variable JOBQ_APP_VERSION.

    If jobs are quick, up to `prefetch` of each queue are claimed before a slot is free. With
    `poll`, the worker asks for jobs once a second instead of waiting for them.

    With `groups`, it takes only the jobs of groups above the `isolate_above` of their queue, or
    only the others. With `session_liveness`, other workers get its groups as soon as its connection
    ends. Behind a pooler or a router, that is an error.

    With `processes`, handlers run in so many child processes, one job at a time in each. A process
    is killed if its handler ignores an abort for 2 seconds, and replaced above `max_memory`.
    """

    def __init__(
        self,
        url: Url = "",
        *,
        jobs: Iterable[types.ModuleType | Definition[Any]],
        queues: Mapping[str, int] | None = None,
        name: str | None = None,
        version: str | None = None,
        health: int | None = None,
        stop_after: float = 25,
        stuck_after: float = 10,
        prefetch: int = 1000,
        processes: int | None = None,
        poll: bool = False,
        groups: Literal["big", "small"] | None = None,
        session_liveness: bool = False,
        until_empty: bool = False,
        max_jobs: int | None = None,
        max_memory: int | None = None,
    ) -> None:
        found = find_jobs(jobs)
        if prefetch < 0 or (processes is not None and processes < 1):
            raise ValueError("prefetch must be 0 or more, and processes 1 or more")
        if groups not in (None, "big", "small"):
            raise ValueError(f'groups is "big" or "small", not {groups!r}')
        queues = queues or {
            definition.queue: processes or CONCURRENCY for definition in found.values()
        }
        if not all(isinstance(limit, int) and limit >= 1 for limit in queues.values()):
            raise ValueError("each queue needs a concurrency of 1 or more, as an int")
        if not all(isinstance(s, int | float) and s >= 0 for s in (stop_after, stuck_after)):
            raise ValueError("stop_after and stuck_after are numbers of seconds, 0 or more")
        self.name = name or f"{socket.gethostname()}-{os.getpid()}-{uuid.uuid4().hex[:4]}"
        self._health_port = health
        self._stop_after = stop_after
        self._results = Results(url)
        self._slots = Slots(dict(queues), self._results, 0 if processes else prefetch)
        self._processes = Processes(found, max_memory, self._finish) if processes else None
        if self._processes is not None:
            found = self._processes.stand_ins
            self._slots.limit, self._slots.in_thread = processes, self._processes.run
        self._results.on_end = self._slots.forget
        self._results.on_cool_down = self._slots.cooled
        for one in found.values():
            if one.many is not None and one.queue in self._slots.queues:
                self._slots.queues[one.queue].chunk_size = one.many.size
        limits = Limits(until_empty, max_jobs, max_memory)
        self._claims = Claims(
            url,
            self.name,
            Report(self.name, "Python", version),
            found,
            self._slots,
            self._results,
            ClaimOptions(poll, groups, session_liveness),
            stuck_after,
            limits,
            self._finish,
        )
        self._loop: asyncio.AbstractEventLoop | None = None
        self._stopped = asyncio.Event()
        self._stops = 0
        self._hurried = float("inf")  # when the second stop has come
        self._error: Exception | None = None

    def run(self) -> None:
        """Runs until SIGTERM, SIGINT or `stop()`."""
        # Not asyncio.run: it would wait for handlers that ignore the end.
        with contextlib.closing(asyncio.new_event_loop()) as loop, _signals.taken(loop, self.stop):
            serving = loop.create_task(self.serve())
            serving.add_done_callback(lambda _: loop.stop())
            _runner.run_forever(loop)
            serving.result()
            loop.run_until_complete(loop.shutdown_asyncgens())

    def stop(self) -> None:
        """Lets the worker end: from any thread, or from a signal handler.

        It claims no more jobs, and gives the running ones `stop_after` seconds. After that, or at
        a second call, it aborts them. The server gives these to another worker.
        """
        # A signal can come at any moment, also while this thread has a lock. So the event loop does
        # the rest.
        self._stops += 1
        if self._stops == 2:
            self._hurried = time.monotonic()
        self._slots.stopping = True
        if self._loop is not None:
            with contextlib.suppress(RuntimeError):  # it has ended already
                self._loop.call_soon_threadsafe(self._stopped.set)

    async def serve(self) -> None:
        """Runs in an event loop that the application already has."""
        if self._processes is None:
            await self._serve()
            return
        self._processes.start()
        with contextlib.closing(self._processes):
            await self._serve()

    async def _serve(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._slots.open(self._loop)
        health = await serve_health(self._health_port, self.health)
        self._results.start()
        self._claims.start()
        log.info("worker %s has started", self.name, extra={"worker": self.name})
        try:
            if not self._stops:
                await self._stopped.wait()
        except asyncio.CancelledError:
            self.stop()
        await self._end()
        if health is not None:
            health.close()
        log.info("worker %s has ended", self.name, extra={"worker": self.name})
        if isinstance(self._error, Stuck):
            _limit_exit()
        if self._error is not None:
            raise self._error

    async def _end(self) -> None:
        limit = time.monotonic() + self._stop_after

        def overdue() -> bool:
            """Whether the server has had its time to answer."""
            return time.monotonic() >= min(limit, self._hurried) + STOP_GRACE

        def only_stuck() -> bool:
            busy = sum(q.running for q in self._slots.queues.values())
            return busy <= len(set(self._slots.running()) & set(self._slots.stuck))

        self._slots.release_waiting()
        while self._claims.claiming and not overdue():  # its jobs are released, too
            self._claims.interrupt()
            await _until(lambda: not self._claims.claiming, time.monotonic() + 1)
        await _until(lambda: only_stuck() or self._stops > 1, limit)
        for run in self._slots.running():
            self._slots.abort(run, "stop")
        await _until(only_stuck, time.monotonic() + STOP_GRACE)
        running = [run for run in self._slots.running() if not run.gone]
        for run in running:
            run.log(logging.ERROR, "does not stop; it runs again in %.0f s", run.lease)
        # Results are worth waiting for: without them, the jobs run again.
        self._results.close(running)
        await _until(lambda: not self._results.is_alive(), time.monotonic() + (3 if running else 1))
        await _until(lambda: not self._results.is_alive() or overdue(), limit)
        self._results.abandon()
        self._claims.end()
        self._slots.end_threads()
        await _until(lambda: not self._claims.is_alive(), time.monotonic() + LAST_WITHIN)

    def _finish(self, error: Exception | None) -> None:
        if error is not None:
            log.error("the worker stops: %s", error, extra={"worker": self.name})
        self._error = error
        self.stop()

    def health(self) -> dict[str, Any]:
        """Whether the worker can work, and what keeps it from that: `healthy` and `problems`."""
        claim = self._claims.last_claim
        causes = [self._error, self._claims.connection.problem, self._results.connection.problem]
        fatal = [str(cause) for cause in causes if cause]
        if not fatal and not self._claims.checked:
            fatal.append("the worker has not connected yet")
        refused = [problem for q in self._slots.queues.values() if (problem := q.problem)]
        return {
            "healthy": not fatal and len(refused) < len(self._slots.queues),
            "problems": fatal + refused + [f"{run!r} is stuck" for run in self._slots.stuck],
            "worker": self.name,
            "connected": self._claims.connection.connected,
            "stopping": self._stops > 0,
            "running": sum(q.running for q in self._slots.queues.values()),
            "last_claim_seconds": None if claim is None else round(time.monotonic() - claim, 3),
            "lost": self._results.lost,
            "unknown": sorted(self._claims.unknown.copy()),
        }
