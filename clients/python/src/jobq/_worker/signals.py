"""Turns SIGTERM and SIGINT into a worker shutdown, when the program opts in."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator

SIGNALS = (signal.SIGTERM, signal.SIGINT)
SAME_WITHIN = 0.1  # seconds: uv and the like pass on a Ctrl-C that the process gets itself, too


class Interrupts:
    """Makes stops of signals. Only a second SIGINT aborts the running jobs."""

    def __init__(self, stop: Callable[[float | None], None]) -> None:
        self._stop = stop
        self._first: float | None = None

    def handle(self, number: int) -> None:
        grace = None
        if number == signal.SIGINT:
            now = time.monotonic()
            self._first = self._first or now
            grace = 0 if now - self._first > SAME_WITHIN else None
        self._stop(grace)


@contextlib.contextmanager
def taken(handler: Callable[[int], None]) -> Iterator[None]:
    """Calls the handler at each of the signals. Afterwards, and in forks, all is as before."""
    if threading.current_thread() is not threading.main_thread():
        raise RuntimeError(
            "only the main thread can handle signals: in other threads, use run() and stop()"
        )
    owner = os.getpid()
    # None stands for a handler that Python has not installed, and cannot install again.
    before = {number: signal.getsignal(number) or signal.SIG_DFL for number in SIGNALS}

    def give_back() -> None:
        for number, earlier in before.items():
            signal.signal(number, earlier)

    def handle(number: int, frame: object) -> None:
        if os.getpid() == owner:
            handler(number)
        else:  # a job has forked this process, which must not ignore its terminate()
            give_back()
            signal.raise_signal(number)

    try:
        for number in SIGNALS:
            signal.signal(number, handle)
        yield
    finally:
        give_back()
