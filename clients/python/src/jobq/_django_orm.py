"""Cleans the connections of Django around each job, as Django does around each request.

Otherwise a job would get a connection that has broken in the meantime, and so would all later ones.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import AsyncIterator


def in_use() -> bool:
    """Whether this process can have connections of Django.

    These are global, so the application passes nothing that would tell. To import Django for the
    answer would slow down each program that merely has it installed.
    """
    return "django.db" in sys.modules and bool(sys.modules["django.conf"].settings.configured)


def clean() -> None:
    """Closes the connections of this thread that are broken or too old."""
    import django.db

    with contextlib.suppress(Exception):  # the outcome of the job does not depend on it
        django.db.reset_queries()
        django.db.close_old_connections()


def close() -> None:
    """Closes all connections of this thread, if it can have any."""
    if in_use():
        import django.db

        with contextlib.suppress(Exception):
            django.db.connections.close_all()


@contextlib.asynccontextmanager
async def own_thread() -> AsyncIterator[None]:
    """Gives the queries of an `async def` a thread and connections of their own, as under ASGI.

    Without it, all jobs would share one connection, which none of them could close while the others
    use it.
    """
    if not in_use():
        yield
        return
    from asgiref.sync import ThreadSensitiveContext, sync_to_async

    async with ThreadSensitiveContext():
        try:
            yield
        finally:
            await sync_to_async(close)()
