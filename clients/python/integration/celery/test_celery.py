"""Celery with jobq as its broker. Most tests share one worker with two child processes."""

import concurrent.futures
import datetime
import os
import signal
import subprocess
import sys
import types
from unittest import mock

import celery
import jobq.celery
import kombu
import psycopg
import pytest
import shop
import sqlalchemy.orm
import tasks
from celery import Celery, chain, chord, signals
from celery.exceptions import TaskRevokedError
from celery.worker.consumer.mingle import Mingle
from conftest import HERE, LIMIT, as_superuser, kill, sql, until
from jobq._db.connection import Connection
from jobq.celery import _bindings, _json_body, _receiver
from jobq.celery._receiver import Receiver
from jobq.errors import ServerError
from kombu.exceptions import ChannelError
from tasks import app

URL = app.conf.broker_url
MAIN = "main@test"


@pytest.fixture(scope="session", autouse=True)
def main_worker(start):
    shop.confirm.AsyncResult("none").forget()  # creates the result backend's tables
    worker = start("worker", "-n", MAIN, "-c", "2", "-E", "--without-mingle")
    until(lambda: app.control.ping([MAIN], timeout=0.2))
    return worker


def worker_of(start, queue, *arguments, **environment):
    options = ("-n", f"{queue}@test", "-Q", queue, "-c", "1", "--without-mingle")
    return start("worker", *options, *arguments, **environment)


def value(result):
    return result.get(timeout=LIMIT, interval=0.03)


def marks(prefix):
    rows = sql("SELECT mark FROM marks WHERE starts_with(mark, %s) ORDER BY id", prefix)
    return [mark.removeprefix(prefix).strip() for (mark,) in rows]


def jobs(result, columns="state"):
    where = "payload->'headers'->>'id' = %s AND name <> 'celery.revoked'"
    return sql(f"SELECT {columns} FROM jobq.jobs WHERE {where} ORDER BY job_id", result.id)


def becomes(result, state):
    until(lambda: jobs(result) == [(state,)])


def set_lease(queue, lease):
    with app.connection_for_write() as connection:
        app.amqp.queues[queue](connection.default_channel).declare()
    sql("SELECT jobq.alter_queue(%s, lease => %s::interval)", queue, lease)


def queues():
    return {name for (name,) in sql("SELECT queue FROM jobq.queues")}


# Tasks


@pytest.mark.versions
def test_task_is_stored_and_completed_as_a_job():
    result = shop.confirm.delay("ada@example.org")
    assert value(result) == "confirmed to ada@example.org"
    becomes(result, "completed")
    assert jobs(result, "queue, name, worker") == [("celery", "shop.confirm", MAIN)]
    query = "SELECT on_dead, keep_completed, keep_dead FROM jobq.queues WHERE queue = 'celery'"
    assert sql(query) == [("block", datetime.timedelta(hours=1), datetime.timedelta(days=30))]


def test_headers_and_large_messages_arrive_unchanged():
    noon = datetime.datetime(2030, 1, 2, 12, tzinfo=datetime.UTC)
    for sent in ({"longer": 1, "a": 2}, "a\0b", 1e22, noon, {"text": "1"}, [float("inf")]):
        assert value(tasks.header.apply_async(["x"], headers={"x": sent})) == repr(sent)
    assert value(tasks.total.delay([1] * 300_000)) == 300_000


@pytest.mark.versions
def test_arguments_are_stored_as_json_unless_jsonb_would_alter_them():
    plain = [
        [{"longer": 1, "a": {"z": 1, "y": 2}}, {"a": 1, "longer": 2}, {"text": "1"}, {}],
        [1.0, 1e22, 1.5e300, 5e-324, 10**40, True, None, "\\u0000 1e+22 é 😀"],
        [datetime.date(2030, 1, 2), b"\xff"],
    ]
    altered = ["a\0b", {"\0": 1}, "\ud83d", float("nan"), float("-inf"), -0.0]
    for stored_as, arguments in ("array", plain), ("string", altered):
        for sent in arguments:
            result = tasks.echo.delay(sent, zebra=1, ant=2)
            assert value(result) == tasks.echo(sent, zebra=1, ant=2)
            assert jobs(result, "jsonb_typeof(payload->'body')") == [(stored_as,)]
            assert jobs(result, "jobq._unwrapped(payload) #>> '{body,1,ant}'") == [("2",)]
    assert value(tasks.add.apply_async([1, 2], compression="zlib")) == 3


def test_body_that_jsonb_rejects_is_recognized_however_it_is_escaped():
    def is_stored_as_json(body):
        message = {"content-type": "application/json", "content-encoding": "utf-8"}
        return _json_body.encode({**message, "body": body, "headers": {}, "properties": {}})

    assert all(map(is_stored_as_json, [r'"\uD83D\uDE00"', r'"\\uD83D"', '"😀"'.encode(), "1"]))
    too_deep = "[" * 101 + "1" + "]" * 101
    assert not any(map(is_stored_as_json, [r'"\uD83D"', r'{"\uDE00": 1}', '"\ud83d"', too_deep]))


def test_task_receives_arguments_edited_in_the_database():
    sql("SELECT jobq.pause_queue('celery')")
    result = tasks.echo.delay({"a": 1}, zebra=1, gone=2, ant=3)
    body = '[[[1], 2], {"ant": 4, "b": 5, "zebra": 1}, {}]'
    jobs(result, f"jobq.alter_job(job_id, payload => jsonb_set(payload, '{{body}}', '{body}'))")
    sql("SELECT jobq.resume_queue('celery')")
    assert value(result) == tasks.echo([1], 2, zebra=1, ant=4, b=5)


@pytest.mark.versions
def test_chain_with_chord_returns_its_result():
    flow = chain(tasks.add.s(1, 1), chord([tasks.add.s(n) for n in range(3)], tasks.total.s()))
    assert value(flow.delay()) == 9


@pytest.mark.versions
def test_failed_task_becomes_a_dead_job_with_its_traceback():
    result = tasks.fail.delay()
    becomes(result, "dead")
    [(error, attempt)] = jobs(result, "last_error, attempt")
    assert error.startswith("KeyError: 'no luck'\n") and "tasks.py" in error
    assert (attempt, result.state) == (1, "FAILURE")


