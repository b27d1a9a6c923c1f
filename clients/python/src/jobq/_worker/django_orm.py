"""Isolates each job like an ASGI request if the process uses Django.

Django and its apps keep connections, the tenant and other request state in thread-locals. So every
job, whether or not it is a Django task, gets its own thread, and that thread's connections are
closed afterwards. Closing a pooled connection returns it to Django's pool.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import os
import sys
from collections.abc import AsyncIterator, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, TypeVar

from . import threads

T = TypeVar("T")


def in_use() -> bool:
    """Whether this process can have connections of Django.

    These are global, so the application passes nothing that would tell. To import Django for the
    answer would slow down each program that merely has it installed.
    """
    if "django.db" not in sys.modules:
        return False
    settings = getattr(sys.modules.get("django.conf"), "settings", None)  # it may be loading
    return settings is not None and bool(settings.configured)


def _close_connections() -> None:
    """Closes this thread's connections. Ignores errors, which must not change a job's outcome."""
    if in_use():
        from django.db import connections

        for connection in connections.all(initialized_only=True):
            with contextlib.suppress(Exception):
                connection.close()


def close_in_loop() -> None:
    """Closes the connections that a coroutine has opened itself, where Django allows that."""
    if os.environ.get("DJANGO_ALLOW_ASYNC_UNSAFE"):
        _close_connections()


def call_isolated(function: Callable[[], T]) -> T:
    """Calls a synchronous job in an empty context: in this thread, or under Django in a new one."""
    if in_use():
        return threads.call_in_new_thread(functools.partial(_call_and_close, function))
    # There can still be connections to close, because the job itself may set up Django.
    return contextvars.Context().run(_call_and_close, function)


def _call_and_close(function: Callable[[], T]) -> T:
    try:
        return function()
    finally:
        _close_connections()


class ClosingExecutor(ThreadPoolExecutor):
    """Closes the thread's connections after each call, for an event loop that serves one job.

    Such a loop's threads exit with the job, and the pool would lose their connections for good.
    """

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        return super().submit(_call_and_close, functools.partial(fn, *args, **kwargs))


@contextlib.asynccontextmanager
async def dedicated_thread() -> AsyncIterator[None]:
    """Gives the queries of an `async def` a thread and connections of their own, as under ASGI."""
    if not in_use():
        yield
        return
    from asgiref.sync import ThreadSensitiveContext, sync_to_async

    async with ThreadSensitiveContext():
        try:
            yield
        finally:
            close_in_loop()
            # If an abort cancelled this call, the pool would never get its connection back.
            await asyncio.shield(sync_to_async(_close_connections)())


def call_with_shared_connections(function: Callable[[], T]) -> T:
    """Calls the function in a new thread that shares the connections of this one. For tests."""
    from django.db import connections

    wrappers = connections.all()

    def call() -> T:
        with contextlib.ExitStack() as cleanup:
            for wrapper in wrappers:
                wrapper.inc_thread_sharing()
                cleanup.callback(wrapper.dec_thread_sharing)
                connections[wrapper.alias] = wrapper
            return function()

    return threads.call_in_new_thread(call)
