"""The child process side of pool.py: runs the jobs that the worker sends.

The child has its own process group and ignores SIGTERM and SIGINT, so only the worker decides when
a handler stops. If the worker dies, the whole group is killed.
"""

import asyncio
import concurrent.futures
import contextlib
import functools
import itertools
import os
import queue
import signal
import sys
import threading
import traceback
from multiprocessing.connection import Connection
from typing import Any

from ..._db.connection import Rows
from ..._job.actions import Action
from ..._job.error_text import format_headline
from ..._job.lifecycle import Lifecycle
from ..._job.outcomes import COMMITTED, Outcome
from ..._job.run import JobRun
from ...errors import ServerError
from .. import django_orm, event_loop, runner, signals, threads
from ..handler_registry import Definitions
from ..lifespan import Lifespan, run_in_lifespan
from ..limits import resident_bytes

# The JobRun attributes that are sent to a child. The first seven are constructor arguments.
JOB_FIELDS = (
    *("id", "token", "name", "queue", "payload", "attempt", "max_attempts"),
    *("group_key", "steps", "timeout_ms", "has_predecessor", "priority", "enqueued_at"),
    *("flags", "stuck_after", "attempts_used", "attempt_limit", "payload_text"),
    *("round", "unreached_wait", "worker_name"),
    "deadline",  # all processes share the monotonic clock
)


def _flush_stdio() -> None:
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(Exception):
            stream.flush()


def main(socket: int, watchdog_fd: int) -> None:
    """Imports the application, reports success or failure to the worker, and then runs jobs."""
    for number in (socket, watchdog_fd):
        os.set_inheritable(number, False)
    _exit_with_parent(watchdog_fd)
    pipe = Connection(socket)
    # Ignore signals with a no-op handler rather than SIG_IGN, which subprocesses would inherit.
    with signals.install_handlers(lambda number: None):
        try:
            imports, max_memory = pipe.recv()
            definitions, lifespan = imports.load()
        except BaseException as error:
            traceback.print_exc()
            pipe.send(format_headline(error))
        else:
            _HandlerServer(pipe, definitions, max_memory).serve(lifespan)


