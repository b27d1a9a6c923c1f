"""Handles a dashboard request, independently of the web framework.

The files and statements come from the extension, and tools/web/README.md describes the protocol.
"""

import base64
import collections
import dataclasses
import hashlib
import html
import json
import logging
import re
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, Literal, NamedTuple, TypedDict

from .pool import QueryPlan, diagnostics

PROTOCOL_VERSION = 1
MAX_BODY_BYTES = 1024 * 1024
_MAX_CONNECTIONS = 2
_MAX_IDEMPOTENCY_KEYS = 1000
# A Refresh header wouldn't do, because browsers don't reload a URL that has a fragment.
_RELOAD_SCRIPT = "setTimeout(() => location.reload(), 5000)"
_ROUTE_LOOKUP_SQL = (
    "SELECT route, pg_catalog.encode(content, 'base64') FROM jobq._dashboard() WHERE path = $1"
)
_SET_USER_SQL = "SELECT pg_catalog.set_config('jobq_web.user', $1, true)"

# Headers for errors and redirects, which must work without a database connection.
SECURITY_HEADERS = {
    "Content-Security-Policy": "default-src 'none'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-store",
}

# Hints for a failed route lookup, keyed by SQLSTATE.
_SETUP_HINTS = {
    "3F000": "Run CREATE EXTENSION jobq in this database.",
    "42883": "Install or update the jobq extension in this database.",
    "42501": "Give the application's role access to a queue with jobq.grant_queue().",
}

_DENIED = (
    403,
    "28000",
    "Access denied.",
    "Either your account has no access to this dashboard, or you are signed out.",
)
_AUTHORIZE_FAILED = (
    503,
    "08006",
    "Could not check your access.",
    "The database is busy or unreachable, or the application's authorize function has failed. "
    "If you are signed out, sign in first.",
)
_NOT_FOUND = (404, "42704", "The dashboard has no such page or function.")
_TOO_LARGE = (413, "08P01", "The request is larger than 1 MB.")
BAD_BODY = (400, "08P01", "The request body is incomplete or not UTF-8 text.")
_UNAVAILABLE = (503, "08006", "The database is busy or unreachable.")
_OUTCOME_UNKNOWN = (
    503,
    "08007",
    "The connection was lost. The change may or may not have been applied.",
    "Check whether it took effect before you try again.",
)


class DashboardUser(TypedDict):
    """A person who may use the dashboard."""

    name: str
    """Shown on the page and logged with each change. Must not be empty."""
    access: Literal["read", "write"]
    """`"read"` only shows jobs. `"write"` also allows changes, such as retrying or deleting."""


Authorize = Callable[[Any], Any]


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes = b""


def _http_status(error: Exception) -> object:
    """Returns the status of a web framework's error, such as Starlette's HTTPException."""
    return getattr(error, "status_code", None) or getattr(error, "status", None)


def script_page(status: int, content: str, script: str) -> Response:
    """Returns a page with this HTML content, which may run only the given script."""
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    headers = SECURITY_HEADERS | {"Content-Type": "text/html; charset=utf-8"}
    headers["Content-Security-Policy"] += f"; script-src 'sha256-{digest}'"
    head = '<!doctype html><meta name="viewport" content="width=device-width">'
    head += '<meta name="color-scheme" content="light dark"><title>jobq</title>'
    return Response(status, headers, f"{head}{content}<script>{script}</script>".encode())


@dataclasses.dataclass(eq=False)
class HttpError(Exception):
    status: int
    code: str
    message: str
    hint: str | None = None
    detail: str | None = None
    location: str | None = None  # where `authorize` sends a visitor whom it denies

    def response(self, method: str) -> Response:
        if self.location and method != "POST":
            return Response(302, SECURITY_HEADERS | {"Location": self.location})
        if method == "POST":
            fields = {name: getattr(self, name) for name in ("code", "message", "detail", "hint")}
            content_type, body = "application/json", json.dumps(fields)
        else:
            content_type, body = "text/plain; charset=utf-8", f"{self.message}\n{self.hint or ''}"
            if self.status == 503:
                content = f"<p>{html.escape(body)}<p>This page reloads every 5 seconds."
                return script_page(self.status, content, _RELOAD_SCRIPT)
        return Response(
            self.status, SECURITY_HEADERS | {"Content-Type": content_type}, body.encode()
        )


