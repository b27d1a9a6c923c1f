"""Predefined variables and helpers for the manual's Python examples."""

import asyncio
import os
import time

import psycopg

url = os.environ["DATABASE_URL"]
db = psycopg.connect(url, autocommit=True)


def expect(query: str, want: str | int) -> None:
    """Polls until the query returns `want`. Multiple rows are joined with commas."""
    for _ in range(1200):
        [(got,)] = db.execute(f"SELECT array_to_string(ARRAY({query})::text[], ',')")
        if got == str(want):
            return
        time.sleep(0.05)
    raise AssertionError(f"{query}: got {got!r}, want {want!r}")


def http_status(app, path, **scope):
    """Sends a GET request to an ASGI application, and returns the response's status."""
    sent: asyncio.Queue[dict] = asyncio.Queue()
    scope |= {"type": "http", "method": "GET", "path": path, "query_string": b"", "headers": []}
    asyncio.run(app(scope, None, sent.put))
    return sent.get_nowait()["status"]
