"""Enqueuing in the application's own transaction, with every driver and ORM."""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import uuid

import psycopg
import psycopg2
import pytest
from conftest import DATABASE, until, working
from drivers import TRANSACTIONS, of_asyncpg, of_psycopg_async, set_up_django, transact, with_driver
from psycopg2.extras import RealDictCursor
from sqlalchemy import NullPool, create_engine, text
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import sessionmaker

import jobq
from jobq._db import drivers
from jobq._db.connection import Connection, ConnectionLost
from jobq._db.url import UrlWithRole, connection_attempts
from jobq.testing import enqueued, run_all

URL = f"postgresql:///{DATABASE}"  # other parameters come from the PG* environment variables


def run(driver, work, rollback=False):
    return transact(driver, URL, work, rollback)


@pytest.mark.parametrize("driver", TRANSACTIONS)
def test_producer_calls_commit_or_roll_back_with_the_transaction(db, queue, jobs, driver):
    @jobq.job(queue=queue)
    def send(payload): ...

    odd = {"to": "a'd\\a %s :p1 $1 {}", "ü": None}
    assert run(driver, lambda tx: send.enqueue(tx, odd), rollback=True) > 0
    assert jobs.column("payload") == []
    job = run(driver, lambda tx: send.enqueue(tx, odd, delay="1 hour", headers={"a": 1}))
    assert jobs.column("job_id") == [job]
    assert jobs.column("payload") == [odd]
    many = run(driver, lambda tx: send.enqueue_many(tx, [1, 2], unique_keys=['a"\\,{', None]))
    assert jobs.column("job_id") == [job, *many]
    assert jobs.column("unique_key", "unique_key IS NOT NULL") == ['a"\\,{']
    assert run(driver, lambda tx: enqueued(tx, send)) == [odd, 1, 2]
    assert run(driver, lambda tx: jobq.signal(tx, job, "paid", 5)) == "kept"
    for answer in ("kept", "duplicate"):
        assert run(driver, lambda tx: jobq.signal(tx, job, "paid", unique_key=7)) == answer
    batch = run(driver, lambda tx: send.open_batch(tx, "all done"))
    assert run(driver, lambda tx: jobq.close_batch(tx, batch)) is True
    run(driver, lambda tx: send.schedule(tx, "30 2 * * *", {"kind": "digest"}, name=queue))
    assert db.execute("SELECT jobq.unschedule(%s)", (queue,)).fetchone() == (True,)


def test_enqueue_works_in_pipeline_mode_and_with_dict_cursors(db, queue, jobs):
    @jobq.job(queue=queue)
    def send(payload): ...

    with db.pipeline():
        ids = [send.enqueue(db, 1), *send.enqueue_many(db, [2])]
    with contextlib.closing(psycopg2.connect(cursor_factory=RealDictCursor, dsn=URL)) as old, old:
        ids.append(send.enqueue(old, 3))
    assert jobs.column("job_id") == ids


def test_own_connections_ask_each_server_whether_it_is_writable(monkeypatch):
    attempts, must_be_writable = connection_attempts("postgresql://127.0.0.1:1,127.0.0.1:2", None)
    assert [(a["port"], a["target_session_attrs"]) for a in attempts] == [
        ("1", "any"),
        ("2", "any"),
    ]
    assert must_be_writable
    monkeypatch.setenv("PGOPTIONS", "-c default_transaction_read_only=on")
    with pytest.raises(ConnectionLost, match="is read-only"):
        Connection(URL, "a test").query("SELECT 1")


@pytest.mark.parametrize("behind_pooler", [False, True])
def test_own_connections_can_switch_to_a_role(behind_pooler):
    with contextlib.closing(Connection(UrlWithRole(lambda: URL, "pg_monitor"), "a test")) as own:
        own._pooler_detected = behind_pooler
        assert own.query("SELECT current_user") == [("pg_monitor",)]
        [(lasting_role,)] = own._connection.execute("SHOW role")
        assert lasting_role == ("none" if behind_pooler else "pg_monitor")