@pytest.mark.parametrize(
    ("grouped", "outer"), [(False, "RuntimeError: no report"), (True, "ExceptionGroup: reports")]
)
def test_first_error_line_includes_the_root_cause(grouped, outer):
    result = tasks.fail_with_cause.delay(grouped)
    becomes(result, "dead")
    [(error,)] = jobs(result, "last_error")
    assert error.startswith(f"{outer}; caused by OSError: disk full\n")


@pytest.mark.versions
@pytest.mark.parametrize(
    ("task", "options", "state", "error"),
    [
        ("fail_unacknowledged", {}, "dead", "KeyError"),
        ("hang", {"time_limit": 0.1}, "dead", "TimeLimitExceeded"),
        ("crash", {}, "dead", "WorkerLostError"),
        ("echo", {"headers": {"compression": "application/x-gzip"}}, "dead", "decompressing"),
        ("echo", {"expires": 0.000001}, "cancelled", ""),
        ("ignore", {}, "completed", ""),
    ],
)
def test_job_state_reflects_the_task_outcome(task, options, state, error):
    result = getattr(tasks, task).apply_async(**options)
    becomes(result, state)
    assert error in str(jobs(result, "last_error"))


@pytest.mark.skipif(celery.VERSION < (5, 7), reason="Celery 5.6 treats this as a failure")
def test_job_completes_if_the_process_crashes_after_storing_its_result():
    becomes(tasks.crash_after_success.delay(), "completed")


def test_undecodable_task_becomes_a_dead_job():
    headers = {"task": "tasks.echo", "id": "undecodable"}
    with kombu.Connection(URL) as connection:
        connection.Producer().publish(
            "[", "celery", content_type="application/json", headers=headers
        )
    becomes(app.AsyncResult("undecodable"), "dead")


@pytest.mark.versions
def test_a_terminated_task_is_cancelled():
    result = tasks.hold.delay("terminated")
    until(lambda: marks("terminated"))
    result.revoke(terminate=True)
    becomes(result, "cancelled")


@pytest.mark.versions
def test_gevent_time_limits_work_when_the_app_does_not_import_jobq(start):
    worker = worker_of(start, "unmodified", "-P", "gevent", app="unmodified")
    for task, attempts in ("hang", 1), ("hang_unacknowledged", 5):
        result = app.send_task(f"unmodified.{task}", queue="unmodified")
        becomes(result, "dead")
        columns = "attempt, worker, last_error ~ 'TimeLimitExceeded'"
        assert jobs(result, columns) == [(attempts, "unmodified@test", True)]
    kill(worker)


def test_settings_module_switches_a_packaged_app_to_jobq(monkeypatch):
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "jobq_settings")
    program = (
        "import celery; app = celery.Celery();"
        " app.config_from_object('django.conf:settings', namespace='CELERY');"
        " app.send_task('export')"
    )
    subprocess.run([sys.executable, "-c", program], check=True)
    assert sql("SELECT name FROM jobq.jobs WHERE queue = 'packaged'") == [("export",)]


def test_dead_letter_job_does_not_rerun_the_task():
    sql("SELECT jobq.create_queue('doomed', dead_letter_queue => 'celery')")
    result = tasks.mark.apply_async(["doomed"], queue="doomed")
    sql("SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('doomed')")
    messages = "ARRAY(SELECT message FROM jobq.explain_job(job_id))"
    until(lambda: "no handler" in str(jobs(result, messages)))
    assert marks("doomed") == []
    jobs(result, "jobq.cancel(job_id)")


@pytest.mark.parametrize("how", ["rejected", "killed"])
@pytest.mark.versions
def test_a_requeued_task_is_redelivered(how):
    assert value(tasks.unlucky.delay(how)) == "redelivered"


def test_requeueing_stops_at_max_attempts():
    result = tasks.unlucky.delay("always")
    becomes(result, "dead")
    assert jobs(result, "attempt") == [(5,)]


def test_invalid_message_fails_without_affecting_other_tasks():
    [(job,)] = sql("SELECT jobq.enqueue('celery', '[1]')")
    until(lambda: sql("SELECT FROM jobq.job(%s) WHERE last_error ~ 'not a valid Celery'", job))
    assert value(tasks.add.delay(1, 1)) == 2


def test_group_runs_in_order_without_blocking_other_tasks():
    headers = {"jobq_group": "ada"}
    tasks.hold.apply_async(["group"], headers=headers)
    tasks.fail.apply_async(headers=headers)
    last = tasks.mark.apply_async(["group last"], headers=headers)
    until(lambda: marks("group"))
    assert value(shop.confirm_in_order("bob")) == "confirmed to bob"
    assert jobs(last) == [("ready",)]
    tasks.mark("group go")
    until(lambda: sql("SELECT 1 FROM jobq.groups WHERE group_key = 'ada' AND state = 'blocked'"))
    assert jobs(last) == [("ready",)]
    sql("SELECT jobq.unblock_group('celery', 'ada', head => 'skip')")
    value(last)
    assert marks("group") == ["started", "go", "last"]


@pytest.mark.versions
@pytest.mark.parametrize(
    "setting", ["on_retry => 'hold'", "on_retry => 'pass'", "group_concurrency => 2"]
)
def test_retry_fails_a_task_only_if_its_group_must_wait_for_it(start, setting):
    queue = "retry_" + setting.split()[-1].strip("'")
    sql(f"SELECT jobq.create_queue(%s, {setting})", queue)
    worker = worker_of(start, queue, "-P", "solo")
    result = tasks.flaky.apply_async(queue=queue, headers={"jobq_group": "a"})
    if "hold" in setting:
        becomes(result, "dead")
        ((error,),) = jobs(result, "last_error")
        assert "on_retry => 'pass'" in error.splitlines()[0]
        assert "the real cause" in error
        assert sql("SELECT state FROM jobq.groups WHERE queue = %s", queue) == [("blocked",)]
        until(lambda: result.state == "FAILURE")
    else:
        assert value(result) == 1
    kill(worker)


