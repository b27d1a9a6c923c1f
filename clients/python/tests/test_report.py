"""A worker's row in the jobq.workers view."""

from conftest import until, working

import jobq
from jobq._db.connection import Connection
from jobq._worker.report import WorkerReporter
from jobq.errors import ServerError


def is_listed(db, queue):
    return db.execute("SELECT 1 FROM jobq.workers WHERE queue = %s", [queue]).fetchone()


def test_a_worker_that_stops_during_a_report_does_not_wait_for_jobs(db, queue, monkeypatch):
    """Waiting for jobs would use up the time allowed for the final report."""

    @jobq.job(queue=queue)
    def send(payload): ...

    running, waits = [], []
    send_if_due = WorkerReporter.send_if_due

    def report_until_stopped(*arguments):
        send_if_due(*arguments)
        until(lambda: running and running[0]._claimer._closing)

    monkeypatch.setattr(WorkerReporter, "send_if_due", report_until_stopped)
    jobq.create_queue(db, queue)
    with working(send) as worker:
        until(lambda: is_listed(db, queue))
        monkeypatch.setattr(worker._slots.capacity_available, "wait", waits.append)
        running.append(worker)
    until(lambda: not is_listed(db, queue))
    assert waits == []


def test_a_cancelled_final_report_is_retried(db, queue, monkeypatch):
    """The cancel request that interrupts the worker's last wait can also hit the next statement."""

    @jobq.job(queue=queue)
    def send(payload): ...

    query, cancelled = Connection.query, []

    def cancel_final_report_once(connection, sql, *values, timeout):
        if "report_worker" in sql and values[-1] == "True" and not cancelled:
            cancelled.append(sql)
            raise ServerError("57014", "canceling statement due to user request")
        return query(connection, sql, *values, timeout=timeout)

    monkeypatch.setattr(Connection, "query", cancel_final_report_once)
    jobq.create_queue(db, queue)
    with working(send):
        until(lambda: is_listed(db, queue))
    until(lambda: not is_listed(db, queue))
    assert cancelled