@pytest.mark.filterwarnings("error::DeprecationWarning:jobq")
def test_sqlmodel_sessions_emit_no_deprecation_warning(queue, jobs):
    from sqlmodel import Session
    from sqlmodel.ext.asyncio.session import AsyncSession

    @jobq.job(queue=queue)
    def send(payload): ...

    async def enqueue():
        async with AsyncSession(create_async_engine(url, poolclass=NullPool)) as session:
            await send.enqueue(session, "committed, too")
            await session.commit()
            await send.enqueue(session, "rolled back")

    url = with_driver(URL, "psycopg")
    with Session(create_engine(url, poolclass=NullPool)) as session:
        send.enqueue(session, "committed")
        session.commit()
        send.enqueue(session, "rolled back")
    asyncio.run(enqueue())
    assert jobs.column("payload") == ["committed", "committed, too"]


def test_dates_uuids_and_integers_are_stored_as_text(db, queue):
    @jobq.job(queue=queue)
    def send(payload: datetime.date): ...

    key = uuid.UUID(int=7)
    job = jobq.get_job(
        db, send.enqueue(db, datetime.date(2026, 12, 24), group_key=key, unique_key=7)
    )
    assert (job.payload, job.group_key, job.unique_key) == ("2026-12-24", str(key), "7")


def test_enqueue_many_is_atomic(db, queue, jobs):
    @jobq.job(queue=queue)
    def send(payload): ...

    with pytest.raises(psycopg.Error, match="element 2 is too large"):
        send.enqueue_many(db, [1, "x" * 300_000, 3])
    assert jobs.column("payload") == []


def test_definition_debounces_only_jobs_with_a_unique_key(db, queue):
    def index(payload): ...

    debounced = jobq.job(
        queue=queue, unique_key=lambda key: key, on_conflict="replace", delay="1 h", max_delay="2 h"
    )(index)
    assert debounced.enqueue(db, 1) == debounced.enqueue(db, 1)
    assert debounced.enqueue(db, None) != debounced.enqueue(db, None, run_at="2050-01-01 00:00Z")
    assert jobq.job(queue=queue)(index).enqueue(db, 1, unique_key=1, on_conflict="skip") == 0


def test_misspelled_option_does_not_abort_the_transaction(db, queue, jobs):
    @jobq.job(queue=queue)
    def send(payload): ...

    with db.transaction():
        for method in (send.enqueue, send.enqueue_many, send.open_batch):
            with pytest.raises(TypeError, match=r'"dely"\. Did you mean "delay"'):
                method(db, [1], dely="1 hour")
        with pytest.raises(TypeError, match='schedule: unknown option "delay"'):
            send.schedule(db, "0 0 * * *", 1, delay="1 hour")
        send.enqueue(db, 1)
    assert jobs.column("payload") == [1]


def test_enqueue_rejects_a_url_in_place_of_a_connection():
    @jobq.job(queue="q")
    def send(payload): ...

    with pytest.raises(TypeError, match="must be a database connection, not str"):
        send.enqueue("postgresql://", 1)


# Transactional handlers


def transactions_for_jobs():
    """Returns (tx function, is_async, SQL wrapper) for each supported kind of transaction."""
    engine = create_engine(URL.replace("postgresql", "postgresql+psycopg", 1))
    async_engine = create_async_engine(URL.replace("postgresql", "postgresql+asyncpg", 1))
    return {
        "engine": (engine.begin, False, text),
        "session": (sessionmaker(engine).begin, False, text),
        "async engine": (async_engine.begin, True, text),
        "async session": (async_sessionmaker(async_engine).begin, True, text),
        "psycopg": (psycopg.connect, False, str),
        "psycopg async": (lambda: of_psycopg_async(URL), True, str),
        "asyncpg": (lambda: of_asyncpg(URL), True, str),
    }


@pytest.mark.parametrize("is_async", [False, True])
def test_job_is_released_if_its_session_cannot_connect(db, queue, jobs, is_async):
    """A session only connects when it is first used."""
    url, begun = "postgresql+psycopg:///missing", []

    async def in_loop(payload):
        begun.append(payload)

    def in_thread(payload):
        begun.append(payload)

    if is_async:
        job = jobq.job(queue=queue, tx=async_sessionmaker(create_async_engine(url)).begin)(in_loop)
    else:
        job = jobq.job(queue=queue, tx=sessionmaker(create_engine(url)).begin)(in_thread)
    job.enqueue(db, 1, max_attempts=1)
    with working(job, queues={queue: 1}):
        until(lambda: jobs.column("state") == ["delayed"])
    assert (jobs.column("attempt"), begun) == ([0], [])


