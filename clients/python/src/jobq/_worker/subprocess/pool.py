"""Runs handlers in child processes (see main.py), one job at a time in each.

The worker keeps the connections and leases. A handler can therefore hold the GIL or crash without
affecting other jobs, and can be killed if it ignores an abort.

Each child is a fresh interpreter that imports the application. A slot only opens once its child is
ready, so that startup time does not count against a job.

A cancelled coroutine can leave threads and programs running that we cannot see. So its child is
replaced, and the job keeps its slot until the child's process group is gone.
"""

import asyncio
import concurrent.futures
import contextlib
import copy
import functools
import logging
import multiprocessing
import os
import queue
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from ..._db.connection import Rows
from ..._job.actions import SAVE_ACTIONS, WAIT_ACTIONS
from ..._job.outcomes import COMMITTED, NOT_STARTED, Outcome
from ..._job.run import JobRun
from ..handler_registry import Definitions
from ..lifespan import CLEANUP_TIMEOUT
from ..runner import outcome_from_error
from .imports import ChildImports
from .main import JOB_FIELDS

KILL_GRACE = 2.0  # seconds from abort to SIGKILL; must be less than the worker's ABORT_GRACE
EXIT_TIMEOUT = 3.0  # seconds allowed for an idle child's atexit handlers
POLL_INTERVAL = 0.05  # seconds

_CHILD_BOOTSTRAP_CODE = (
    "import sys; sys.path[:] = sys.argv[3:];"
    " from jobq._worker.subprocess.main import main; main(*map(int, sys.argv[1:3]))"
)


