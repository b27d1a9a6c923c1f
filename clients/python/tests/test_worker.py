"""Tests for how a worker runs jobs and records their outcomes."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import dataclasses
import functools
import json
import multiprocessing
import signal
import threading
import time
import urllib.request
from typing import Any

import psycopg
import pydantic
import pytest
from conftest import DATABASE, free_port, until, working

import jobq
from jobq._db.connection import Connection, ConnectionLost
from jobq.testing import run_all


def test_sync_and_async_handlers_run_in_different_threads(db, queue, jobs):
    where = {}

    @jobq.job(queue=queue)
    async def in_loop(payload, job):
        where["loop"] = threading.current_thread()
        return {"attempt": job.attempt, **payload}

    @jobq.job(queue=queue)
    def in_thread(payload):
        where["thread"] = threading.current_thread()

    in_loop.enqueue(db, {"n": 1})
    in_thread.enqueue(db, {"n": 2})
    with working(in_loop, in_thread):
        assert jobs.states() == ["completed", "completed"]
    assert jobs.column("result") == [{"attempt": 1, "n": 1}, None]
    assert where["loop"] != where["thread"]


def test_job_exposes_only_its_public_attributes(db, queue, jobs):
    @jobq.job(queue=queue)
    def look(payload, job):
        public = {name: getattr(job, name) for name in dir(job) if not name.startswith("_")}
        assert public.pop("token") > 0
        assert public.pop("enqueued_at").tzinfo is not None
        return {name: "method" if callable(value) else value for name, value in public.items()}

    job_id = look.enqueue(db, [1], max_attempts=7, headers={"a": "b"}, group_key="g")
    with working(look):
        assert jobs.states() == ["completed"]
    assert jobs.column("result")[0] == {
        "id": job_id,
        "idempotency_key": str(job_id),
        "round": 1,
        "continue_as_new": "method",
        "name": "look",
        "queue": queue,
        "payload": [1],
        "checkpoint": None,
        "save_checkpoint": "method",
        "attempt": 1,
        "max_attempts": 7,
        "is_last_attempt": False,
        "priority": 1000,
        "headers": {"a": "b"},
        "group_key": "g",
        "reason": None,
        "outcome": None,
        **dict.fromkeys(["check", "progress", "log", "set_cost"], "method"),
        **dict.fromkeys(["step", "suspend", "run", "run_many", "start"], "method"),
    }


@dataclasses.dataclass
class Item:
    name: str
    count: int = 1


@dataclasses.dataclass
class Order:
    items: list[Item]
    note: str | None = None


class Mail(pydantic.BaseModel):
    to: str


def test_handlers_receive_dataclass_and_pydantic_payloads(db, queue, jobs):
    seen = []

    @jobq.job(queue=queue)
    def pack(order: Order):
        seen.append(order)

    @jobq.job(queue=queue)
    def send(mail: Mail):
        seen.append(mail)

    order = Order([Item("tea"), Item("cup", 2)])
    pack.enqueue(db, order)
    with working(pack, send, queues={queue: 1}):
        until(lambda: seen)
        send.enqueue(db, Mail(to="ada"))
        assert jobs.states() == ["completed", "completed"]
    assert seen == [order, Mail(to="ada")]


def test_invalid_payload_does_not_affect_other_jobs(db, queue, jobs):
    @jobq.job(queue=queue)
    def send(mail: Mail): ...

    older = jobq.job(queue=queue, name="send")(lambda payload: None)
    older.enqueue_many(db, [{"to": "ada"}, {"at": "bob"}, {"to": "cy"}], max_attempts=1)
    sql = "SELECT jobq.enqueue(%s, %s::jsonb, name => 'send', max_attempts => 1)"
    db.execute(sql, (queue, "9" * 5000))  # exceeds Python's limit on integer digits
    db.execute(sql, (queue, "[" * 999 + "]" * 999))
    sql = "SELECT jobq.enqueue(%s, name => 'send', max_attempts => 1, headers => %s::jsonb)"
    db.execute(sql, (queue, '{"n": ' + "9" * 5000 + "}"))
    with working(send):
        assert jobs.states() == ["completed", "dead", "completed", "dead", "dead", "dead"]
    errors = jobs.column("last_error", "state = 'dead'")
    assert "to\n  Field required" in errors[0]
    assert "cannot decode the job's JSON" in errors[1]


@pytest.mark.parametrize("result", ["\0", float("nan"), object(), "x" * 300_000])
def test_job_completes_even_if_its_result_cannot_be_stored(db, queue, jobs, result):
    @jobq.job(queue=queue)
    async def give(payload):
        return result if payload == 1 else payload

    give.enqueue_many(db, [0, 1, 2])
    with working(give):
        assert jobs.states() == ["completed"] * 3
    first, dropped, last = jobs.column("result")
    assert (first, list(dropped), last) == (0, ["jobq_dropped"], 2)


def test_handler_exception_determines_the_job_outcome(db, queue, jobs):
    @jobq.job(queue=queue)
    def end(payload, job):
        if payload == "error" and job.attempt == 1:
            raise ValueError("no such address")
        if payload == "discard":
            raise jobq.Discard("gone")
        if payload == "later":
            raise jobq.RetryIn("1 hour", "busy")
        if payload == "snooze":
            raise jobq.Snooze(minutes=5)
        return job.attempt

    end.enqueue_many(db, ["error", "discard", "later", "snooze"])
    with working(end):
        until(lambda: not jobs.column("state", "state IN ('ready', 'active')"))
    assert jobs.column("state") == ["completed", "dead", "delayed", "delayed"]
    assert jobs.column("result") == [2, None, None, None]
    assert jobs.column("attempt") == [2, 1, 1, 0]
    assert jobs.column("last_error", "payload = '\"later\"'") == ["busy"]
    failures = jobq.get_job(db, jobs.column("job_id")[0]).failures
    assert failures[0].started_at <= failures[0].finished_at.astimezone()
    assert failures[0].error.startswith("ValueError: no such address\n")
    assert "in end" in failures[0].error


def test_snooze_and_discard_work_inside_a_task_group(db, queue, jobs):
    errors = {"snooze": jobq.Snooze(hours=1), "discard": jobq.Discard("gone"), "other": KeyError()}

    async def part(name):
        raise errors[name]

    @jobq.job(queue=queue)
    async def parts(names):
        async with asyncio.TaskGroup() as tasks:
            for name in names:
                tasks.create_task(part(name))

    parts.enqueue_many(db, [["snooze"], ["snooze", "discard"], ["snooze", "other"]], max_attempts=2)
    with working(parts):
        until(lambda: jobs.column("state")[1:] == ["dead", "dead"])
    assert jobs.column("attempt") == [0, 1, 2]


def test_invalid_numeric_worker_options_are_rejected():
    job = jobq.job(queue="mail", name="send")(lambda payload: None)
    for options in ({"stop_after": "25"}, {"stuck_after": float("nan")}, {"queues": {"mail": 1.5}}):
        with pytest.raises(ValueError, match=r"non-negative number|positive integer"):
            jobq.Worker(jobs=[job], **options)


def test_invalid_snooze_delay_fails_the_job(db, queue, jobs):
    @jobq.job(queue=queue)
    def snooze(payload):
        raise jobq.Snooze(payload)

    snooze.enqueue_many(db, [5, "soon"], max_attempts=1)
    with working(snooze):
        assert jobs.states() == ["dead"] * 2
    errors = jobs.column("last_error")
    assert "a duration must be an interval such as '5 min'" in errors[0]
    assert errors[1] == 'invalid input syntax for type interval: "soon"'


def test_async_handlers_respect_the_concurrency_limit(db, queue, jobs):
    running, most = 0, 0

    @jobq.job(queue=queue)
    async def sleep(payload):
        nonlocal running, most
        running += 1
        most = max(most, running)
        await asyncio.sleep(0.02)
        running -= 1

    sleep.enqueue_many(db, [0] * 40)
    with working(sleep, queues={queue: 4}):
        assert set(jobs.states()) == {"completed"}
    assert most == 4


def test_sync_handlers_respect_the_concurrency_limit(db, queue, jobs):
    lock, running, most = threading.Lock(), 0, 0

    @jobq.job(queue=queue)
    def sleep(payload):
        nonlocal running, most
        with lock:
            running += 1
            most = max(most, running)
        time.sleep(0.02)
        with lock:
            running -= 1

    sleep.enqueue_many(db, [0] * 40)
    with working(sleep, queues={queue: 4}):
        assert set(jobs.states()) == {"completed"}
    assert most == 4


def test_jobs_in_a_group_run_in_order_despite_retries(db, queue, jobs):
    seen: dict[str, list[int]] = {"a": [], "b": []}

    @jobq.job(queue=queue)
    async def note(payload: dict[str, Any], job: jobq.Job):
        if payload["n"] == 30 and job.attempt == 1:
            raise RuntimeError("once")
        assert job.group_key
        seen[job.group_key].append(payload["n"])

    payloads = [{"n": n // 2} for n in range(400)]
    note.enqueue_many(db, payloads, group_keys=["a", "b"] * 200)
    with working(note):
        assert set(jobs.states()) == {"completed"}
    assert seen == {"a": list(range(200)), "b": list(range(200))}


def timed(function):
    """A sync decorator that hides the fact that `function` is async."""

    @functools.wraps(function)
    def wrapper(*args):
        return function(*args)

    return wrapper


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_job_completes_only_after_returned_awaitables_finish(db, queue, jobs):
    async def double(n):
        await asyncio.sleep(0)
        return 2 * n

    @jobq.job(queue=queue)
    @timed
    async def decorated(n, job):
        await asyncio.sleep(n)
        return await job.step("double", lambda: double(1))

    @jobq.job(queue=queue)
    async def forgets_await(n):
        return [double(n), double(n + 1)]

    @jobq.job(queue=queue)
    def submits(n):
        return pool.submit(lambda: 1 / n)

    @jobq.job(queue=queue)
    def lazy(n):
        return (print(i) for i in range(n))

    @jobq.job(queue=queue, tx=psycopg.connect)
    @timed
    async def in_transaction(n): ...

    for definition, n in [
        (decorated, 0),
        (forgets_await, 1),
        (submits, 2),
        (submits, 0),
        (lazy, 1),
    ]:
        definition.enqueue(db, n, max_attempts=1)
    in_transaction.enqueue(db, 1, max_attempts=1)
    decorated.enqueue(db, 600, max_attempts=1, timeout="2 s")
    everything = (decorated, forgets_await, submits, lazy, in_transaction)
    with concurrent.futures.ThreadPoolExecutor() as pool, working(*everything) as worker:
        assert jobs.states() == ["completed"] * 3 + ["dead"] * 4
        until(lambda: worker.health()["running"] == 0)
    assert jobs.column("result", "state = 'completed'") == [2, [2, 4], 0.5]
    assert asyncio.run(decorated.perform(0)) == 2
    with pytest.raises(TypeError, match="yield"):
        jobq.job(queue=queue)(lambda n: (yield))


def test_stored_error_includes_sub_exceptions_and_tracebacks(db, queue, jobs):
    def far_down():
        raise ValueError("\ud800" + "x" * 20000)

    @jobq.job(queue=queue)
    async def group(payload):
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(asyncio.to_thread(far_down))

    group.enqueue(db, 1, max_attempts=1)
    with working(group):
        assert jobs.states() == ["dead"]
    (error,) = jobs.column("last_error")
    assert "Caused by: ValueError: \\ud800xxx" in error
    assert "in far_down" in error


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
@pytest.mark.parametrize("previous", [signal.SIG_DFL, print])  # `python -m jobq` sets a handler
def test_process_forked_by_a_handler_can_be_terminated(db, queue, jobs, previous):
    def stay_busy(is_up):
        is_up.value = True
        end = time.monotonic() + 30
        while time.monotonic() < end:
            pass

    @jobq.job(queue=queue)
    def fork(payload):
        forks = multiprocessing.get_context("fork")
        is_up = forks.RawValue("b")
        child = forks.Process(target=stay_busy, args=[is_up])
        child.start()
        until(lambda: is_up.value)
        child.terminate()
        child.join()
        worker.stop()
        return child.exitcode

    fork.enqueue(db, 1)
    worker = jobq.Worker(jobs=[fork])
    signal.signal(signal.SIGTERM, previous)
    worker.run_until_signal()
    assert signal.signal(signal.SIGTERM, signal.SIG_DFL) == previous
    assert jobs.column("result") == [-signal.SIGTERM]


def test_progress_is_stored_while_running_and_on_completion(db, queue, jobs):
    resume = threading.Event()

    @jobq.job(queue=queue)
    def report(payload, job):
        job.progress({"percent": 40})
        resume.wait(60)
        job.progress({"percent": 80})
        job.progress({"percent": 100})

    report.enqueue(db, 1)
    with working(report):
        until(lambda: jobs.column("progress") == [{"percent": 40}])
        resume.set()
        assert jobs.states() == ["completed"]
    assert jobs.column("progress") == [{"percent": 100}]


def test_signal_resumes_a_job_without_repeating_its_steps(db, queue, jobs):
    ran = []

    @jobq.job(queue=queue)
    async def order(payload, job):
        receipt = await job.step("charge", lambda: ran.append("charge") or {"receipt": 17})
        payment = await job.suspend("paid", timeout="3 days")
        if job.attempt == 1:
            raise RuntimeError("once more")
        return [receipt, payment]

    @jobq.job(queue=queue)
    def order_in_thread(payload, job):
        receipt = job.step("charge", lambda: ran.append("charge") or {"receipt": 17})
        assert job.suspend("past", run_at="2000-01-01T00:00Z") is None
        return [receipt, job.suspend("paid"), job.suspend("never", timeout="0")]

    ids = [order.enqueue(db, 1), order_in_thread.enqueue(db, 1)]
    with working(order, order_in_thread):
        until(lambda: jobs.column("state") == ["suspended"] * 2)
        assert [jobq.signal(db, job, "paid", {"euro": 30}) for job in ids] == ["woken"] * 2
        assert jobs.states() == ["completed"] * 2
        assert jobq.signal(db, ids[0], "paid") == "not_found"
    assert ran == ["charge"] * 2
    assert jobs.column("result") == [
        [{"receipt": 17}, {"euro": 30}],
        [{"receipt": 17}, {"euro": 30}, None],
    ]


def lock_lease(connection, job):
    """Locks the job's lease, blocking its steps and outcome until this transaction ends."""
    sql = """SELECT jobq.step(%(id)s, token, 'lock', '1') FROM jobq_internal.lease
        WHERE %(id)s = ANY(job_ids)"""
    assert connection.execute(sql, {"id": job.id}).rowcount == 1


