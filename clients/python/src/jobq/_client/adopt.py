"""Puts a restored database into service."""

from collections.abc import Awaitable

from .._db import drivers
from .calls import sync_or_async


@sync_or_async
def adopt(db: object) -> Awaitable[None] | None:
    """Allows jobs to run in a restored or cloned database, which runs none until then.

    **Never call this at application startup.** A staging clone would then run production's jobs,
    and repeat their emails and payments. Call it from your restore procedure, once the original
    database is out of service.

    It fails with SQLSTATE 42501 unless your role is the database owner or a superuser.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
    """
    return drivers.run_query(db, "SELECT jobq.adopt()::text", [], lambda rows: None)
