"""What runs in the processes of _processes.py: the template, and the children that it forks.

Each of them has a process group of its own, and ignores SIGTERM and SIGINT. Only the worker decides
when a handler ends. If the worker dies, the template kills the children.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import functools
import gc
import itertools
import math
import os
import queue
import signal
import socket
import struct
import sys
import threading
import traceback
from collections.abc import Callable
from multiprocessing.connection import Connection
from typing import Any

from . import _django_orm, _notes, _runner, _signals
from ._handlers import Definitions
from ._limits import resident_bytes
from ._outcome import COMMITTED, Outcome
from ._run import Rows, Run
from .errors import ServerError

NUMBER = struct.Struct("q")
# What a child needs to know of a run. The first seven are the arguments of Run.
FIELDS = (
    *("id", "token", "name", "queue", "payload", "attempt", "max_attempts"),
    *("group_key", "steps", "follows"),
)


def _flush() -> None:
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(Exception):
            stream.flush()


def fork(serve: Callable[[], None]) -> int:
    """Calls the function in a new process, which ends with it. Returns the id of the process."""
    _flush()
    if pid := os.fork():
        return pid
    try:
        os.setpgid(0, 0)
        signal.set_wakeup_fd(-1)
        _signals.take(lambda: None)  # SIG_IGN would pass on to the programs that handlers start
        serve()
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)


def template(worker: socket.socket, definitions: Definitions, max_memory: int | None) -> None:
    """Answers the worker: a socket with the id of a new child, and an id with its exit status."""
    _drop_connections(keep=worker.fileno())
    children = set()

    def serve(pipe: int) -> None:
        worker.close()
        os.set_inheritable(pipe, False)
        _Child(Connection(pipe), definitions, max_memory).serve()

    try:
        while (request := socket.recv_fds(worker, NUMBER.size, 1))[0]:
            if pipes := request[1]:
                children.add(answer := fork(functools.partial(serve, pipes[0])))
                os.close(pipes[0])
            else:
                children.remove(pid := NUMBER.unpack(request[0])[0])
                answer = _kill(pid)
            worker.sendall(NUMBER.pack(answer))
    finally:
        for pid in children:
            _kill(pid)


def _kill(pid: int) -> int:
    """Kills a child and its process group, and returns its exit status."""
    for kill in (os.kill, os.killpg):  # it may not have its group yet
        with contextlib.suppress(OSError):
            kill(pid, signal.SIGKILL)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def _drop_connections(keep: int) -> None:
    """Makes the connections that the application has opened look broken in this process.

    If several processes shared one, each would get answers that are meant for the others. Django
    and SQLAlchemy also forget theirs, so that no job fails for it.
    """
    with socket.socketpair()[0] as broken:
        for number in map(int, os.listdir("/dev/fd")):
            if number > 2 and number not in (keep, broken.fileno()):
                with contextlib.suppress(OSError):
                    found = socket.socket(fileno=number)
                    kind = found.type
                    found.detach()
                    if kind == socket.SOCK_STREAM:
                        os.dup2(broken.fileno(), number, inheritable=False)
    if _django_orm.in_use():
        _django_orm.forget()
    if engines := sys.modules.get("sqlalchemy.engine"):
        for one in gc.get_objects():
            if issubclass(type(one), engines.Engine):
                one.dispose(close=False)


class _Child:
    """Runs the jobs that the worker sends, and stands in for the server meanwhile.

    A `def` runs in the main thread. One more thread has the event loop, and one hears the worker.
    """

    def __init__(self, pipe: Connection, definitions: Definitions, max_memory: int | None) -> None:
        self._pipe = pipe
        self._definitions = definitions
        self._max_memory = max_memory
        self._sending = threading.Lock()
        self._noting = threading.Lock()
        self._runs: queue.SimpleQueue[Run] = queue.SimpleQueue()
        self._calls: dict[int, concurrent.futures.Future[Rows]] = {}
        self._numbers = itertools.count()
        self._current: Run | None = None
        self._loop = asyncio.new_event_loop()

    def serve(self) -> None:
        # Otherwise a child of a handler would hide the end of this process from the worker.
        os.register_at_fork(after_in_child=self._pipe.close)
        threading.Thread(target=_runner.run_forever, args=[self._loop], daemon=True).start()
        threading.Thread(target=self._listen, daemon=True).start()
        while True:
            run = self._runs.get()
            outcome = contextvars.copy_context().run(self._perform, run)
            _flush()
            too_large = self._max_memory is not None and resident_bytes() > self._max_memory
            self._current = None
            self._send("end", outcome, outcome is COMMITTED, run.gone, too_large)

    def _perform(self, run: Run) -> Outcome | None:
        async def in_loop() -> Outcome | None:
            run.task = asyncio.current_task()
            return None if run.reason else await _runner.in_loop(run)

        if run.definition.is_async:
            return asyncio.run_coroutine_threadsafe(in_loop(), self._loop).result()
        return _runner.in_thread(run, self._loop)

    def _listen(self) -> None:
        try:
            while True:
                self._hear(self._pipe.recv())
        finally:
            os.killpg(0, signal.SIGKILL)  # the worker is gone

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

    def call(self, sql: str, *values: str | None) -> concurrent.futures.Future[Rows]:
        return self._ask("call", sql, values)

    def _ask(self, kind: str, *arguments: Any) -> concurrent.futures.Future[Rows]:
        number = next(self._numbers)
        answer = self._calls[number] = concurrent.futures.Future()
        answer.set_running_or_notify_cancel()
        self._send(kind, number, *arguments)
        return answer

    def report(self, run: Run) -> None:
        if run is self._current:
            self._send("progress", run.latest_progress)

    def note(self, run: Run) -> None:
        with self._noting:  # so that lines of two threads stay in their order
            note = _notes.take(run, math.inf)
            if run is self._current:
                self._send("note", note.lines, note.cost)

    def flush(self, run: Run) -> concurrent.futures.Future[Rows]:
        return self._ask("flush")

    def hand_over(self, run: Run) -> concurrent.futures.Future[Rows]:
        return self._ask("hand over")

    def lose(self, run: Run) -> None:
        if run is self._current:
            self._send("lose")
