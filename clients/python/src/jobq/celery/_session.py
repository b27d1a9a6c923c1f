"""The blocking connection that a transport uses to declare queues and publish messages."""

from __future__ import annotations

import os
import threading

from psycopg.conninfo import make_conninfo

from .._db.connection import Connection, ConnectionLost, Rows
from ..errors import ServerError


def with_application_name(url: str, purpose: str) -> str:
    """Adds a default application_name, which the URL and PGAPPNAME can override."""
    return make_conninfo(url, fallback_application_name=f"jobq celery {purpose}")


class Session(Connection):
    """Raises `Lost` for all that another try can cure, so that kombu's retry policy applies."""

    def __init__(self, url: str) -> None:
        super().__init__(with_application_name(url, "messages"), "messages")
        self._pid = os.getpid()
        self._lock = threading.RLock()
        # Whether a database of Django, by its alias and its name, is the one of this session.
        self.same_database: dict[tuple[str, str], bool] = {}

    @property
    def inherited_from_parent(self) -> bool:
        """Whether this process is a fork of the one that has opened the connection."""
        return self._pid != os.getpid()

    def disconnect(self) -> None:
        """Closes the connection once no thread is using it. The next query reconnects."""
        if not self.inherited_from_parent:
            with self._lock:
                self.close()

    def query(self, sql: str, *values: str | None, timeout: float = 30) -> Rows:
        if self.inherited_from_parent:
            # The socket belongs to the parent. psycopg knows that, and does not close it.
            self._connection, self._pid, self._lock = None, os.getpid(), threading.RLock()
        with self._lock:
            if self.connected and self.readable(0):  # the server has ended the idle session
                self.close()
            try:
                return super().query(sql, *values, timeout=timeout)
            except ServerError as error:
                if error.transient:
                    raise ConnectionLost(str(error)) from error
                raise
            except BaseException:  # after a time limit of Celery, the answer is still to come
                self.close()
                raise