@pytest.mark.parametrize("kind", transactions_for_jobs())
def test_handler_writes_commit_atomically_with_the_job(db, queue, jobs, kind):
    tx, is_async, sql = transactions_for_jobs()[kind]
    db.execute(f'CREATE TABLE "{queue}" (n int, attempt int)')

    def statement(payload, job):
        return sql(f'INSERT INTO "{queue}" VALUES ({payload}, {job.attempt})')

    if is_async:

        @jobq.job(queue=queue, tx=tx)
        async def write(payload, job, tx):
            await tx.execute(statement(payload, job))
            if job.attempt == 1 and payload == 2:
                raise RuntimeError("roll back")
            return payload

    else:

        @jobq.job(queue=queue, tx=tx)
        def write(payload, job, tx):
            tx.execute(statement(payload, job))
            if job.attempt == 1 and payload == 2:
                raise RuntimeError("roll back")
            return payload

    write.enqueue_many(db, [1, 2, 3], group_keys=["g"] * 3)
    with working(write):
        assert jobs.states() == ["completed"] * 3
    assert jobs.column("result") == [1, 2, 3]
    rows = db.execute(f'SELECT n, attempt FROM "{queue}" ORDER BY n').fetchall()
    assert rows == [(1, 1), (2, 2), (3, 1)]


def write_and_then(db, queue, jobs, kind, action):
    """Runs a job that inserts its attempt number, and returns the committed values.

    The first attempt also calls `action` and then fails.
    """
    begin, is_async, sql = transactions_for_jobs()[kind]
    db.execute(f'CREATE TABLE "{queue}" (attempt int)')

    def calls(job, tx):
        yield tx.execute(sql(f'INSERT INTO "{queue}" VALUES ({job.attempt})'))
        if job.attempt == 1:
            yield action(job, tx, sql)
            raise RuntimeError("too late")

    def in_thread(payload, job, tx):
        list(calls(job, tx))

    async def in_loop(payload, job, tx):
        for call in calls(job, tx):
            await call

    write = jobq.job(queue=queue, tx=begin)(in_loop if is_async else in_thread)
    write.enqueue(db, 1)
    with working(write):
        until(jobs.ended)
    return [row[0] for row in db.execute(f'SELECT * FROM "{queue}"')]


@pytest.mark.parametrize("kind", transactions_for_jobs())
def test_explicit_commit_in_a_handler_does_not_duplicate_writes(db, queue, jobs, kind):
    def commit(job, tx, sql):
        return tx.execute("COMMIT") if kind == "asyncpg" else tx.commit()

    written = write_and_then(db, queue, jobs, kind, commit)
    if kind.startswith("psycopg"):  # psycopg rejects the commit
        assert written == [2]
    else:
        assert written == [1]
        assert "must not commit" in jobs.column("last_error", "state = 'dead'")[0]


@pytest.mark.parametrize(
    "kind", [*transactions_for_jobs(), "psycopg2", "psycopg2 engine", "django"]
)
@pytest.mark.parametrize("end", ["COMMIT", "COMMIT; BEGIN", "COMMIT AND CHAIN", "ROLLBACK"])
def test_raw_commit_or_rollback_marks_the_job_dead(db, queue, jobs, kind, end):
    set_up_django(URL)
    from django.db import transaction

    engine = create_engine(URL.replace("postgresql", "postgresql+psycopg2", 1))
    begin, is_async, sql = {
        **transactions_for_jobs(),
        "psycopg2": (lambda: psycopg2.connect(URL), False, str),
        "psycopg2 engine": (engine.begin, False, text),
        "django": (transaction.atomic, False, str),
    }[kind]
    db.execute(f'CREATE TABLE "{queue}" ()')
    statements = list(map(sql, [f'INSERT INTO "{queue}" DEFAULT VALUES', *end.split(";")]))

    def finish(how, job):
        if how == "raise":
            raise OSError
        return job.continue_as_new(None) if how == "continue" else how

    def in_thread(how, job, tx):
        for statement in statements:
            (tx if hasattr(tx, "execute") else tx.cursor()).execute(statement)
        return finish(how, job)

    async def in_loop(how, job, tx):
        for statement in statements:
            await tx.execute(statement)
        return finish(how, job)

    write = jobq.job(queue=queue, tx=begin)(in_loop if is_async else in_thread)
    write.enqueue_many(db, [None, "result", "raise", "continue"])
    with working(write):
        assert jobs.states() == ["dead"] * 4
    assert jobs.column("attempt", "last_error ~ 'must not commit'") == [1] * 4
    assert len(db.execute(f'TABLE "{queue}"').fetchall()) == 4 * end.count("COMMIT")


