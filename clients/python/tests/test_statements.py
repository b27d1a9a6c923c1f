"""Counts the statements and query plans that jobs need."""

from __future__ import annotations

import contextlib

from jobq._db.connection import Connection
from jobq._producer.actions import Action
from jobq._producer.run import Run
from jobq._worker.operations import Operation, send_batch


def test_batches_reuse_one_plan_whatever_the_lock_timeout(db, queue):
    db.execute("SELECT jobq.enqueue(%s)", [queue])
    job, token = db.execute("SELECT job_id, token FROM jobq.dequeue(%s)", [queue]).fetchone()
    run = Run(job, str(token), None, queue, None)
    with contextlib.closing(Connection("", "results")) as connection:
        for n in range(10):
            send_batch(connection, [Operation(Action.STEP, run, (f"step {n}", "1"))], 1000 + n)
        plans = connection.query("SELECT generic_plans FROM pg_prepared_statements", timeout=60)
    db.execute("SELECT jobq.complete(%s, %s)", [job, token])
    assert plans == [("5",)]  # PostgreSQL always tries five custom plans first