def test_step_that_is_cancelled_while_being_saved_is_not_repeated(db, queue, jobs):
    @jobq.job(queue=queue)
    async def hasty(payload, job):
        if job.attempt == 1:
            with psycopg.connect() as other:
                lock_lease(other, job)
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(job.step("slow", lambda: "first"), 0.05)
        return await job.step("slow", lambda: "second")

    hasty.enqueue(db, 1, timeout="20 s")
    with working(hasty, stop_after=0):
        assert jobs.states() == ["completed"]
    assert jobs.column("result") == ["first"]


def test_batch_callback_runs_after_all_members(db, queue, jobs):
    order = []

    @jobq.job(queue=queue)
    def part(payload):
        order.append(payload)

    @jobq.job(queue=queue)
    def report(payload):
        order.append(payload)

    with db.transaction():
        batch = report.open_batch(db, "report")
        part.enqueue_many(db, [1, 2, 3], batch=batch)
        assert jobq.close_batch(db, batch) is True
    with working(part, report):
        assert jobs.states() == ["completed"] * 4
    assert sorted(order[:3]) == [1, 2, 3]
    assert order[3] == "report"


def test_timeout_fails_the_job(db, queue, jobs):
    @jobq.job(queue=queue)
    async def sleep(payload, job):
        await asyncio.sleep(30)

    sleep.enqueue(db, 1, timeout="200 ms", max_attempts=1)
    with working(sleep):
        assert jobs.states() == ["dead"]
    assert "timed out" in jobs.column("last_error")[0]


