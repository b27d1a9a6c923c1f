"""Gives each job its own connections of Django, whether it is a task of Django or not.

Applications keep the tenant on Django's wrappers of connections, and in the sessions of the
database. A job has a new thread, and so new wrappers. A connection that is persistent or in a pool
goes from job to job without its wrapper, and its session is reset on the way.
"""

from __future__ import annotations

import asyncio
import collections
import concurrent.futures
import contextlib
import functools
import math
import os
import sys
import threading
import time
import weakref
from collections.abc import AsyncIterator, Callable
from typing import Any, NamedTuple, TypeVar

import psycopg
from psycopg.pq import TransactionStatus

from . import threads

T = TypeVar("T")

# A cursor that is held open belongs to the job that has declared it, and the reset would leave it.
# Notifications can have arrived already. Behind a pooler, which makes up the id of the process, a
# reset could hit the session of another client.
_CAN_BE_RESET = (
    "SELECT pg_catalog.pg_backend_pid() = %s AND NOT EXISTS (SELECT FROM pg_catalog.pg_cursors)"
    " AND NOT EXISTS (SELECT FROM pg_catalog.pg_listening_channels())"
)
# This is the rest of DISCARD ALL, except that the cached plans of functions stay.
_RESET = (
    "SELECT pg_catalog.pg_advisory_unlock_all(); RESET SESSION AUTHORIZATION; RESET ROLE;"
    " RESET ALL; DISCARD TEMP; DISCARD SEQUENCES; DEALLOCATE ALL"
)


def in_use() -> bool:
    """Whether this process can have connections of Django.

    These are global, so the application passes nothing that would tell. To import Django for the
    answer would slow down each program that merely has it installed.
    """
    if "django.db" not in sys.modules:
        return False
    settings = getattr(sys.modules.get("django.conf"), "settings", None)  # it may be loading
    return settings is not None and bool(settings.configured)


def close(but_not: Callable[[Any], bool] = lambda wrapper: False) -> None:
    """Closes the connections of this thread, except those for which `but_not` is true."""
    if in_use():
        from django.db import connections

        let_pools_reset()  # the job itself may have set up Django
        for wrapper in connections.all(initialized_only=True):
            with contextlib.suppress(Exception):  # the outcome of the job does not depend on it
                if not but_not(wrapper):
                    wrapper.close()


def close_in_loop() -> None:
    """Closes the connections that a coroutine has opened itself, where Django allows that."""
    if os.environ.get("DJANGO_ALLOW_ASYNC_UNSAFE"):
        close()


def _is_busy(wrapper: Any) -> bool:
    return bool(wrapper.in_atomic_block) or _has_open_cursor(wrapper.connection)


class _OwnThread(concurrent.futures.Executor):
    """Runs what a job gives to `sync_to_async`. The first call starts the thread.

    Without it, all jobs would share one thread and one connection, which none of them could close
    while the others use it.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._thread: concurrent.futures.ThreadPoolExecutor | None = None
        self._ended = False

    def submit(
        self, function: Callable[..., T], /, *arguments: Any, **options: Any
    ) -> concurrent.futures.Future[T]:
        with self._lock:
            self._thread = self._thread or concurrent.futures.ThreadPoolExecutor(1)
            answer = self._thread.submit(function, *arguments, **options)
            if self._ended:  # a task has outlived its job, and any call can be its last
                self._thread.submit(close, but_not=_is_busy)
            return answer

    def end(self) -> concurrent.futures.Future[None] | None:
        """Begins to close the connections of the thread, if there is one. That can take long."""
        with self._lock:
            thread, self._thread, self._ended = self._thread, None, True
        if thread is None:
            return None
        closed = thread.submit(close)
        thread.shutdown(wait=False)
        return closed


@contextlib.asynccontextmanager
async def own_thread() -> AsyncIterator[None]:
    """Gives the queries of an `async def` a thread and connections of their own, as under ASGI."""
    if not in_use():
        yield
        return
    from asgiref.sync import SyncToAsync, ThreadSensitiveContext, sync_to_async

    # Only the latest versions of asgiref take the executor as an argument.
    context, thread = ThreadSensitiveContext(), _OwnThread()
    SyncToAsync.context_to_thread_executor[context] = thread
    token = SyncToAsync.thread_sensitive_context.set(context)
    try:
        if not _pools_reset.is_set():
            await sync_to_async(let_pools_reset)()
        yield
    finally:
        close_in_loop()
        closed = thread.end()
        token.var.reset(token)
        if closed:
            await asyncio.shield(asyncio.wrap_future(closed))


def with_connections_of_caller(function: Callable[[], T]) -> T:
    """Calls the function in a new thread that shares the connections of this one. For tests."""
    from django.db import connections

    wrappers = connections.all()

    def call() -> T:
        with contextlib.ExitStack() as at_end:
            for wrapper in wrappers:
                wrapper.inc_thread_sharing()
                at_end.callback(wrapper.dec_thread_sharing)
                connections[wrapper.alias] = wrapper
            return function()

    return threads.start(call).result()


def _create_cursor(wrapper: Any, name: str | None = None) -> Any:
    cursor = type(wrapper).create_cursor(wrapper, name)
    vars(wrapper.connection).setdefault("jobq_cursors", weakref.WeakSet()).add(cursor)
    return cursor


def _has_open_cursor(db: Any) -> bool:
    """Whether a cursor that Django has made for this connection is open, and still exists."""
    return not all(cursor.closed for cursor in getattr(db, "jobq_cursors", ()))


def _reset(isolation_level: psycopg.IsolationLevel | None, db: psycopg.Connection[Any]) -> bool:
    """Makes a connection like a new one. Returns False if it cannot be used again."""
    if db.info.transaction_status != TransactionStatus.IDLE:
        return False
    # Its owner could still use such a cursor. Even to close one can fail a later transaction.
    if _has_open_cursor(db):
        return False
    try:
        db.autocommit = True
        db.isolation_level, db.read_only, db.deferrable = isolation_level, None, None
        if not db.execute(_CAN_BE_RESET, [db.info.backend_pid], prepare=False).fetchall()[0][0]:
            return False
        if db.prepare_threshold is not None:
            with db.transaction(force_rollback=True):
                pass  # after a rollback, psycopg forgets the statements that it has prepared
        db.execute(_RESET, prepare=False)
    except psycopg.Error:
        return False
    return True


def _connects_plainly(wrapper: Any) -> bool:
    """Whether Django's own method makes the connections. Another may prepare them by tenant."""
    return bool(type(wrapper).get_new_connection.__module__.startswith("django."))


