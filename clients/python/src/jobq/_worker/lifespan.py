"""Runs the application's startup and cleanup code around its handlers."""

import asyncio
import contextlib
import inspect
import sys
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any, NoReturn

from .._checks import check_function
from .._job.annotations import get_parameters

# A FastAPI or Starlette application matches this too, because it is callable.
Lifespan = Callable[..., object]

# A stuck handler may never return its connection, so closing its pool could take forever.
CLEANUP_TIMEOUT = 10.0  # seconds

_EXPECTED = "a function that returns a context manager, or a FastAPI application"


def is_application(value: object) -> bool:
    module = sys.modules.get("starlette.applications")
    return module is not None and issubclass(type(value), module.Starlette)


def check_lifespan(lifespan: object) -> None:
    if isinstance(lifespan, AbstractAsyncContextManager | AbstractContextManager):
        raise TypeError(f"lifespan must be {_EXPECTED}: pass the function without calling it")
    if inspect.iscoroutinefunction(lifespan):
        raise TypeError(
            f"lifespan must be {_EXPECTED}: add a yield where the startup code ends, and decorate"
            " the function with @contextlib.asynccontextmanager"
        )
    check_function("lifespan", lifespan, _EXPECTED)


class _UnknownApplication:
    """The argument for a lifespan whose application we can't find. Many never use it."""

    def _fail(self, *_: object) -> NoReturn:
        raise TypeError(
            "the lifespan uses its argument, but its module does not define exactly one FastAPI"
            " application: pass the application itself, as in --lifespan main:app"
        )

    __getattr__ = __setattr__ = _fail


def _create_context_manager(lifespan: Any) -> object:
    if is_application(lifespan):
        return lifespan.router.lifespan_context(lifespan)
    if inspect.isasyncgenfunction(lifespan):  # FastAPI accepts these without their decorator
        lifespan = contextlib.asynccontextmanager(lifespan)
    if not any(
        p.default is p.empty and p.kind in (p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD)
        for p in get_parameters(lifespan)
    ):
        return lifespan()
    module = sys.modules.get(lifespan.__module__)
    apps = set(filter(is_application, vars(module).values() if module else ()))
    return lifespan(apps.pop() if len(apps) == 1 else _UnknownApplication())


async def _enter(lifespan: Lifespan, cleanup: contextlib.AsyncExitStack) -> None:
    manager = _create_context_manager(lifespan)
    if isinstance(manager, AbstractAsyncContextManager):
        await cleanup.enter_async_context(manager)
    elif isinstance(manager, AbstractContextManager):
        cleanup.enter_context(manager)
    else:
        raise TypeError(
            f"lifespan must return a context manager, not {type(manager).__name__}: decorate it"
            " with @contextlib.asynccontextmanager or @contextlib.contextmanager"
        )


async def run_in_lifespan(
    lifespan: Lifespan | None, work: Callable[[], Awaitable[None]], stop: asyncio.Event
) -> None:
    """Awaits `work` inside the lifespan. Setting `stop` cancels a startup that is in progress.

    One task enters and exits the lifespan, as task groups require. It never sees an error from
    `work`, so its cleanup runs even without a `finally`.
    """
    if lifespan is None:
        return await work()
    cleanup = contextlib.AsyncExitStack()

    async def cancel_startup() -> None:
        await stop.wait()
        startup.reschedule(0)

    try:
        async with asyncio.timeout(None) as startup:
            watcher = asyncio.create_task(cancel_startup())
            try:
                await _enter(lifespan, cleanup)
            finally:
                watcher.cancel()
    except TimeoutError:
        if startup.expired():
            return
        raise
    try:
        await work()
    finally:
        await _clean_up(cleanup)


async def _clean_up(cleanup: contextlib.AsyncExitStack) -> None:
    try:
        async with asyncio.timeout(CLEANUP_TIMEOUT) as limit:
            await cleanup.aclose()
    except TimeoutError as error:
        if limit.expired():
            error.args = (f"the lifespan's cleanup did not finish in {CLEANUP_TIMEOUT:.0f} s",)
        raise
