"""Provides real OS threads and synchronization, even after gevent's monkey-patching.

Under gevent, a task that does not yield blocks all greenlets, but leases must still be renewed.
Claims and results therefore use real threads, and never wait on a gevent lock or queue. Sleeps and
sockets can stay patched, because gevent gives each real thread its own event loop. Lookups are lazy
because a program may patch late.
"""

import _thread
import contextlib
import os
import queue
import threading
import time
from collections.abc import Callable
from typing import Any

from .._log_buffer import buffered_log

# A lock owned by an OS thread. Don't yield to another greenlet while holding it. We use this
# undocumented name because gevent also affects what the original threading.RLock returns.
RLock = _thread.RLock


def _gevent_monkey() -> Any:
    """Returns the gevent.monkey module, or None if gevent is not installed."""
    try:
        from gevent import monkey
    except ImportError:
        return None
    return monkey


def simple_queue() -> queue.SimpleQueue[Any]:
    monkey = _gevent_monkey()
    return monkey.get_original("queue", "SimpleQueue")() if monkey else queue.SimpleQueue()


def is_gevent_patched() -> bool:
    """Whether gevent has patched the threading module.

    If it has, the caller must join our threads before exiting, or Python may crash.
    """
    monkey = _gevent_monkey()
    return bool(monkey and monkey.is_module_patched("threading"))


def start(name: str, function: Callable[[], None]) -> threading.Thread:
    """Runs the function in an OS thread. Joining that thread doesn't block other greenlets."""

    def in_pool() -> None:
        from gevent import getcurrent
        from gevent.threadpool import ThreadPool

        pool = ThreadPool(1)
        owner = os.getpid()
        # Hold two references to the thread's root greenlet. With only one, greenlet may decide that
        # the dead root has leaked and free it.
        roots = pool.spawn(lambda: [getcurrent().parent] * 2).get()
        try:
            pool.spawn(function).get()
        finally:
            pool.kill()
            # kill() returns before the thread exits, so wait for it. Otherwise, interpreter
            # shutdown would stop the thread with pthread_exit(), and the unwinding would make
            # greenlet free objects without the GIL. The root greenlet dies once its thread is done
            # with Python, which never happens in a forked child.
            while not roots[0].dead and os.getpid() == owner:
                time.sleep(0.001)

    # Under gevent, the log buffer's thread would only be another greenlet in this one.
    target = in_pool if is_gevent_patched() else buffered_log()(function)
    thread = threading.Thread(target=target, name=name, daemon=True)
    thread.start()
    return thread


class Event:
    """Like threading.Event, but for one waiting OS thread. Safe to set in a signal handler."""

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