def test_leases_are_renewed_while_the_event_loop_is_blocked(db, queue, jobs):
    @jobq.job(queue=queue)
    async def block(payload):
        time.sleep(4)  # noqa: ASYNC251

    db.execute("SELECT jobq.alter_queue(%s, lease => '3 s')", (queue,))
    block.enqueue(db, 1)
    with working(block):
        assert jobs.states() == ["completed"]
    assert jobs.column("attempt") == [1]


def test_job_claimed_while_the_event_loop_is_blocked_keeps_its_lease(db, queue, jobs):
    blocked, resume = threading.Event(), threading.Event()

    @jobq.job(queue=queue)
    async def block(payload):
        blocked.set()
        resume.wait(60)

    def enqueue_for_waiting_worker(payload):
        sql = """SELECT FROM pg_stat_activity WHERE datname = current_database()
            AND wait_event_type = 'Extension' AND query ~ 'dequeue_any|wait[(]'
            AND query_start < now() - interval '20 ms'"""
        until(lambda: db.execute(sql).fetchall())
        block.enqueue(db, payload)

    db.execute("SELECT jobq.alter_queue(%s, lease => '3 s')", (queue,))
    with working(block):
        try:
            enqueue_for_waiting_worker(1)  # the event loop reads this claim's response
            until(blocked.is_set)
            enqueue_for_waiting_worker(2)  # the loop is blocked, so the claims thread must read it
            extended = "lease_expires_at > enqueued_at + interval '6 s'"
            until(lambda: jobs.column("attempt", extended) == [1, 1])
        finally:
            resume.set()
        assert jobs.states() == ["completed"] * 2
    assert jobs.column("attempt") == [1, 1]


