"""Checks per-job overhead: statement counts, plan reuse and payload parsing."""

from __future__ import annotations

import contextlib

import psycopg
from conftest import working

import jobq
from jobq._db import dequeue
from jobq._db.connection import Connection
from jobq._job.actions import Action
from jobq._job.run import JobRun
from jobq._worker.operations import Operation, send_batch
from jobq._worker.results import ResultWriter


def test_batches_reuse_one_plan_across_lock_timeouts(db, queue):
    db.execute("SELECT jobq.enqueue(%s)", [queue])
    job, token = db.execute("SELECT job_id, token FROM jobq.dequeue(%s)", [queue]).fetchone()
    run = JobRun(job, str(token), None, queue, None)
    with contextlib.closing(Connection("", "results")) as connection:
        for n in range(10):
            send_batch(connection, [Operation(Action.STEP, run, (f"step {n}", "1"))], 1000 + n, 60)
        plans = connection.query("SELECT generic_plans FROM pg_prepared_statements")
    db.execute("SELECT jobq.complete(%s, %s)", [job, token])
    assert plans == [("5",)]  # PostgreSQL always tries five custom plans first


def test_tx_step_is_one_statement_and_bypasses_the_result_writer(db, queue, jobs, monkeypatch):
    statements, queued, add = [], [], ResultWriter._add

    class Cursor(psycopg.Cursor):
        def execute(self, sql, values):
            statements.append(sql)
            return super().execute(sql, values)

    def record(results, operation):
        queued.append(operation.action)
        add(results, operation)

    @jobq.job(queue=queue, tx=lambda: psycopg.connect(cursor_factory=Cursor))
    def three_steps(payload, job, tx):
        for name in "abc":
            job.step(name, int)

    monkeypatch.setattr(ResultWriter, "_add", record)
    three_steps.enqueue(db, None)
    with working(three_steps):
        assert jobs.states() == ["completed"]
    assert len(statements) == 4  # three steps and the completion
    assert queued == []


def test_large_payloads_are_parsed_lazily(db, queue, jobs, monkeypatch):
    payloads, claimed, read = [{"text": "],\n[,\t" * 5000}, None, [1.5]], [], dequeue.parse_claim

    def record(response, sent):
        rows, taken = read(response, sent)
        claimed.extend(rows)
        return rows, taken

    @jobq.job(queue=queue)
    def echo(payload):
        return payload

    monkeypatch.setattr(dequeue, "parse_claim", record)
    echo.enqueue_many(db, payloads)
    with working(echo):
        assert jobs.states() == ["completed"] * 3
    assert jobs.column("result") == payloads
    assert type(claimed[0][3]) is dequeue.RawPayload