@dataclasses.dataclass
class DashboardCall:
    """The state of an authorized dashboard request."""

    user: DashboardUser
    method: str
    path: str  # relative to the mount, without a leading slash
    headers: Mapping[str, str]  # looked up by lowercase name
    body: str = ""
    route: dict[str, Any] = dataclasses.field(default_factory=dict)
    # The arguments to record in the audit log. Empty until we are about to run a write.
    audit_arguments: str = ""
    response: Response = dataclasses.field(init=False)
    abandoned: bool = False

    def validate(self) -> None:
        """Raises HttpError if the request can be rejected without reading its body."""
        if self.method not in (["POST"] if self.path.startswith("api/") else ["GET", "HEAD"]):
            raise HttpError(405, "08P01", "This method is not allowed here.")
        if not re.fullmatch(r"(api/)?[\w.-]{0,100}", self.path, re.ASCII):
            raise HttpError(*_NOT_FOUND)
        if self.method != "POST":
            return
        # Detect cross-origin requests using only headers that browser scripts cannot set. If the
        # application's CORS policy is permissive, another site can forge the rest, including
        # X-Forwarded-Host.
        site, origin, host = map(self.headers.get, ["sec-fetch-site", "origin", "host"])
        same_host = origin in (None, f"http://{host}", f"https://{host}")
        if not (site == "same-origin" if site else same_host):
            hint = "Behind a proxy, use HTTPS or forward the Host header."
            raise HttpError(403, "08P01", "Cross-origin requests are not allowed.", hint)
        if not self.headers.get("jobq-token"):
            raise HttpError(403, "08P01", "The request has no Jobq-Token header.")
        length = self.headers.get("content-length", "")
        if length.isdecimal() and float(length) > MAX_BODY_BYTES:
            raise HttpError(*_TOO_LARGE)

    def set_body(self, body: bytes) -> None:
        if len(body) > MAX_BODY_BYTES:
            raise HttpError(*_TOO_LARGE)
        if b"\0" in body:
            raise HttpError(*BAD_BODY)
        try:
            self.body = body.decode()
        except UnicodeDecodeError:
            raise HttpError(*BAD_BODY) from None

    def abandon(self) -> HttpError:
        """Prevents the call from starting later, and returns the error to report."""
        self.abandoned = True
        return HttpError(*_OUTCOME_UNKNOWN) if self.audit_arguments else HttpError(*_UNAVAILABLE)


