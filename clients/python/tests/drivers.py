"""Opens a transaction with each supported driver and ORM, as an application would.

Drivers are imported lazily, so that a process that uses only one of them starts quickly.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

import psycopg
import psycopg.rows


class Undo(Exception):
    """Raised to roll back a transaction."""


def with_driver(url: str, driver: str) -> str:
    return url.replace("postgresql://", f"postgresql+{driver}://")


@contextlib.contextmanager
def of_psycopg(url: str) -> Iterator[Any]:
    # Use a custom row factory, to check that the library doesn't depend on the default.
    with psycopg.connect(url, row_factory=psycopg.rows.dict_row, prepare_threshold=None) as db:
        yield db


@contextlib.asynccontextmanager
async def of_psycopg_async(url: str) -> AsyncIterator[Any]:
    async with await psycopg.AsyncConnection.connect(url, prepare_threshold=None) as db:
        yield db


@contextlib.asynccontextmanager
async def of_asyncpg(url: str) -> AsyncIterator[Any]:
    import asyncpg

    db = await asyncpg.connect(url, statement_cache_size=0)
    try:
        async with db.transaction():
            yield db
    finally:
        await db.close()


@contextlib.contextmanager
def of_sqlalchemy_session(url: str) -> Iterator[Any]:
    from sqlalchemy import create_engine
    from sqlalchemy.orm import Session

    engine = create_engine(with_driver(url, "psycopg"), connect_args={"prepare_threshold": None})
    with Session(engine) as db, db.begin():
        yield db
    engine.dispose()


@contextlib.contextmanager
def of_sqlalchemy_connection(url: str) -> Iterator[Any]:
    from sqlalchemy import create_engine

    engine = create_engine(with_driver(url, "psycopg"), connect_args={"prepare_threshold": None})
    with engine.begin() as db:
        yield db
    engine.dispose()


@contextlib.asynccontextmanager
async def of_sqlalchemy_async_session(url: str) -> AsyncIterator[Any]:
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

    engine = create_async_engine(
        with_driver(url, "psycopg"), connect_args={"prepare_threshold": None}
    )
    async with AsyncSession(engine) as db, db.begin():
        yield db
    await engine.dispose()


@contextlib.asynccontextmanager
async def of_sqlalchemy_asyncpg(url: str) -> AsyncIterator[Any]:
    from sqlalchemy.ext.asyncio import create_async_engine

    engine = create_async_engine(
        with_driver(url, "asyncpg").replace("sslmode=", "ssl="),
        connect_args={"statement_cache_size": 0, "prepared_statement_cache_size": 0},
    )
    async with engine.begin() as db:
        yield db
    await engine.dispose()


def set_up_django(url: str) -> None:
    import django
    from django.conf import settings

    parts = psycopg.conninfo.conninfo_to_dict(url)
    if not settings.configured:
        database = {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": parts.get("dbname", os.environ.get("PGDATABASE")),
            "USER": parts.get("user", ""),
            "PASSWORD": parts.get("password", ""),
            "HOST": parts.get("host", ""),
            "PORT": str(parts.get("port", "")),
            "DISABLE_SERVER_SIDE_CURSORS": True,
        }
        settings.configure(DATABASES={"default": database})
        django.setup()


@contextlib.contextmanager
def of_django(url: str) -> Iterator[Any]:
    set_up_django(url)
    from django.db import connection, transaction

    with transaction.atomic():
        yield connection
    connection.close()


TRANSACTIONS: dict[str, Callable[[str], Any]] = {
    "psycopg": of_psycopg,
    "psycopg async": of_psycopg_async,
    "asyncpg": of_asyncpg,
    "SQLAlchemy Session": of_sqlalchemy_session,
    "SQLAlchemy Connection": of_sqlalchemy_connection,
    "SQLAlchemy AsyncSession": of_sqlalchemy_async_session,
    "SQLAlchemy asyncpg": of_sqlalchemy_asyncpg,
    "Django": of_django,
}


def transact(driver: str, url: str, work: Callable[[Any], Any], rollback: bool = False) -> Any:
    """Calls `work` in a transaction opened with the given driver, and returns its result."""
    transaction = TRANSACTIONS[driver](url)
    if hasattr(transaction, "__aenter__"):
        return asyncio.run(transact_async(transaction, work, rollback))
    result = None
    with contextlib.suppress(Undo), transaction as db:
        result = work(db)
        if rollback:
            raise Undo
    return result


async def transact_async(transaction: Any, work: Callable[[Any], Any], rollback: bool) -> Any:
    result = None
    with contextlib.suppress(Undo):
        async with transaction as db:
            result = await work(db)
            if rollback:
                raise Undo
    return result