HIDDEN_COMMITS = {
    "one string": ("psycopg", lambda tx: tx.execute("COMMIT; BEGIN")),
    "own cursor": ("psycopg", lambda tx: psycopg.ClientCursor(tx).execute("COMMIT")),
    "DBAPI connection": ("engine", lambda tx: tx.connection.commit()),
    "DBAPI cursor": ("engine", lambda tx: tx.connection.cursor().execute("COMMIT")),
}


@pytest.mark.parametrize("way", HIDDEN_COMMITS)
def test_commit_is_detected_however_it_is_sent(db, queue, jobs, way):
    kind, commit = HIDDEN_COMMITS[way]

    def commit_and_go_on(job, tx, sql):
        commit(tx)
        tx.execute(sql("SELECT 1"))

    assert write_and_then(db, queue, jobs, kind, commit_and_go_on) == [1]
    assert "must not commit" in jobs.column("last_error", "state = 'dead'")[0]


def test_job_is_marked_dead_if_its_handler_commits_and_returns(db, queue, jobs):
    @jobq.job(queue=queue, tx=transactions_for_jobs()["engine"][0])
    def write(payload, job, tx):
        tx.commit()

    write.enqueue(db, 1)
    with working(write):
        assert jobs.states() == ["dead"]
    assert jobs.column("attempt") == [1]


@pytest.mark.parametrize("kind", transactions_for_jobs())
@pytest.mark.parametrize("failure", ["pg_terminate_backend(pg_backend_pid())", "1 / 0"])
def test_failed_transaction_is_not_mistaken_for_a_commit(db, queue, jobs, kind, failure):
    def fail(job, tx, sql):
        return tx.execute(sql(f"SELECT {failure}"))

    assert write_and_then(db, queue, jobs, kind, fail) == [2]


@pytest.mark.parametrize("kind", transactions_for_jobs())
def test_steps_and_children_are_part_of_the_transaction(db, queue, jobs, kind):
    begin, is_async, sql = transactions_for_jobs()[kind]
    db.execute(f'CREATE TABLE "{queue}" (try int)')
    child = jobq.job(queue=queue, name="child")(lambda payload: payload)
    tries = []

    def calls(job, tx):
        def insert():
            return tx.execute(sql(f'INSERT INTO "{queue}" VALUES ({len(tries)})'))

        async def insert_async():
            await insert()

        tries.append(job.attempt)
        yield job.step("write", insert_async if is_async else lambda: bool(insert()))
        job.log(len(tries))
        yield job.step("more", lambda: None)
        if len(tries) < 3:
            code = "40001" if len(tries) == 1 else "22012"
            yield tx.execute(sql(f"DO $$BEGIN RAISE SQLSTATE '{code}'; END$$"))
        yield job.start("child", child, 1)

    def in_thread(payload, job, tx):
        list(calls(job, tx))

    async def in_loop(payload, job, tx):
        for call in calls(job, tx):
            await call

    write = jobq.job(queue=queue, tx=begin)(in_loop if is_async else in_thread)
    job_id = write.enqueue(db, 1)
    with working(write, child):
        assert jobs.states() == ["completed"] * 2
    assert tries == [1, 1, 2]
    assert db.execute(f'TABLE "{queue}"').fetchall() == [(3,)]
    lines = db.execute("SELECT line FROM jobq.job_log(%s)", [job_id])
    assert [line for (line,) in lines] == [1, 2, 3]


def test_continuing_inside_a_savepoint_fails_the_job(db, queue):
    @jobq.job(queue=queue, tx=psycopg.connect)
    def wait(nested, job, tx):
        tx.execute("SELECT jobq.assert_lease(%s, %s)", [job.id, job.token])
        with tx.transaction() if nested else contextlib.nullcontext():
            job.continue_as_new(False, delay="1 hour")

    with db.transaction(force_rollback=True):
        ids = wait.enqueue_many(db, [False, True], max_attempts=1)
        with pytest.raises(RuntimeError, match="inside a nested transaction"):
            run_all(db, [wait])
        assert [jobq.get_job(db, one).state for one in ids] == ["delayed", "dead"]