def test_stop_releases_jobs_that_outlast_the_grace_period(db, queue, jobs):
    started, stopping = [], threading.Event()

    @jobq.job(queue=queue)
    async def sleep(payload):
        started.append(payload)
        await asyncio.to_thread(stopping.wait, 60)
        await asyncio.sleep(payload)

    sleep.enqueue_many(db, [0.5, 60, 0, 0])
    with working(sleep, queues={queue: 2}, stop_after=2):
        until(lambda: len(started) == 2)
        stopping.set()
    # The first job finished within the grace period, the second was released, and the rest never
    # started.
    assert jobs.column("state") == ["completed", "ready", "ready", "ready"]
    assert jobs.column("attempt") == [1, 0, 0, 0]


def test_immediate_stop_does_not_wait_for_blocked_outcomes(db, queue, jobs):
    locked = threading.Event()

    @jobq.job(queue=queue)
    def lock(payload, job):
        lock_lease(other, job)
        locked.set()

    lock.enqueue(db, 1)
    with psycopg.connect() as other, working(lock, stop_after=300) as worker:
        until(locked.is_set)
        worker.stop(0)
    assert jobs.states() == ["completed"]


def test_immediate_stop_does_not_wait_for_an_unresponsive_server(db, queue):
    @jobq.job(queue=queue)
    def nothing(payload): ...

    sql = """SELECT pid FROM pg_stat_activity WHERE application_name = %s
        AND wait_event_type = 'Extension' AND query ~ 'wait[(]'"""
    with contextlib.ExitStack() as at_end:
        with working(nothing, url=f"application_name={queue}") as worker:
            (backend,) = until(lambda: db.execute(sql, (queue,)).fetchone())
            # Send signals via the server, since it may run on another host or as another user.
            at_end.callback(db.execute, f"COPY (SELECT LIMIT 0) TO PROGRAM 'kill -CONT {backend}'")
            db.execute(f"COPY (SELECT LIMIT 0) TO PROGRAM 'kill -STOP {backend}'")
            worker.stop(0)
            stopped_at = time.monotonic()
        assert time.monotonic() - stopped_at < 20  # the call would time out after 35 seconds


