"""Runs handlers in child processes, one job at a time in each. _child.py is their side.

The worker keeps the connections and the leases. So a handler can keep the GIL or crash without
harm to other jobs, and the worker can kill one that ignores its abort.

A process with threads cannot fork safely. So the worker forks a template before it starts its
threads, and the template forks the children.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import copy
import functools
import logging
import os
import signal
import socket
import threading
import time
from collections.abc import Callable
from multiprocessing.connection import Connection
from typing import Any

from . import _child
from ._handlers import Definitions
from ._outcome import COMMITTED, Outcome, Release, of_error
from ._run import Rows, Run

KILL_AFTER = 2.0  # seconds that a handler has after its abort; less than a stopping worker waits
LOOK_AGAIN = 0.05  # seconds


def _socket_pair() -> tuple[socket.socket, socket.socket]:
    """Two sockets that block, whatever default timeout the application has set."""
    pair = socket.socketpair()
    for end in pair:
        end.setblocking(True)
    return pair


class _Process:
    def __init__(self, pid: int, pipe: Connection) -> None:
        self.pid = pid
        self.pipe = pipe
        self.retires = False  # it has grown too large
        self._sending = threading.Lock()

    def send(self, *message: Any) -> None:
        with self._sending, contextlib.suppress(OSError):  # the next read shows that it has ended
            self.pipe.send(message)

    def close(self) -> None:
        with self._sending:
            self.pipe.close()

    def answer(self, number: int, call: concurrent.futures.Future[Rows]) -> None:
        error = call.exception()
        refusal = error and (getattr(error, "sqlstate", "08006"), str(error))
        self.send("answer", number, None if error else call.result(), refusal)

    def supervise(self, run: Run) -> Outcome | None:
        """Lets the process run the job. Raises `EOFError` if it ends, or is to be killed."""
        fields = {name: getattr(run, name) for name in _child.FIELDS}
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
                run.log(logging.ERROR, "is killed: its handler ignores the abort (%s)", run.reason)
                raise EOFError
            match self.pipe.recv() if self.pipe.poll(LOOK_AGAIN) else None:
                case ("call", number, sql, values):
                    call = run.server.call(sql, *values)
                    call.add_done_callback(functools.partial(self.answer, number))
                case ("flush", number):
                    call = run.server.flush(run)
                    call.add_done_callback(functools.partial(self.answer, number))
                case ("hand over", number):
                    call = run.server.hand_over(run)
                    call.add_done_callback(functools.partial(self.answer, number))
                case ("progress", text):
                    run.latest_progress = text
                    run.server.report(run)
                case ("note", lines, cost):
                    run.note(lines, cost)
                case ("lose",):
                    run.lose()
                case ("end", outcome, committed, gone, retires):
                    run.gone |= gone
                    self.retires = retires
                    return COMMITTED if committed else outcome


class Processes:
    """The worker gives it no more jobs at a time than it may have processes."""

    def __init__(
        self,
        definitions: Definitions,
        max_memory: int | None,
        finish: Callable[[Exception], None],
    ) -> None:
        for one in definitions.values():
            if one.many is not None:
                raise ValueError(f"{one.name}() handles chunks, which cannot run in processes")
            if type(getattr(one.tx, "__self__", None)).__module__.startswith("psycopg_pool"):
                raise ValueError(
                    f"{one.name}() takes its tx from a pool of psycopg, which does not work in"
                    " child processes: pass tx=lambda: psycopg.connect(url), or engine.begin"
                )
        self._definitions = definitions
        self._max_memory = max_memory
        self._finish = finish  # stops the worker with an error
        self._idle: list[_Process] = []
        self._asking = threading.Lock()
        # For the worker, each job is a function that blocks a thread.
        self.stand_ins = {key: copy.copy(one) for key, one in definitions.items()}
        for stand_in in self.stand_ins.values():
            stand_in.is_async = False

    def start(self) -> None:
        self._template, theirs = _socket_pair()
        with theirs:
            serve = functools.partial(_child.template, theirs, self._definitions, self._max_memory)
            self._template_pid = _child.fork(serve)

    def close(self) -> None:
        """Ends the template, which kills all children."""
        with self._asking, self._template, contextlib.suppress(OSError):
            self._template.shutdown(socket.SHUT_RDWR)
        with contextlib.suppress(ChildProcessError):
            os.waitpid(self._template_pid, 0)
        for process in self._idle:
            process.close()

    def run(self, run: Run, loop: asyncio.AbstractEventLoop) -> Outcome | None:
        """Takes the place of `_runner.in_thread`."""
        try:
            process = self._take()
        except OSError as error:
            self._finish(OSError(f"cannot start a process for a handler: {error}"))
            return Release()
        try:
            outcome = process.supervise(run)
        except (EOFError, OSError):
            how = self._kill(process)
            return of_error(run, ChildProcessError(f"the process of the handler has ended{how}"))
        except Exception as error:  # such as a payload that nests too deep for pickle
            self._kill(process)
            return of_error(run, error)
        if process.retires:
            self._kill(process)
        else:
            self._idle.append(process)
        return outcome

    def _take(self) -> _Process:
        with contextlib.suppress(IndexError):
            while (process := self._idle.pop()).pipe.poll():  # it has ended, or talks out of turn
                self._kill(process)
            return process
        ours, theirs = _socket_pair()
        with ours, theirs:
            return _Process(self._ask(0, [theirs.fileno()]), Connection(ours.detach()))

    def _kill(self, process: _Process) -> str:
        """Kills a process with all that it has started. Returns the words for how it has ended."""
        try:
            status = self._ask(process.pid, [])
        except OSError:
            return ""
        finally:
            process.close()
        if status >= 0:
            return f" with status {status}"
        return f" by signal {-status} ({signal.strsignal(-status)})"

    def _ask(self, pid: int, sockets: list[int]) -> int:
        with self._asking:
            socket.send_fds(self._template, [_child.NUMBER.pack(pid)], sockets)
            answer = self._template.recv(_child.NUMBER.size)
        if not answer:
            raise OSError("the template of the processes has ended")
        return int(_child.NUMBER.unpack(answer)[0])