@pytest.mark.versions
def test_chord_keeps_polling_if_its_callback_has_a_group():
    callback = tasks.total.s().set(headers={"jobq_group": "chord"})
    result = chord([tasks.add.s(1, 2), tasks.add.s(3, 4).set(countdown=3600)])(callback)
    polls = """SELECT state, group_key FROM jobq.jobs WHERE name = 'celery.chord_unlock'
        AND strpos(payload::text, %s) > 0 AND state IN ('completed', 'dead')"""
    assert set(until(lambda: sql(polls, result.id))) == {("completed", None)}
    [(delayed,)] = jobs(result.parent[1], "job_id")
    sql("SELECT jobq.cancel(%s)", delayed)
    tasks.add.apply_async([3, 4], task_id=result.parent[1].id)
    assert value(result) == 10
    assert jobs(result, "group_key") == [("chord",)]


def test_group_without_acks_late_warns_once(start, tmp_path):
    worker = worker_of(start, "early", "-P", "solo", "--logfile", tmp_path / "log")
    sent = [tasks.early.apply_async(queue="early", headers={"jobq_group": "a"}) for _ in range(2)]
    value(sent[-1])
    kill(worker)
    assert (tmp_path / "log").read_text().count("set task_acks_late") == 1


@pytest.mark.versions
@pytest.mark.parametrize(
    ("broker", "settings", "task_options", "starts"),
    [
        (URL, {}, {}, False),
        (URL, {}, {"acks_late": True}, True),
        (URL, {"CELERY_TASK_ACKS_LATE": False}, {}, True),
        (URL, {"CELERY_TASK_ANNOTATIONS": {"*": {"acks_late": True}}}, {}, True),
        (URL, {"CELERY_TASK_ACKS_LATE": True}, {"acks_late": False}, True),
        (URL, {"acks_late": True}, {}, False),
        ("memory://", {}, {}, True),
    ],
)
def test_worker_exits_if_tasks_acknowledge_early_by_default(broker, settings, task_options, starts):
    program = f"""
import celery, celery.signals, jobq.celery, os
app = celery.Celery(broker={broker!r})
app.config_from_object({settings!r}, namespace="CELERY")
@app.task(name="charge", **{task_options!r})
def charge(): pass
celery.signals.worker_ready.connect(lambda **details: os._exit(0), weak=False)
app.worker_main(["--quiet", "worker", "-P", "solo", "-Q", "startup", "--without-mingle"])
"""
    worker = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=LIMIT, check=False
    )
    refused = "task charge is acknowledged before it runs" in worker.stderr
    assert (worker.returncode, refused) == ((0, False) if starts else (1, True)), worker.stderr


@pytest.mark.versions
def test_failover_urls_keep_their_libpq_options():
    options = "?sslmode=prefer&application_name=failover"
    urls = [f"jobq://shop@127.0.0.1:1/shop{options}", URL + options]
    with Celery(broker=urls, set_as_current=False).connection_for_write() as connection:
        connection.ensure_connection(max_retries=2, interval_start=0)
        assert sql("SELECT 1 FROM pg_stat_activity WHERE application_name = 'failover'") == [(1,)]


def test_beat_sends_periodic_tasks(start):
    beat = start("beat")
    until(lambda: len(marks("tick")) >= 2)
    kill(beat)


@pytest.mark.versions
@pytest.mark.parametrize(
    ("removal", "missing"),
    [
        ("pass", None),
        ("del Request.on_timeout", "Request.on_timeout"),
        ("del Mingle.compatible_transports", "Mingle.compatible_transports"),
        ("celery.signals.worker_ready.connect(hide_buffer)", "TaskPool._pool.outbound_buffer"),
    ],
)
def test_worker_exits_if_celery_lacks_a_patched_attribute(removal, missing):
    program = f"""
import celery, celery.signals
from celery.worker.consumer.mingle import Mingle
from celery.worker.request import Request
def hide_buffer(sender, **details):
    pool = sender.pool._pool
    class Renamed:
        def __getattr__(self, name): return getattr(pool, name.replace("outbound", "renamed"))
    sender.pool._pool = Renamed()
{removal}
import jobq.celery
def leave(**details): raise SystemExit(0)
celery.signals.worker_ready.connect(leave)
app = celery.Celery(broker={URL!r})
worker = app.Worker(concurrency=1, queues=["patches"], without_mingle=True, without_gossip=True)
worker.start()
raise SystemExit(worker.exitcode)
"""
    command = [sys.executable, "-c", program]
    worker = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT)
    assert worker.returncode == (1 if missing else 0), worker.stderr
    assert missing is None or f"has no {missing}, which" in worker.stderr


@pytest.mark.versions
def test_mingle_is_enabled_for_the_transport(monkeypatch):
    monkeypatch.setattr("jobq.celery._requests._node_names", {})
    signals.worker_init.send(mock.Mock(hostname="mingler@test"))
    assert Mingle(types.SimpleNamespace(app=app)).enabled


# Settings


def test_settings_for_other_brokers_are_rejected():
    # Connect directly, because kombu's connection pools are shared between apps.
    def connect(**settings):
        Celery(broker=URL, set_as_current=False, changes=settings).connection_for_write().connect()

    options = {"priority_steps": [0, 9], "max_retries": 1, "sep": ":"}
    with pytest.raises(
        TypeError, match=r"options: priority_steps, sep.* accepts queue_settings and"
    ):
        connect(broker_transport_options=options)
    with pytest.raises(TypeError, match=r'"leese"\. Did you mean "lease"'):
        connect(broker_transport_options={"queue_settings": {"leese": "1 s"}})
    with pytest.raises(TypeError, match="sslmode"):
        connect(broker_use_ssl={"ssl_ca_certs": "ca.pem"})


