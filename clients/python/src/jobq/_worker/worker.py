"""The `Worker` class, which starts the worker's components and coordinates their shutdown."""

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
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Literal

from .._checks import as_list, check_type, check_url, validate_keywords
from .._client.definition import Definition
from .._db.dequeue import MAX_QUEUE_NAMES
from .._db.url import Url
from .._job.middleware import JobMiddleware, build_chain
from .._log import log
from ..errors import Snooze
from . import event_loop, runner, signals
from .claims import Claimer, ClaimOptions
from .handler_registry import Definitions
from .health import serve_health
from .lifespan import Lifespan, check_lifespan, run_in_lifespan
from .limits import WorkerLimits
from .patching import require_real_threads
from .pools import DEFAULT_CONCURRENCY, PoolUsage, find_pool
from .queue_patterns import queues_overlap, without_overlaps
from .report import FINAL_REPORT_TIMEOUT, WorkerReporter
from .results import ResultWriter
from .slots import SlotManager
from .subprocess.imports import ChildImports, check_not_in_child
from .subprocess.pool import ProcessPool

MAX_LOGGED_QUEUES = 10  # maximum number of queues to list in the startup message
ABORT_GRACE = 3.0  # seconds to wait for an aborted handler to return
SIGNAL_POLL_INTERVAL = 0.2  # seconds between checks for a signal delivered to another thread


def _module_values(module: types.ModuleType) -> Iterator[object]:
    """Yields a module's globals. Any `lazy` import could be a job, so we have to resolve them."""
    for name, value in vars(module).copy().items():
        if type(value) is getattr(types, "LazyImportType", None):  # new in Python 3.15
            try:
                value = getattr(module, name)
            except ImportError as error:  # optional dependencies are often imported lazily
                log.warning("cannot check whether %s.%s is a job: %s", module.__name__, name, error)
        yield value


def find_jobs(sources: Iterable[types.ModuleType | Definition[Any]]) -> Definitions:
    """Collects job definitions, including those that the given modules define or import."""
    definitions: dict[tuple[str, str], Definition[Any]] = {}
    for source in as_list("jobs", sources):
        expected = "a function decorated with @jobq.job, or a module"
        check_type("each item in jobs", source, types.ModuleType | Definition, expected)
        values = _module_values(source) if isinstance(source, types.ModuleType) else [source]
        for value in values:
            if not isinstance(value, Definition):
                continue
            if definitions.setdefault((value.queue, value.name), value) is not value:
                raise ValueError(
                    f'the worker already has a handler for jobs named "{value.name}": rename one'
                    " of the jobs"
                )
    if not definitions:
        raise ValueError(
            "no handlers were found: pass functions decorated with @jobq.job, or the modules that"
            " define them"
        )
    return definitions


