"""Turns a database URL into the options for the library's own connections."""

import dataclasses
import itertools
import os
import random
import socket
from collections.abc import Callable, Iterator
from typing import Any

import psycopg
from psycopg.conninfo import conninfo_to_dict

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
    attempts = [
        options | address | {"target_session_attrs": "any"} for address in _addresses(options)
    ]
    if _option(options, "load_balance_hosts") == "random":
        random.shuffle(attempts)
    return attempts, True


def _option(options: dict[str, Any], name: str) -> str:
    return str(options.get(name, os.environ.get("PG" + name.replace("_", "").upper(), "")))


def _addresses(options: dict[str, Any]) -> Iterator[dict[str, str]]:
    """Expands the lists of hosts and ports, and then each host name, as libpq does."""
    hosts, ips, ports = (_option(options, name).split(",") for name in ("host", "hostaddr", "port"))
    if len(ports) == 1:
        ports *= max(len(hosts), len(ips))
    for host, ip, port in itertools.zip_longest(hosts, ips, ports, fillvalue=""):
        for resolved in [ip] if ip or not host or host[0] in "/@" else _resolve(host):
            yield {"host": host, "hostaddr": resolved, "port": port}


def _resolve(host: str) -> list[str]:
    try:
        return [str(info[4][0]) for info in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)]
    except OSError:
        return [""]  # the attempt to connect will report it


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