def test_job_fails_if_tx_does_not_begin_a_transaction(db, queue, jobs):
    engine = create_engine(URL.replace("postgresql", "postgresql+psycopg", 1))

    @jobq.job(queue=queue, tx=engine.connect)
    def with_sqlalchemy(payload): ...

    @jobq.job(queue=queue, tx=lambda: psycopg.connect(autocommit=True))
    def with_psycopg(payload): ...

    with_sqlalchemy.enqueue(db, 1, max_attempts=1)
    with_psycopg.enqueue(db, 1, max_attempts=1)
    with working(with_sqlalchemy, with_psycopg):
        assert jobs.states() == ["dead"] * 2
    assert all("without a transaction" in error for error in jobs.column("last_error"))


def test_django_atomic_rolls_back_a_failed_attempt(db, queue, jobs):
    set_up_django(URL)
    from django.db import connection, transaction

    db.execute(f'CREATE TABLE "{queue}" (n int)')

    @jobq.job(queue=queue, tx=transaction.atomic)
    def write(payload, job, tx):
        assert tx.in_atomic_block
        with connection.cursor() as cursor:
            cursor.execute(f'INSERT INTO "{queue}" VALUES (%s)', (payload,))
        if job.attempt == 1:
            raise RuntimeError("roll back")

    write.enqueue(db, 1)
    with working(write):
        assert jobs.states() == ["completed"]
    assert db.execute(f'SELECT count(*) FROM "{queue}"').fetchone() == (1,)


def test_deadlock_is_retried_without_using_an_attempt(db, queue, jobs):
    tries = []

    @contextlib.contextmanager
    def begin():
        with create_engine(URL.replace("postgresql", "postgresql+psycopg", 1)).begin() as tx:
            yield tx

    @jobq.job(queue=queue, tx=begin)
    def fight(payload, job, tx):
        tries.append(job.attempt)
        if len(tries) < 3:
            tx.execute(text("DO $$ BEGIN RAISE SQLSTATE '40P01'; END $$"))

    fight.enqueue(db, 1)
    with working(fight):
        until(jobs.ended)
    assert tries == [1, 1, 1]
    assert jobs.column("attempt") == [1]


def test_worker_closes_persistent_django_connections(db, queue, jobs, monkeypatch):
    set_up_django(URL)
    from django.db import connection

    monkeypatch.setitem(connection.settings_dict, "CONN_MAX_AGE", 600)
    opened = []

    @jobq.job(queue=queue)
    def connect(payload):
        connection.ensure_connection()
        opened.append(connection.connection)

    connect.enqueue(db, 1)
    with working(connect):
        assert jobs.states() == ["completed"]
        until(lambda: opened[0].closed)


def test_async_jobs_recover_from_a_broken_django_connection(db, queue, jobs):
    set_up_django(URL)
    from asgiref.sync import sync_to_async
    from django.db import connection

    @jobq.job(queue=queue)
    async def ask(sql):
        await sync_to_async(lambda: connection.cursor().execute(sql))()

    kill = "SELECT pg_terminate_backend(pg_backend_pid())"
    ask.enqueue_many(db, [kill] + ["SELECT 1"] * 10, max_attempts=1)
    with working(ask, queues={queue: 3}):
        assert jobs.states() == ["dead"] + ["completed"] * 10


@pytest.mark.parametrize("driver", TRANSACTIONS)
def test_run_all_works_inside_a_rolled_back_transaction(db, queue, driver):
    seen = []

    @jobq.job(queue=f"{queue} new")
    async def later(payload):
        seen.append(payload)

    @jobq.job(queue=f"{queue} new", max_attempts=3)
    def now(payload, job):
        seen.append(job.step("once", lambda: payload))
        raise KeyError("for the test")

    async def use_async(tx):
        await later.enqueue(tx, "later", delay="1 hour")
        await now.enqueue(tx, "now")
        with pytest.raises(KeyError):
            await run_all(tx, [now, later], ahead="2 hours")

    def use(tx):
        if drivers.is_async(tx):
            return use_async(tx)
        later.enqueue(tx, "later", delay="1 hour")
        now.enqueue(tx, "now")
        with pytest.raises(KeyError):
            run_all(tx, [now, later], ahead="2 hours")

    transact(driver, URL, use, True)
    assert seen == ["now", "now", "now", "later"]
    assert db.execute("SELECT jobq._can_create_queue(%s)", [now.queue]).fetchone() == (True,)