def test_signal_delivered_to_a_handler_thread_stops_the_worker(db, queue, jobs):
    @jobq.job(queue=queue)
    def terminate(payload):
        time.sleep(0.2)  # let the event loop go idle
        signal.raise_signal(signal.SIGTERM)

    terminate.enqueue(db, 1)
    worker = jobq.Worker(jobs=[terminate])
    too_late = threading.Timer(20, worker.stop)
    too_late.start()
    worker.run_until_signal()
    assert too_late.is_alive()
    too_late.cancel()
    assert jobs.states() == ["completed"]


def test_health_endpoint_reports_worker_status(db, queue):
    @jobq.job(queue=queue)
    def nothing(payload): ...

    port = free_port()
    with working(nothing, health=port):

        def health():
            try:
                with urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=5) as answer:
                    return json.load(answer)
            except OSError:
                return {}

        until(lambda: health().get("connected"))
        assert health()["running"] == 0


def test_worker_uses_two_connections_regardless_of_concurrency(db):
    names = [f"many{n}" for n in range(20)]

    @jobq.job(queue="many*")
    async def sleep(payload):
        await asyncio.sleep(0.1)

    for name in names:
        db.execute("SELECT jobq.create_queue(%s)", (name,))
        sleep.enqueue_many(db, [0] * 50, queue=name)
    count = f"SELECT count(*) FROM pg_stat_activity WHERE application_name = '{DATABASE}'"
    with working(sleep, queues=dict.fromkeys(names, 25), url=f"application_name={DATABASE}"):
        until(lambda: db.execute(count).fetchone()[0] == 2)
        done = "SELECT sum(completed_total) FROM jobq.queues WHERE queue LIKE 'many%'"
        until(lambda: db.execute(done).fetchone()[0] == 1000)
        assert db.execute(count).fetchone()[0] == 2


