"""The HTTP health check. It runs in the worker's event loop, so a blocked loop fails it.

The status is 503 while the worker is unhealthy. /live always returns 200, because restarting the
worker does not fix a database outage.
"""

import asyncio
import contextlib
import json
from collections.abc import Callable
from typing import Any


async def serve_health(
    port: int | None, health: Callable[[], dict[str, Any]]
) -> asyncio.Server | None:
    if port is None:
        return None

    async def handle_request(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError):
            request = await reader.readuntil(b"\r\n\r\n")
            state = health()
            ok = state["healthy"] or request.partition(b" HTTP/")[0].endswith(b"/live")
            body = json.dumps(state).encode()
            writer.write(
                b"HTTP/1.1 %s\r\nContent-Type: application/json\r\nConnection: close\r\n"
                b"Content-Length: %d\r\n\r\n%s"
                % (b"200 OK" if ok else b"503 Service Unavailable", len(body), body)
            )
            await writer.drain()
        writer.close()

    return await asyncio.start_server(handle_request, port=port)
