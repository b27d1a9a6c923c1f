"""The worker: starts the parts, waits for the end, and stops them in the right order."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import logging
import math
import os
import signal
import socket
import sys
import threading
import time
import types
import uuid
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any, Literal

from .._db.connection import Url
from .._producer.definition import Definition
from .._producer.handlers import Definitions
from .._producer.middleware import JobMiddleware, managers
from .._producer.pools import CONCURRENCY, Pools, pool_of
from ..errors import Snooze
from . import runner, signals
from .claims import ClaimOptions, Claims
from .health import serve_health
from .imports import Imports, refuse_in_child
from .limits import Limits
from .patching import require_real_threads
from .processes import EXIT_WITHIN, Processes
from .report import LAST_WITHIN, Report
from .results import Results
from .slots import Slots

log = logging.getLogger("jobq")

STOP_GRACE = 3.0  # seconds that an aborted handler has
LOOK_AGAIN = 0.2  # seconds after which the main thread notices a signal that another one has got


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


class Worker:
    """Runs the jobs of some queues until it is stopped.

    `url` is a connection URL or string of PostgreSQL; empty: the PG variables of the environment.
    It can be a function that returns one, which is called before each attempt to connect.
    `jobs` are the modules with the jobs, or the jobs themselves. `queues` says how many jobs of
    each queue run at a time; the default is each queue that the jobs name. A name that ends with *
    stands for all queues that begin like it, also for those that are created later. Without a
    number, or with None, a queue has ten slots, or its share of the pool that `tx` uses.

    `around_job` is a list of middleware for all jobs, outside of that of their definitions.

    Without a `name`, the worker gets one when it starts.

    The worker ends by itself, once its jobs have ended: with `until_empty` when no job is ready,
    with `max_jobs` when it has taken so many, and with `max_memory` when the process uses more
    bytes than that.

    A handler that still runs `stuck_after` seconds after its abort is stuck. If all slots of a
    queue are stuck, the worker stops, and `run` raises `jobq.Stuck`.

    The worker extends its leases and learns of cancellations every `heartbeat_interval` seconds, or
    after a third of the shortest lease if that is sooner.

    The view `jobq.workers` shows `version`, that of the application. The default is the value of
    the environment variable JOBQ_APP_VERSION.

    If jobs are quick, up to `prefetch` of each queue are claimed before a slot is free. With
    `poll`, the worker asks for jobs once a second instead of waiting for them.

    With `groups`, it takes only the jobs of groups above the `isolate_above` of their queue, or
    only the others. With `session_liveness`, other workers get its groups as soon as its connection
    ends. Behind a pooler or a router, that is an error.

    With `processes`, handlers run in so many child processes, one job at a time in each. A process
    is killed if its handler ignores an abort for 2 seconds, and replaced above `max_memory`.
    It imports the main module, the jobs and the middleware, as with `multiprocessing`.
    """

    def __init__(
        self,
        url: Url = "",
        *,
        jobs: Iterable[types.ModuleType | Definition[Any]],
        queues: Mapping[str, int | None] | None = None,
        around_job: Sequence[JobMiddleware] = (),
        name: str | None = None,
        version: str | None = None,
        health: int | None = None,
        stop_after: float = 25,
        stuck_after: float = 10,
        heartbeat_interval: float = 10,
        prefetch: int = 1000,
        processes: int | None = None,
        poll: bool = False,
        groups: Literal["big", "small"] | None = None,
        session_liveness: bool = False,
        until_empty: bool = False,
        max_jobs: int | None = None,
        max_memory: int | None = None,
    ) -> None:
        sources = list(jobs)
        found = find_jobs(sources)
        managers(around_job)  # this checks them
        if prefetch < 0 or (processes is not None and processes < 1):
            raise ValueError("prefetch must be 0 or more, and processes 1 or more")
        if groups not in (None, "big", "small"):
            raise ValueError(f'groups is "big" or "small", not {groups!r}')
        if not (isinstance(heartbeat_interval, int | float) and heartbeat_interval > 0):
            raise ValueError("heartbeat_interval must be a number of seconds greater than 0")
        if not all(isinstance(s, int | float) and s >= 0 for s in (stop_after, stuck_after)):
            raise ValueError("stop_after and stuck_after are numbers of seconds, 0 or more")
        self.name = name
        self._url = url
        self._version = version
        self._health_port = health
        self._stop_after = stop_after
        self._stuck_after = stuck_after
        self._processes: Processes | None = None
        if processes is None:
            self._handler_pools = [(d.queue, d.pool or pool_of(d.tx)) for d in found.values()]
            self._slots = Slots(prefetch)
            found = {key: one.inside(around_job) for key, one in found.items()}
            for one in found.values():
                self._mind_pool(one)
        else:
            self._handler_pools = []  # each child has its own, and one job at a time
            self._slots = Slots(0)
            modules = [source for source in sources if isinstance(source, types.ModuleType)]
            self._processes = Processes(
                processes,
                found,
                Imports(modules, found, around_job),
                max_memory,
                self._slots.change_limit,
                self._lacks_process,
            )
            found = self._processes.stand_ins
            self._slots.limit, self._slots.in_thread = 0, self._processes.run
        self._default_concurrency = processes or CONCURRENCY
        self._chunk_sizes = {d.queue: d.many.size for d in found.values() if d.many is not None}
        self._limits = Limits(until_empty, max_jobs, max_memory)
        # The threads are made at the start, because a fork of the process can come before it.
        self._new_claims = functools.partial(
            Claims,
            definitions=found,
            slots=self._slots,
            options=ClaimOptions(poll, groups, session_liveness, heartbeat_interval),
            stuck_after=stuck_after,
            limits=self._limits,
            finish=self._finish,
        )
        self._claims: Claims | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._stopped = asyncio.Event()
        self._default_end = math.inf  # of the grace time, on the monotonic clock
        self._given_ends: list[float] = []
        self._cancelled: asyncio.CancelledError | None = None
        self._error: Exception | None = None
        self._exit_reason: str | None = None
        self.set_queues(
            dict.fromkeys(d.queue for d in found.values()) if queues is None else queues
        )

    def set_queues(self, queues: Mapping[str, int | None]) -> None:
        """Replaces all of the worker's queues and their concurrency, as in the constructor.

        Any thread can call it, before or during `run`. Running jobs finish, and count against the
        new concurrency. The worker claims from new queues within about a second, and idles if there
        are none. Invalid queues raise TypeError or ValueError, and change nothing.
        """
        if not isinstance(queues, Mapping) or not all(isinstance(name, str) for name in queues):
            raise TypeError('queues must map names to their concurrency, such as {"mail": 10}')
        if not all(n is None or (isinstance(n, int) and n >= 1) for n in queues.values()):
            raise ValueError("each queue needs a concurrency of 1 or more, as an int")
        pools = Pools(self._handler_pools, dict(queues))
        self._slots.set_queues(pools.slots(self._default_concurrency), self._chunk_sizes)
        self._pools = pools
        if self._claims is not None:
            self._warn_of_small_pools()

    def _warn_of_small_pools(self) -> None:
        for warning in self._pools.warnings():
            log.warning("%s", warning, extra={"worker": self.name})

    def run_until_signal(self) -> None:
        """Like `run`, but SIGTERM and SIGINT call `stop()`, and a second SIGINT calls `stop(0)`.

        It needs the main thread, and gives the signals back at its end.
        """
        with signals.taken(signals.Interrupts(self.stop).handle):
            self.run()

    def run(self) -> None:
        """Runs until `stop()`, and touches no signal.

        If a signal raises an error here, such as KeyboardInterrupt, the worker stops in order, and
        the error is raised after that. A second KeyboardInterrupt aborts the running jobs.
        """
        errors: list[BaseException] = []
        ended = threading.Event()

        def work() -> None:
            try:
                self._serve_in_new_loop()
            except BaseException as error:
                errors.append(error)
            ended.set()

        # The event loop has its own thread, so that the error of a signal cannot hit a job.
        threading.Thread(target=work, name="jobq loop", daemon=True).start()
        interrupts = signals.Interrupts(self.stop)
        raised: BaseException | None = None
        while not ended.is_set():
            try:
                if raised is not None:
                    is_interrupt = isinstance(raised, KeyboardInterrupt)
                    interrupts.handle(signal.SIGINT if is_interrupt else signal.SIGTERM)
                while not ended.wait(LOOK_AGAIN):
                    pass
            except BaseException as error:
                raised = error
        if errors or raised is not None:
            raise raised or errors[0]

    def _serve_in_new_loop(self) -> None:
        # Not asyncio.run: it would wait for handlers that ignore the end.
        with contextlib.closing(asyncio.new_event_loop()) as loop:
            serving = loop.create_task(self.serve())
            serving.add_done_callback(lambda _: loop.stop())
            runner.run_forever(loop)
            serving.result()
            loop.run_until_complete(loop.shutdown_asyncgens())

    def stop(self, grace: float | None = None) -> None:
        """Lets the worker end, and returns at once. Any thread and a signal handler can call it.

        The worker claims no more jobs, and gives the running ones `stop_after` seconds. Then it
        aborts them, and the server gives them to another worker. A further call changes nothing.

        `grace` replaces `stop_after`, and counts from this call. Of several, the earliest end
        holds. So `stop(0)` aborts the running jobs now.
        """
        # A signal can come at any moment, also while this thread has a lock. So the event loop does
        # the rest.
        now = time.monotonic()
        if grace is not None:
            if not (isinstance(grace, int | float) and grace >= 0):
                raise ValueError("grace is a number of seconds, 0 or more")
            self._given_ends.append(now + grace)
        self._default_end = min(self._default_end, now + self._stop_after)
        self._slots.stopping = True
        if self._loop is not None:
            with contextlib.suppress(RuntimeError):  # it has ended already
                self._loop.call_soon_threadsafe(self._stopped.set)

    async def serve(self) -> None:
        """Runs until `stop()` in an event loop that the application has, and touches no signal.

        To cancel its task, however often, is the same as `stop()`. It raises CancelledError when
        the worker has ended.
        """
        if sys.platform == "win32":
            raise RuntimeError("jobq workers do not run on Windows: use WSL or a Linux container")
        refuse_in_child()
        require_real_threads()
        if self._slots.stopping:
            if self._loop is None:
                self._exit_reason = "it was asked to stop before it started"
            return
        if self._loop is not None:
            raise RuntimeError("this worker has been started before: make another one")
        self._loop = asyncio.get_running_loop()
        name = self.name or f"{socket.gethostname()}-{os.getpid()}-{uuid.uuid4().hex[:4]}"
        self.name = name
        try:
            await self._work(name, self._loop)
        except Exception as failure:
            self._error = failure
        finally:
            requested = "its task was cancelled" if self._cancelled else "it was asked to stop"
            self._exit_reason = str(self._error or self._limits.reached or requested)
            log.info("worker %s has exited: %s", name, self._exit_reason, extra={"worker": name})
        if error := self._error or self._cancelled:
            raise error

    async def _work(self, name: str, loop: asyncio.AbstractEventLoop) -> None:
        health = await serve_health(self._health_port, self.health)
        with contextlib.closing(health) if health else contextlib.nullcontext():
            # Tracing libraries can pass the current span on to a new thread.
            claims = contextvars.Context().run(self._start, name, loop)
            log.info("worker %s has started", name, extra={"worker": name})
            self._warn_of_small_pools()
            if not self._slots.stopping:
                await self._outlast_cancel(self._stopped.wait())
            await self._end(claims, self._slots.results)

    def _start(self, name: str, loop: asyncio.AbstractEventLoop) -> Claims:
        results = Results(self._url)
        self._slots.open(loop, results)
        report = Report(name, "Python", self._version)
        self._claims = self._new_claims(self._url, name, report, results=results)
        if self._processes is not None:
            self._processes.start()
        results.start()
        self._claims.start()
        return self._claims

    async def _outlast_cancel(self, wait: Awaitable[object]) -> None:
        try:
            await wait
        except asyncio.CancelledError as error:
            self._cancelled = error
            self.stop()

    def _is_late(self, seconds: float = 0) -> bool:
        """Whether the grace time has ended so long ago."""
        return time.monotonic() >= min(self._given_ends, default=self._default_end) + seconds

    async def _until(self, done: Callable[[], bool], seconds: float = math.inf) -> None:
        """Waits during a stop, and aborts the jobs that run after the grace time.

        It polls, because it waits for threads, and only at the end.
        """
        limit = time.monotonic() + seconds
        while True:
            if self._is_late():
                for run in self._slots.running():
                    self._slots.abort(run, "stop")
            if done() or time.monotonic() >= limit:
                return
            await self._outlast_cancel(asyncio.sleep(0.005))

    async def _end(self, claims: Claims, results: Results) -> None:
        def overdue() -> bool:
            """Whether the server has had its time to answer."""
            return self._is_late(STOP_GRACE)

        def only_stuck() -> bool:
            busy = sum(q.running for q in self._slots.queues.values())
            return busy <= len(set(self._slots.running()) & set(self._slots.stuck))

        self._slots.release_waiting()
        silent_at = time.monotonic() + STOP_GRACE
        while claims.claiming and not overdue():  # its jobs are released, too
            if claims.waits_long and time.monotonic() >= silent_at:
                break  # the server does not answer, and nothing is lost with this call
            claims.interrupt()
            await self._until(lambda: not claims.claiming, 1)
        await self._until(lambda: only_stuck() or self._is_late())
        await self._until(only_stuck, STOP_GRACE)
        running = [run for run in self._slots.running() if not run.gone]
        for run in running:
            run.log(logging.ERROR, "does not stop; it runs again in %.0f s", run.lease)
        # Results are worth waiting for: without them, the jobs run again.
        results.close(running)
        if self._processes is not None:
            self._processes.close()
        await self._until(lambda: not results.is_alive(), 3 if running else 1)
        await self._until(lambda: not results.is_alive() or overdue())
        results.abandon()
        claims.end()
        self._slots.end_threads()
        await self._until(lambda: not claims.is_alive(), LAST_WITHIN)
        if self._processes is not None:
            await self._until(self._processes.have_ended, EXIT_WITHIN + 1)

    def _lacks_process(self, error: Exception) -> None:
        if not self._slots.stopping:  # else the signal for the worker may have ended the child
            self._finish(error)

    def _mind_pool(self, definition: Definition[Any]) -> None:
        """A closed pool of psycopg would fail each job. It stops the worker instead."""
        known = pool_of(definition.tx)
        pool: Any = known and known.identity
        if not hasattr(pool, "closed"):
            return

        def snooze_if_closed() -> None:
            if pool.closed:
                problem = (
                    f'the pool for the jobs of queue "{definition.queue}" is closed: open it before'
                    " the worker starts, and close it only after the worker has ended"
                )
                if not self._slots.stopping:
                    self._finish(RuntimeError(problem))
                raise Snooze("1 s", problem)

        definition.not_begun = snooze_if_closed

    def _finish(self, error: Exception | None) -> None:
        if error is not None:
            log.error("the worker stops: %s", error, extra={"worker": self.name})
        self._error = self._error or error
        self.stop()

    def health(self) -> dict[str, Any]:
        """Whether the worker can work, and what keeps it from that: `healthy` and `problems`."""
        claims = self._claims
        claim = claims.last_claim if claims else None
        connections = [claims.connection, self._slots.results.connection] if claims else []
        causes = [self._error, *(connection.problem for connection in connections)]
        fatal = [str(cause) for cause in causes if cause]
        if self._exit_reason is not None:
            fatal = [f"the worker has exited: {self._exit_reason}"]
        if not fatal and not (claims and claims.checked):
            fatal.append("the worker has not connected yet")
        without_child = time.monotonic() - self._slots.limit_since if self._slots.limit == 0 else 0
        if without_child > self._stuck_after:
            fatal.append("no child process has finished its imports")
        queues = self._slots.active
        refused = [problem for q in queues.values() if (problem := q.problem)]
        return {
            "healthy": not fatal and (not queues or len(refused) < len(queues)),
            "problems": fatal + refused + [f"{run!r} is stuck" for run in self._slots.stuck],
            "worker": self.name,
            "connected": claims is not None and claims.connection.connected,
            "stopping": self._slots.stopping,
            "running": sum(q.running for q in self._slots.queues.values()),
            "last_claim_seconds": None if claim is None else round(time.monotonic() - claim, 3),
            "lost": self._slots.results.lost if claims else 0,
            "unknown": sorted(claims.unknown.copy()) if claims else [],
        }