@pytest.mark.versions
def test_generic_kombu_transport_options_are_supported():
    retries = []
    options = {"max_retries": 2, "interval_start": 0, "interval_step": 0, "polling_interval": 1}
    options["errback"] = lambda error, pause: retries.append(pause)
    with pytest.raises(kombu.exceptions.OperationalError):
        _ = kombu.Connection("jobq://shop@/missing", transport_options=options).default_channel
    assert retries == [0, 0]
    with kombu.Connection(URL) as connection:
        # kombu copies the retry policy into the transport options.
        policy = {"max_retries": 1, "retry_errors": (OSError,)}
        connection.Producer().publish("", routing_key="nowhere", retry=True, retry_policy=policy)
        with connection.clone() as clone:
            clone.connect()


@pytest.mark.parametrize(("low_first", "first"), [(None, 9), (False, 9), (True, 0)])
def test_low_priority_first_sets_the_order_and_warns_if_unset(low_first, first, caplog):
    options = {} if low_first is None else {"low_priority_first": low_first}
    with kombu.Connection(URL, transport_options=options) as connection:
        queue = connection.SimpleQueue("ranked")
        for priority in (3, 9, 0):
            queue.put(priority, priority=priority)
        message = queue.get_nowait()
        assert (message.payload, queue.clear()) == (first, 2)
        message.ack()
        until(lambda: sql("SELECT FROM jobq.queues WHERE queue = 'ranked' AND active = 0"))
    assert caplog.text.count("set low_priority_first") == (low_first is None)


# Transactions


def test_task_commits_or_rolls_back_with_the_transaction():
    with psycopg.connect("dbname=shop", autocommit=True) as db:
        with db.transaction(force_rollback=True):
            lost = shop.order(db, "lost")
        with db.transaction():
            kept = shop.order(db, "kept")
            assert jobs(kept) == []
    assert value(kept) == "confirmed to kept"
    assert (jobs(lost), sql("TABLE orders")) == ([], [("kept",)])


def test_delayed_task_for_a_new_queue_joins_a_sqlalchemy_transaction():
    engine = sqlalchemy.create_engine("postgresql+psycopg:///shop", poolclass=sqlalchemy.NullPool)
    for end, expected in (("rollback", []), ("commit", [("delayed",)])):
        with sqlalchemy.orm.Session(engine) as session, jobq.celery.using(session):
            result = tasks.add.apply_async([1, 2], queue="new", countdown=3600)
            getattr(session, end)()
        assert jobs(result) == expected


def test_a_transaction_survives_a_task_that_is_too_large():
    sql("SELECT jobq.create_queue('small', max_payload_bytes => 2000)")
    engine = sqlalchemy.create_engine("postgresql+psycopg:///shop", poolclass=sqlalchemy.NullPool)
    for db in psycopg.connect("dbname=shop"), sqlalchemy.orm.Session(engine):
        with db, jobq.celery.using(db):
            before = tasks.add.delay(1, 1)
            with pytest.raises(Exception, match="too large") as caught:
                tasks.add.apply_async(["x" * 2000, ""], queue="small")
            after = tasks.add.delay(2, 2)
            db.commit()
        assert jobq.errors.sqlstate(caught.value) == "JQ004"
        assert (value(before), value(after)) == (2, 4)


def test_task_joins_a_transaction_through_an_outbox():
    as_superuser("CREATE DATABASE managed OWNER shop", "postgres")
    with psycopg.connect(dbname="managed", autocommit=True) as db:
        db.execute((HERE.parents[3] / "tools/jobq-outbox.sql").read_text())
        with db.transaction(force_rollback=True), jobq.celery.using(db):
            tasks.add.delay(1, 1)
        with db.transaction(), jobq.celery.using(db):
            result = tasks.add.apply_async([1, 2], countdown=0.2)
        [row] = db.execute(
            "SELECT queue, payload::text, options ->> 'name', (options - 'name')::text"
            " FROM jobq.outbox"
        )
    assert jobs(result) == []
    sql("SELECT jobq._enqueue(%s, %s, %s, %s)", *row)  # as the jobq server does on arrival
    assert value(result) == 3


@pytest.mark.parametrize("how", ["retry", "replace", "chord"])
@pytest.mark.versions
def test_retry_and_replace_survive_a_rollback(how):
    result = tasks.continued.delay(how)
    if how == "retry":
        # In Celery's database backend, a late RETRY state can overwrite the final result.
        until(lambda: len(jobs(result)) == 3)
    else:
        assert value(result) == 3
    until(lambda: set(jobs(result)) == {("completed",)})


def test_task_joins_a_django_transaction_only_on_the_broker_database():
    program = """if True:
        import django.conf, django.db.transaction, jobq.celery, tasks
        engine = {"ENGINE": "django.db.backends.postgresql"}
        databases = {"default": engine | {"NAME": "shop"}, "other": engine | {"NAME": "postgres"}}
        django.conf.settings.configure(DATABASES=databases)
        django.setup()
        for alias in databases:
            for end in "commit", "rollback":
                with django.db.transaction.atomic(alias):
                    tasks.mark.delay(f"django {alias}-{end}")
                    with jobq.celery.using(None):
                        tasks.mark.delay(f"django {alias}-{end}-at-once")
                    django.db.transaction.set_rollback(end == "rollback", alias)
        """
    subprocess.run([sys.executable, "-c", program], check=True)
    until(lambda: len(marks("django")) >= 7)
    sent = {f"{alias}-{end}" for alias in ("default", "other") for end in ("commit", "rollback")}
    assert set(marks("django")) == sent - {"default-rollback"} | {f"{s}-at-once" for s in sent}


# ETAs and revokes


def test_task_with_an_eta_is_stored_as_a_delayed_job():
    zone = datetime.timezone(datetime.timedelta(hours=5, minutes=45))
    eta = datetime.datetime.now(zone) + datetime.timedelta(days=1)
    result = tasks.add.apply_async([1, 2], eta=eta)
    tasks.add.apply_async([3, 4], eta=eta, task_id=result.id)  # task IDs are not deduplicated
    assert jobs(result, "state, run_at") == [("delayed", eta)] * 2
    assert value(tasks.add.apply_async([1, 2], countdown=0.2)) == 3


