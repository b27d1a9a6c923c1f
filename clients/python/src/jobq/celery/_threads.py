"""Provides real OS threads and synchronization, even after gevent's monkey-patching.

Under gevent, a task that does not yield blocks all greenlets, but leases must still be renewed.
Claims and results therefore use real threads, and never wait on a gevent lock or queue. Sleeps and
sockets can stay patched, because gevent gives each real thread its own event loop. Lookups are lazy
because a program may patch late.
"""

from __future__ import annotations

import _thread
import contextlib
import os
import queue
import threading
import time
from collections.abc import Callable
from typing import Any

# A lock that belongs to a real thread. Its holder must not yield to another greenlet. The name is
# not documented, but gevent also changes what the original threading.RLock returns.
RLock = _thread.RLock


def _gevent_monkey() -> Any:
    """The module that knows what gevent has patched, or None without gevent."""
    try:
        from gevent import monkey
    except ImportError:
        return None
    return monkey


def simple_queue() -> queue.SimpleQueue[Any]:
    monkey = _gevent_monkey()
    return monkey.get_original("queue", "SimpleQueue")() if monkey else queue.SimpleQueue()


def is_gevent_patched() -> bool:
    """Then `start` uses gevent, and Python can crash at its exit unless the threads have ended."""
    monkey = _gevent_monkey()
    return bool(monkey and monkey.is_module_patched("threading"))


def start(name: str, function: Callable[[], None]) -> threading.Thread:
    """Calls the function in a real thread. A greenlet that joins the result lets the others run."""

    def in_pool() -> None:
        from gevent import getcurrent
        from gevent.threadpool import ThreadPool

        pool = ThreadPool(1)
        owner = os.getpid()
        # Twice: greenlet can take a single reference to a dead root for a leak, and free the root.
        roots = pool.spawn(lambda: [getcurrent().parent] * 2).get()
        try:
            pool.spawn(function).get()
        finally:
            pool.kill()
            # `kill` returns before the thread has ended. At its exit, Python would end the thread
            # with pthread_exit, whose unwinding makes greenlet free objects without the GIL. The
            # root greenlet dies when its thread has left Python for good, and never in a fork.
            while not roots[0].dead and os.getpid() == owner:
                time.sleep(0.001)

    thread = threading.Thread(
        target=in_pool if is_gevent_patched() else function, name=name, daemon=True
    )
    thread.start()
    return thread


class Event:
    """Like threading.Event, for one real thread that waits. A signal handler may set it."""

    def __init__(self) -> None:
        self._flag = False
        self._wakeups = simple_queue()

    def is_set(self) -> bool:
        return self._flag

    def set(self) -> None:
        if not self._flag:
            self._flag = True
            self._wakeups.put(None)

    def clear(self) -> None:
        self._flag = False
        while not self._wakeups.empty():
            self._wakeups.get()

    def wait(self, seconds: float) -> bool:
        deadline = time.monotonic() + seconds
        with contextlib.suppress(queue.Empty):
            while not self._flag:
                self._wakeups.get(timeout=max(0, deadline - time.monotonic()))
        return self._flag
