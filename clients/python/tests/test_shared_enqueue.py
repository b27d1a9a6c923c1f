"""Concurrent enqueues on psycopg's async pool, by the rules in clients/shared-enqueues.md."""

import asyncio
import contextlib
import contextvars
import functools
import gc
import time
import weakref

import psycopg
import pytest
from psycopg.rows import DictRow, dict_row
from psycopg_pool import AsyncConnectionPool, PoolClosed, PoolTimeout

import jobq
from jobq._client import shared_enqueue
from jobq._db import drivers

caller = contextvars.ContextVar("caller", default=None)


def in_loop(test):
    @functools.wraps(test)
    def run(*args, **kwargs):
        asyncio.run(asyncio.wait_for(test(*args, **kwargs), 60))
        assert not shared_enqueue._lanes

    return run


@contextlib.asynccontextmanager
async def opened(pool_class=AsyncConnectionPool, min_size=4, **settings):
    async with pool_class(min_size=min_size, open=False, **settings) as pool:
        await pool.wait()
        yield pool


@contextlib.asynccontextmanager
async def exhausted(pool):
    async with contextlib.AsyncExitStack() as stack:
        for _ in range(pool.max_size):
            await stack.enter_async_context(pool.connection())
        yield


async def until(condition):
    while not condition():  # noqa: ASYNC110
        await asyncio.sleep(0.005)


@pytest.fixture
def send(queue):
    return jobq.job(queue=queue, name='a "name",\n')(lambda payload: None)


@pytest.fixture
def burst(send):
    """Returns a function that starts one enqueue for each payload, and gathers the outcomes."""

    async def enqueue(pool, payload, options):
        caller.set(payload)
        return await send.enqueue(pool, payload, **options(payload))

    def start(pool, payloads, options=lambda payload: {}):
        calls = (enqueue(pool, payload, options) for payload in payloads)
        return asyncio.gather(*calls, return_exceptions=True)

    return start


@pytest.fixture
def statements(monkeypatch):
    """Records the number of jobs in each enqueue statement, and the caller whose context it has."""
    sent, fetch = [], drivers._execute_async

    def record(db, sql, values):
        is_reencoded = "convert_from" in sql  # a second try, for the client encoding
        if "jobq._enqueue" in sql and hasattr(db, "pgconn") and not is_reencoded:
            sent.append((values[1].count("\n") + 1, caller.get()))
        return fetch(db, sql, values)

    monkeypatch.setattr(drivers, "_execute_async", record)
    return sent


@pytest.fixture
def stall(monkeypatch, db):
    """Makes each enqueue statement with the payload "stall" wait until this lock is released."""
    fetch = drivers._execute_async

    async def execute(connection, sql, values):
        if "jobq._enqueue" in sql and hasattr(connection, "pgconn") and "stall" in values[1]:
            await connection.execute("SELECT pg_advisory_xact_lock_shared(1)")
        return await fetch(connection, sql, values)

    monkeypatch.setattr(drivers, "_execute_async", execute)
    with psycopg.connect() as holder:
        holder.execute("SELECT pg_advisory_xact_lock(1)")
        yield holder


def stalled(db):
    sql = """SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND wait_event = 'advisory'"""
    return db.execute(sql).fetchone()[0]


@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"kwargs": {"autocommit": True}, "check": AsyncConnectionPool.check_connection},
        {"kwargs": {"row_factory": dict_row}, "connection_class": psycopg.AsyncConnection[DictRow]},
        {"kwargs": {"client_encoding": "LATIN1", "cursor_factory": psycopg.AsyncClientCursor}},
    ],
)
@pytest.mark.parametrize("task_factory", [None, asyncio.eager_task_factory])
@in_loop
async def test_calls_share_statements(settings, task_factory, burst, send, jobs, statements):
    asyncio.get_running_loop().set_task_factory(task_factory)
    payloads = [f"{n} %s {{}} \\ \n ☃" + "!" * (n % 2) for n in range(1200)]
    async with opened(**settings) as pool:
        ids = await burst(pool, payloads, lambda text: {"priority": 3} if "!" in text else {})
        stored = dict(zip(jobs.column("job_id"), jobs.column("payload"), strict=True))
    assert [stored[job_id] for job_id in ids] == payloads
    assert jobs.column("(priority = 3) = (payload::text LIKE '%%!%%')") == [True] * 1200
    assert set(jobs.column("name")) == {send.name}
    assert set(statements) == {(1, payloads[0]), (1, payloads[1]), (500, None), (198, None)}


@in_loop
async def test_statements_are_limited_in_bytes(burst, statements):
    async with opened() as pool:
        await burst(pool, ["é" * 110_000] * 10)
    assert [size for size, _ in statements] == [1, 1, 4, 4]


@in_loop
async def test_jobs_that_take_locks_are_kept_apart(burst, send, jobs, statements):
    first, batch = send.enqueue(jobs.db, 0), send.open_batch(jobs.db, 0)
    async with opened() as pool:
        await burst(pool, range(6), lambda n: {"unique_key": n})
        await burst(pool, range(6), lambda n: {"after": [first]})
        await burst(pool, range(6), lambda n: {"batch": batch})
        assert [size for size, _ in statements] == [1] * 18
        await burst(pool, range(20), lambda n: {"group_key": "g"} if n % 2 else {})
        assert [size for size, _ in statements if size > 1] == [8, 8]


@in_loop
async def test_one_jobs_error_fails_only_its_call(burst, jobs, queue):
    async with opened() as pool:
        outcomes = await burst(pool, range(40), lambda n: {"delay": "soon"} if n % 9 == 5 else {})
        assert [n for n in range(40) if isinstance(outcomes[n], psycopg.Error)] == [5, 14, 23, 32]
        assert len(jobs.column("job_id")) == 36
        created = await burst(pool, range(10), lambda n: {"queue": f"{queue}-new"})
        assert [jobq.get_job(jobs.db, job_id).payload for job_id in created] == list(range(10))