def test_prefetched_task_cancelled_in_jobq_does_not_start():
    set_lease("celery", "9 s")  # cancellations are delivered by heartbeats
    held = [tasks.hold.delay("busy") for _ in range(2)]
    result = tasks.mark.delay("busy cancelled")
    becomes(result, "active")
    sql("SELECT jobq.cancel(%s)", jobs(result, "job_id")[0][0])
    until(lambda: result.id in app.control.inspect([MAIN], LIMIT).revoked()[MAIN])
    # Remote control still works while all pool processes are busy.
    assert len(app.control.inspect([MAIN], LIMIT).active()[MAIN]) == 2
    tasks.mark("busy go")
    becomes(result, "cancelled")
    assert [value(one) for one in held] and "cancelled" not in marks("busy")
    set_lease("celery", "1 hour")


def test_new_worker_honors_priorities_and_earlier_revokes(start, main_worker):
    for priority in (3, 0, 9):
        tasks.mark.apply_async([f"rank {priority}"], queue="later", priority=priority)
    revoked = tasks.mark.apply_async(["rank revoked"], queue="later", countdown=3600)
    # Suspend the main worker, so that only the new worker can mark the task as revoked.
    main_worker.send_signal(signal.SIGSTOP)
    try:
        revoked.revoke()
        assert jobs(revoked) == [("cancelled",)]
        worker = worker_of(start, "later", "-P", "solo")
        with pytest.raises(TaskRevokedError):
            value(revoked)
    finally:
        main_worker.send_signal(signal.SIGCONT)
    until(lambda: len(marks("rank")) == 3)
    assert marks("rank") == ["9", "3", "0"]
    worker.terminate()
    assert worker.wait(LIMIT) == 0
    assert "later@test.celery.pidbox" not in queues()


def test_revoke_cancels_all_messages_with_the_task_id(main_worker):
    first = tasks.mark.apply_async(["twin"], countdown=3600)
    for _ in range(24):
        tasks.mark.apply_async(["twin"], countdown=3600, task_id=first.id)
    assert jobs(first) == [("delayed",)] * 25
    first.revoke()
    assert jobs(first) == [("cancelled",)] * 25


# Worker and server failures


def test_long_task_keeps_its_lease_and_is_redelivered_after_a_worker_crash(start):
    set_lease("long", "5 s")
    first = worker_of(start, "long", "-P", "solo")  # the task blocks the worker's main thread
    result = tasks.hold.apply_async(["long"], queue="long")
    until(lambda: jobs(result, "started_at < now() - interval '6 s'") == [(True,)])
    assert jobs(result, "state, attempt") == [("active", 1)]
    assert {"long@test.celery.pidbox", "celery"} <= queues()
    kill(first)
    assert app.control.add_consumer("long", destination=[MAIN], reply=True, timeout=LIMIT)
    until(lambda: marks("long") == ["started", "again"])
    tasks.mark("long go")
    becomes(result, "completed")

    # When their bindings expire, the killed worker's remote control queue should be dropped, but a
    # regular queue should survive.
    with app.connection_for_write() as connection:
        run = connection.default_channel._run
        run(_bindings.store(_bindings.Binding("celery", life=3600)))
        sql(
            "SELECT jobq.run_now(array_agg(job_id)) FROM jobq.jobs WHERE queue = 'celery.bindings'"
            " AND payload->>'queue' IN ('long@test.celery.pidbox', 'celery')"
            " AND payload->>'life' IS NOT NULL"
        )

        # The main worker also removes expired bindings every 20 seconds, so it may have claimed
        # these already. Wait until they are gone.
        def is_swept():
            run(_bindings.renew([], {}))
            due = "queue = 'celery.bindings' AND state IN ('ready', 'active')"
            return not sql(f"SELECT FROM jobq.jobs WHERE {due}")

        until(is_swept)
    assert "long@test.celery.pidbox" not in queues() and "celery" in queues()


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_idle_worker_reports_queues_from_all_channels(start, pool):
    queue = f"listed-{pool}"
    name = f"{queue}@test"
    control = f"{name}.celery.pidbox"

    def listed():
        idle = "SELECT queue FROM jobq.workers WHERE worker = %s AND state = 'idle'"
        return {queue for (queue,) in sql(idle, name)}

    worker = worker_of(start, queue, "-P", pool, "--without-gossip")
    until(lambda: listed() == {queue, control})
    app.control.cancel_consumer(queue, destination=[name])
    until(lambda: listed() == {control})
    app.control.add_consumer(queue, destination=[name])
    until(lambda: listed() == {queue, control})
    worker.terminate()
    assert worker.wait(LIMIT) == 0
    assert listed() == set()


@pytest.mark.versions
def test_cold_shutdown_requeues_tasks_and_warm_shutdown_waits_for_them(start):
    running = tasks.hold.apply_async(["stop"], queue="stop")
    prefetched = tasks.add.apply_async([1, 2], queue="stop")
    worker = worker_of(start, "stop")
    until(lambda: marks("stop"))
    worker.send_signal(signal.SIGQUIT)
    worker.wait(LIMIT)
    states = jobs(running, "state, attempt") + jobs(prefetched, "state, attempt")
    assert states == [("ready", 1), ("ready", 0)]

    worker = worker_of(start, "stop", "-P", "gevent")
    until(lambda: marks("stop") == ["started", "again"])
    worker.terminate()
    tasks.mark("stop go")
    assert worker.wait(LIMIT) == 0
    assert jobs(running) == [("completed",)]


@pytest.mark.versions
def test_interrupted_gevent_tasks_are_not_marked_completed(start):
    running = tasks.hold.apply_async(["killed greenlet"], queue="greenlets")
    worker = worker_of(start, "greenlets", "-P", "gevent", "-c", "2")
    until(lambda: marks("killed greenlet"))
    becomes(tasks.abort.apply_async(queue="greenlets"), "dead")
    revoked = tasks.hold.apply_async(["revoked greenlet"], queue="greenlets")
    until(lambda: marks("revoked greenlet"))
    app.control.revoke(revoked.id, terminate=True, destination=["greenlets@test"])
    becomes(revoked, "cancelled")
    assert jobs(revoked, "attempt") == [(1,)]
    tasks.shut_down_cold.apply_async(queue="greenlets")
    worker.wait(LIMIT)
    assert jobs(running) == [("ready",)]