def test_job_released_for_a_pool_error_does_not_count_toward_max_jobs(db, queue, jobs):
    errors = [psycopg.OperationalError("too many connections")]

    def connect():
        if errors:
            raise errors.pop()
        return psycopg.connect()

    @jobq.job(queue=queue, tx=connect)
    def write(payload, job, tx): ...

    write.enqueue(db, 1)
    jobq.Worker(jobs=[write], max_jobs=1).run()
    assert jobs.column("state") == ["completed"]


def test_failing_queues_are_found_among_many(db, queue, jobs):
    @jobq.job(queue=queue)
    def nothing(payload): ...

    role, names = f"role{time.time_ns()}", [f"{queue}-{n}" for n in range(100)]
    db.execute(f"CREATE ROLE {role}")
    for name in names:
        db.execute("SELECT jobq.create_queue(%s)", [name])
    for name in [queue, *names[2:]]:
        db.execute("SELECT jobq.grant_queue(%s, %s, '{consume}')", [name, role])
    nothing.enqueue(db, 0)
    url = f"options=-crole={role}"
    with working(nothing, url=url, queues=dict.fromkeys([*names, queue], 1)) as worker:
        assert jobs.states() == ["completed"]
        # The job can complete while the search is still under way.
        until(lambda: len(worker.health()["problems"]) >= 2)
        assert [problem.split('"')[1] for problem in worker.health()["problems"]] == names[:2]
    for name in [queue, *names[2:]]:
        db.execute("SELECT jobq.revoke_queue(%s, %s, '{consume}')", [name, role])
    db.execute(f"DROP OWNED BY {role}; DROP ROLE {role}")


@pytest.mark.parametrize("url", ["postgresql://app:secret%zz@db/shop", "postgis://app:secret@db/x"])
def test_malformed_url_does_not_leak_the_password(url, caplog):
    job = jobq.job(queue="mail", name="send")(lambda payload: None)
    with working(job, url=url, stop_after=0) as worker:
        until(lambda: "database is unavailable for fetching jobs" in caplog.text)
        assert "secret" not in f"{worker.health()} {caplog.text}"


def test_missing_extension_error_suggests_create_extension(db):
    bare = DATABASE + "_bare"
    db.execute(f"CREATE DATABASE {bare} TEMPLATE template0")

    @jobq.job(queue="q")
    def nothing(payload): ...

    try:
        with pytest.raises(Exception, match="CREATE EXTENSION jobq"):
            jobq.Worker(f"dbname={bare}", jobs=[nothing]).run()
    finally:
        db.execute(f"DROP DATABASE {bare} WITH (FORCE)")


