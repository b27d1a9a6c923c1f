"""A worker connection that calls libpq directly, with text parameters and results.

This is much cheaper than a cursor, and lets us notice a connection that has gone silent. psycopg
would wait forever for a response after a network failure.
"""

import concurrent.futures
import contextlib
import hashlib
import random
import secrets
import select
import threading
import time
from collections.abc import Callable, Iterator

import psycopg
from psycopg.pq import ConnStatus, DiagnosticField, ExecStatus, TransactionStatus
from psycopg.pq.abc import PGconn, PGresult
from psycopg.sql import Identifier

from .._log import log
from ..errors import ServerError
from .hints import CONNECTION_HINT, SETUP_HINTS
from .url import Url, UrlWithRole, connection_attempts

Rows = list[tuple[str | None, ...]]

_CONNECTION_BAD = int(ConnStatus.BAD)
_FATAL_ERROR = int(ExecStatus.FATAL_ERROR)
_PIPELINE_SYNC = int(ExecStatus.PIPELINE_SYNC)
_MESSAGE_FIELDS = (
    DiagnosticField.MESSAGE_PRIMARY,
    DiagnosticField.MESSAGE_DETAIL,
    DiagnosticField.MESSAGE_HINT,
)

# These errors indicate a problem with the session or server rather than the statement, such as a
# read-only server or a missing extension. Reconnecting may reach a healthy server.
_RECONNECT_SQLSTATES = ("08", "25006", "3F000", "42883", "55000", "57P")

# The server's ordinary errors roll the statement back, but these can also follow its commit.
_DISCONNECT_SQLSTATES = ("08", "57P")

# These calls raise 0A000 if the session has the wrong isolation level. From any other call, that
# code means that the request is unsupported.
_NEEDS_READ_COMMITTED = ("jobq._dequeue_any(", "jobq._wait(")

# A missing or duplicate prepared statement means that we are behind a pooler that we didn't detect
# when connecting.
_SESSION_CHANGED_SQLSTATES = ("26000", "42P05")

# Prefixes of the statements that run for every job. They take longer to parse and plan than to
# execute, so we prepare them.
_STATEMENTS_TO_PREPARE = ("SELECT jobq._", "SELECT * FROM (", "CALL ")

_SESSION_INFO_SQL = (
    b"SELECT pg_backend_pid(), current_setting('default_transaction_isolation'),"
    b" current_setting('transaction_read_only')"
)
_IS_RUNNING_SQL = "SELECT 1 WHERE jobq._is_running($1)"

RESPONSE_TIMEOUT = 5.0  # a response is late after this many seconds of silence
# How long to wait for a late response if the server can't be asked about it.
UNCONFIRMED_TIMEOUT = 30.0
TIMEOUT_GRACE = 0.1  # extra time for a response that was sent while we were asking about it
MIN_BACKOFF = 0.05
MAX_BACKOFF = 0.5
_NO_RESPONSE = "the server did not respond in time"


class ConnectionLost(Exception):
    """The connection is broken or unusable, or the server did not respond in time."""


class ConnectionDropped(ConnectionLost):
    """The other end closed a connection that had been working, as proxies do when it is idle."""


def _send_read_committed(
    pg: PGconn, tag: str, set_role: bytes | None, send: Callable[..., None], *arguments: object
) -> None:
    """Sends a statement in its own READ COMMITTED transaction, in one round trip.

    Claims require this isolation level, and a SET would leak to a pooler's other clients.
    """
    pg.enter_pipeline_mode()
    pg.send_query_params(b"BEGIN ISOLATION LEVEL READ COMMITTED", None)
    if set_role is not None:
        pg.send_query_params(set_role, None)
    send(*arguments)
    pg.send_query_params(f"{tag}COMMIT".encode(), None)
    pg.pipeline_sync()


def _log_warning(notice: psycopg.errors.Diagnostic) -> None:
    if notice.severity_nonlocalized == "WARNING":
        log.warning("the server warns: %s", notice.message_primary)