def test_task_with_a_custom_strategy_is_completed():
    becomes(tasks.self_acknowledging.delay(), "completed")


def test_leases_are_extended_while_a_greenlet_blocks():
    """One job is delivered before the program blocks, and another is claimed while it's blocked."""
    program = """if True:
        import sys
        from gevent import monkey
        url, when = sys.argv[1:]
        if when == "patch-early":
            monkey.patch_all()
        import jobq.celery, kombu
        if when == "patch-late":
            monkey.patch_all()
        connection = kombu.Connection(url)
        queue = connection.SimpleQueue(when)
        queue.put("first")
        first = queue.get()
        print(flush=True)
        sys.stdin.read()  # not patched by gevent, so this blocks all greenlets
        first.ack()
        queue.get().ack()
        if when != "patch-early":  # otherwise, rely on the atexit hook to stop the threads
            connection.close()
        """
    programs = {}
    for when in ("patch-early", "patch-late"):
        set_lease(when, "6 s")
        command = [sys.executable, "-c", program, URL, when]
        programs[when] = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    ours = "FROM jobq.jobs WHERE queue ~ '^patch-'"
    try:
        for process in programs.values():
            assert process.stdout.readline()
        sql(f"SELECT jobq.enqueue(queue, payload) FROM (SELECT * {ours} OFFSET 0) job")
        until(lambda: len(sql(f"SELECT {ours} AND lease_expires_at > started_at + '7 s'")) == 4)
        for process in programs.values():
            process.stdin.close()
        assert [process.wait(LIMIT) for process in programs.values()] == [0, 0]
    finally:
        for process in programs.values():
            process.kill()
    assert sql(f"SELECT state, attempt {ours}") == [("completed", 1)] * 4


def test_delayed_claim_response_does_not_deliver_an_expired_lease(monkeypatch):
    claim, delayed = Receiver._claim, []
    ours = "FROM jobq.jobs WHERE queue = 'late'"

    def states():
        return [state for (state,) in sql(f"SELECT state {ours} ORDER BY job_id")]

    def claim_late(*arguments):
        rows, taken = claim(*arguments)
        if rows and not delayed:
            delayed.append(rows)
            until(lambda: states()[0] == "ready")
            sql("SELECT jobq.cancel(%s::bigint)", rows[0][0])
            sql("SELECT jobq.alter_queue('late', lease => '1 hour')")
            sql(f"SELECT jobq.run_now(array_agg(job_id)) {ours} AND state = 'delayed'")
        return rows, taken

    monkeypatch.setattr(Receiver, "_claim", claim_late)
    set_lease("late", "1 s")
    with kombu.Connection(URL) as connection, connection.SimpleQueue("late") as queue:
        queue.put("first")
        sql(
            "SELECT jobq.enqueue(queue, payload, delay => '1 hour')"
            f" FROM (SELECT * {ours} OFFSET 0) job"
        )
        queue.get(timeout=LIMIT).ack()
        until(lambda: states() == ["cancelled", "completed"])


@pytest.mark.parametrize("pool", ["prefork", "threads"])
@pytest.mark.versions
def test_prefetched_task_does_not_start_after_its_lease_expires(start, pool):
    """Uses --max-tasks-per-child, since prefork buffers more tasks after replacing a child."""
    queue = f"frozen-{pool}"
    ours = f"FROM jobq.jobs WHERE queue = '{queue}'"
    set_lease(queue, "4 s")
    for _ in range(2):
        tasks.early.apply_async(queue=queue)
    tasks.hold.apply_async([queue], queue=queue)
    late = tasks.mark.apply_async([f"{queue} late"], queue=queue)
    worker = worker_of(start, queue, "-P", pool, "--max-tasks-per-child", "2")
    until(lambda: marks(queue) == ["started"] and jobs(late) == [("active",)])
    until(lambda: any((app.control.inspect([f"{queue}@test"]).reserved() or {}).values()))
    os.killpg(worker.pid, signal.SIGSTOP)
    until(lambda: not sql(f"SELECT {ours} AND state = 'active'"))
    sql(f"SELECT jobq.cancel(job_id) FROM (SELECT job_id {ours} OFFSET 0) job")
    set_lease(queue, "1 hour")
    tasks.mark(f"{queue} go")
    tasks.mark.apply_async([f"{queue} next"], queue=queue)
    os.killpg(worker.pid, signal.SIGCONT)
    until(lambda: "next" in marks(queue))
    kill(worker)
    assert marks(queue) == ["started", "go", "next"]


def test_join_under_gevent_waits_for_the_thread_to_exit_fully():
    """Python can crash at exit if the thread is still running."""
    program = """if True:
        from threading import local
        from time import sleep
        from gevent import monkey
        monkey.patch_all()
        from jobq.celery import _threads

        class Slow:
            def __del__(self):
                sleep(0.2)
                ended.append(True)

        ended, of_thread = [], local()
        _threads.start("slow", lambda: setattr(of_thread, "slow", Slow())).join()
        assert ended
        """
    subprocess.run([sys.executable, "-c", program], check=True, timeout=LIMIT)


def test_native_worker_rejects_gevent_monkey_patching():
    program = """if True:
        import jobq
        from gevent import monkey

        @jobq.job(queue="green")
        def green(payload): ...

        worker = jobq.Worker("dbname=shop", jobs=[green], until_empty=True)
        monkey.patch_all(queue=False)
        worker.run()
        """
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=LIMIT)
    assert b"RuntimeError: the worker needs real threads" in ended.stderr


def test_worker_and_running_task_survive_a_server_restart(main_worker):
    result = tasks.hold.apply_async(["restart"], ignore_result=True)
    until(lambda: marks("restart"))
    subprocess.run(["bash", "-c", "jobq_restart"], check=True)
    tasks.mark("restart go")
    becomes(result, "completed")
    assert marks("restart") == ["started", "go"]
    becomes(tasks.add.apply_async([1, 2], ignore_result=True), "completed")
    assert app.control.inspect([MAIN], LIMIT).stats()[MAIN]["pid"] == main_worker.pid


