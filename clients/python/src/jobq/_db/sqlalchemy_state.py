"""Reads the transaction state of a SQLAlchemy session or connection, whether sync or async."""

import contextlib
from typing import Any


def unwrap(db: Any) -> Any:
    """Returns the sync `Session` or `Connection` behind `db`, or None for any other driver."""
    if hasattr(db, "get_bind"):
        session = db() if hasattr(db, "session_factory") else db  # a scoped session
        return getattr(session, "sync_session", session)
    return getattr(db, "sync_connection", db) if hasattr(db, "exec_driver_sql") else None


class RollbackWatch:
    """Notices a rollback through SQLAlchemy, which afterwards looks just like a commit.

    `db` is an unwrapped session or connection that has already run a statement in its transaction.
    `probe_sql` returns a row only in that transaction, which reveals an earlier raw COMMIT.
    """

    def __init__(self, db: Any, probe_sql: str) -> None:
        from sqlalchemy import event, text

        self.is_rolled_back = False
        self.has_begun_again = False  # and so may have committed other writes
        self._has_ended = False
        self._probe_sql = probe_sql
        if hasattr(db, "get_bind"):
            connection = db.connection(bind_arguments={"clause": text(probe_sql)})
            begin_event = "after_begin"
        else:
            connection, begin_event = db, "begin"
        self._listeners: list[tuple[Any, str, Any]] = [
            (connection, "commit", self._on_commit),
            (connection, "rollback", self._on_rollback),
            (db, begin_event, self._on_begin),
        ]
        for listener in self._listeners:
            event.listen(*listener)

    def close(self) -> None:
        """Stops watching. The application may use its session or connection for other jobs."""
        from sqlalchemy import event

        while self._listeners:
            event.remove(*self._listeners.pop())

    def _on_begin(self, *_: object) -> None:
        # Until then, this is a session's savepoint, or its connection to another database.
        self.has_begun_again = self._has_ended

    def _on_commit(self, connection: Any) -> None:
        self._has_ended = True

    def _on_rollback(self, connection: Any) -> None:
        """Runs just before the ROLLBACK."""
        if not self._has_ended:
            self._has_ended = True
            self.is_rolled_back = not self._has_ended_in_sql(connection)

    def _has_ended_in_sql(self, connection: Any) -> bool:
        try:
            with contextlib.closing(connection.connection.cursor()) as cursor:
                cursor.execute(self._probe_sql)
                return not cursor.fetchall()
        except Exception:  # the connection is broken or the transaction is aborted
            return False