def _is_untouched(new: psycopg.Connection[Any], connect: Callable[[], Any]) -> bool:
    """Whether a new connection has run no statement, as a second one sees it.

    A backend or a class of connections can prepare its sessions. A reset would undo that, and
    PostgreSQL cannot list all that was set.
    """
    look = (
        "SELECT FROM pg_catalog.pg_stat_activity WHERE pid = %s AND (state, query) = ('idle', '')"
    )
    with connect() as other:
        return bool(other.execute(look, [new.info.backend_pid], prepare=False).rowcount)


class _ResettingPutconn:
    """Replaces the method `putconn` of a pool, so that each session is reset when it comes back.

    The end of a job is too late for that. A job can close its connection earlier, it can start
    threads that have their own, and requests in this process use the same pool.
    """

    def __init__(self, pool: Any, is_plain: bool) -> None:
        self._pool, self._putconn, self._is_plain = pool, pool.putconn, is_plain

    def __call__(self, db: Any) -> None:
        like_new = False
        try:
            with contextlib.suppress(Exception):
                if self._is_plain and self._reset(db):
                    self._pool._configure(db)  # Django sets its time zone
                    like_new = True
        finally:
            if not like_new and hasattr(db, "_expire_at"):
                db._expire_at = -math.inf  # the pool replaces it without a warning
            elif not like_new:
                db.pgconn.finish()  # close() could lead here again
            self._putconn(db)

    @functools.cached_property
    def _reset(self) -> Callable[[Any], bool]:
        pool = self._pool
        if pool.connection_class is psycopg.Connection:
            return functools.partial(_reset, None)
        connect = functools.partial(pool.connection_class.connect, pool.conninfo, **pool.kwargs)
        with connect() as new:
            if _is_untouched(new, connect):
                return functools.partial(_reset, new.isolation_level)
        return lambda _: False


_pools_lock = threading.Lock()
_pools_reset = threading.Event()


def let_pools_reset() -> None:
    """Makes the pools of Django reset their sessions from now on, and the idle ones at once."""
    if _pools_reset.is_set() or not in_use():
        return
    from django.db import connections
    from django.db.backends.signals import connection_created

    with _pools_lock:
        if _pools_reset.is_set():
            return
        connection_created.connect(_note_connection)
        for alias in list(connections):
            # A job that uses this database gets its errors. After the timeout, no session is idle.
            with contextlib.suppress(Exception):
                if pool := _let_pool_reset(connections[alias]):
                    for _ in range(pool.get_stats()["pool_available"]):  # they come out in turns
                        pool.putconn(pool.getconn(timeout=1))
        _pools_reset.set()


def _note_connection(connection: Any, **_details: Any) -> None:
    """Django calls this whenever a wrapper gets a connection, perhaps of a new pool."""
    _let_pool_reset(connection)
    if isinstance(connection.connection, psycopg.Connection):
        connection.create_cursor = functools.partial(_create_cursor, connection)


