"""The conformance adapter's enqueue_each command."""

import asyncio
import concurrent.futures
import contextlib
import contextvars
import time
from collections.abc import AsyncIterator
from typing import Any
from unittest import mock

import psycopg
from programs import THREADS, tell
from psycopg_pool import AsyncConnectionPool, ConnectionPool

SETTINGS: dict[str, Any] = {
    "min_size": 4,
    "kwargs": {"autocommit": True, "prepare_threshold": None},
}
caller: contextvars.ContextVar[int] = contextvars.ContextVar("caller", default=0)
real_connect, real_connection = psycopg.AsyncConnection.connect, AsyncConnectionPool.connection


async def set_access(db: Any) -> None:
    sql = f"SET default_transaction_read_only = {caller.get() % 2 == 1}"
    await psycopg.AsyncCursor(db).execute(sql)


class ScopedCursor(psycopg.AsyncCursor[Any]):
    async def execute(self, *args: Any, **kwargs: Any) -> Any:
        await set_access(self.connection)
        return await super().execute(*args, **kwargs)


class ScopedConnection(psycopg.AsyncConnection[Any]):
    def cursor(self, *args: Any, **kwargs: Any) -> Any:
        return ScopedCursor(self, *args, **kwargs)


@contextlib.asynccontextmanager
async def scoped_connection(pool: Any) -> AsyncIterator[Any]:
    async with real_connection(pool) as db:
        await set_access(db)
        yield db


async def traced_connect(*args: Any, **kwargs: Any) -> Any:
    """Gives each connection another cursor class, as OpenTelemetry does."""
    db = await real_connect(*args, **kwargs)
    db.cursor_factory = type("TracedCursor", (psycopg.AsyncCursor,), {})
    return db


PATCHES: dict[str | None, Any] = {
    "timers": mock.patch("asyncio.sleep", lambda *_: asyncio.Event().wait()),
    "method": mock.patch.object(AsyncConnectionPool, "connection", scoped_connection),
    "tracing": mock.patch.object(psycopg.AsyncConnection, "connect", traced_connect),
}


async def on_async_pool(url: str, job: Any, command: dict[str, Any]) -> list[str | None]:
    hook = command.get("hook")
    pool: Any = AsyncConnectionPool(
        url,
        connection_class=ScopedConnection if hook == "connection" else psycopg.AsyncConnection,
        timeout=command.get("timeout", 30000) / 1000,
        open=False,
        **SETTINGS,
    )

    async def enqueue(n: int, payload: Any) -> str | None:
        if every := command.get("every"):
            await asyncio.sleep(n * every / 1000)
        caller.set(payload)
        start = time.monotonic()
        with contextlib.suppress(psycopg.Error):
            return str(await job.enqueue(pool, payload, queue=command["queue"]))
        tell(event="enqueue_failed", ms=(time.monotonic() - start) * 1000)
        return None

    with PATCHES.get(hook, contextlib.nullcontext()):
        async with pool:
            return await asyncio.gather(*(enqueue(*one) for one in enumerate(command["payloads"])))


def enqueue_each(url: str, job: Any, command: dict[str, Any]) -> list[str | None]:
    # Only an async pool shares statements, so the pool faults always use one.
    if not THREADS or command.keys() & {"every", "timeout", "hook"}:
        return asyncio.run(on_async_pool(url, job, command))

    def enqueue(payload: Any) -> str | None:
        with contextlib.suppress(psycopg.Error):
            return str(job.enqueue(pool, payload, queue=command["queue"]))
        return None

    with (
        ConnectionPool(url, **SETTINGS) as pool,
        concurrent.futures.ThreadPoolExecutor(len(command["payloads"])) as threads,
    ):
        return list(threads.map(enqueue, command["payloads"]))