class DashboardMount:
    """Serves dashboard calls from a two-thread pool, which caps the connections in use.

    Using threads also ensures that a change is finished and logged if the client disconnects.
    """

    def __init__(
        self, authorize: Authorize, hide_payloads: bool, logger: logging.Logger | None
    ) -> None:
        if not callable(authorize):
            raise TypeError(f"authorize must be a function, not {type(authorize).__name__}")
        if not isinstance(hide_payloads, bool):
            raise TypeError(f"hide_payloads must be a bool, not {type(hide_payloads).__name__}")
        if logger is not None and not hasattr(logger, "warning"):
            raise TypeError(f"logger must be a Logger, not {type(logger).__name__}")
        self.hide_payloads = hide_payloads
        self._logger = logger
        self._threads = ThreadPoolExecutor(_MAX_CONNECTIONS, "jobq-dashboard")
        self._idempotency_keys: collections.deque[tuple[str, str]] = collections.deque(
            maxlen=_MAX_IDEMPOTENCY_KEYS
        )
        self._keys_lock = threading.Lock()

    @property
    def _log(self) -> logging.Logger:
        """The logger. It is created lazily, because dictConfig disables existing loggers."""
        return self._logger or logging.getLogger("jobq.dashboard")

    def require_user(self, result: object) -> DashboardUser:
        """Returns the authorized user, or raises HttpError 403 or 503.

        `result` is the value that `authorize` returned or the exception that it raised.
        """
        match result:
            case {"name": str(name), "access": "read" | "write" as access} if name:
                return {"name": name, "access": "write" if access == "write" else "read"}
            case None | False:
                pass
            case Exception() if _http_status(result) in (401, 403):
                pass
            case Exception() if _http_status(result) in range(301, 309):
                headers = getattr(result, "headers", None) or {}
                raise HttpError(*_DENIED, location=headers.get("Location", headers.get("location")))
            case Exception():
                self._log.warning("dashboard cannot check access: authorize failed: %r", result)
                raise HttpError(*_AUTHORIZE_FAILED)
            case _:
                self._log.warning(
                    'authorize must return {"name": ..., "access": "read" or "write"}, or None'
                )
        raise HttpError(*_DENIED)

    def submit(self, call: DashboardCall, run: Callable[[QueryPlan], None]) -> Future[Response]:
        """Queues a call on the thread pool. `run` must execute a query plan in a transaction.

        A caller that times out waiting for the response must call `DashboardCall.abandon`.
        """
        return self._threads.submit(self._serve, call, run)

    def _serve(self, call: DashboardCall, run: Callable[[QueryPlan], None]) -> Response:
        try:
            run(self._request_plan(call))
        except Exception as error:
            call.response = self._to_http_error(call, error).response(call.method)
        if call.route.get("access") == "write":
            self._log_change(call)
        return call.response

    def _request_plan(self, call: DashboardCall) -> QueryPlan:
        yield "SET TRANSACTION ISOLATION LEVEL READ COMMITTED", []
        row = yield _ROUTE_LOOKUP_SQL, [call.path or "index.html"]
        if row is None:
            raise HttpError(*_NOT_FOUND)
        route, content = json.loads(row[0]), base64.b64decode(row[1])
        if route["protocol"] != PROTOCOL_VERSION:
            message = (
                f"The extension uses dashboard protocol {route['protocol']},"
                f" not {PROTOCOL_VERSION}."
            )
            hint = "Install the jobq library that matches the extension's version."
            raise HttpError(503, "08P01", message, hint)
        call.route, headers = route, route["headers"]
        if call.method != "POST":
            cached = headers["ETag"] in call.headers.get("if-none-match", "")
            call.response = Response(304, headers) if cached else Response(200, headers, content)
            return

        payloads = "hidden" if self.hide_payloads else "shown"
        yield route["settings"], [payloads, call.headers.get("time-zone") or "UTC"]
        if route["access"] != "read":
            if call.user["access"] != "write":
                raise HttpError(403, "25006", "You have read-only access.")
            self._reject_duplicate(call)
            yield _SET_USER_SQL, [call.user["name"].encode(errors="replace").hex()]
            (call.audit_arguments,) = yield route["audit"], [call.body]
        if call.abandoned:
            raise HttpError(*_UNAVAILABLE)
        started = time.monotonic()
        (text,) = yield content.decode(), [call.body]
        headers["Server-Timing"] = f"db;dur={(time.monotonic() - started) * 1000:.1f}"
        if "needs" in route:
            needs = route["needs"][call.user["access"]]
            text = json.dumps({"user": call.user, "needs": needs, "who": json.loads(text)})
        call.response = Response(200, headers, text.encode())
        if len(call.response.body) > route["maxResponse"]:
            raise HttpError(500, "54000", "The response is too large.")

    def _reject_duplicate(self, call: DashboardCall) -> None:
        """Raises HttpError if we have already seen the request's idempotency key.

        Browsers resend a request if the connection breaks before the response arrives.
        """
        if header := call.headers.get("idempotency-key"):
            key = call.user["name"], header[:100]
            with self._keys_lock:
                if key in self._idempotency_keys:
                    raise HttpError(*_OUTCOME_UNKNOWN)
                self._idempotency_keys.append(key)

    def _to_http_error(self, call: DashboardCall, error: Exception) -> HttpError:
        if isinstance(error, HttpError):
            return error
        code, message, hint, detail = diagnostics(error)
        if code is None or code.startswith(("08", "28", "57P")):
            # Connection errors can reveal host and role names, so keep them out of the response.
            self._log.warning("dashboard cannot reach the database: %r", error)
            return call.abandon()
        if not call.route:
            return HttpError(503, code, message, _SETUP_HINTS.get(code, hint))
        statuses = call.route.get("statuses", {})
        status = next((statuses[prefix] for prefix in statuses if code.startswith(prefix)), 500)
        # The error detail can contain row data, including payloads.
        return HttpError(status, code, message, hint, None if self.hide_payloads else detail)

    def _log_change(self, call: DashboardCall) -> None:
        user, function = call.user["name"], call.path.removeprefix("api/")
        status = call.response.status
        line = (
            f"user={json.dumps(user, ensure_ascii=False)} function={function} "
            f"status={status} arguments={call.audit_arguments}"
        )
        # Python drops anything below WARNING unless the application configures logging.
        self._log.warning(
            "dashboard change: %s",
            "".join(c if c.isprintable() else " " for c in line),
            extra={"user": user, "function": function, "status": status},
        )