class Connection:
    def __init__(self, url: Url, purpose: str, worker: str | None = None) -> None:
        self._worker = worker
        self._url = url
        self._purpose = purpose
        self._connection: psycopg.Connection | None = None
        self._spare: psycopg.Connection | None = None  # replaces a connection that has gone silent
        self._socket = -1
        # Each statement starts with this comment. Unlike a PID, it works behind a pooler too.
        self._tag = ""
        self._sql = ""  # the statement in flight
        self._deadline = 0.0  # when its response is late
        self._is_watched = False  # ask the server before giving up on it
        self._rows: Rows = []  # rows received so far
        self._server_error: ServerError | None = None
        self._backoff = 0.0
        self._has_worked = False  # a call has succeeded since we last connected
        self.sent_at = 0.0  # when the last statement was sent
        # The last statement was sent, but we have received neither its rows nor its rejection.
        self.may_have_committed = False
        self.last_error: str | None = None  # latest failure; cleared by a successful call
        self.failed_at = float("-inf")  # when last_error was last set
        # Behind a connection pooler, each transaction may run in a different server session.
        self.behind_pooler = False
        # Each statement gets a transaction block, because the session default is stricter than
        # READ COMMITTED, or to run `_set_role` first.
        self.overrides_isolation = False
        self._set_role: bytes | None = None
        # Whether the server should release our group leases as soon as this session disconnects.
        self.session_liveness = False
        self.logs_warnings = False  # log the server's warnings
        # Returns whether a late statement that was sent at this time must make way for a heartbeat.
        self.is_needed: Callable[[float], bool] = lambda sent_at: False
        self.is_closing: Callable[[], bool] = lambda: False  # don't wait for a late response
        # Set if a prepared statement error reveals a pooler that _connect() failed to detect.
        self._pooler_detected = False
        # Maps SQL text to the name of its prepared statement in this session.
        self._prepared_statements: dict[str, bytes] = {}

    @property
    def connected(self) -> bool:
        return self._connection is not None

    def _connect(self) -> psycopg.Connection:
        """Connects to the first suitable server, unless we have a spare connection."""
        if self._spare is not None:
            return self._start_session(self._spare, must_be_writable=False)
        try:
            attempts, must_be_writable = connection_attempts(self._url, self._worker)
        except Exception as error:  # includes errors from the URL callback
            raise ConnectionLost(str(error).strip() or repr(error)) from None
        problems, hint = [], ""
        for options in attempts:
            try:
                connection = psycopg.connect(autocommit=True, **options)
                return self._start_session(connection, must_be_writable)
            except (psycopg.Error, ConnectionLost) as error:
                problems.append(str(error).strip())
                if isinstance(error, psycopg.OperationalError):
                    hint = f"\nHINT: {CONNECTION_HINT}"
        raise ConnectionLost("; ".join(problems) + hint)

    def _start_session(
        self, connection: psycopg.Connection, must_be_writable: bool
    ) -> psycopg.Connection:
        self.behind_pooler = True  # assume a pooler until we have checked
        self._connection, self._spare = connection, None
        self._tag, self._is_watched = f"/* {secrets.token_hex(6)} */ ", False
        self._socket = connection.fileno()
        self._prepared_statements = {}
        if self.logs_warnings:
            connection.add_notice_handler(_log_warning)
        try:
            self._start_statement(RESPONSE_TIMEOUT, connection.pgconn.send_query, _SESSION_INFO_SQL)
            pid, isolation, read_only = self._wait_for_rows(self._read)[0]
            if must_be_writable and read_only == "on":
                info = connection.info
                raise self._close_with_error(
                    f"the server at {info.host}, port {info.port} is read-only"
                )
            self.overrides_isolation = isolation in ("repeatable read", "serializable")
            # Most poolers report a fake backend PID to their clients.
            self.behind_pooler = self._pooler_detected or pid != str(connection.pgconn.backend_pid)
            if isinstance(self._url, UrlWithRole):
                self._assume_role(connection, self._url.role)
            # A pooler would leak this setting to its other clients.
            if self.session_liveness and self.behind_pooler:
                log.warning(
                    "session liveness is disabled because the connection goes through a pooler"
                )
            elif self.session_liveness:
                self._start_statement(
                    RESPONSE_TIMEOUT,
                    connection.pgconn.send_query,
                    b"SET jobq.session_liveness = on",
                )
                self._wait_for_rows(self._read)
        except ServerError as error:
            raise self._close_with_error(error) from None
        return connection

    def _assume_role(self, connection: psycopg.Connection, role: str) -> None:
        """Switches to the role. Behind a pooler, we have to do that in each transaction."""
        name = Identifier(role).as_bytes(connection)
        if self.behind_pooler:
            self.overrides_isolation, self._set_role = True, b"SET LOCAL ROLE " + name
        else:
            self._start_statement(
                RESPONSE_TIMEOUT, connection.pgconn.send_query, b"SET ROLE " + name
            )
            self._wait_for_rows(self._read)

    def close(self) -> None:
        for connection in filter(None, [self._connection, self._spare]):
            with contextlib.suppress(Exception):
                connection.close()
        self._connection, self._spare, self._has_worked = None, None, False

    def query(
        self, sql: str, *values: str | None, wait: float = 0, timeout: float | None = None
    ) -> Rows:
        """Runs a statement. Raises `ConnectionLost`, or `ServerError` if the server rejects it.

        `wait` is how many seconds the statement may block by design. See `_watch` for what happens
        if the response is late. With `timeout`, we give up after that many seconds instead.
        """
        self.send(sql, *values, wait=wait, timeout=timeout)
        return self._wait_for_rows(self.receive)

    # Lower-level interface, for sending a statement and receiving its response separately

    def send(
        self, sql: str, *values: str | None, wait: float = 0, timeout: float | None = None
    ) -> None:
        """Sends a statement without waiting for the response.

        Raises `ConnectionLost`, or `ServerError` if the statement cannot be prepared.
        """
        self.may_have_committed = False
        pg = (self._connection or self._connect()).pgconn
        self._sql, self._is_watched = sql, timeout is None
        timeout = timeout or wait + RESPONSE_TIMEOUT
        encoded = [None if v is None else v.encode(errors="replace") for v in values]
        send: Callable[..., None]
        if self.behind_pooler or not sql.startswith(_STATEMENTS_TO_PREPARE):
            send, statement = pg.send_query_params, (self._tag + sql).encode()
        else:
            send = pg.send_query_prepared
            statement = self._prepared_statements.get(sql) or self._prepare(pg, sql)
        self.may_have_committed = True
        if self.overrides_isolation:
            self._start_statement(
                timeout,
                _send_read_committed,
                pg,
                self._tag,
                self._set_role,
                send,
                statement,
                encoded,
            )
        else:
            self._start_statement(timeout, send, statement, encoded)

    def _prepare(self, pg: PGconn, sql: str) -> bytes:
        # Derive the name from the SQL, so that it refers to the same statement in every session.
        name = f"jobq_{hashlib.sha256(sql.encode()).hexdigest()[:16]}".encode()
        self._start_statement(RESPONSE_TIMEOUT, pg.send_prepare, name, (self._tag + sql).encode())
        self._wait_for_rows(self._read)
        self._prepared_statements[sql] = name
        return name

    def _start_statement(
        self, timeout: float, send: Callable[..., None], *arguments: object
    ) -> None:
        assert self._connection is not None
        pg = self._connection.pgconn
        self.sent_at = time.monotonic()
        self._deadline, self._rows, self._server_error = self.sent_at + timeout, [], None
        try:
            send(*arguments)
            while pg.flush():
                self.wait(or_writable=True)
                pg.consume_input()
        except psycopg.Error as error:
            raise self._close_with_error(error, dropped=True) from None

    def _wait_for_rows(self, read: Callable[[], Rows | None]) -> Rows:
        # Read before waiting, because _start_statement() may already have consumed the response.
        while (rows := read()) is None:
            self.wait()
        return rows

    def readable(self, seconds: float) -> bool:
        return self._poll_socket(seconds)

    def is_overdue(self) -> bool:
        return time.monotonic() >= self._deadline

    def wait(self, or_writable: bool = False) -> None:
        """Waits for the socket to become ready. Raises `ConnectionLost` if we give up."""
        if not self._poll_socket(self._deadline - time.monotonic(), or_writable):
            if not self._is_watched:
                raise self._close_with_error(_NO_RESPONSE)
            self._watch(or_writable)
        if self._is_watched:  # a large statement or response on a slow link is never silent
            self._deadline = max(self._deadline, time.monotonic() + RESPONSE_TIMEOUT)

    def _watch(self, or_writable: bool) -> None:
        """Waits for a late response, for as long as the server is working on the statement.

        Abandoning a statement that is merely slow would leave its backend behind, and add to the
        server's load. Otherwise, this closes the connection and raises `ConnectionLost`.
        """
        self.record_failure(ConnectionLost(_NO_RESPONSE))
        confirmed_at = time.monotonic()
        while time.monotonic() - confirmed_at < UNCONFIRMED_TIMEOUT and not self.is_closing():
            spare = Connection(self._url, self._purpose, self._worker)
            with spare._ask_in_background(self._tag) as answer:
                while not answer.done():
                    if self._poll_socket(MIN_BACKOFF, or_writable):
                        return
                is_running = answer.result()
                if is_running is False or (is_running and self.is_needed(self.sent_at)):
                    if self._poll_socket(TIMEOUT_GRACE, or_writable):
                        return
                    error = self._close_with_error(_NO_RESPONSE)
                    # Continue on the spare, because connecting again could take long, or fail.
                    self._spare, spare._connection = spare._connection, None
                    raise error
            if is_running:
                self.record_failure(ConnectionLost("the server is still working on a statement"))
                confirmed_at = time.monotonic()
            if self._poll_socket(RESPONSE_TIMEOUT if is_running else MAX_BACKOFF, or_writable):
                return
        raise self._close_with_error(_NO_RESPONSE)

    @contextlib.contextmanager
    def _ask_in_background(self, tag: str) -> Iterator[concurrent.futures.Future[bool | None]]:
        """Asks whether a statement with this tag is running, and then closes this connection.

        The result is None if the server doesn't answer. We use a thread because connecting blocks,
        and the late response must be read as soon as it arrives.
        """
        answer: concurrent.futures.Future[bool | None] = concurrent.futures.Future()

        def ask() -> None:
            try:
                answer.set_result(bool(self.query(_IS_RUNNING_SQL, tag, timeout=RESPONSE_TIMEOUT)))
            except Exception as error:
                answer.set_result(False if isinstance(error, ServerError) else None)

        threading.Thread(target=ask, name="jobq spare connection", daemon=True).start()
        try:
            yield answer
        finally:
            answer.add_done_callback(lambda _: self.close())

    def receive(self) -> Rows | None:
        """Reads available input without blocking. Returns None if the response is incomplete."""
        rows = self._read()
        self._has_worked |= rows is not None
        if rows is not None and self.last_error is not None:
            log.info("database is available again for %s", self._purpose)
            self.last_error, self._backoff = None, 0
        return rows

    def _read(self) -> Rows | None:
        assert self._connection is not None
        pg = self._connection.pgconn
        try:
            pg.consume_input()
            while True:
                if pg.is_busy():
                    return None
                if (result := pg.get_result()) is None:
                    # In pipeline mode, None ends one statement's results, but more may follow.
                    if (
                        not (self.overrides_isolation and pg.pipeline_status)
                        or pg.status == _CONNECTION_BAD
                    ):
                        break
                elif result.status == _PIPELINE_SYNC:
                    pg.exit_pipeline_mode()
                else:
                    self._collect_result(result)
            if (
                self._server_error is not None
                and pg.transaction_status == TransactionStatus.INERROR
            ):
                pg.send_query(b"ROLLBACK")  # the pipeline's COMMIT was skipped after the error
                return None
        except psycopg.Error as error:
            raise self._close_with_error(error, dropped=True) from None
        if pg.status == _CONNECTION_BAD:
            raise self._close_with_error(
                self._server_error or "the connection was lost", dropped=True
            )
        if self._server_error is not None:
            dropped = self._server_error.sqlstate.startswith(_DISCONNECT_SQLSTATES)
            self.may_have_committed &= dropped
            self._pooler_detected |= self._server_error.sqlstate in _SESSION_CHANGED_SQLSTATES
            if self._requires_reconnect(self._server_error.sqlstate):
                raise self._close_with_error(self._server_error, dropped=dropped)
            raise self._server_error
        rows, self._rows, self.may_have_committed = self._rows, [], False
        return rows

    def _requires_reconnect(self, state: str) -> bool:
        if state == "0A000":
            return any(call in self._sql for call in _NEEDS_READ_COMMITTED)
        return state.startswith(_RECONNECT_SQLSTATES + _SESSION_CHANGED_SQLSTATES)

    def _collect_result(self, result: PGresult) -> None:
        if result.status == _FATAL_ERROR:
            state = result.error_field(DiagnosticField.SQLSTATE) or b"08006"
            message, detail, hint = [result.error_field(field) for field in _MESSAGE_FIELDS]
            if not (detail or hint):
                hint = SETUP_HINTS.get(state.decode(), "").encode()
            details = [detail and b"DETAIL: " + detail, hint and b"HINT: " + hint]
            text = b"\n".join(filter(None, [message or result.error_message, *details]))
            self._server_error = ServerError(state.decode(), text.decode(errors="replace").strip())
        for row in range(result.ntuples):
            cells = [result.get_value(row, column) for column in range(result.nfields)]
            self._rows.append(tuple([None if cell is None else cell.decode() for cell in cells]))

    def _poll_socket(self, seconds: float, or_writable: bool = False) -> bool:
        # Windows has no poll. Elsewhere, select fails for file descriptors above 1023.
        if not hasattr(select, "poll"):
            sockets = [self._socket]
            return any(select.select(sockets, sockets if or_writable else [], [], max(0, seconds)))
        poll = select.poll()
        poll.register(self._socket, select.POLLIN | (select.POLLOUT if or_writable else 0))
        return bool(poll.poll(max(0, seconds) * 1000))

    def _close_with_error(self, reason: object, *, dropped: bool = False) -> ConnectionLost:
        error_type = ConnectionDropped if dropped and self._has_worked else ConnectionLost
        self.close()
        return error_type(str(reason).strip())

    def record_failure(self, error: Exception) -> float:
        """Records a failure, and logs it unless it is a repeat. Returns the backoff in seconds."""
        if isinstance(error, ConnectionDropped):
            return 0  # this is only an outage if the next attempt fails too
        problem = f"database is unavailable for {self._purpose}, retrying: {error}"
        if problem != self.last_error:
            log.warning("%s", problem, exc_info=not isinstance(error, ConnectionLost | ServerError))
        self.last_error, self.failed_at = problem, time.monotonic()
        self._backoff = min(max(self._backoff * 2, MIN_BACKOFF), MAX_BACKOFF)
        return self._backoff * random.uniform(0.5, 1)
