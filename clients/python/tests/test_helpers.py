"""Tests for `jobq.testing`, tracing and `python -m jobq`."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys

import psycopg
import pytest
from conftest import until, working

import jobq
from jobq.testing import enqueued, run_all, run_all_async


def test_run_all_raises_the_error_of_a_job_that_cannot_get_its_transaction(db, queue):
    def begin():
        raise LookupError("no such tenant")

    @jobq.job(queue=queue, tx=begin)
    def bill(payload, job, tx): ...

    bill.enqueue(db, None)
    with pytest.raises(LookupError, match="no such tenant"):
        run_all("", [bill], ignore_errors=True)


def test_perform_supports_steps_signals_and_transactions(db, queue):
    @jobq.job(queue=queue)
    async def order(payload, job):
        job.progress(1)
        receipt = await job.step("charge", lambda: 17)
        return [payload, receipt, await job.suspend("paid"), await job.suspend("never")]

    @jobq.job(queue=queue, tx=lambda: None)
    def write(payload, job, tx):
        return tx.execute("SELECT 7").fetchone()[0]

    result = asyncio.run(order.perform({"n": [1, 2]}, signals={"paid": "yes"}))
    assert result == [{"n": [1, 2]}, 17, "yes", None]
    assert write.perform(1, db) == 7
    with pytest.raises(TypeError, match="needs a transaction"):
        write.perform(1)


def test_perform_supports_child_jobs_and_any_of():
    @jobq.job(queue="q")
    async def invert(number):
        return 1 / number

    @jobq.job(queue="q")
    async def parent(numbers, job):
        try:
            results = await job.run_many("all", invert, numbers)
        except jobq.ChildFailed as error:
            results = [str(error), *(child.result for child in error.children)]
        return results, await job.suspend("decision", any_of=["yes", "no"])

    assert asyncio.run(parent.perform([2, 4], signals={"other": 0, "no": 1, "yes": 2})) == (
        [0.5, 0.25],
        {"name": "no", "payload": 1},
    )
    failed = "child 1 (invert) is dead: ZeroDivisionError: division by zero"
    assert asyncio.run(parent.perform([2, 0])) == ([failed, 0.5, None], None)


def test_child_queue_is_created_on_demand(db, queue):
    @jobq.job(queue=f"{queue}.children")
    def double(number):
        return 2 * number

    @jobq.job(queue=queue)
    def parent(number, job):
        return [job.run("one", double, number), job.run_many("none", double, [])]

    with db.transaction(force_rollback=True):
        job_id = parent.enqueue(db, 21)
        run_all(db, [parent])
        assert enqueued(db, double) == [21]
        run_all(db, [parent, double])
        assert jobq.get_job(db, job_id).result == [42, []]


def test_run_all_async_uses_the_current_event_loop(db, queue):
    loops = []

    @jobq.job(queue=queue, max_attempts=1)
    async def note(payload):
        loops.append(asyncio.get_running_loop())
        raise KeyError(payload)

    async def test():
        with pytest.raises(RuntimeError, match="await run_all_async"):
            run_all("", [note])
        with pytest.raises(KeyError):
            await run_all_async("", [note])
        assert loops == [asyncio.get_running_loop()]

    note.enqueue(db, 1)
    asyncio.run(test())


def test_never_awaited_warning_mentions_jobq(db, queue):
    async def test():
        async with await psycopg.AsyncConnection.connect() as connection:
            with pytest.warns(RuntimeWarning, match=r"jobq enqueue\(\) \(needs await"):
                jobq.job(queue=queue, name="forgotten")(lambda payload: None).enqueue(connection, 1)

    asyncio.run(test())


def test_middleware_sees_a_timeout_as_timeout_error(db, queue):
    errors = []

    def note(job):
        try:
            yield
        except BaseException as error:
            errors.append(error)
            raise

    @jobq.job(queue=queue, max_attempts=1, timeout="1 s")
    async def hang(payload):
        await asyncio.Event().wait()

    hang.enqueue(db, 1)
    with working(hang, around_job=[note]):
        until(lambda: errors)
    assert repr(errors) == "[TimeoutError('hang timed out')]"


def test_run_all_advances_the_clock_through_delays_retries_and_schedules(db, queue):
    seen = []

    @jobq.job(queue=queue)
    def remind(payload, job):
        seen.append(payload)
        if payload == "today" and job.attempt == 1:
            tomorrow = "SELECT jobq.enqueue(%s, '\"tomorrow\"', name => 'remind', delay => '1 day')"
            db.execute(tomorrow, (queue,))
            raise jobq.RetryIn("1 hour")

    remind.enqueue(db, "today")
    remind.enqueue(db, "next week", delay="7 days")
    remind.schedule(db, "0 0 * * *", "midnight", name=queue)
    assert enqueued(db, remind) == ["today", "next week"]
    run_all("", [remind])
    assert seen == ["today"]
    run_all("", [remind], ahead="25 hours")
    assert [day for day in seen if day != "midnight"] == ["today", "today", "tomorrow"]
    assert seen.count("midnight") in (1, 2)
    assert enqueued(db, remind) == ["next week"]
    db.execute("SELECT jobq.unschedule(%s), jobq.test_clock('0')", (queue,))


def test_run_all_honors_rate_limits_and_raises_handler_errors(db, queue):
    seen = []

    @jobq.job(queue=queue)
    def call(n):
        seen.append(6 // n)

    db.execute("SELECT jobq.alter_queue(%s, rate_limit => 1, rate_interval => '1 hour')", (queue,))
    call.enqueue_many(db, [1, 2, 3])
    run_all("", [call])
    assert seen == [6]
    run_all("", [call], ahead="1 day")
    assert seen == [6, 3, 2]
    call.enqueue(db, 0, max_attempts=2)
    with pytest.raises(ZeroDivisionError):
        run_all("", [call])
    run_all("", [call], ahead="1 day", ignore_errors=True)
    db.execute("SELECT jobq.enqueue(%s, name => 'other')", (queue,))
    with pytest.raises(LookupError, match="no handler for jobs named other"):
        run_all("", [call], ahead="1 day")
    db.execute("SELECT jobq.drop_queue(%s, force => true), jobq.test_clock('0')", (queue,))


def test_tracing_links_job_spans_to_the_enqueueing_span(db, queue, jobs):
    from opentelemetry import baggage, context, trace
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import SimpleSpanProcessor
    from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

    from jobq import tracing

    spans = InMemorySpanExporter()
    provider = TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(spans))
    trace.set_tracer_provider(provider)

    @jobq.job(queue=queue, around_enqueue=[tracing.around_enqueue])
    async def send(payload, job):
        tenants.append(baggage.get_baggage("tenant"))
        if payload == 2:
            await job.suspend("paid")
        if payload == 4:
            raise jobq.Discard

    tenants, token = [], context.attach(baggage.set_baggage("tenant", "acme"))
    with trace.get_tracer("test").start_as_current_span("request") as request:
        send.enqueue(db, 1, headers={"own": "header"})
        send.enqueue_many(db, [2, 4])
        send.schedule(db, "0 0 30 1 *", 3, name=queue)
    context.detach(token)
    assert db.execute(
        "SELECT headers FROM jobq.schedules WHERE queue = %s", [queue]
    ).fetchone() == (None,)
    db.execute("SELECT jobq.unschedule(%s)", (queue,))
    trace_id = f"{request.get_span_context().trace_id:032x}"
    headers = jobs.column("headers")
    assert [header["traceparent"][3:35] for header in headers] == [trace_id] * 3
    assert headers[0]["own"] == "header"
    with working(send, around_job=[tracing.around_job]):
        assert jobs.states() == ["completed", "suspended", "dead"]
    handled = [span for span in spans.get_finished_spans() if span.name == f"process {queue}"]
    assert tenants == ["acme"] * 3
    linked = [span.links[0].context.span_id for span in handled]
    assert linked == [request.get_span_context().span_id] * 3
    is_ok = {span.attributes["jobq.outcome"]: span.status.is_ok for span in handled}
    assert is_ok == {"completed": True, "suspended": True, "failed": False}


def test_command_runs_jobs_and_exits_cleanly_on_sigterm(db, queue, jobs, tmp_path):
    (tmp_path / "mails.py").write_text(
        f"import jobq\n\n@jobq.job(queue='{queue}')\ndef send(mail):\n    return mail\n"
    )
    path = os.pathsep.join([str(tmp_path), *filter(None, [os.environ.get("PYTHONPATH")])])
    worker = subprocess.Popen(
        [sys.executable, "-m", "jobq", "mails", "--queue", f"{queue}=2"],
        env={**os.environ, "PYTHONPATH": path},
        stderr=subprocess.PIPE,
        text=True,
    )
    db.execute("SELECT jobq.enqueue(%s, '5', name => 'send')", (queue,))
    until(lambda: jobs.column("result") == [5])
    worker.send_signal(signal.SIGTERM)
    _, log = worker.communicate(timeout=20)
    assert worker.returncode == 0
    assert "started on queues" in log


def test_command_exits_at_its_job_or_memory_limit_or_when_empty(db, queue, jobs, tmp_path):
    (tmp_path / "all.py").write_text(
        f"import jobq\n\n@jobq.job(queue='{queue}', name='*')\ndef any_job(payload): ...\n"
    )
    db.execute("SELECT jobq.enqueue_many(%s, '[1, 2, 3, 4]', name => 'send')", (queue,))
    for options, done in (
        (["--max-jobs", "2"], 2),
        (["--max-memory", "1MB", "--queue", f"{queue}=1"], 3),
        (["--until-empty", "--queue", queue], 4),
    ):
        command = [sys.executable, "-m", "jobq", "all", *options]
        subprocess.run(command, cwd=tmp_path, check=True, timeout=60)
        assert jobs.column("state").count("completed") == done


def test_command_exits_with_an_error_if_the_worker_is_stuck(db, queue):
    program = f"""
import concurrent.futures, jobq.__main__, time

@jobq.job(queue="{queue}")
def hang(payload):
    concurrent.futures.ThreadPoolExecutor().submit(time.sleep, 600).result()

jobq.__main__.run_command(jobq.Worker(jobs=[hang], queues={{"{queue}": 1}}, stuck_after=0))
"""
    db.execute("SELECT jobq.enqueue(%s, name => 'hang', timeout => '1 s')", (queue,))
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=60)
    assert ended.returncode == 1
    assert b"Stuck: all slots" in ended.stderr


def test_perform_and_run_all_set_priority_and_enqueued_at(db, queue):
    @jobq.job(queue=queue, priority=7)
    def describe(payload, job):
        return [job.priority, job.enqueued_at.timestamp()]

    priority, enqueued_at = describe.perform(None)
    assert priority == 7 and enqueued_at > 0
    job_id = describe.enqueue(db, None, priority=0)
    run_all(db, [describe])
    job = jobq.get_job(db, job_id)
    assert job.result == [0, job.enqueued_at.timestamp()]