class _HandlerProcess:
    """A child process that runs handlers.

    We avoid `multiprocessing.Process` because daemonic processes, which some web servers use, can't
    start one, and because Python would wait for it at exit.
    """

    def __init__(self) -> None:
        self.pipe, child_pipe = multiprocessing.Pipe()
        watchdog_reader, self._watchdog_pipe = multiprocessing.Pipe(duplex=False)
        with child_pipe, watchdog_reader:
            fds = child_pipe.fileno(), watchdog_reader.fileno()
            flags = ["-O"] * sys.flags.optimize + ["-B"] * sys.flags.dont_write_bytecode
            self._process = subprocess.Popen(
                [sys.executable, *flags, "-c", _CHILD_BOOTSTRAP_CODE, *map(str, [*fds, *sys.path])],
                stdin=subprocess.DEVNULL,
                pass_fds=fds,
                process_group=0,
            )
        self.is_idle = False
        self.over_memory_limit = False
        self.is_logging = False  # it has reported an outcome, and is now logging it
        self.retired = threading.Event()  # set when the process should be shut down
        self._send_lock = threading.Lock()

    def send(self, *message: Any) -> None:
        with self._send_lock, contextlib.suppress(OSError):  # receive() detects a dead child
            self.pipe.send(message)

    def receive(self) -> Any:
        """Returns the next message, or () on timeout. Raises `EOFError` if the child has exited."""
        if self.pipe.poll(POLL_INTERVAL):
            return self.pipe.recv()
        # We can't rely on EOF, because a process forked by the child may be holding the pipe open.
        if self._process.poll() is not None and not self.pipe.poll():
            raise EOFError
        return ()

    def kill(self) -> str:
        """Kills the child and its process group, and returns a description of its exit status."""
        with contextlib.suppress(OSError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.kill()  # in case a handler changed the process group
        if (status := self._process.wait()) >= 0:
            return f"exited with status {status}"
        return f"was killed by signal {-status} ({signal.strsignal(-status)})"

    def shut_down(self, timeout: float) -> None:
        """Lets the child exit normally if it is idle, and otherwise kills it."""
        if self.is_idle:
            self.send("exit")
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(timeout)
        self.is_idle = self.is_logging = False
        self.kill()
        self._watchdog_pipe.close()

    def send_response(self, call_id: int, call: concurrent.futures.Future[Rows]) -> None:
        error = call.exception()
        rejection = error and (getattr(error, "sqlstate", "08006"), str(error))
        self.send("response", call_id, None if error else call.result(), rejection)

    def run_job(self, run: JobRun) -> Outcome | None:
        """Runs a job in the child, which is then idle unless it had to be shut down.

        Raises `EOFError` if the child exits or needs to be killed.
        """
        fields = {name: getattr(run, name) for name in JOB_FIELDS}
        self.send(
            "run",
            (run.definition.queue, run.definition.name),
            {**fields, "headers": dict(run.headers)},
        )
        kill_at, knows_of_stop = None, False
        while True:
            if run.abort_reason is not None and kill_at is None:
                self.send("abort", run.abort_reason, run.outcome, run.outlasted_grace_period)
                kill_at = time.monotonic() + KILL_GRACE
            if kill_at is not None and time.monotonic() > kill_at:
                run.log(
                    logging.ERROR,
                    "is being killed: its handler did not stop when aborted (%s)",
                    run.abort_reason,
                )
                raise EOFError
            message = self.receive()
            if not knows_of_stop and run.writer.is_stopping():  # before any response to the message
                self.send("stopping")
                knows_of_stop = True
            match message:
                case ("call", call_id, job, action, values) if job == (run.id, run.token):
                    run.may_suspend = action in WAIT_ACTIONS  # no other call overlaps a wait
                    run.is_repeatable |= action in SAVE_ACTIONS
                    call = run.writer.call(run, action, *values)
                    call.add_done_callback(functools.partial(self.send_response, call_id))
                case ("call", call_id, *_):  # from a thread that has outlived an earlier job
                    self.send("response", call_id, None, ("JQ001", "the job has already finished"))
                case ("update", lines, cost, progress):
                    run.buffer_update(lines, cost, progress)
                case ("tx_state", awaiting, finishing):
                    run.is_repeatable = True  # only the child knows that a Django task is atomic
                    run.set_awaiting_tx(awaiting)
                    run.set_finishing_in_tx(finishing)
                case ("lease_lost",):
                    run.mark_lost()
                case ("finished", report, committed, outcome, is_over, async_abort, too_big, logs):
                    if is_over:
                        run.commit(outcome)
                    elif not run.is_over:
                        run.outcome = outcome
                    self.is_idle, self.over_memory_limit, self.is_logging = True, too_big, logs
                    # The child only learns of the first abort, and can see a cancellation first.
                    if async_abort is not None and (
                        run.outcome in ("timeout", "lost")
                        or "cancelled" in (async_abort, run.abort_reason)
                    ):
                        self.shut_down(kill_at - time.monotonic() if kill_at else KILL_GRACE)
                    return COMMITTED if committed else report


class ProcessPool:
    """Maintains `count` child processes, each started and replaced by a supervisor thread.

    `adjust_limit` is called with 1 when a child becomes ready, and with -1 when it is retired.
    `on_error` is called if a child fails to start.
    """

    def __init__(
        self,
        count: int,
        definitions: Definitions,
        imports: ChildImports,
        max_memory: int | None,
        adjust_limit: Callable[[int], None],
        on_error: Callable[[Exception], None],
    ) -> None:
        for definition in definitions.values():
            if definition.bulk is not None:
                raise ValueError(
                    f"{definition.name}() is a bulk handler, which cannot be used with the"
                    " processes option"
                )
        self.imports = imports
        self.exit_timeout = EXIT_TIMEOUT + (CLEANUP_TIMEOUT if imports.has_lifespan else 0)
        self._count = count
        self._max_memory = max_memory
        self._adjust_limit = adjust_limit
        self._on_error = on_error
        self._idle: queue.SimpleQueue[_HandlerProcess] = queue.SimpleQueue()
        self._processes: set[_HandlerProcess] = set()
        self._supervisors: list[threading.Thread] = []
        self._closed = False
        # In the parent, every job looks like a sync handler that blocks until the child is done.
        self.proxy_definitions = {
            key: copy.copy(definition) for key, definition in definitions.items()
        }
        for proxy in self.proxy_definitions.values():
            proxy.is_async = False
            # Don't prefetch job details in the parent, since they are not forwarded to the child.
            proxy.prefetches_job_info = False

    def start(self) -> None:
        """Starts one child first, then the rest, so that an import error occurs only once."""
        self._start_supervisor(extra_processes=self._count - 1)

    def close(self) -> None:
        """Starts shutting down all children. Poll `all_exited` to wait for them."""
        self._closed = True
        for process in list(self._processes):
            process.retired.set()

    def all_exited(self) -> bool:
        return not any(supervisor.is_alive() for supervisor in self._supervisors)

    def _start_supervisor(self, extra_processes: int = 0) -> None:
        supervisor = threading.Thread(
            target=self._supervise_process, args=[extra_processes], name="jobq child", daemon=True
        )
        supervisor.start()
        self._supervisors.append(supervisor)

    def _supervise_process(self, extra_processes: int) -> None:
        try:
            while not self._closed:
                self._processes.add(process := _HandlerProcess())
                try:
                    if self._wait_until_ready(process):
                        self._idle.put(process)
                        self._adjust_limit(1)
                        for _ in range(extra_processes):
                            self._start_supervisor()
                        extra_processes = 0
                        process.retired.wait()
                finally:
                    process.shut_down(self.exit_timeout)
                    self._processes.remove(process)
        except Exception as error:
            self._on_error(ChildProcessError(f"cannot start a handler process: {error}"))

    def _wait_until_ready(self, process: _HandlerProcess) -> bool:
        """Waits for the child to finish its startup. Returns False if the pool is closed first."""
        process.send(self.imports, self._max_memory)
        while not self._closed:
            try:
                problem = process.receive()
            except EOFError, OSError:
                problem = f"it {process.kill()}"
            if problem:
                raise ChildProcessError(problem)
            if problem is None:
                process.is_idle = True
                return True
        return False

    def run(self, run: JobRun, loop: asyncio.AbstractEventLoop) -> Outcome | None:
        """Runs a job in a child process. A drop-in replacement for `runner.run_in_thread`."""
        process = self._acquire()
        if process is None:
            return NOT_STARTED
        try:
            outcome = process.run_job(run)
        except EOFError, OSError:
            exit_reason = process.kill()
            outcome = outcome_from_error(
                run, ChildProcessError(f"the handler process {exit_reason}")
            )
        except Exception as error:  # e.g. the payload is too deeply nested to pickle
            outcome = outcome_from_error(run, error)
        if process.is_logging:  # that can block, so queue the outcome first
            run.held_log = (*(run.held_log or ()), functools.partial(self._release, process))
        else:
            self._release(process)
        return outcome

    def _release(self, process: _HandlerProcess) -> None:
        """Makes a child available again once it has logged its job, or replaces it."""
        try:
            while process.is_logging:
                process.is_logging = process.receive() != ("logged",)
        except EOFError, OSError:
            process.is_idle = False
        if process.is_idle and not process.over_memory_limit:
            self._idle.put(process)
        else:
            self._replace(process)

    def _acquire(self) -> _HandlerProcess | None:
        """Returns an idle child, or None if the last one died after we claimed the job."""
        with contextlib.suppress(queue.Empty):
            while True:
                process = self._idle.get_nowait()
                process.is_idle = False
                # An idle child's pipe is readable only if it exited or sent an unexpected message.
                if not process.pipe.poll():
                    return process
                self._replace(process)
        return None

    def _replace(self, process: _HandlerProcess) -> None:
        self._adjust_limit(-1)
        process.retired.set()
