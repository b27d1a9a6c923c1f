"""The event loop that jobq creates for async handlers, and its default executor.

The loop tracks each handler's calls to any executor (see thread_calls.py). An application's own
loop has no hook for that.
"""

import asyncio
import collections
import contextlib
import dataclasses
import functools
import os
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future
from typing import Any

from .._job import thread_calls
from .._job.thread_calls import ThreadCalls
from . import django_orm, threads

THREADS_PER_JOB = min(32, (os.process_cpu_count() or 1) + 4)  # what asyncio allows a whole loop


@dataclasses.dataclass(slots=True)
class _Backlog:
    """One job's calls that have yet to start, and the number of threads that are working on it."""

    calls: collections.deque[tuple[Future[Any], Callable[[], Any]]]
    threads: int = 0


class DefaultExecutor(Executor):
    """Runs calls in daemon threads, with a limit for each job, so that none can starve another.

    Calls from outside a job share one such limit.
    """

    def __init__(self) -> None:
        self._threads = threads.ThreadPool(on_exit=lambda: None)
        self._backlogs: dict[ThreadCalls | None, _Backlog] = {}  # of jobs with unfinished calls
        self._changed = threading.Condition()

    def submit[T](self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        owner = thread_calls.current.get()
        future: Future[T] = Future()
        with self._changed:
            if (backlog := self._backlogs.get(owner)) is None:
                backlog = self._backlogs[owner] = _Backlog(collections.deque())
            backlog.calls.append((future, functools.partial(fn, *args, **kwargs)))
            if backlog.threads == THREADS_PER_JOB:
                return future
            backlog.threads += 1
        self._threads.submit(functools.partial(self._drain, owner, backlog))
        return future

    def _drain(self, owner: ThreadCalls | None, backlog: _Backlog) -> None:
        while True:
            with self._changed:
                if not backlog.calls:
                    backlog.threads -= 1
                    if backlog.threads == 0:
                        del self._backlogs[owner]
                        self._changed.notify()
                    return
                call = backlog.calls.popleft()
            _run_call(*call)

    def close(self, timeout: float | None) -> None:
        """Lets idle threads exit, without waiting for them.

        A handler may have left calls running on purpose. Unless it was aborted, they delay the
        process's exit for up to `timeout` seconds.
        """

        def is_done() -> bool:
            return all(owner is not None and owner.is_aborted for owner in self._backlogs)

        def wait() -> None:
            with self._changed:
                self._changed.wait_for(is_done, timeout)

        self._threads.close()
        if self._backlogs:
            threading.Thread(target=wait, name="jobq exit", daemon=False).start()


def _run_call(future: Future[Any], function: Callable[[], Any]) -> None:
    if future.set_running_or_notify_cancel():
        try:
            future.set_result(django_orm.call_isolated(function))
        except BaseException as error:
            future.set_exception(error)
            del future  # break the reference cycle through the traceback


class _TrackingExecutor(Executor):
    def __init__(self, executor: Executor) -> None:
        self._executor = executor

    def submit[T](self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        return thread_calls.track(self._executor.submit(fn, *args, **kwargs))


def new_event_loop(default: Executor) -> asyncio.AbstractEventLoop:
    """Like `asyncio.new_event_loop`, but the loop tracks calls, and has this default executor."""
    with contextlib.closing(asyncio.new_event_loop()) as plain:
        base: Any = type(plain)  # the application may have installed uvloop

    class TrackingLoop(base):  # type: ignore[misc]
        def set_default_executor(self, executor: Executor) -> None:
            nonlocal default
            super().set_default_executor(executor)
            default = executor

        def run_in_executor(self, executor: Executor | None, func: Any, *args: Any) -> Any:
            return super().run_in_executor(_TrackingExecutor(executor or default), func, *args)

    return TrackingLoop()
