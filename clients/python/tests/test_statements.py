"""Checks per-job overhead: statement counts, plan reuse and payload parsing."""

from __future__ import annotations

import contextlib
import enum
import re

import psycopg
import pytest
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


@pytest.mark.parametrize("is_rejected", [False, True])
def test_a_round_is_one_statement_unless_a_write_is_rejected(
    db, queue, jobs, monkeypatch, is_rejected
):
    db.execute("SELECT jobq.enqueue_many(%s, '[1, 2, 3]')", [queue])
    sql = "SELECT job_id, token::text FROM jobq.dequeue(%s, 3) ORDER BY 1"
    a, b, c = (JobRun(job, token, None, queue, None) for job, token in db.execute(sql, [queue]))
    db.execute("SELECT jobq.cancel(%s)", [b.id])
    writer, sent = ResultWriter(""), []
    query = writer.connection.query

    def record(sql, *values, **options):
        sent.append(re.findall(r"jobq\.(\w+)\(", sql)[-1])
        return query(sql, *values, **options)

    monkeypatch.setattr(writer.connection, "query", record)
    a.writer = writer
    a.buffer_update(['"line"'], cost=2)
    writer.call(a, Action.COMPLETE, "7")
    step = writer.call(b, Action.STEP, 'a "name"', "null")
    checkpoint = writer.call(c, Action.CHECKPOINT, "name", '"\\u0000"' if is_rejected else "1")
    writer.call(c, Action.READ_CLAIMED_JOB)
    with contextlib.closing(writer.connection):
        writer._send_round()
    for run in b, c:
        db.execute("SELECT jobq.complete(%s, %s)", [run.id, run.token])

    assert sent[:2] == ["job", "_write_many"]
    assert (len(sent) > 2) == is_rejected
    assert step.result(0)[0][1] == "cancel"
    assert (checkpoint.exception(0) is not None) == is_rejected
    assert jobs.column("result")[0] == 7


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
    assert len(statements) == 5  # the marker, three steps and the completion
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


@pytest.mark.parametrize("value", ["pay", 7])
def test_enum_key_is_the_same_key_as_its_value(db, queue, value):
    member = enum.Enum("Stage", {"PAY": value}, type=type(value)).PAY

    @jobq.job(queue=queue)
    def order(payload): ...

    order.enqueue(db, None, group_key=member, unique_key=member)
    job = jobq.get_job(db, jobq.find_job(db, queue, value))
    assert (job.group_key, job.unique_key) == (str(value), str(value))


def test_step_named_by_a_string_enum_runs_once(db, queue, jobs):
    stage, calls = enum.Enum("Stage", {"PAY": "pay", "SHIP": "ship"}, type=str), []

    @jobq.job(queue=queue)
    def order(payload, job):
        job.step(stage.PAY, lambda: calls.append("pay"))
        job.log("this line shares a statement with the next step")
        job.step(stage.SHIP, lambda: calls.append("ship"))
        job.suspend("pause", "1 ms")

    order.enqueue(db, None)
    with working(order):
        assert jobs.states() == ["completed"]
    assert calls == ["pay", "ship"]