def _exit_with_parent(watchdog_fd: int) -> None:
    """Asks Linux to kill our process group when the worker's end of the watchdog pipe closes.

    This works even while a handler holds the GIL. Other systems rely on `_listen` seeing EOF.
    """
    if sys.platform == "linux":
        import fcntl

        fcntl.fcntl(watchdog_fd, fcntl.F_SETOWN, -os.getpid())
        fcntl.fcntl(watchdog_fd, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(watchdog_fd, fcntl.F_SETFL, os.O_ASYNC)


class _HandlerServer:
    """Runs the jobs that the worker sends, and forwards their database calls to the worker.

    It uses three threads: one for sync handlers, one for the event loop, and one to read the pipe.
    """

    def __init__(self, pipe: Connection, definitions: Definitions, max_memory: int | None) -> None:
        self._pipe = pipe
        self._definitions = definitions
        self._max_memory = max_memory
        self._send_lock = threading.Lock()
        self._update_lock = threading.Lock()
        self._runs: queue.SimpleQueue[JobRun | None] = queue.SimpleQueue()
        self._pending_calls: dict[int, concurrent.futures.Future[Rows]] = {}
        self._call_ids = itertools.count()
        self._current_run: JobRun | None = None
        self._stopping = False
        self._executor = event_loop.DefaultExecutor()
        self._loop = event_loop.new_event_loop(self._executor)

    def serve(self, lifespan: Lifespan | None) -> None:
        """Enters the lifespan, reports success or failure to the worker, and then runs jobs."""
        started: concurrent.futures.Future[str | None] = concurrent.futures.Future()
        jobs_finished = asyncio.Event()

        async def wait_for_jobs() -> None:
            started.set_result(None)
            await jobs_finished.wait()

        async def run_lifespan() -> None:
            try:
                await run_in_lifespan(lifespan, wait_for_jobs, jobs_finished)
            except BaseException as error:
                traceback.print_exc()
                if not started.done():
                    started.set_result(format_headline(error))
                elif lifespan is not None and not jobs_finished.is_set():
                    # One of its tasks has failed. The worker will replace this process.
                    _flush_stdio()
                    os._exit(1)

        threading.Thread(target=runner.run_forever, args=[self._loop], daemon=True).start()
        threading.Thread(target=self._listen, daemon=True).start()
        running = asyncio.run_coroutine_threadsafe(run_lifespan(), self._loop)
        self._pipe.send(problem := started.result())
        if problem is None:
            # Keep handlers off the main thread, for consistency with in-process workers.
            threads.call_in_new_thread(self._run_jobs)
            self._loop.call_soon_threadsafe(jobs_finished.set)
            running.result()
            self._executor.close(timeout=None)  # the worker kills us if that takes too long

    def _run_jobs(self) -> None:
        while (run := self._runs.get()) is not None:
            run.held_log = ()
            run_job = functools.partial(self._run_job, run)
            outcome = django_orm.call_isolated(run_job, run.definition.reuses_django_threads)
            _flush_stdio()
            over_memory_limit = self._max_memory is not None and resident_bytes() > self._max_memory
            self._current_run = None
            ending = run.outcome, run.is_over, run.abort_reason if run.is_async else None
            run.end(run.outcome or "released")  # for tasks and threads that outlive the handler
            logs = bool(run.held_log)
            self._send("finished", outcome, outcome is COMMITTED, *ending, over_memory_limit, logs)
            run.write_held_log()
            if logs:
                self._send("logged")

    def _run_job(self, run: JobRun) -> Outcome | None:
        async def in_loop() -> Outcome | None:
            run.task = asyncio.current_task()
            return None if run.abort_reason else await runner.run_in_loop(run)

        if run.definition.is_async:
            outcome = asyncio.run_coroutine_threadsafe(in_loop(), self._loop).result()
        else:
            outcome = runner.run_in_thread(run, self._loop)
        # Free these before Django's cleanup, which an unfinished row generator would block.
        run.payload = run.payload_text = None
        run.clear_errors()
        return outcome

    def _listen(self) -> None:
        try:
            while (message := self._pipe.recv()) != ("exit",):
                self._handle_message(message)
        except BaseException:
            os.killpg(0, signal.SIGKILL)  # the worker is gone
        self._runs.put(None)

    def _handle_message(self, message: tuple[Any, ...]) -> None:
        match message:
            case ("run", key, fields):
                run = self._current_run = JobRun(*(fields.pop(field) for field in JOB_FIELDS[:7]))
                for field, value in fields.items():
                    setattr(run, field, value)
                run.definition, run.writer = self._definitions[key], self
                run.on_tx_state = self._send_tx_state
                self._runs.put(run)
            case ("abort", reason, outcome, outlasted) if (
                aborted := self._current_run
            ) and not aborted.abort_reason:
                aborted.outlasted_grace_period = outlasted
                if reason == "lost" and outcome is None:
                    Lifecycle.presume_lost(aborted)  # the worker has logged it
                else:
                    aborted.abort(reason)
                if outcome is not None:
                    aborted.end(outcome)
                if aborted.task is not None:
                    self._loop.call_soon_threadsafe(aborted.task.cancel, reason)
            case ("stopping",):
                self._stopping = True
            case ("response", call_id, rows, None):
                self._pending_calls.pop(call_id).set_result(rows)
            case ("response", call_id, _, rejection):
                self._pending_calls.pop(call_id).set_exception(ServerError(*rejection))

    def _send(self, *message: Any) -> None:
        with self._send_lock:
            self._pipe.send(message)

    def _send_tx_state(self, run: JobRun) -> None:
        self._send("tx_state", run.awaiting_tx, run.finishing_in_tx)

    # JobWriter methods. A thread started by a handler may call these after its job has finished.

    def call(self, run: JobRun, action: Action, *values: Any) -> concurrent.futures.Future[Rows]:
        call_id = next(self._call_ids)
        future = self._pending_calls[call_id] = concurrent.futures.Future()
        future.set_running_or_notify_cancel()
        self._send("call", call_id, (run.id, run.token), action, values)
        return future

    def on_update_buffered(self, run: JobRun) -> None:
        with self._update_lock:  # keep log lines from concurrent threads in order
            if run is self._current_run and run.updates is not None:
                self._send("update", *run.updates.take_log(), run.updates.take_progress())

    def is_stopping(self) -> bool:
        return self._stopping

    def on_lease_lost(self, run: JobRun) -> None:
        if run is self._current_run:
            self._send("lease_lost")
