"""Misusing the API raises a descriptive error instead of failing silently."""

from __future__ import annotations

import asyncio
import datetime
import re

import psycopg
import pytest
from conftest import working

import jobq
from jobq._db.queue_settings import QueueOptions
from jobq._db.sql_arguments import option_sql_type
from jobq._job.run import InMemoryWriter, JobRun
from jobq.testing import run_all


def test_snooze_rejects_missing_unknown_or_conflicting_arguments():
    with pytest.raises(TypeError, match="requires a delay"):
        jobq.Snooze(None, cool_down="queue")
    with pytest.raises(TypeError, match='Did you mean "cool_down"'):
        jobq.Snooze("1 h", cooldown="queue")
    with pytest.raises(TypeError, match="one delay"):
        jobq.Snooze("1 h", minutes=5)


@pytest.mark.parametrize("option", ["group_key", "unique_key", "cost"])
def test_type_error_names_the_invalid_option(db, queue, option):
    options = {option: lambda payload: payload, "on_conflict": "keep"}
    job = jobq.job(queue=queue, **options)(lambda payload: None)
    with pytest.raises(TypeError, match=f"{option} must be"):
        job.enqueue(db, 1.5)
    with pytest.raises(TypeError, match=f"each item in {option}s must be"):
        job.enqueue_many(db, [{}])
    with pytest.raises(TypeError, match="priority must be an integer"):
        jobq.job(queue=queue, priority=len)(lambda payload: None)
    with pytest.raises(TypeError, match="job_id must be an integer"):
        jobq.cancel(db, None)


def test_invalid_suspend_or_cool_down_fails_the_job(db, queue, jobs):
    @jobq.job(queue=queue, max_attempts=1)
    async def wrong(kind, job):
        if kind == "two":
            await asyncio.gather(job.suspend("a"), job.suspend("b"))
        if kind == "list":
            await job.suspend(["a", "b"])
        raise jobq.Snooze("1 h", cool_down="group")

    wrong.enqueue_many(db, ["two", "list", "cool"])
    with working(wrong):
        assert jobs.states() == ["dead"] * 3
    words = ["one thing at a time", "use any_of", "requires a job with a group key"]
    for some, error in zip(words, jobs.column("last_error"), strict=True):
        assert some in error.partition("\n")[0]


def test_log_buffer_drops_the_oldest_lines_on_overflow():
    run = JobRun(1, "1", "job", "queue", None)
    run.writer = InMemoryWriter({}, None, None)
    run.buffer_update(list(map(str, range(100_005))), None)
    run.buffer_line("100005")
    run.buffer_line("100006")
    lines, _ = run.updates.take_log()
    assert (lines[0], lines[-2]) == ("7", "100006")
    assert "dropped 7 earlier log lines" in lines[-1]
    assert run.updates.take_log() == ([], None)


def test_create_queue_supports_every_setting_and_preserves_omitted_ones(db, queue):
    sql = (
        "SELECT unnest(proargnames[2:]), unnest((proargtypes::regtype[])[1:])::text"
        " FROM pg_proc WHERE proname = 'create_queue'"
    )
    settings = {name: kind.replace("integer", "int") for name, kind in db.execute(sql)}
    del settings["reset"]  # not an option: the library builds this list from options set to None
    assert {name: option_sql_type(name) for name in QueueOptions.__annotations__} == settings
    jobq.create_queue(db, queue, aging=True, events=["dead"])
    sql = "SELECT backoff, aging, events FROM jobq.queues WHERE queue = %s"
    assert db.execute(sql, (queue,)).fetchone() == ("fixed", True, ["dead"])


def test_perform_consumes_signals_once():
    @jobq.job(queue="unused")
    def broken(payload):
        raise KeyError(payload)

    @jobq.job(queue="unused")
    def parent(payload, job):
        with pytest.raises(jobq.ChildFailed):
            job.run("child", broken, 1)
        return [job.suspend("vote"), job.suspend("vote")]

    assert parent.perform(None, signals={"vote": "ann"}) == ["ann", None]
    assert parent.perform(None, signals=[("vote", "ann"), ("vote", "bob")]) == ["ann", "bob"]


def test_run_all_advances_past_rate_limits_and_saves_logs_before_suspending(db, queue):
    @jobq.job(queue=queue)
    def wait(payload, job):
        job.log(KeyError("x"))
        job.suspend("never")

    db.execute("SELECT jobq.alter_queue(%s, rate_limit => 2, rate_burst => 40)", (queue,))
    with psycopg.connect() as tx:
        ids = wait.enqueue_many(tx, [1, 2, 3, 4], costs=[100] * 4)
        run_all(tx, [wait], ahead="1 h")
        sql = "SELECT line FROM unnest(%s::bigint[]) id, jobq.job_log(id)"
        assert [line[:8] for (line,) in tx.execute(sql, (ids,))] == ["KeyError"] * 4
        tx.rollback()


def test_missing_or_extra_arguments_show_the_correct_call(db, queue):
    send = jobq.job(queue=queue)(lambda payload: None)
    for args, kwargs in [([{"a": 1}], {}), ([db], {"email": "a"}), ([db, 1, 2], {})]:
        with pytest.raises(TypeError, match=r"call enqueue\(db, payload\)"):
            send.enqueue(*args, **kwargs)
    with pytest.raises(TypeError, match=r"call cancel\(db, job_id\)"):
        jobq.cancel(1)
    assert send.enqueue(db=db, payload=1)


def test_worker_warns_about_a_handler_whose_queue_it_does_not_process(queue, caplog):
    handlers = [jobq.job(queue=name)(lambda payload: None) for name in (queue, "other", "*")]
    jobq.Worker("", jobs=handlers, queues={f"{queue}*": 1}, until_empty=True).run()
    assert caplog.text.count("does not process its queue") == 1
    assert 'add "other" to' in caplog.text


def test_datetime_as_delay_suggests_run_at(db, queue):
    send = jobq.job(queue=queue)(lambda payload: None)
    with pytest.raises(TypeError, match="use run_at"):
        send.enqueue(db, 1, delay=datetime.datetime.now())


def test_timeout_is_logged_with_its_duration_and_the_option_to_change(db, queue, caplog):
    @jobq.job(queue=queue, timeout="2 s", max_attempts=1)
    async def hang(payload):
        await asyncio.sleep(60)

    hang.enqueue(db, 1)
    jobq.Worker("", jobs=[hang], max_jobs=1).run()
    assert re.search(r"timed out after [\d.]+ m?s\. .* increase the job's timeout", caplog.text)


def test_a_signal_cannot_be_none(db):
    with pytest.raises(ValueError, match="payload cannot be None"):
        jobq.signal(db, 1, "decision", None)
    with pytest.raises(ValueError, match="payload cannot be None"):
        jobq.job(queue="q")(lambda _: None).perform(1, signals={"decision": None})


def test_perform_refuses_a_wait_in_a_transactional_handler():
    pay = jobq.job(queue="q", tx=object)(lambda _, job: job.suspend("paid"))
    with pytest.raises(RuntimeError, match="a transactional handler cannot wait"):
        pay.perform(1, signals={"paid": True})
