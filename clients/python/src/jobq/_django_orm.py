"""Cleans the connections of Django around each job, as Django does around each request.

Otherwise a job would get a connection that has broken in the meantime, and so would all later ones.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import AsyncIterator
from typing import Any


def in_use() -> bool:
    return "django.db" in sys.modules and bool(sys.modules["django.conf"].settings.configured)


def clean() -> None:
    """Closes the connections of this thread that are broken or too old."""
    db: Any = sys.modules["django.db"]
    with contextlib.suppress(Exception):  # the outcome of the job does not depend on it
        db.reset_queries()
        db.close_old_connections()


def close() -> None:
    """Closes all connections of this thread."""
    with contextlib.suppress(Exception):
        sys.modules["django.db"].connections.close_all()


@contextlib.asynccontextmanager
async def own_thread() -> AsyncIterator[None]:
    """Gives the queries of an `async def` a thread and connections of their own, as under ASGI.

    The thread starts with the first query. Without it, all jobs would share one connection, which
    none of them could close while the others use it.
    """
    sync: Any = sys.modules["asgiref.sync"]
    async with sync.ThreadSensitiveContext() as context:
        try:
            yield
        finally:
            if context in sync.SyncToAsync.context_to_thread_executor:
                await sync.sync_to_async(close)()
