"""Gives each task a thread of its own, so that it finds nothing that another task has left behind.

Applications keep the tenant, the user or the language in thread-locals, in context variables, on
Django's wrappers of connections, and in the sessions of the database. A new thread has none of the
first three. A persistent connection goes from task to task without its wrapper, and its session is
reset on the way.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import contextvars
import functools
import math
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple, TypeVar

import psycopg
from django.db import connections
from psycopg.pq import TransactionStatus

T = TypeVar("T")

# This does what DISCARD ALL does, but keeps the cached plans, and only looks for open cursors. The
# garbage collector closes a forgotten cursor at any time, and would disturb another task with that.
_RESET = (
    "SELECT EXISTS (SELECT FROM pg_catalog.pg_cursors), pg_catalog.pg_advisory_unlock_all();"
    " RESET SESSION AUTHORIZATION; RESET ROLE; RESET ALL; UNLISTEN *; DISCARD TEMP;"
    " DISCARD SEQUENCES"
)


def _in_new_thread(around: contextlib.AbstractContextManager[None], function: Callable[[], T]) -> T:
    """Calls the function inside `around`, in a new thread with an empty context, and waits."""
    answer: concurrent.futures.Future[T] = concurrent.futures.Future()

    def call() -> None:
        try:
            with around:
                value = function()
            answer.set_result(value)
        except BaseException as error:
            answer.set_exception(error)

    # A daemon, so that a task that never returns does not keep the process alive.
    context = contextvars.Context()
    threading.Thread(target=context.run, args=[call], name="jobq task", daemon=True).start()
    return answer.result()


def with_connections_of_caller(function: Callable[[], T]) -> T:
    """Calls the function in a new thread that shares the connections of this one. For tests."""
    wrappers = connections.all()

    @contextlib.contextmanager
    def shared() -> Iterator[None]:
        with contextlib.ExitStack() as at_end:
            for wrapper in wrappers:
                wrapper.inc_thread_sharing()
                at_end.callback(wrapper.dec_thread_sharing)
                connections[wrapper.alias] = wrapper
            yield

    return _in_new_thread(shared(), function)


class _Session(NamedTuple):
    """A persistent connection to PostgreSQL."""

    connection: psycopg.Connection[Any]
    parameters: dict[str, Any]  # they can depend on the tenant
    ends_at: float  # on the monotonic clock
    isolation_level: psycopg.IsolationLevel | None

    def reset(self) -> bool:
        """Makes the session like a new one. Returns False if it cannot be used again."""
        db = self.connection
        if db.info.transaction_status != TransactionStatus.IDLE:
            return False
        # If psycopg prepares statements by itself, it relies on them.
        sql = _RESET + ("; DEALLOCATE ALL" if db.prepare_threshold is None else "")
        try:
            db.autocommit = True
            db.isolation_level, db.read_only, db.deferrable = self.isolation_level, None, None
            return not db.execute(sql, prepare=False).fetchall()[0][0]
        except psycopg.Error:
            return False

    def answers(self) -> bool:
        with contextlib.suppress(psycopg.Error):
            self.connection.execute("", prepare=False)
            return True
        return False


class Threads:
    """Runs the tasks of a worker, and keeps their persistent connections until `close`."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._closed = False
        self._idle: dict[str, list[_Session]] = {
            alias: [] for alias in connections if connections.settings[alias]["CONN_MAX_AGE"] != 0
        }

    def run(self, function: Callable[[], T]) -> T:
        """Calls the function in a new thread. The connections that it opens end or are kept."""
        return _in_new_thread(self._own_connections(), function)

    def close(self) -> None:
        """Closes the connections. A task that still runs closes its own when it ends."""
        with self._lock:
            self._closed = True
            for sessions in self._idle.values():
                while sessions:
                    sessions.pop().connection.close()

    @contextlib.contextmanager
    def _own_connections(self) -> Iterator[None]:
        used: dict[str, _Session] = {}
        for alias in self._idle:
            # Django has no hook for this. With a connection that comes from this method of its
            # backends, it does all that it does with a new one, and sends connection_created.
            wrapper = connections[alias]
            connect = functools.partial(self._connect, alias, wrapper.get_new_connection, used)
            wrapper.get_new_connection = connect
        try:
            yield
        finally:
            for wrapper in connections.all(initialized_only=True):
                if wrapper.alias in used:
                    self._keep(wrapper, used[wrapper.alias])
                with contextlib.suppress(Exception):  # the task has its outcome
                    wrapper.close()

    def _connect(
        self,
        alias: str,
        connect: Callable[[dict[str, Any]], Any],
        used: dict[str, _Session],
        conn_params: dict[str, Any],
    ) -> Any:
        parameters = {**conn_params, "password": None}  # that can be a token for one login
        while (session := self._take(alias)) is not None:
            fits = session.parameters == parameters and time.monotonic() < session.ends_at
            if fits and session.answers():
                used[alias] = session
                return session.connection
            session.connection.close()
        connection = connect(conn_params)
        if isinstance(connection, psycopg.Connection):  # only these sessions can be reset
            max_age = connections.settings[alias]["CONN_MAX_AGE"]
            ends_at = math.inf if max_age is None else time.monotonic() + max_age
            used[alias] = _Session(connection, parameters, ends_at, connection.isolation_level)
        return connection

    def _take(self, alias: str) -> _Session | None:
        with self._lock:
            return self._idle[alias].pop() if self._idle[alias] else None

    def _keep(self, wrapper: Any, session: _Session) -> None:
        """Takes the connection from the wrapper, unless it is broken or in a transaction.

        The reset cannot wait for the next task, because others may wait for an advisory lock.
        """
        if wrapper.connection is not session.connection or not session.reset():
            return
        with self._lock:
            if not self._closed:
                wrapper.connection = None
                self._idle[wrapper.alias].append(session)
