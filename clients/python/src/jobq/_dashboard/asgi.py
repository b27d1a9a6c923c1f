"""Adapts the dashboard to ASGI servers."""

import asyncio
import functools
import inspect
import logging
import urllib.parse
from collections.abc import Awaitable, Callable
from typing import Any

from . import pool
from .mount import (
    BAD_BODY,
    MAX_BODY_BYTES,
    SECURITY_HEADERS,
    DashboardCall,
    DashboardMount,
    HttpError,
    Response,
)

_BODY_TIMEOUT = 30  # seconds


def dashboard(
    db: Any,
    *,
    authorize: Callable[[Any], Any],
    hide_payloads: bool = False,
    logger: logging.Logger | None = None,
) -> Callable[[Any, Any, Any], Awaitable[None]]:
    """Returns an ASGI application that serves the dashboard.

    In FastAPI or Starlette, mount it with
    `app.mount("/admin/jobs", jobq.dashboard(engine, authorize=authorize))`.

    Args:
        db: A SQLAlchemy engine or a psycopg or asyncpg pool, sync or async, or a function that
            returns one for each request. A URL also works, but is slower, because each request
            then connects. The dashboard uses at most two connections at once, and their role
            limits what any user can see and do.
        authorize: Called for every request with a Starlette `Request`, or with the ASGI scope if
            Starlette is not installed. Returns a `DashboardUser`. Any other result, or an
            `HTTPException` with status 401 or 403, denies the request with status 403. One that
            redirects sends the visitor there. Other exceptions are reported as an outage, with
            status 503. It can be async, and otherwise runs in a thread.
        hide_payloads: Hides payloads, headers, results, progress, logs and error messages, and
            disables searching them.
        logger: Receives errors, and a warning for each change with the extra fields `user`,
            `function` and `status`. Defaults to the logger named "jobq.dashboard".

    Raises:
        TypeError: An argument has the wrong type.
    """
    # Reject a sessionmaker: it is callable, but returns a session rather than an engine.
    if not pool.is_database(db) and (not callable(db) or hasattr(db, "begin")):
        raise TypeError(f"the dashboard needs a pool, an engine or a URL, not {type(db).__name__}")
    mount = DashboardMount(authorize, hide_payloads, logger)

    async def serve(scope: Any, receive: Any) -> Response:
        user = mount.require_user(await _call_authorize(authorize, scope))
        path = _relative_path(scope)
        headers = {
            name.decode("latin-1"): value.decode("latin-1") for name, value in scope["headers"]
        }
        call = DashboardCall(user, scope["method"], path.removeprefix("/"), headers)
        call.validate()
        if not path:
            last_segment = urllib.parse.quote(scope.get("root_path", "").rpartition("/")[2])
            return Response(302, SECURITY_HEADERS | {"Location": f"./{last_segment}/"})
        if call.method == "POST":
            call.set_body(await _read_body(receive))
        run = functools.partial(pool.run, await _resolve_database(db), asyncio.get_running_loop())
        future = mount.submit(call, run)
        try:
            return await asyncio.wait_for(asyncio.wrap_future(future), pool.DATABASE_TIMEOUT)
        except TimeoutError:
            raise call.abandon() from None

    async def application(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "websocket":
            await send({"type": "websocket.close"})
        if scope["type"] != "http":
            return
        try:
            status, headers, body = await serve(scope, receive)
        except HttpError as error:
            status, headers, body = error.response(scope["method"])
        pairs = [(name.lower().encode(), value.encode()) for name, value in headers.items()]
        await send({"type": "http.response.start", "status": status, "headers": pairs})
        await send({"type": "http.response.body", "body": body})

    return application


async def _resolve_database(db: Any) -> Any:
    """Returns the database to use, calling `db` if it is a function.

    The call happens in the request's task, so that it sees the request's context variables.
    """
    if pool.is_database(db):
        return db
    result = db()
    # An asyncpg pool is awaitable too, but must not be awaited again.
    return await result if inspect.iscoroutine(result) else result


def _relative_path(scope: Any) -> str:
    """Removes the mount's prefix, unless an older framework has already done so."""
    path: str = scope["path"]
    root = scope.get("root_path", "").rstrip("/")
    # FastAPI(root_path=...) adds a proxy's prefix to root_path, but not to path.
    for prefix in root, root.removeprefix(scope.get("app_root_path", "")):
        if f"{path}/".startswith(f"{prefix}/"):
            return path.removeprefix(prefix)
    return path


async def _call_authorize(authorize: Callable[[Any], Any], scope: Any) -> object:
    """Calls `authorize` and returns its result, or the exception that it raised."""
    try:
        from starlette.requests import Request
    except ImportError:
        request = scope
    else:
        request = Request(scope)

    def call() -> object:
        try:
            return authorize(request)
        except Exception as error:  # asyncio cannot pass a StopIteration out of a thread
            return error

    result = call() if inspect.iscoroutinefunction(authorize) else await asyncio.to_thread(call)
    try:
        return await result if inspect.isawaitable(result) else result
    except Exception as error:
        return error


async def _read_body(receive: Any) -> bytes:
    """Reads the request body, stopping early if it exceeds MAX_BODY_BYTES."""
    body = bytearray()
    try:
        async with asyncio.timeout(_BODY_TIMEOUT):
            while (message := await receive())["type"] == "http.request":
                body += message.get("body", b"")
                if len(body) > MAX_BODY_BYTES or not message.get("more_body"):
                    return bytes(body)
    except TimeoutError:
        raise HttpError(408, "08P01", "Timed out reading the request body.") from None
    raise HttpError(*BAD_BODY)
