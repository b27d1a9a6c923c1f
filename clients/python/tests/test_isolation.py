"""Tests the library's connections with a default isolation level stricter than READ COMMITTED."""

import pytest

import jobq
from jobq._db import dequeue
from jobq._db.connection import Connection, ConnectionLost
from jobq.testing import run_all

URL = "options=-cdefault_transaction_isolation=serializable"
LEVELS = "SELECT current_setting('transaction_isolation'), current_setting($1)"


def test_statements_use_read_committed_even_after_errors(queue):
    connection = Connection(URL, "tests")
    for failing, error in [
        ("SELECT 1 / 0", jobq.ServerError),
        ("SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)", ConnectionLost),
    ]:
        with pytest.raises(error):
            connection.query(failing)
        levels = connection.query(LEVELS, "default_transaction_isolation")
        assert levels == [("read committed", "serializable")]
    assert dequeue.wait_for_job(connection, [queue], 1, None, "1", lambda: False)
    connection.close()


def test_run_all_works_when_the_default_isolation_is_serializable(db, queue, jobs):
    @jobq.job(queue=queue)
    def send(payload): ...

    send.enqueue(db, 1)
    run_all(URL, [send])
    assert jobs.column("state") == ["completed"]