# Exchanges


def test_inspect_drops_its_reply_queue_and_hides_the_password():
    assert app.control.inspect([MAIN], LIMIT).ping() == {MAIN: {"ok": "pong"}}
    assert not [name for name in queues() if ".reply." in name]
    connection = kombu.Connection("jobq://shop:s%40cret@a:1,b:2/shop?sslmode=disable").clone()
    shown = {**connection.info(), "password": None}
    assert "cret" not in f"{shown} {connection.as_uri()}"
    assert "password=s@cret" in connection.transport.url and "host=a,b" in connection.transport.url


@pytest.mark.versions
def test_inspect_leaves_no_connection_open():
    def names():
        return {name for (name,) in sql("SELECT application_name FROM pg_stat_activity")}

    monitor = Celery(broker=f"{URL}?application_name=monitor", set_as_current=False)
    inspect = monitor.control.inspect([MAIN], LIMIT)
    with concurrent.futures.ThreadPoolExecutor() as threads:
        for _ in range(2):  # the second round has to reconnect
            assert all(threads.map(lambda _: inspect.ping(), range(3)))
            until(lambda: "monitor" not in names())
    assert {"jobq celery messages", "jobq celery claims", "jobq celery results"} <= names()


def test_topic_and_broadcast_exchanges_route_tasks():
    tasks.mark.apply_async(["routed topic"], exchange="logs", routing_key="error.disk")
    tasks.mark.apply_async(["routed broadcast"], queue="everybody")
    until(lambda: sorted(marks("routed")) == ["broadcast", "topic"])
    with pytest.raises(ChannelError, match="no queue is bound"):
        tasks.mark.apply_async(["routed nowhere"], exchange="logs", routing_key="info.disk")


@pytest.mark.versions
def test_event_receiver_gets_task_events():
    seen = []
    with app.connection_for_read() as connection:
        receiver = app.events.Receiver(connection, {"task-succeeded": seen.append})
        receiver.on_consume_ready = lambda *_, **__: seen.append(tasks.add.delay(20, 22))
        for _ in receiver.consume(timeout=LIMIT):
            if any(event["uuid"] == seen[0].id and event["result"] == "42" for event in seen[1:]):
                break


def test_rpc_result_backend_returns_results(start):
    worker = worker_of(start, "rpc", "-P", "solo", CELERY_RESULT_BACKEND="rpc://")
    client = Celery(broker=URL, backend="rpc://", set_as_current=False)
    polled = client.send_task("tasks.add", [3, 4], queue="rpc")
    until(lambda: polled.state == "SUCCESS")
    assert value(client.send_task("tasks.add", [polled.result, 2], queue="rpc")) == 9
    kill(worker)


def test_prefetched_tasks_are_released_if_the_consumer_stalls():
    with kombu.Connection(URL) as connection:
        queue = connection.SimpleQueue("quick")
        queue.consumer.qos(prefetch_count=1)
        queue.put("first")
        sql(
            "SELECT count(jobq.enqueue(queue, payload))"
            " FROM (SELECT * FROM jobq.jobs WHERE queue = 'quick') job, generate_series(1, 3000)"
        )
        for _ in range(1000):
            queue.get(timeout=LIMIT).ack()
        queue.get(timeout=LIMIT)
        counts = "SELECT ready, active, completed_total FROM jobq.queues WHERE queue = 'quick'"
        until(lambda: sql(counts) == [(2000, 1, 1000)])
    assert sql(counts) == [(2001, 0, 1000)]


def test_one_attempt_tasks_are_not_prefetched_beyond_the_prefetch_count():
    with kombu.Connection(URL) as connection, connection.SimpleQueue("once") as queue:
        sql("SELECT jobq.alter_queue('once', max_attempts => 1)")
        queue.consumer.qos(prefetch_count=1)
        queue.put("first")
        sql(
            "SELECT count(jobq.enqueue(queue, payload))"
            " FROM (SELECT * FROM jobq.jobs WHERE queue = 'once') job, generate_series(1, 300)"
        )
        for _ in range(200):
            queue.get(timeout=LIMIT).ack()
        queue.get(timeout=LIMIT)
        counts = "SELECT active, completed_total FROM jobq.queues WHERE queue = 'once'"
        until(lambda: sql(counts) == [(1, 200)])
        # Jobs that have never been claimed are still in lane 1, the lane for new jobs.
        unclaimed = as_superuser(
            "SELECT count(*) FROM jobq_internal.ready r JOIN jobq.jobs j ON j.job_id = r.seq"
            " WHERE lane = 1 AND j.queue = 'once'"
        )
    assert unclaimed == [(100,)]


def test_dropped_queue_does_not_stop_the_others():
    received = []
    queues = [kombu.Queue(name, routing_key=name) for name in ("dropped", "kept")]
    with kombu.Connection(URL) as connection:
        with connection.Consumer(queues, on_message=received.append, no_ack=True):
            sql("SELECT jobq.drop_queue('dropped')")
            for number in range(2):  # the first could go to a claim that was already waiting
                connection.Producer().publish(number, routing_key="kept")
                connection.drain_events(timeout=30)
    assert [message.payload for message in received] == [0, 1]


@pytest.mark.parametrize("consuming", [True, False])
def test_claim_whose_response_is_lost_is_undone(monkeypatch, consuming):
    name, receive, lost = f"lost-{consuming}", Connection.receive, []
    state = f"SELECT state, attempt FROM jobq.jobs WHERE queue = '{name}'"

    def lose_first_claim(connection):
        if not lost and "_dequeue_any($1, $2" in connection._sql:
            lost.append(True)
            until(lambda: sql(state) == [("active", 1)])
            raise connection._close_with_error("the connection was lost")
        return receive(connection)

    with kombu.Connection(URL) as connection, connection.SimpleQueue(name) as queue:
        sql("SELECT jobq.alter_queue(%s, lease => '1 hour', max_attempts => 1)", name)
        queue.put(1)
        monkeypatch.setattr(Connection, "receive", lose_first_claim)
        if not consuming:
            with pytest.raises(connection.connection_errors):
                queue.get_nowait()
            until(lambda: sql(state) == [("ready", 0)])
        queue.get(timeout=LIMIT).ack()
        until(lambda: sql(state) == [("completed", 1)])
    assert lost


