"""The blocking connection that a transport uses to declare queues and publish messages."""

import os
import sys
import threading

from psycopg.conninfo import make_conninfo

from .._db.connection import Connection, ConnectionLost, Rows
from ..errors import ServerError


def with_application_name(url: str, purpose: str) -> str:
    """Adds a default application_name, which the URL and PGAPPNAME can override."""
    return make_conninfo(url, fallback_application_name=f"jobq celery {purpose}")


def _worker_is_stopping() -> bool:
    state = sys.modules.get("celery.worker.state")
    return state is not None and (state.should_stop, state.should_terminate) != (None, None)


class Session(Connection):
    """A connection that raises all transient errors as `ConnectionLost`, so kombu retries them."""

    def __init__(self, url: str) -> None:
        super().__init__(with_application_name(url, "messages"), "messages")
        self.is_closing = _worker_is_stopping  # a stalled commit must not hold up its shutdown
        self._pid = os.getpid()
        self._lock = threading.RLock()
        # Caches whether each Django database, keyed by (alias, name), is the broker's database.
        self.same_database: dict[tuple[str, str], bool] = {}

    @property
    def inherited_from_parent(self) -> bool:
        """Whether the connection was inherited from a parent process through a fork."""
        return self._pid != os.getpid()

    def disconnect(self) -> None:
        """Closes the connection once no thread is using it. The next query reconnects."""
        if not self.inherited_from_parent:
            with self._lock:
                self.close()

    def query(
        self, sql: str, *values: str | None, wait: float = 0, timeout: float | None = None
    ) -> Rows:
        if self.inherited_from_parent:
            # Just drop the parent's connection. psycopg won't close a socket inherited by a fork.
            self._connection, self._pid, self._lock = None, os.getpid(), threading.RLock()
        with self._lock:
            if self.connected and self.readable(0):  # the server closed the idle connection
                self.close()
            try:
                return super().query(sql, *values, wait=wait, timeout=timeout)
            except ServerError as error:
                if error.transient:
                    raise ConnectionLost(str(error)) from error
                raise
            except BaseException:  # e.g. a Celery time limit, which leaves a response unread
                self.close()
                raise
