"""Takes SIGTERM and SIGINT for a while. Afterwards, and in forked children, all is as before.

A child of `multiprocessing` that kept the handlers would ignore its `terminate()`.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import signal
import socket
import threading
from collections.abc import Callable, Iterator
from typing import Any

SIGNALS = (signal.SIGTERM, signal.SIGINT)

_undo: list[Callable[[], Any]] = []
_forking = threading.local()


def take(handler: Callable[[], None]) -> None:
    """Calls the handler at each of the signals, until `_give_back`. Needs the main thread."""
    for number in SIGNALS:
        before = signal.signal(number, lambda *_: handler())
        # None stands for a handler that Python has not installed, and cannot install again.
        _undo.append(functools.partial(signal.signal, number, before or signal.SIG_DFL))


def _give_back() -> None:
    while _undo:
        _undo.pop()()


@contextlib.contextmanager
def taken(loop: asyncio.AbstractEventLoop, handler: Callable[[], None]) -> Iterator[None]:
    """Calls the handler at each signal, also while the event loop is blocked.

    Does nothing outside of the main thread.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    # If another thread gets the signal, the main thread has to wake up to call the handler.
    reader, writer = socket.socketpair()
    with reader, writer:
        writer.setblocking(False)
        loop.add_reader(reader, reader.recv, 100)
        _undo.append(functools.partial(signal.set_wakeup_fd, signal.set_wakeup_fd(writer.fileno())))
        take(handler)
        try:
            yield
        finally:
            _give_back()
            loop.remove_reader(reader)


def _before_fork() -> None:
    """A signal for the child waits until the child has its own handlers."""
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS if _undo else ())


def _after_fork() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _in_child() -> None:
    _give_back()
    _after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_in_child)
