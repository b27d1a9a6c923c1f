"""Threads in which a job finds nothing that another job has left behind.

Applications keep the tenant, the user or the language in a `threading.local`, and Python has no way
to empty these. So a thread in which a job has used one gets no further job. A new thread for every
job would be simpler, but costs more than all else that a worker does for a job.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import ctypes
import functools
import gc
import importlib
import threading
import weakref
from collections.abc import Callable
from typing import Any, TypeVar

T = TypeVar("T")

# In the context of a job: what calls a function for it in a new thread, and cleans up afterwards.
caller_of_job: contextvars.ContextVar[Callable[..., Any]] = contextvars.ContextVar("jobq.caller")
# In the context of a job: an executor of the process, and the one that this job gets instead.
executor_of_job: contextvars.ContextVar[tuple[Any, Any]] = contextvars.ContextVar("jobq.executor")


def start(
    function: Callable[[], T],
    context: contextvars.Context | None = None,
    daemon: bool | None = True,
) -> concurrent.futures.Future[T]:
    """Calls the function in a new thread, by default with an empty context.

    As a daemon, a handler that never returns does not keep the process alive.
    """
    answer: concurrent.futures.Future[T] = concurrent.futures.Future()
    answer.set_running_or_notify_cancel()

    def call() -> None:
        try:
            answer.set_result(function())
        except BaseException as error:
            answer.set_exception(error)

    run = (contextvars.Context() if context is None else context).run
    threading.Thread(target=run, args=[call], name="jobq handler", daemon=daemon).start()
    return answer


def context_of_jobs(caller: Callable[..., Any]) -> contextvars.Context:
    """Returns the context of which each job gets a copy. It has nothing of the application.

    `caller` gets each function that a job gives to the default executor, and its arguments.
    """
    context = contextvars.Context()
    context.run(caller_of_job.set, caller)
    return context


def lend_new_threads(loop: asyncio.AbstractEventLoop) -> None:
    """Makes each call that a job gives to a default executor run in a new thread.

    That includes `asyncio.to_thread`. It wraps a method of the classes of loops, because a job can
    make a loop of its own, as Django does for an asynchronous task. A loop keeps its executor,
    which still limits how many calls run at a time. Calls from outside of a job are only passed on.
    """
    kinds: list[Any] = [asyncio.BaseEventLoop, type(loop)]
    with contextlib.suppress(ImportError, AttributeError):
        kinds.append(importlib.import_module("uvloop").Loop)
    for kind in kinds:
        if not hasattr(kind.run_in_executor, "lends_new_threads"):
            with contextlib.suppress(TypeError):  # a class in C does not allow it
                kind.run_in_executor = _lending(kind.run_in_executor)


def _lending(original: Callable[..., T]) -> Callable[..., T]:
    def run_in_executor(self: Any, executor: Any, func: Callable[..., Any], *args: Any) -> T:
        if executor is None and (caller := caller_of_job.get(None)):
            return original(self, None, _in_new_thread, caller, func, *args)
        shared, own = executor_of_job.get((None, None))
        return original(self, own if executor is shared else executor, func, *args)

    vars(run_in_executor)["lends_new_threads"] = True
    return functools.wraps(original)(run_in_executor)


def _in_new_thread(caller: Callable[..., T], *arguments: Any) -> T:
    answer = start(functools.partial(caller, *arguments), context_of_jobs(caller), daemon=None)
    if (error := answer.exception()) is not None:  # result() would miss an error that is false
        raise error
    return answer.result()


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