def test_permission_error_is_logged_for_each_queue(db, queue, caplog):
    role, queues = DATABASE + "_role", {queue: 1, queue + "-b": 1}
    job = jobq.job(queue=queue, name="send")(lambda payload: None)
    db.execute("SELECT jobq.create_queue(%s)", (queue + "-b",))
    db.execute(f"CREATE ROLE {role}")
    try:
        for name in queues:
            db.execute("SELECT jobq.grant_queue(%s, %s, '{consume}')", (name, role))
        db.execute(f"REVOKE USAGE ON SCHEMA jobq FROM {role}")
        with working(job, url=f"options=-crole={role}", queues=queues):
            until(lambda: caplog.text.count("permission denied for schema jobq") == 2)
    finally:
        for name in queues:
            db.execute("SELECT jobq.revoke_queue(%s, %s, '{consume}')", (name, role))
        db.execute(f"DROP OWNED BY {role}; DROP ROLE {role}")


def test_context_variables_do_not_leak_between_jobs(db, queue, jobs):
    user = contextvars.ContextVar("user", default="nobody")

    def look():
        before = user.get()
        user.set("ada")
        return before

    def for_one_job(job):
        user.set(f"the user of job {job.id}")
        yield

    @jobq.job(queue=queue)
    async def in_loop(payload):
        return look()

    @jobq.job(queue=queue)
    def in_thread(payload):
        return look()

    @jobq.job(queue=queue, tx=psycopg.connect)
    def in_transaction(payload):
        return look()

    @jobq.job_many(queue=queue, size=2, wait=0, around_job=[for_one_job])
    def in_chunk(payloads):
        return [look()] * len(payloads)

    async def application():
        user.set("the user of the start")
        await jobq.Worker(jobs=kinds, queues={queue: 1}, until_empty=True).serve()

    kinds = [in_loop, in_thread, in_transaction, in_chunk]
    for kind in kinds:
        kind.enqueue_many(db, [0] * 4)
    asyncio.run(application())
    assert jobs.column("result") == ["nobody"] * 16


def test_job_that_waits_too_long_for_a_connection_is_released_and_never_starts(db, queue, jobs):
    begun = []

    def connect_late():
        worker.stop()  # or it would claim the job again
        until(lambda: jobs.column("state") != ["active"])
        return psycopg.connect()

    @jobq.job(queue=queue, tx=connect_late)
    def late(payload):
        begun.append(payload)

    late.enqueue(db, 1, max_attempts=1, timeout="4 s")
    worker = jobq.Worker(jobs=[late], max_jobs=1)
    worker.run()
    assert jobs.column("state") in (["delayed"], ["ready"])
    assert (jobs.column("attempt"), begun) == ([0], [])


def test_a_lost_lease_is_logged_and_counted(db, queue, jobs, caplog):
    @jobq.job(queue=queue)
    def hold(payload, job):
        while job.attempt == 1:
            job.check()
            time.sleep(0.01)

    db.execute("SELECT jobq.alter_queue(%s, lease => '3 s')", (queue,))
    hold.enqueue(db, 1)
    with working(hold) as worker:
        until(lambda: jobs.column("state") == ["active"])
        db.execute("SELECT jobq.end_leases(%s)", (worker.name,))
        assert jobs.states() == ["completed"]
        until(lambda: worker.health()["lost"] == 1)
    assert "(hold) lost its lease" in caplog.text


def test_lost_lease_is_counted_once_if_the_handler_continues(db, queue, jobs):
    @jobq.job(queue=queue)
    def hold(payload, job):
        while job.attempt == 1 and job.reason is None:
            time.sleep(0.01)
        job.step("late", lambda: 1)

    db.execute("SELECT jobq.alter_queue(%s, lease => '3 s')", (queue,))
    hold.enqueue(db, 1)
    with working(hold, queues={queue: 1}) as worker:
        until(lambda: jobs.column("state") == ["active"])
        db.execute("SELECT jobq.end_leases(%s)", (worker.name,))
        assert jobs.states() == ["completed"]
        assert worker.health()["lost"] == 1


