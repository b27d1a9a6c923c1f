"""Runs handlers in child processes (see child.py), one job at a time in each.

The worker keeps the connections and leases. A handler can therefore hold the GIL or crash without
affecting other jobs, and can be killed if it ignores an abort.

Each child is a fresh interpreter that imports the application. A slot only opens once its child is
ready, so that startup time does not count against a job.
"""

from __future__ import annotations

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

from .._db.connection import Rows
from .._producer.handlers import Definitions
from .._producer.outcome import COMMITTED, Outcome, Release
from .._producer.run import Run
from . import child
from .imports import Imports
from .runner import of_error

KILL_AFTER = 2.0  # seconds that a handler has after its abort; less than a stopping worker waits
EXIT_WITHIN = 3.0  # seconds that an idle child has for the functions of atexit
LOOK_AGAIN = 0.05  # seconds

_PROGRAM = (
    "import sys; sys.path[:] = sys.argv[3:];"
    " from jobq._worker.child import main; main(*map(int, sys.argv[1:3]))"
)


class _Process:
    """It is no process of multiprocessing: a daemon, as some web servers have, can start none of
    those, and a program that exits would wait for them.
    """

    def __init__(self) -> None:
        self.pipe, theirs = multiprocessing.Pipe()
        lifeline, self._lifeline = multiprocessing.Pipe(duplex=False)
        with theirs, lifeline:
            files = theirs.fileno(), lifeline.fileno()
            flags = ["-O"] * sys.flags.optimize + ["-B"] * sys.flags.dont_write_bytecode
            self._process = subprocess.Popen(
                [sys.executable, *flags, "-c", _PROGRAM, *map(str, [*files, *sys.path])],
                stdin=subprocess.DEVNULL,
                pass_fds=files,
                process_group=0,
            )
        self.is_idle = False
        self.retires = False  # it has grown too large
        self.dismissed = threading.Event()  # it gets no more jobs
        self._sending = threading.Lock()

    def send(self, *message: Any) -> None:
        with self._sending, contextlib.suppress(OSError):  # the next read shows that it has ended
            self.pipe.send(message)

    def receive(self) -> Any:
        """The next message, or () after a moment. Raises `EOFError` if the process has ended."""
        if self.pipe.poll(LOOK_AGAIN):
            return self.pipe.recv()
        if self._process.poll() is not None and not self.pipe.poll():  # a fork of it has the pipe
            raise EOFError
        return ()

    def kill(self) -> str:
        """Kills the process with its process group. Returns words for how it has ended."""
        with contextlib.suppress(OSError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.kill()  # a handler can have changed its group
        if (status := self._process.wait()) >= 0:
            return f"exited with status {status}"
        return f"was killed by signal {-status} ({signal.strsignal(-status)})"

    def end(self) -> None:
        """An idle process ends as a program does. A busy one is killed."""
        if self.is_idle:
            self.send("exit")
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(EXIT_WITHIN)
        self.kill()
        self._lifeline.close()

    def answer(self, number: int, call: concurrent.futures.Future[Rows]) -> None:
        error = call.exception()
        refusal = error and (getattr(error, "sqlstate", "08006"), str(error))
        self.send("answer", number, None if error else call.result(), refusal)

    def supervise(self, run: Run) -> Outcome | None:
        """Lets the process run the job. Raises `EOFError` if it ends, or is to be killed."""
        fields = {name: getattr(run, name) for name in child.FIELDS}
        self.send(
            "run",
            (run.definition.queue, run.definition.name),
            {**fields, "headers": dict(run.headers)},
        )
        kill_at = None
        while True:
            if run.reason is not None and kill_at is None:
                self.send("abort", run.reason, run.gone)
                kill_at = time.monotonic() + KILL_AFTER
            if kill_at is not None and time.monotonic() > kill_at:
                run.log(
                    logging.ERROR,
                    "is being killed: its handler did not stop when aborted (%s)",
                    run.reason,
                )
                raise EOFError
            match self.receive():
                case ("call", number, job, action, values) if job == (run.id, run.token):
                    call = run.server.call(run, action, *values)
                    call.add_done_callback(functools.partial(self.answer, number))
                case ("call", number, *_):  # from a thread that has outlived an earlier job
                    self.send("answer", number, None, ("JQ001", "the job has already finished"))
                case ("note", lines, cost, progress):
                    run.note(lines, cost, progress)
                case ("lose",):
                    run.lose()
                case ("end", outcome, committed, gone, retires):
                    run.gone |= gone
                    self.retires = retires
                    return COMMITTED if committed else outcome


class Processes:
    """Keeps `count` children, each with a thread that starts, ends and replaces it.

    `change_limit` gets each change of the number of children that take jobs. `fail` gets the error
    if a child cannot start.
    """

    def __init__(
        self,
        count: int,
        definitions: Definitions,
        imports: Imports,
        max_memory: int | None,
        change_limit: Callable[[int], None],
        fail: Callable[[Exception], None],
    ) -> None:
        for one in definitions.values():
            if one.many is not None:
                raise ValueError(
                    f"{one.name}() is a bulk handler, which cannot be used with the processes"
                    " option"
                )
        self.imports = imports
        self._count = count
        self._max_memory = max_memory
        self._change_limit = change_limit
        self._fail = fail
        self._idle: queue.SimpleQueue[_Process] = queue.SimpleQueue()
        self._all: set[_Process] = set()
        self._keepers: list[threading.Thread] = []
        self._closed = False
        # For the worker, each job is a function that blocks a thread.
        self.stand_ins = {key: copy.copy(one) for key, one in definitions.items()}
        for stand_in in self.stand_ins.values():
            stand_in.is_async = False
            stand_in.reads_ahead = False  # the reply would not reach the child

    def start(self) -> None:
        """The others start when the first is ready, so that a mistake is made only once."""
        self._add_keeper(others=self._count - 1)

    def close(self) -> None:
        """Begins to end all children. `have_ended` tells when that is done."""
        self._closed = True
        for process in list(self._all):
            process.dismissed.set()

    def have_ended(self) -> bool:
        return not any(keeper.is_alive() for keeper in self._keepers)

    def _add_keeper(self, others: int = 0) -> None:
        keeper = threading.Thread(target=self._keep, args=[others], name="jobq child", daemon=True)
        keeper.start()
        self._keepers.append(keeper)

    def _keep(self, others: int) -> None:
        try:
            while not self._closed:
                self._all.add(process := _Process())
                try:
                    if self._becomes_ready(process):
                        self._idle.put(process)
                        self._change_limit(1)
                        for _ in range(others):
                            self._add_keeper()
                        others = 0
                        process.dismissed.wait()
                finally:
                    process.end()
                    self._all.remove(process)
        except Exception as error:
            self._fail(ChildProcessError(f"cannot start a handler process: {error}"))

    def _becomes_ready(self, process: _Process) -> bool:
        """Returns False if the worker ends before that."""
        process.send(self.imports, self._max_memory)
        while not self._closed:
            try:
                problem = process.receive()
            except (EOFError, OSError):
                problem = f"it {process.kill()}"
            if problem:
                raise ChildProcessError(problem)
            if problem is None:
                process.is_idle = True
                return True
        return False

    def run(self, run: Run, loop: asyncio.AbstractEventLoop) -> Outcome | None:
        """Takes the place of `runner.in_thread`."""
        process = self._take()
        if process is None:
            return Release()
        try:
            outcome = process.supervise(run)
            process.is_idle = True
        except (EOFError, OSError):
            how = process.kill()
            outcome = of_error(run, ChildProcessError(f"the handler process {how}"))
        except Exception as error:  # such as a payload that nests too deep for pickle
            outcome = of_error(run, error)
        if process.is_idle and not process.retires:
            self._idle.put(process)
        else:
            self._replace(process)
        return outcome

    def _take(self) -> _Process | None:
        """Returns None if the child for which the job was claimed has ended meanwhile."""
        with contextlib.suppress(queue.Empty):
            while True:
                process = self._idle.get_nowait()
                process.is_idle = False
                # The pipe has something if the child has ended, or talks out of turn.
                if not process.pipe.poll():
                    return process
                self._replace(process)
        return None

    def _replace(self, process: _Process) -> None:
        self._change_limit(-1)
        process.dismissed.set()