def test_idle_consumer_stops_polling_but_still_gets_jobs_and_renews_leases():
    def is_idle():
        return sql(
            "SELECT 1 FROM pg_stat_activity WHERE application_name = 'idle'"
            " AND state = 'active' AND query ~ 'wait[(]'"
        )

    url = URL + ("&" if "?" in URL else "?") + "application_name=idle"
    with kombu.Connection(url) as connection:
        first, other = connection.SimpleQueue("first"), connection.SimpleQueue("other")
        sql("SELECT jobq.alter_queue('other', lease => '1.5 s', max_attempts => 1)")
        first.put(1)
        first.get(timeout=LIMIT).ack()
        until(is_idle)
        first.put(2)
        first.get(timeout=LIMIT).ack()
        until(is_idle)
        other.put(3)
        message = other.get_nowait()  # the idle receiver thread must wake up to renew this lease
        extended = (
            "SELECT lease_expires_at > started_at + '2 s' FROM jobq.jobs WHERE queue = 'other'"
        )
        until(lambda: sql(extended) == [(True,)])
        message.ack()


def test_closed_idle_connections_are_replaced_silently(caplog):
    sessions = "FROM pg_stat_activity WHERE application_name = 'proxied'"
    completed = "SELECT completed_total FROM jobq.queues WHERE queue = 'proxied'"
    url = f"{URL}?application_name=proxied"
    with kombu.Connection(url) as connection, connection.SimpleQueue("proxied") as queue:
        queue.put(1)
        queue.get(timeout=LIMIT).ack()
        until(lambda: sql(completed) == [(1,)] and sql(f"SELECT 1 {sessions} AND query ~ 'CALL'"))
        sql(f"SELECT pg_terminate_backend(pid, 60000) {sessions}")
        queue.put(2)
        queue.get(timeout=LIMIT).ack()
        until(lambda: sql(completed) == [(2,)])
    assert "unavailable" not in caplog.text


def test_cancelled_heartbeat_is_retried_before_the_lease_expires(monkeypatch):
    extend_leases = _receiver.extend_leases
    errors = [ServerError("57014", "canceling statement due to user request")] * 3

    def cancel_first_heartbeats(*arguments):
        if errors:
            raise errors.pop()
        return extend_leases(*arguments)

    monkeypatch.setattr(_receiver, "extend_leases", cancel_first_heartbeats)
    set_lease("renewed", "4 s")
    with kombu.Connection(URL) as connection, connection.SimpleQueue("renewed") as queue:
        queue.put(1)
        message = queue.get(timeout=LIMIT)
        renewed_attempt = (
            "SELECT attempt FROM jobq.jobs"
            " WHERE queue = 'renewed' AND lease_expires_at > started_at + '5 s'"
        )
        assert until(lambda: sql(renewed_attempt)) == [(1,)]
        message.ack()


def test_forked_child_does_not_disturb_parent_connections():
    with kombu.Connection(URL, transport_options={"low_priority_first": True}) as connection:
        queue = connection.SimpleQueue("forked")
        for priority in (9, 1):
            queue.put(priority, priority=priority)
        message = queue.get_nowait()
        backend = connection.transport.session.query("SELECT pg_backend_pid()")
        if (child := os.fork()) == 0:
            try:
                queue.put("from the child")
                connection.collect()
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        assert connection.transport.session.query("SELECT pg_backend_pid()") == backend
        assert (message.payload, queue.qsize()) == (1, 2)


# Privileges


def test_sender_and_worker_run_with_minimal_privileges(start):
    as_superuser("CREATE ROLE sender LOGIN; CREATE ROLE runner LOGIN")
    sql("SELECT jobq.create_queue('least')")
    sql("SELECT jobq.grant_queue('least', 'sender', '{enqueue}')")
    sql("SELECT jobq.grant_queue('least', 'runner', '{consume}')")
    with app.connection_for_write("jobq://sender@/shop") as connection:
        result = tasks.add.apply_async([1, 2], queue="least", connection=connection)
        with pytest.raises(ChannelError, match="have an administrator run"):
            tasks.add.apply_async([1, 2], queue="missing", connection=connection)
        with pytest.raises(ChannelError, match="worker_enable_remote_control"):
            app.control.ping(connection=connection)
    environment = {"CELERY_BROKER_URL": "jobq://runner@/shop", "NO_CONTROL": "1"}
    worker = worker_of(start, "least", "-P", "threads", "--without-heartbeat", **environment)
    assert value(result) == 3
    becomes(result, "completed")
    # The role isn't allowed to cancel jobs, so an expired task is marked dead instead.
    becomes(tasks.echo.apply_async(queue="least", expires=0.000001), "dead")
    kill(worker)


def test_create_queue_privilege_is_sufficient_for_temporary_queues():
    as_superuser("CREATE DATABASE team", "postgres")
    as_superuser("CREATE ROLE team LOGIN", "team")
    with pytest.raises(ChannelError, match="CREATE EXTENSION jobq"):
        kombu.Connection("jobq://team@/team").connect()
    as_superuser("CREATE EXTENSION jobq; GRANT USAGE ON SCHEMA jobq TO team", "team")
    as_superuser("GRANT EXECUTE ON FUNCTION jobq.create_queue TO team", "team")
    with kombu.Connection("jobq://team@/team") as connection:
        queue = connection.SimpleBuffer("temporary")
        queue.put("hello")
        assert queue.get(timeout=LIMIT).payload == "hello"
    assert as_superuser("SELECT queue FROM jobq.queues", "team") == [("celery.bindings",)]


def test_sending_a_task_does_not_import_the_worker():
    program = "import sys, tasks; tasks.add.delay(1, 2); print(*sys.modules)"
    loaded = set(subprocess.check_output([sys.executable, "-c", program], text=True).split())
    assert "jobq.celery._channel" in loaded
    assert "jobq._worker" not in loaded
