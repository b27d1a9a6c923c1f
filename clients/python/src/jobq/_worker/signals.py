"""Turns SIGTERM and SIGINT into a worker shutdown, when the program opts in."""

import contextlib
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
# Ignore a repeated SIGINT within this many seconds. Launchers such as uv forward Ctrl-C, so one
# keypress can deliver the signal twice.
SIGINT_DEBOUNCE = 0.1


class StopSignalHandler:
    """Starts a graceful shutdown on a signal. A second SIGINT aborts the running jobs."""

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
    """Temporarily handles SIGTERM and SIGINT. SIGTERM still terminates a forked child."""
    if threading.current_thread() is not threading.main_thread():
        raise RuntimeError(
            "only the main thread can handle signals: in other threads, use run() and stop()"
        )
    # getsignal() returns None for a handler installed outside Python, which we cannot restore.
    previous_handlers = {
        signum: signal.getsignal(signum) or signal.SIG_DFL for signum in STOP_SIGNALS
    }

    def restore() -> None:
        while previous_handlers:
            signal.signal(*previous_handlers.popitem())

    # This can't be left to a signal handler, because Python doesn't run those in a busy process
    # that was forked by a thread other than the main one.
    def reset_in_child() -> None:
        if previous_handlers:
            restore()
            signal.signal(signal.SIGTERM, signal.SIG_DFL)

    os.register_at_fork(after_in_child=reset_in_child)
    try:
        for signum in STOP_SIGNALS:
            signal.signal(signum, lambda signum, frame: handler(signum))
        yield
    finally:
        restore()