def _let_pool_reset(connection: Any) -> Any:
    """Returns the pool of a wrapper, or None. Some backends have other pools of the same name."""
    pool: Any = getattr(connection, "pool", None) if connection.vendor == "postgresql" else None
    if not any(kind.__module__.startswith("psycopg_pool") for kind in type(pool).__mro__):
        return None
    if not isinstance(pool.putconn, _ResettingPutconn):
        pool.putconn = _ResettingPutconn(pool, _connects_plainly(connection))
    return pool


class _Session(NamedTuple):
    """A persistent connection to PostgreSQL."""

    connection: psycopg.Connection[Any]
    parameters: dict[str, Any]  # they can depend on the tenant
    ends_at: float  # on the monotonic clock
    isolation_level: psycopg.IsolationLevel | None
    level_of_wrapper: psycopg.IsolationLevel  # Django sets it when it connects

    def answers(self) -> bool:
        with contextlib.suppress(psycopg.Error):
            self.connection.execute("", prepare=False)
            return True
        return False


class Sessions:
    """Keeps the persistent connections of a worker between its jobs, until `close`."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._closed = False
        self._pid = os.getpid()
        self._can_be_reset: dict[str, bool] = {}
        self._idle: dict[str, list[_Session]] = collections.defaultdict(list)

    def close(self) -> None:
        """Closes the connections. A job that still runs closes its own when it ends."""
        with self._lock:
            self._closed = True
            for sessions in self._idle.values():
                while sessions:
                    sessions.pop().connection.close()

    def run(self, function: Callable[..., T], *arguments: Any) -> T:
        """Calls the function of a job, and then closes or keeps the connections that it has opened.

        This thread must be new, and must get no further job.
        """
        if not in_use():
            try:
                return function(*arguments)
            finally:
                close()  # the job can have been the first to use Django
        from asgiref.sync import SyncToAsync
        from django.db import connections

        let_pools_reset()
        used: dict[str, _Session] = {}
        for alias in list(connections):
            with contextlib.suppress(Exception):  # a job that uses this database gets the error
                is_persistent = connections.settings[alias]["CONN_MAX_AGE"] != 0
                if is_persistent and _connects_plainly(wrapper := connections[alias]):
                    # Django has no hook for this. With a connection that comes from this method,
                    # it does all that it does with a new one, and sends connection_created.
                    wrapper.get_new_connection = functools.partial(
                        self._connect, alias, wrapper.get_new_connection, used
                    )
        thread = _OwnThread()  # for a loop that the function runs
        threads.executor_of_job.set((SyncToAsync.single_thread_executor, thread))
        try:
            return function(*arguments)
        finally:
            if closed := thread.end():
                closed.result()
            for alias, session in used.items():
                with contextlib.suppress(Exception):  # the job has its outcome
                    self._keep(connections[alias], session)
            close()

    def _connect(
        self,
        alias: str,
        connect: Callable[[dict[str, Any]], Any],
        used: dict[str, _Session],
        conn_params: dict[str, Any],
    ) -> Any:
        from django.db import connections

        if os.getpid() != self._pid:  # the job has forked, and the sessions are its parent's
            return connect(conn_params)
        parameters = {**conn_params, "password": None}  # that can be a token for one login
        while (session := self._take(alias)) is not None:
            fits = session.parameters == parameters and time.monotonic() < session.ends_at
            if fits and session.answers():
                used[alias] = session
                connections[alias].isolation_level = session.level_of_wrapper
                return session.connection
            session.connection.close()
        connection = connect(conn_params)
        if isinstance(connection, psycopg.Connection) and alias not in self._can_be_reset:
            with contextlib.suppress(psycopg.Error):  # then the next connection will tell
                self._can_be_reset[alias] = _is_untouched(connection, lambda: connect(conn_params))
        if self._can_be_reset.get(alias):
            max_age = connections.settings[alias]["CONN_MAX_AGE"]
            ends_at = math.inf if max_age is None else time.monotonic() + max_age
            levels = connection.isolation_level, connections[alias].isolation_level
            used[alias] = _Session(connection, parameters, ends_at, *levels)
        return connection

    def _take(self, alias: str) -> _Session | None:
        with self._lock:
            return self._idle[alias].pop() if self._idle[alias] else None

    def _keep(self, wrapper: Any, session: _Session) -> None:
        """Takes the connection from the wrapper, unless it is broken or in a transaction.

        The reset cannot wait for the next job, because others may wait for an advisory lock.
        """
        db = session.connection
        if wrapper.connection is not db or not _reset(session.isolation_level, db):
            return
        with self._lock:
            if not self._closed:
                wrapper.connection = None
                self._idle[wrapper.alias].append(session)
