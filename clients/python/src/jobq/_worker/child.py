"""The child process side of processes.py: runs the jobs that the worker sends.

The child has its own process group and ignores SIGTERM and SIGINT, so only the worker decides when
a handler stops. If the worker dies, the whole group is killed.
"""

from __future__ import annotations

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

from .._db.connection import Rows
from .._producer.actions import Action
from .._producer.error_text import headline
from .._producer.handlers import Definitions
from .._producer.outcome import COMMITTED, Outcome
from .._producer.run import Run
from ..errors import ServerError
from . import django_orm, runner, signals, threads
from .limits import resident_bytes

# What a child needs to know of a run. The first seven are the arguments of Run.
FIELDS = (
    *("id", "token", "name", "queue", "payload", "attempt", "max_attempts"),
    *("group_key", "steps", "follows", "priority", "enqueued_at"),
)


def _flush() -> None:
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(Exception):
            stream.flush()


def main(socket: int, lifeline: int) -> None:
    """Imports the application, tells the worker whether that has worked, and runs its jobs."""
    for number in (socket, lifeline):
        os.set_inheritable(number, False)
    _end_with_worker(lifeline)
    pipe = Connection(socket)
    with signals.taken(lambda number: None):  # SIG_IGN would pass on to the programs of handlers
        try:
            imports, max_memory = pipe.recv()
            definitions = imports.load()
        except BaseException as error:
            traceback.print_exc()
            pipe.send(headline(error))
        else:
            pipe.send(None)
            _Child(pipe, definitions, max_memory).serve()


def _end_with_worker(lifeline: int) -> None:
    """Has Linux kill the group when the worker's end of this pipe closes.

    That also works while a handler keeps the GIL. On other systems, `_listen` has to notice it.
    """
    if sys.platform == "linux":
        import fcntl

        fcntl.fcntl(lifeline, fcntl.F_SETOWN, -os.getpid())
        fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)


class _Child:
    """Runs the jobs that the worker sends, and stands in for the server meanwhile.

    One thread runs the `def` handlers, one runs the event loop, and one listens to the worker.
    """

    def __init__(self, pipe: Connection, definitions: Definitions, max_memory: int | None) -> None:
        self._pipe = pipe
        self._definitions = definitions
        self._max_memory = max_memory
        self._sending = threading.Lock()
        self._noting = threading.Lock()
        self._runs: queue.SimpleQueue[Run | None] = queue.SimpleQueue()
        self._calls: dict[int, concurrent.futures.Future[Rows]] = {}
        self._numbers = itertools.count()
        self._current: Run | None = None
        self._loop = asyncio.new_event_loop()

    def serve(self) -> None:
        threading.Thread(target=runner.run_forever, args=[self._loop], daemon=True).start()
        threading.Thread(target=self._listen, daemon=True).start()
        # Handlers stay out of the main thread, as they do without child processes.
        threads.call_in_new_thread(self._run_jobs)

    def _run_jobs(self) -> None:
        while (run := self._runs.get()) is not None:
            outcome = django_orm.call_isolated(functools.partial(self._perform, run))
            run.payload = None
            run.drop_errors()
            _flush()
            too_large = self._max_memory is not None and resident_bytes() > self._max_memory
            self._current = None
            self._send("end", outcome, outcome is COMMITTED, run.gone, too_large)

    def _perform(self, run: Run) -> Outcome | None:
        async def in_loop() -> Outcome | None:
            run.task = asyncio.current_task()
            return None if run.reason else await runner.in_loop(run)

        if run.definition.is_async:
            return asyncio.run_coroutine_threadsafe(in_loop(), self._loop).result()
        return runner.in_thread(run, self._loop)

    def _listen(self) -> None:
        try:
            while (message := self._pipe.recv()) != ("exit",):
                self._hear(message)
        except BaseException:
            os.killpg(0, signal.SIGKILL)  # the worker is gone
        self._runs.put(None)

    def _hear(self, message: tuple[Any, ...]) -> None:
        match message:
            case ("run", key, fields):
                run = self._current = Run(*(fields.pop(field) for field in FIELDS[:7]))
                for field, value in fields.items():
                    setattr(run, field, value)
                run.definition, run.server = self._definitions[key], self
                self._runs.put(run)
            case ("abort", reason, gone) if (aborted := self._current) and not aborted.reason:
                aborted.reason = reason
                aborted.gone |= gone
                if aborted.task is not None:
                    self._loop.call_soon_threadsafe(aborted.task.cancel, reason)
            case ("answer", number, rows, None):
                self._calls.pop(number).set_result(rows)
            case ("answer", number, _, refusal):
                self._calls.pop(number).set_exception(ServerError(*refusal))

    def _send(self, *message: Any) -> None:
        with self._sending:
            self._pipe.send(message)

    # The methods of Server. A thread of a handler can call them after the end of its job.

    def call(self, run: Run, action: Action, *values: Any) -> concurrent.futures.Future[Rows]:
        number = next(self._numbers)
        answer = self._calls[number] = concurrent.futures.Future()
        answer.set_running_or_notify_cancel()
        self._send("call", number, (run.id, run.token), action, values)
        return answer

    def noted(self, run: Run) -> None:
        with self._noting:  # so that lines of two threads stay in their order
            if run is self._current and run.notes is not None:
                self._send("note", *run.notes.take_log(), run.notes.take_progress())

    def lose(self, run: Run) -> None:
        if run is self._current:
            self._send("lose")
