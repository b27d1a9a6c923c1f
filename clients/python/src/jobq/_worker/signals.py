"""Turns SIGTERM and SIGINT into a worker shutdown, when the program opts in."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
SIGINT_DEBOUNCE = 0.1  # seconds: uv and the like pass on a Ctrl-C that the process gets itself, too


class StopSignalHandler:
    """Makes stops of signals. Only a second SIGINT aborts the running jobs."""

    def __init__(self, stop: Callable[[float | None], None]) -> None:
        self._stop = stop
        self._first_sigint_at: float | None = None

    def handle(self, signum: int) -> None:
        grace = None
        if signum == signal.SIGINT:
            now = time.monotonic()
            self._first_sigint_at = self._first_sigint_at or now
            grace = 0 if now - self._first_sigint_at > SIGINT_DEBOUNCE else None
        self._stop(grace)


@contextlib.contextmanager
def install_handlers(handler: Callable[[int], None]) -> Iterator[None]:
    """Calls the handler at each of the signals. Afterwards, and in forks, all is as before."""
    if threading.current_thread() is not threading.main_thread():
        raise RuntimeError(
            "only the main thread can handle signals: in other threads, use run() and stop()"
        )
    owner_pid = os.getpid()
    # None stands for a handler that Python has not installed, and cannot install again.
    previous_handlers = {
        signum: signal.getsignal(signum) or signal.SIG_DFL for signum in STOP_SIGNALS
    }

    def restore() -> None:
        for signum, previous in previous_handlers.items():
            signal.signal(signum, previous)

    def handle(signum: int, frame: object) -> None:
        if os.getpid() == owner_pid:
            handler(signum)
        else:  # a job has forked this process, which must not ignore its terminate()
            restore()
            signal.raise_signal(signum)

    try:
        for signum in STOP_SIGNALS:
            signal.signal(signum, handle)
        yield
    finally:
        restore()