class Worker:
    """Claims jobs from queues and runs their handlers.

    A worker uses two database connections, however many queues and jobs it has, and works through
    PgBouncer in transaction mode. It renews leases automatically. If it crashes, its jobs run again
    when their leases expire, after 30 seconds by default.

    Its role needs the `consume` privilege, and it logs to the `jobq` logger. On Windows, workers
    need WSL or a Linux container.

    Args:
        url: A PostgreSQL or SQLAlchemy URL, or a function that returns one before each connection
            attempt. By default, `PGHOST` and the other PostgreSQL environment variables apply.
        jobs: The job definitions to run, or modules that contain them. A module's `lazy` imports
            are resolved, because they may be jobs.
        queues: Maps each queue name to the number of jobs that this worker runs concurrently. A
            trailing `*`, as in `"email*"`, matches all queues with that prefix, including ones
            created later. Defaults to the queues named by `jobs`. A concurrency of `None` means 10,
            the number of `processes`, or the queue's share of the pool that `tx` uses.
        around_job: Middleware around every handler, outside the definition's own middleware. The
            first is the outermost.
        lifespan: A function that returns a context manager, sync or async, or a FastAPI application
            whose lifespan to use. The worker enters it on the handlers' event loop before it claims
            jobs, and exits it after the shutdown, allowing 10 seconds for cleanup. With
            `processes`, each child does so instead. A function with a parameter receives the
            FastAPI application that its module defines. The value that it yields is ignored.
        name: The worker's name in the `jobq.workers` view. Defaults to the host name, process ID
            and a random suffix. Its connections have the `application_name` `jobq NAME`, unless the
            URL or `PGAPPNAME` sets one.
        version: The application version shown in the `jobq.workers` view. Defaults to the
            `JOBQ_APP_VERSION` environment variable.
        health: The port for an HTTP health check, which responds with 503 while the worker is
            unhealthy. The path `/live` always responds with 200. It listens on all network
            interfaces, without authentication. Off by default.
        stop_after: The shutdown grace period in seconds. Handlers still running after it are
            aborted. Defaults to 25.
        stuck_after: How long a handler may keep running after being aborted before it counts as
            stuck, in seconds. The worker is unhealthy while all of a queue's slots are stuck, and
            may stop with `Stuck`. Defaults to 10.
        heartbeat_interval: The time between heartbeats in seconds. Heartbeats renew leases and
            deliver cancellations. Defaults to 10, and is capped at a third of the lease.
        prefetch: The maximum number of jobs per queue to claim before a slot is free. The worker
            only prefetches when jobs are quick, and a crash would not use one of their attempts.
            Defaults to 1000, and 0 disables prefetching.
        processes: Runs handlers in this many child processes, one job at a time in each. A child is
            killed if it ignores an abort for 2 seconds, which makes timeouts a hard limit, and is
            replaced when it exceeds `max_memory`, or after an async handler's timeout, cancellation
            or lost lease. Each child imports your main module, jobs and middleware. Define them and
            configure logging at module level, and start the worker under
            `if __name__ == "__main__":`.
        poll: Checks for jobs once a second instead of waiting on the server. Use it behind a pooler
            with few server connections, because each waiting worker occupies one. Off by default.
        groups: Restricts the worker to `"big"` groups, whose backlog exceeds the queue's
            `isolate_above` setting, or to all other jobs with `"small"`. By default, it runs both.
        session_liveness: Lets other workers take over this worker's groups as soon as its
            connection closes, without waiting for leases to expire. Behind a pooler, running the
            worker fails with an error. Off by default.
        until_empty: Stops the worker once no job is ready and its running jobs have finished. Off
            by default.
        max_jobs: Stops the worker after it has claimed and finished this many jobs. Jobs that are
            released without starting do not count. Defaults to no limit.
        max_memory: Stops the worker once the process uses more than this many bytes. Running jobs
            finish first. Defaults to no limit.

    Raises:
        ValueError: If an option is out of range.
    """

    _lifecycle_log_level = logging.INFO  # for the startup and exit messages

    @validate_keywords()
    def __init__(
        self,
        url: Url = "",
        *,
        jobs: Iterable[types.ModuleType | Definition[Any]],
        queues: Mapping[str, int | None] | None = None,
        around_job: Sequence[JobMiddleware] = (),
        lifespan: Lifespan | None = None,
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
        check_url(url)
        check_type("name", name, str | None, "a str")
        check_type("version", version, str | None, "a str")
        check_type("health", health, int | None, "a port number")
        check_type("prefetch", prefetch, int, "an int")
        check_type("processes", processes, int | None, "an int")
        sources = as_list("jobs", jobs)
        definitions = find_jobs(sources)
        build_chain(around_job)  # validate the middleware
        if lifespan is not None:
            check_lifespan(lifespan)
        if prefetch < 0 or (processes is not None and processes < 1):
            raise ValueError("prefetch must be non-negative, and processes must be at least 1")
        if groups not in (None, "big", "small"):
            raise ValueError(f'groups must be "big" or "small", not {groups!r}')
        if not (isinstance(heartbeat_interval, int | float) and heartbeat_interval > 0):
            raise ValueError("heartbeat_interval must be a positive number of seconds")
        if not all(isinstance(s, int | float) and s >= 0 for s in (stop_after, stuck_after)):
            raise ValueError(
                "stop_after and stuck_after must each be a non-negative number of seconds"
            )
        self.name = name
        self._url = url
        self._handled_jobs = list(definitions)  # (queue, job name)
        self._version = version
        self._lifespan = lifespan if processes is None else None
        self._health_port = health
        self._stop_after = stop_after
        self._stuck_after = stuck_after
        self._processes: ProcessPool | None = None
        if processes is None:
            self._handler_pools = [
                (d.queue, d.pool or find_pool(d.tx)) for d in definitions.values()
            ]
            self._slots = SlotManager(prefetch)
            definitions = {
                key: definition.with_middleware(around_job)
                for key, definition in definitions.items()
            }
            for definition in definitions.values():
                self._guard_closed_pool(definition)
        else:
            self._handler_pools = []  # each child has its own pools and runs one job at a time
            self._slots = SlotManager(0)
            modules = [source for source in sources if isinstance(source, types.ModuleType)]
            self._processes = ProcessPool(
                processes,
                definitions,
                ChildImports(modules, definitions, around_job, lifespan),
                max_memory,
                self._slots.adjust_limit,
                self._on_process_start_failed,
            )
            definitions = self._processes.proxy_definitions
            self._slots.limit, self._slots.run_sync_handler = 0, self._processes.run
        self._default_concurrency = processes or DEFAULT_CONCURRENCY
        self._chunk_sizes = {
            d.queue: d.bulk.size for d in definitions.values() if d.bulk is not None
        }
        self._limits = WorkerLimits(until_empty, max_jobs, max_memory)
        # Don't create threads until the worker starts, because the process may fork before then.
        self._make_claimer = functools.partial(
            Claimer,
            definitions=definitions,
            slots=self._slots,
            options=ClaimOptions(poll, groups, session_liveness, heartbeat_interval),
            stuck_after=stuck_after,
            limits=self._limits,
            stop_worker=self._stop_worker,
        )
        self._claimer: Claimer | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._stop_requested = asyncio.Event()
        self._default_stop_deadline = math.inf  # end of the grace period (monotonic clock)
        self._stop_deadlines: list[float] = []
        self._cancelled: asyncio.CancelledError | None = None
        self._error: Exception | None = None
        self._exit_reason: str | None = None
        if queues is None:
            queues = dict.fromkeys(without_overlaps(queue for queue, _ in definitions))
        self.set_queues(queues)

    def set_queues(self, queues: Mapping[str, int | None]) -> None:
        """Replaces the worker's queues and their concurrency, even while it is running.

        Running jobs finish, and count against the new concurrency. With no queues, the worker
        idles. You can call this from any thread.

        Args:
            queues: The complete new set of queue names or patterns, with their concurrency.

        Raises:
            ValueError: If a concurrency is below 1, patterns overlap, or there are more than 1,000
                names. Nothing changes in that case.
            TypeError: If `queues` has the wrong type.
        """
        if not isinstance(queues, Mapping) or not all(isinstance(name, str) for name in queues):
            raise TypeError(
                'queues must map queue names to their concurrency, such as {"mail": 10}'
            )
        if len(queues) > MAX_QUEUE_NAMES:
            raise ValueError(
                f"a worker can name at most {MAX_QUEUE_NAMES} queues, not {len(queues)}: use a"
                ' pattern such as "mail*" to match more'
            )
        if not all(n is None or (isinstance(n, int) and n >= 1) for n in queues.values()):
            raise ValueError("the concurrency of each queue must be a positive integer")
        pools = PoolUsage(self._handler_pools, dict(queues))
        self._slots.set_queues(pools.slots_by_queue(self._default_concurrency), self._chunk_sizes)
        self._pools = pools
        if self._claimer is not None:
            self._warn_about_small_pools()

    def _warn_about_missing_queues(self) -> None:
        patterns = self._slots.active_queues
        for queue, name in self._handled_jobs:
            if patterns and not any(queues_overlap(p, queue) for p in patterns):
                log.warning(
                    'job "%s" has a handler, but this worker does not process its queue: add "%s"'
                    " to the worker's queues",
                    name,
                    queue,
                    extra={"worker": self.name},
                )

    def _warn_about_small_pools(self) -> None:
        for warning in self._pools.warnings():
            log.warning("%s", warning, extra={"worker": self.name})

    def run_until_signal(self) -> None:
        """Runs the worker, and shuts it down gracefully on SIGTERM or SIGINT (Ctrl+C).

        A second SIGINT aborts running jobs immediately. Call it from the main thread. It restores
        the previous signal handlers when it returns. Otherwise it behaves like `run`.
        """
        with signals.install_handlers(signals.StopSignalHandler(self.stop).handle):
            self.run()

    def run(self) -> None:
        """Processes jobs until you call `stop()` or the worker reaches a limit such as `max_jobs`.

        It returns after the graceful shutdown, so close your pools only then. It reconnects after
        database outages, and installs no signal handlers. An exception such as `KeyboardInterrupt`
        starts a graceful shutdown and is raised afterward. A second `KeyboardInterrupt` aborts
        running jobs.

        Raises:
            Stuck: If stuck handlers fill all slots, or one queue's slots past their timeouts.
        """
        errors: list[BaseException] = []
        finished = threading.Event()

        def work() -> None:
            try:
                self._serve_in_new_loop()
            except BaseException as error:
                errors.append(error)
            finished.set()

        # Run the event loop in its own thread, so that KeyboardInterrupt is never raised in a job.
        threading.Thread(target=work, name="jobq loop", daemon=True).start()
        interrupts = signals.StopSignalHandler(self.stop)
        raised: BaseException | None = None
        while not finished.is_set():
            try:
                if raised is not None:
                    is_interrupt = isinstance(raised, KeyboardInterrupt)
                    interrupts.handle(signal.SIGINT if is_interrupt else signal.SIGTERM)
                while not finished.wait(SIGNAL_POLL_INTERVAL):
                    pass
            except BaseException as error:
                raised = error
        if errors or raised is not None:
            raise raised or errors[0]

    def _serve_in_new_loop(self) -> None:
        # Avoid asyncio.run(), which would wait for handlers that ignore cancellation.
        executor = event_loop.DefaultExecutor()
        loop = event_loop.new_event_loop(executor)
        try:
            serving = loop.create_task(self.serve())
            serving.add_done_callback(lambda _: loop.stop())
            runner.run_forever(loop)
            serving.result()
            loop.run_until_complete(loop.shutdown_asyncgens())
        finally:
            loop.close()
            executor.close(min(self._grace_left(), threading.TIMEOUT_MAX))

    def stop(self, grace: float | None = None) -> None:
        """Starts a graceful shutdown and returns immediately.

        The worker stops claiming jobs and gives running handlers a grace period. It then aborts
        them, and their jobs return to the queue without using an attempt. A job that a crash would
        mark dead, and that would have to start over, is marked dead instead. You can call this from
        any thread or a signal handler.

        If you pass `grace` in several calls, the earliest deadline wins. A repeated call without it
        has no effect.

        Args:
            grace: The grace period in seconds from now. Defaults to `stop_after`. Pass 0 to abort
                immediately.
        """
        # A signal handler can call this while the interrupted thread holds a lock, so only set
        # flags here and leave the actual shutdown to the event loop.
        now = time.monotonic()
        if grace is not None:
            if not (isinstance(grace, int | float) and grace >= 0):
                raise ValueError("grace must be a non-negative number of seconds")
            self._stop_deadlines.append(now + grace)
        self._default_stop_deadline = min(self._default_stop_deadline, now + self._stop_after)
        self._slots.stopping = True
        if self._loop is not None:
            with contextlib.suppress(RuntimeError):  # the loop is already closed
                self._loop.call_soon_threadsafe(self._stop_requested.set)

    async def serve(self) -> None:
        """Runs the worker in your application's event loop until you call `stop()`.

        It installs no signal handlers, so it suits a FastAPI lifespan. Cancelling its task also
        starts a graceful shutdown. Always await the task before you close your pools or leave the
        loop. Otherwise `asyncio.run` interrupts running async handlers, and their jobs run again.

        Unlike `run`, it cannot see the work that an aborted handler leaves in `asyncio.to_thread`.

        Raises:
            asyncio.CancelledError: After the shutdown, if the task was cancelled.
            Stuck: If stuck handlers fill all slots, or one queue's slots past their timeouts.
        """
        if sys.platform == "win32":
            raise RuntimeError("jobq workers do not run on Windows: use WSL or a Linux container")
        check_not_in_child()
        require_real_threads()
        if self._slots.stopping:
            if self._loop is None:
                self._exit_reason = "a shutdown was requested before it started"
            return
        if self._loop is not None:
            raise RuntimeError(
                "the worker is already running: call run() only once, or create a new worker"
            )
        self._loop = asyncio.get_running_loop()
        name = self.name or f"{socket.gethostname()}-{os.getpid()}-{uuid.uuid4().hex[:4]}"
        self.name = name
        try:
            await self._run_until_stopped(name, self._loop)
        except Exception as failure:
            self._error = failure
        finally:
            requested = "its task was cancelled" if self._cancelled else "a shutdown was requested"
            self._exit_reason = str(self._error or self._limits.stop_reason or requested)
            log.log(
                self._lifecycle_log_level,
                "the worker has stopped: %s",
                self._exit_reason,
                extra={"worker": name},
            )
        if error := self._error or self._cancelled:
            raise error

    async def _run_until_stopped(self, name: str, loop: asyncio.AbstractEventLoop) -> None:
        health = await serve_health(self._health_port, self.health)
        with contextlib.closing(health) if health else contextlib.nullcontext():
            work = functools.partial(self._process_jobs, name, loop)
            await run_in_lifespan(self._lifespan, work, self._stop_requested)

    async def _process_jobs(self, name: str, loop: asyncio.AbstractEventLoop) -> None:
        # Use an empty context, since tracing libraries may propagate the span to new threads.
        claimer = contextvars.Context().run(self._start, name, loop)
        self._log_start()
        self._warn_about_missing_queues()
        self._warn_about_small_pools()
        if not self._slots.stopping:
            await self._wait_deferring_cancel(self._stop_requested.wait())
        await self._shut_down(claimer, self._slots.results)

    def _log_start(self) -> None:
        queues = {name: queue.limit for name, queue in self._slots.active_queues.items()}
        labels = [f"{name} ({n} {'slot' if n == 1 else 'slots'})" for name, n in queues.items()]
        if len(labels) > MAX_LOGGED_QUEUES:
            labels[MAX_LOGGED_QUEUES:] = [f"and {len(labels) - MAX_LOGGED_QUEUES} more"]
        log.log(
            self._lifecycle_log_level,
            'worker "%s" started on queues: %s',
            self.name,
            ", ".join(labels) or "none",
            extra={"worker": self.name, "queues": queues},
        )

    def _start(self, name: str, loop: asyncio.AbstractEventLoop) -> Claimer:
        results = ResultWriter(self._url, name)
        self._slots.open(loop, results)
        reporter = WorkerReporter(name, "Python", self._version)
        self._claimer = self._make_claimer(self._url, name, reporter, results=results)
        if self._processes is not None:
            self._processes.start()
        results.start()
        self._claimer.start()
        return self._claimer

    async def _wait_deferring_cancel(self, wait: Awaitable[object]) -> None:
        try:
            await wait
        except asyncio.CancelledError as error:
            self._cancelled = error
            self.stop()

    def _is_reloading(self) -> bool:
        """Whether the worker is stopping only to load changed code, as it can in development."""
        return False

    def _grace_left(self) -> float:
        return min(self._stop_deadlines, default=self._default_stop_deadline) - time.monotonic()

    def _grace_expired(self, seconds: float = 0) -> bool:
        """Whether the shutdown grace period expired at least `seconds` ago."""
        return self._grace_left() <= -seconds

    async def _wait_until(self, done: Callable[[], bool], seconds: float = math.inf) -> None:
        """Waits for a condition during shutdown, aborting jobs that outlast the grace period.

        The conditions depend on other threads, and polling is cheap enough for a shutdown.
        """
        deadline = time.monotonic() + seconds
        while True:
            if self._grace_expired():
                self._slots.end_grace_period(may_fail=not self._is_reloading())
            if done() or time.monotonic() >= deadline:
                return
            await self._wait_deferring_cancel(asyncio.sleep(0.005))

    async def _shut_down(self, claimer: Claimer, results: ResultWriter) -> None:
        def overdue() -> bool:
            """Whether it is time to give up waiting for the server."""
            return self._grace_expired(ABORT_GRACE)

        def only_stuck_jobs_remain() -> bool:
            busy = sum(q.running for q in self._slots.queues.values())
            return busy <= len(set(self._slots.running()) & set(self._slots.stuck))

        self._slots.release_waiting()
        self._slots.wake_claimer()
        # Wait for any claim in flight, so that we can release the jobs that it returns.
        await self._wait_until(lambda: not claimer.claiming or overdue())
        await self._wait_until(lambda: only_stuck_jobs_remain() or self._grace_expired())
        await self._wait_until(only_stuck_jobs_remain, ABORT_GRACE)
        has_running = bool(self._slots.running())
        hooks = self._slots.fail_abandoned()
        # The hooks need the results connection, but must not hold up the other jobs' release.
        await self._wait_until(lambda: not any(hook.is_alive() for hook in hooks), 1)
        running = [run for run in self._slots.running() if not run.is_over]
        results.close(running)
        for run in running:
            run.log(
                logging.ERROR,
                "did not stop before shutdown and will run again in %.0f s",
                run.lease_duration,
            )
        if self._processes is not None:
            self._processes.close()
        # Wait for outcomes to be recorded, or finished jobs would run again.
        await self._wait_until(lambda: not results.is_alive(), 3 if has_running else 1)
        await self._wait_until(lambda: not results.is_alive() or overdue())
        await self._wait_until(lambda: claimer.lost_claims.is_empty() or overdue())
        results.abandon()
        await self._wait_until(lambda: not any(hook.is_alive() for hook in hooks), ABORT_GRACE)
        claimer.close()
        self._slots.close_threads()
        await self._wait_until(lambda: not claimer.is_alive(), FINAL_REPORT_TIMEOUT)
        if self._processes is not None:
            await self._wait_until(self._processes.all_exited, self._processes.exit_timeout + 1)

    def _on_process_start_failed(self, error: Exception) -> None:
        if not self._slots.stopping:  # the shutdown signal may also have killed the child
            self._stop_worker(error)

    def _guard_closed_pool(self, definition: Definition[Any]) -> None:
        """Stops the worker if the handler's psycopg pool closes, instead of failing every job."""
        pool_info = find_pool(definition.tx)
        pool: Any = pool_info and pool_info.identity
        if not hasattr(pool, "closed"):
            return

        def snooze_if_closed() -> None:
            if pool.closed:
                problem = (
                    f'the connection pool for queue "{definition.queue}" is closed: open it before'
                    " the worker starts, and close it only after the worker has stopped"
                )
                if not self._slots.stopping:
                    self._stop_worker(RuntimeError(problem))
                raise Snooze("1 s", problem)

        definition.on_begin_failed = snooze_if_closed

    def _stop_worker(self, error: Exception | None) -> None:
        if error is not None:
            log.error("the worker is shutting down: %s", error, extra={"worker": self.name})
        self._error = self._error or error
        self.stop()

    def health(self) -> dict[str, Any]:
        """Returns the worker's current health, without querying the database.

        The result has these keys:

        - `healthy`: whether the worker can process jobs.
        - `problems`: a list of anything that prevents some or all jobs from running.
        - `worker`: the worker's name.
        - `connected`: whether it is connected to the database.
        - `stopping`: whether a graceful shutdown has begun.
        - `running`: the number of running handlers.
        - `last_claim_seconds`: seconds since the server responded to a request for jobs, or `None`.
        - `lost`: the number of leases lost before their jobs finished.
        - `unknown`: job names for which it has no handler.
        """
        claimer = self._claimer
        claim = claimer.last_claim_at if claimer else None
        connections = [claimer.connection, self._slots.results.connection] if claimer else []
        causes = [self._error, *(connection.last_error for connection in connections)]
        fatal = [str(cause) for cause in causes if cause]
        if self._exit_reason is not None:
            fatal = [f"the worker has stopped: {self._exit_reason}"]
        if not fatal and not (claimer and claimer.extension_verified):
            fatal.append("the worker has not connected yet")
        time_without_child = (
            time.monotonic() - self._slots.limit_changed_at if self._slots.limit == 0 else 0
        )
        if time_without_child > self._stuck_after:
            fatal.append("no handler process has finished starting up")
        fatal += [f'all slots for queue "{q.name}" are stuck' for q in self._slots.stuck_queues]
        queues = self._slots.active_queues
        queue_errors = [problem for q in queues.values() if (problem := q.problem())]
        is_failing = 0 < len(queue_errors) == len(queues) or any(
            q.keeps_failing for q in queues.values()
        )
        return {
            "healthy": not fatal and not is_failing,
            "problems": fatal + queue_errors + [f"{run!r} is stuck" for run in self._slots.stuck],
            "worker": self.name,
            "connected": claimer is not None and claimer.connection.connected,
            "stopping": self._slots.stopping,
            "running": sum(q.running for q in self._slots.queues.values()),
            "last_claim_seconds": None if claim is None else round(time.monotonic() - claim, 3),
            "lost": self._slots.results.lost_leases if claimer else 0,
            "unknown": sorted(claimer.unhandled_names.copy()) if claimer else [],
        }