async def hook(connection): ...


class Subclass(AsyncConnectionPool): ...


class Connection(psycopg.AsyncConnection): ...


class Cursor(psycopg.AsyncCursor): ...


@pytest.mark.parametrize(
    "settings",
    [
        {"pool_class": Subclass},
        {"check": hook},
        {"connection_class": Connection},
        {"kwargs": {"cursor_factory": Cursor}},
        {"min_size": 1},
        {"max_waiting": 100},
        {"close_returns": True},
    ],
)
@in_loop
async def test_customized_pool_does_not_share(settings, burst, statements):
    async with opened(**settings) as pool:
        await burst(pool, range(10))
    assert sorted(statements) == [(1, n) for n in range(10)]


@pytest.mark.parametrize("method", ["getconn", "connection"])
@pytest.mark.parametrize("on_class", [False, True])
@in_loop
async def test_wrapped_pool_does_not_share(method, on_class, monkeypatch, burst, statements):
    async with opened() as pool:
        owner = AsyncConnectionPool if on_class else pool
        original = getattr(owner, method)
        wrapper = functools.wraps(original)(lambda *args, **kwargs: original(*args, **kwargs))
        monkeypatch.setattr(owner, method, wrapper)
        await burst(pool, range(10))
    assert sorted(statements) == [(1, n) for n in range(10)]


@in_loop
async def test_calls_overtake_statements_that_hang(burst, stall):
    async with opened() as pool:
        hung = burst(pool, ["stall"] * 2)
        assert all(isinstance(job_id, int) for job_id in await burst(pool, range(10)))
        stall.rollback()
        await hung


@in_loop
async def test_each_call_gets_the_pools_whole_timeout(send, burst, jobs):
    async def time_to_fail(delay):
        await asyncio.sleep(delay)
        began = time.monotonic()
        with pytest.raises(PoolTimeout, match=r"after 1\.00 sec"):
            await send.enqueue(pool, "late")
        return time.monotonic() - began

    async with opened(timeout=1) as pool:
        async with exhausted(pool):
            times = await asyncio.gather(*(time_to_fail(n / 20) for n in range(30)))
        assert 0.99 < min(times) <= max(times) < 1.8
        await burst(pool, [1] * 5)
    assert jobs.column("payload") == [1] * 5


@in_loop
async def test_cancelled_call_is_not_sent_and_spares_the_others(send, jobs):
    async with opened() as pool:
        async with exhausted(pool):
            calls = [asyncio.create_task(send.enqueue(pool, n)) for n in range(8)]
            await until(lambda: pool.get_stats()["requests_waiting"] >= 2)
            for n in (0, 1, 2, 5):
                calls[n].cancel()
            await asyncio.wait([calls[n] for n in (0, 1, 2, 5)])
        await asyncio.wait(calls)
    assert sorted(jobs.column("payload")) == [3, 4, 6, 7]


@pytest.mark.parametrize("survivors", [0, 1])
@in_loop
async def test_statement_is_cancelled_with_its_last_caller(survivors, send, jobs, stall):
    async with opened() as pool:
        calls = [asyncio.create_task(send.enqueue(pool, p)) for p in [0, 0, *["stall"] * 3]]
        await asyncio.wait(calls[:2])
        await until(lambda: stalled(jobs.db))
        for call in calls[2 + survivors :]:
            call.cancel()
        await asyncio.wait(calls[2 + survivors :])
        if survivors:
            stall.rollback()
            await calls[2]
        await until(lambda: pool.get_stats()["pool_available"] == 4)
    assert len(jobs.column("job_id")) == (5 if survivors else 2)


@in_loop
async def test_statement_timeout_fails_every_call_in_the_statement(burst, stall):
    async with opened(kwargs={"options": "-c statement_timeout=1s"}) as pool:
        outcomes = await burst(pool, [0, 0, "stall", 1, 2])
        assert [type(error) for error in outcomes[2:]] == [psycopg.errors.QueryCanceled] * 3
        assert all(isinstance(job_id, int) for job_id in await burst(pool, range(10)))


@in_loop
async def test_closing_the_pool_spares_calls_that_a_sender_can_send(burst, jobs, stall):
    async with opened(min_size=2) as pool:
        calls = burst(pool, ["stall"] * 600)
        await until(lambda: stalled(jobs.db) == 2)
    assert [type(error) for error in await burst(pool, range(3))] == [PoolClosed] * 3
    stall.rollback()
    assert sorted(await calls) == jobs.column("job_id")


@in_loop
async def test_closing_the_pool_fails_calls_that_have_no_connection(burst):
    async with opened() as pool, exhausted(pool):
        calls = burst(pool, range(10))
        await until(lambda: pool.get_stats()["requests_waiting"] == 4)
        await pool.close()
        assert [type(error) for error in await calls] == [PoolClosed] * 10


@in_loop
async def test_steady_enqueues_leave_room_for_other_queries(send):
    async def produce():
        while not done:
            await send.enqueue(pool, 1)

    async with opened(min_size=2) as pool:
        done = False
        producers = asyncio.gather(*(produce() for _ in range(20)))
        for _ in range(5):
            await jobq.list_queues(pool)
        done = True
        await producers


def test_pool_is_freed_after_its_loop_stops_with_calls_waiting(burst, stall, db):
    async def main():
        async with opened(min_size=2) as pool:
            burst(pool, [0, 0, *["stall"] * 1500])
            await until(lambda: stalled(db) == 2)
        return weakref.ref(pool)

    pool = asyncio.run(main())
    gc.collect()
    assert pool() is None