def test_serve_runs_in_the_application_event_loop_until_cancelled(db, queue, jobs):
    @jobq.job(queue=queue)
    async def nothing(payload): ...

    async def application():
        worker = asyncio.create_task(jobq.Worker(jobs=[nothing]).serve())
        await asyncio.to_thread(jobs.states)
        worker.cancel()
        with pytest.raises(asyncio.CancelledError):
            await worker

    nothing.enqueue(db, 1)
    asyncio.run(application())
    assert jobs.column("state") == ["completed"]


def test_worker_runs_jobs_in_polling_mode(db, queue, jobs):
    @jobq.job(queue=queue)
    def nothing(payload): ...

    with working(nothing, poll=True) as worker:
        until(lambda: worker.health()["last_claim_seconds"] is not None)
        nothing.enqueue_many(db, [0] * 50)
        assert set(jobs.states()) == {"completed"}


def test_statements_are_prepared_after_reconnecting_but_not_behind_a_pooler():
    connection = Connection("", "claims")
    query = connection.query

    def complete(ids):
        query("SELECT jobq._complete_many($1, $2, $3, 1)", ids, "{}", None)

    for _ in range(2):
        with pytest.raises(jobq.errors.ServerError):
            complete("{")
        complete("{}")
        complete("{}")
        assert query("SELECT generic_plans + custom_plans FROM pg_prepared_statements") == [("2",)]
        connection.close()

    # Simulate a pooler that we can't detect because it reports the server's real PID.
    complete("{}")
    query("DEALLOCATE ALL")
    with pytest.raises(ConnectionLost):
        complete("{}")
    complete("{}")
    assert query("SELECT FROM pg_prepared_statements") == []
    connection.close()


def test_startup_message_lists_at_most_ten_queues_and_is_hidden_in_run_all(queue, caplog):
    @jobq.job(queue=queue)
    def send(payload): ...

    def started():
        return [record for record in caplog.records if "started on" in record.getMessage()]

    caplog.set_level("INFO", "jobq")
    run_all("", [send])
    assert not started()
    queues = {f"{queue}-{n:02}*": 1 for n in range(12)}
    with working(send, queues=queues, name="w"):
        (record,) = until(started)
    assert record.getMessage().endswith("-09* (1 slot), and 2 more")
    assert (record.worker, record.queues) == ("w", queues)


def test_server_warnings_are_logged(db, queue, jobs, caplog):
    ignore = jobq.job(queue=queue, name="ignore")(lambda payload: None)
    job_id = ignore.enqueue(db, None)
    jobq.signal(db, job_id, "item")
    with working(ignore, url="options='-c client_min_messages=debug5'"):
        assert jobs.states() == ["completed"]
    (record,) = (record for record in caplog.records if "the server warns" in record.message)
    assert record.levelname == "WARNING"
    assert record.message.startswith(f'the server warns: job {job_id} in queue "{queue}" completed')


def test_cancelling_all_tasks_releases_a_job_whose_cleanup_outlasts_the_grace_period(
    db, queue, jobs
):
    started = asyncio.Event()

    @jobq.job(queue=queue, max_attempts=1)
    async def send(_):
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.Event().wait()

    async def main():
        serving = asyncio.create_task(jobq.Worker(jobs=[send], stop_after=0).serve())
        await started.wait()
        return serving

    send.enqueue(db, None)
    asyncio.run(main())
    assert jobs.column("state || attempt") == ["ready0"]


def test_middleware_sees_an_ordinary_error_if_the_grace_period_fails_its_job(db, queue, jobs):
    seen = []

    def report(job):
        try:
            yield
        except Exception as error:
            seen.append((job.outcome, str(error)))
            raise

    @jobq.job(queue=queue, max_attempts=1, around_job=[report])
    async def send(_):
        worker.stop(0)
        await asyncio.Event().wait()

    send.enqueue(db, None)
    worker = jobq.Worker(jobs=[send])
    worker.run()
    assert jobs.states() == ["dead"]
    assert seen == [("failed", *jobs.column("last_error"))]
