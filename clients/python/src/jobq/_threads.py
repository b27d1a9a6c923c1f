"""Threads in which a job finds nothing that another job has left behind.

Applications keep the tenant, the user or the language in a `threading.local`, and Python has no way
to empty these. So a thread in which a job has used one gets no further job. A new thread for every
job would be simpler, but costs more than all else that a worker does for a job.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import contextvars
import ctypes
import functools
import gc
import threading
import weakref
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


def start(
    function: Callable[[], T], context: contextvars.Context | None = None
) -> concurrent.futures.Future[T]:
    """Calls the function in a new thread, by default with an empty context."""
    answer: concurrent.futures.Future[T] = concurrent.futures.Future()

    def call() -> None:
        try:
            answer.set_result(function())
        except BaseException as error:
            answer.set_exception(error)

    run = (contextvars.Context() if context is None else context).run
    # A daemon, so that a handler that never returns does not keep the process alive.
    threading.Thread(target=run, args=[call], name="jobq handler", daemon=True).start()
    return answer


def watch_locals() -> Callable[[], int]:
    """Returns a function that is 0 as long as this new thread has no state in a `threading.local`.

    That relies on how CPython keeps such state, so it is tried on a sample first. Where it does not
    work, the function is never 0, and each job gets a new thread.
    """
    with contextlib.suppress(Exception):
        sample = threading.local()
        count = _counter_of_locals(sample)
        with_sample = count()
        del sample
        if (with_sample, count()) == (1, 0):
            return count
    return lambda: 1


def _counter_of_locals(sample: threading.local) -> Callable[[], int]:
    # Since Python 3.12.5, each local has a set of weak references, one to a mark of each thread.
    for part in gc.get_referents(sample):
        if isinstance(part, set):
            (reference,) = part
            return functools.partial(weakref.getweakrefcount, reference())
    # Before that, each local has an entry in a dictionary of the thread.
    address = ctypes.PYFUNCTYPE(ctypes.c_void_p)(("PyThreadState_GetDict", ctypes.pythonapi))()
    return functools.partial(len, ctypes.cast(address, ctypes.py_object).value)
