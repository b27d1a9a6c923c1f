"""Turns a database URL into the options for the library's own connections."""

from __future__ import annotations

import dataclasses
import os
from collections.abc import Callable
from typing import Any

import psycopg
from psycopg.conninfo import conninfo_attempts, conninfo_to_dict

from .. import _text

Url = str | Callable[[], str]
"""A PostgreSQL connection URL or string, or a function that returns one for each connection."""

# The URL and the PG* environment variables override these defaults. Frequent keepalives quickly
# detect a dead connection after a failover moves the server's address.
_CONNINFO_DEFAULTS = {
    "connect_timeout": "5",
    "target_session_attrs": "read-write",
    "keepalives_idle": "1",
    "keepalives_interval": "1",
    "keepalives_count": "10",
}
_CONNINFO_ENV_VARS = {
    "connect_timeout": "PGCONNECT_TIMEOUT",
    "target_session_attrs": "PGTARGETSESSIONATTRS",
}


@dataclasses.dataclass(frozen=True)
class UrlWithRole:
    """A URL whose sessions switch to a role. A startup parameter wouldn't get past PgBouncer."""

    url: Callable[[], str]
    role: str

    def __call__(self) -> str:
        return self.url()


def conninfo(url: Url) -> str:
    """Returns the libpq connection string, calling `url` if it is a function."""
    return _text.libpq_url(url() if callable(url) else url)


def connection_attempts(url: Url, worker: str | None) -> tuple[list[Any], bool]:
    """Returns the options for each address to try, and whether to skip a read-only server.

    We don't leave that to libpq. It believes the server's greeting, which PgBouncer caches from
    before a failover.
    """
    options: dict[str, Any] = {
        name: os.environ.get(_CONNINFO_ENV_VARS.get(name, ""), value)
        for name, value in _CONNINFO_DEFAULTS.items()
    }
    if worker is not None:
        options["fallback_application_name"] = f"jobq {worker}"
    options |= _parse_conninfo(conninfo(url)) | {"client_encoding": "utf8"}
    has_service = "service" in options or "PGSERVICE" in os.environ  # only libpq knows its hosts
    if has_service or options["target_session_attrs"] not in ("read-write", "primary"):
        return [options], False
    return conninfo_attempts(options | {"target_session_attrs": "any"}), True


def _parse_conninfo(text: str) -> dict[str, Any]:
    """Parses a connection string without leaking the password in error messages.

    Most libpq parse errors quote the password, which would end up in the log and the health check.
    """
    try:
        return conninfo_to_dict(text)
    except psycopg.ProgrammingError as error:
        if "invalid URI query parameter" in str(error):
            raise
        raise ValueError(
            "the database URL is malformed: use the form postgresql://user@host:port/dbname, and"
            " percent-encode special characters in the password"
        ) from None
