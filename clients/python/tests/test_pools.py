"""Calls on pools and engines, and what `wait_job` holds between its polls."""

import asyncio
import contextlib
import inspect
import types

import psycopg
import psycopg2
import pytest
from psycopg.pq import TransactionStatus
from psycopg.rows import dict_row
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from sqlalchemy import create_engine, orm, text
from sqlalchemy.ext.asyncio import async_scoped_session, async_sessionmaker, create_async_engine

import jobq
from jobq._db import drivers
from jobq.testing import enqueued, run_all

POOLS = ["pool", "async pool", "psycopg", "psycopg2", "async psycopg", "async asyncpg"]


async def result(value):
    return await value if inspect.isawaitable(value) else value


@contextlib.asynccontextmanager
async def opened(kind):
    """Yields a psycopg pool, or an engine for the named driver, with a single connection."""
    if kind.endswith("pool"):
        create = AsyncConnectionPool if "async" in kind else ConnectionPool
        pool = create(min_size=1, open=False, kwargs={"row_factory": dict_row})
        await result(pool.open())
        close = pool.close
    else:
        create = create_async_engine if "async" in kind else create_engine
        pool = create(f"postgresql+{kind.split()[-1]}://", pool_size=1, max_overflow=0)
        close = pool.dispose
    try:
        yield pool
    finally:
        await result(close())


@pytest.fixture
def send(queue):
    return jobq.job(queue=queue, name="send")(lambda payload: payload)


@pytest.fixture
def between_polls(monkeypatch, db):
    """Returns a function that waits for a job, and reports what `observe` saw between two polls."""

    async def wait(connection, job_id, observe):
        seen = []

        def sleep(seconds):
            seen.append(observe())
            jobq.cancel(db, job_id)

        async def sleep_async(seconds):
            sleep(seconds)

        monkeypatch.setattr(drivers, "time", types.SimpleNamespace(sleep=sleep))
        monkeypatch.setattr(drivers, "asyncio", types.SimpleNamespace(sleep=sleep_async))
        assert (await result(jobq.wait_job(connection, job_id, 5))).state == "cancelled"
        return [*seen, observe()]

    return wait


@pytest.mark.parametrize("kind", POOLS)
def test_calls_on_a_pool_commit_by_themselves(kind, send, jobs, queue):
    async def main():
        async with opened(kind) as pool:
            call = send.enqueue(pool, 1)
            assert inspect.isawaitable(call) == ("async" in kind)
            first = await result(call)
            assert jobs.column("job_id") == [first]
            await result(send.enqueue_many(pool, [2, 3]))
            assert await result(jobq.cancel(pool, first)) == "cancelled"
            assert jobs.column("state") == ["cancelled", "ready", "ready"]
            with pytest.raises(Exception, match="does not exist"):
                await result(jobq.alter_job(pool, 2**60, priority=1))
            pages = jobq.list_jobs(pool, queue, page_size=1)
            assert len([job async for job in pages] if "async" in kind else list(pages)) == 3
            assert await result(enqueued(pool, send)) == [2, 3]
            created = await result(send.enqueue(pool, 4, queue=f"{queue}-new"))
            assert jobq.get_job(jobs.db, created).payload == 4

    asyncio.run(main())


@pytest.mark.parametrize("kind", ["pool", "async psycopg"])
def test_run_all_on_a_pool_gives_a_handler_its_own_transaction(kind, jobs, queue):
    def handle(payload, job, tx): ...

    async def handle_async(payload, job, tx): ...

    async def main():
        async with opened(kind) as pool:
            tx, handler = (
                (pool.connection, handle) if kind == "pool" else (pool.begin, handle_async)
            )
            job = jobq.job(queue=queue, tx=tx)(handler)
            await result(job.enqueue(pool, 1))
            await result(run_all(pool, [job]))

    asyncio.run(main())
    assert jobs.column("state") == ["completed"]


@pytest.mark.parametrize("factory", [orm.sessionmaker(), async_sessionmaker()])
def test_sessionmaker_is_refused_with_both_alternatives(factory, send):
    for call in (send.enqueue, jobq.get_job, jobq.wait_job):
        with pytest.raises(TypeError, match=r"sessionmaker\. Pass the session, .* the engine"):
            call(factory, 1)


@pytest.mark.parametrize("kind", POOLS[2:])
@pytest.mark.parametrize("through", ["engine", "session", "scoped session"])
def test_wait_job_returns_its_connection_between_polls(kind, through, send, db, between_polls):
    async def main():
        async with opened(kind) as engine:
            if "async" in kind:
                scoped = async_scoped_session(async_sessionmaker(engine), asyncio.current_task)
            else:
                scoped = orm.scoped_session(orm.sessionmaker(engine))
            waiter = {"engine": engine, "session": scoped(), "scoped session": scoped}[through]
            seen = await between_polls(waiter, send.enqueue(db, 1), engine.pool.checkedout)
            assert seen == [0, 0]

    asyncio.run(main())


def test_wait_job_works_on_an_async_session_without_a_bind(send, db, between_polls, monkeypatch):
    async def main():
        async with opened("async psycopg") as engine:

            class Routing(orm.Session):
                def get_bind(self, *args, **kwargs):
                    return engine.sync_engine

            session = async_sessionmaker(sync_session_class=Routing)()
            monkeypatch.delattr(type(session), "bind", raising=False)  # as in SQLAlchemy 2.0
            seen = await between_polls(session, send.enqueue(db, 1), engine.pool.checkedout)
            assert seen == [0, 0]

    asyncio.run(main())


@pytest.mark.parametrize(
    "connect", [psycopg.connect, psycopg.AsyncConnection.connect, psycopg2.connect]
)
@pytest.mark.parametrize("in_transaction", [False, True])
def test_wait_job_leaves_a_connection_as_it_was(connect, in_transaction, send, jobs, between_polls):
    async def main():
        connection = await result(connect(""))
        if in_transaction:
            await result(send.enqueue(connection, "uncommitted"))
        job_id = send.enqueue(jobs.db, 1)
        seen = await between_polls(connection, job_id, lambda: connection.info.transaction_status)
        assert seen == [TransactionStatus.INTRANS if in_transaction else TransactionStatus.IDLE] * 2
        await result(connection.close())

    asyncio.run(main())
    assert jobs.column("payload") == [1]


@pytest.mark.parametrize("through", ["connection", "session", "joined session"])
def test_wait_job_keeps_a_sqlalchemy_transaction_open(through, send, jobs, between_polls):
    async def main():
        async with opened("psycopg") as engine:
            with engine.connect() as connection:
                session = orm.Session(connection, join_transaction_mode="control_fully")
                send.enqueue(session if through == "session" else connection, "uncommitted")
                waiter = connection if through == "connection" else session
                seen = await between_polls(
                    waiter, send.enqueue(jobs.db, 1), connection.in_transaction
                )
                assert seen == [True, True]

    asyncio.run(main())
    assert jobs.column("payload") == [1]


def test_wait_job_does_not_expire_a_sessions_objects(send, db, between_polls):
    class Base(orm.DeclarativeBase): ...

    class Note(Base):
        __tablename__ = "notes"
        id: orm.Mapped[int] = orm.mapped_column(primary_key=True)

    async def main():
        async with opened("async psycopg") as engine:
            session = async_sessionmaker(engine, expire_on_commit=False)()
            await session.execute(text("CREATE TEMP TABLE notes (id int)"))
            session.add(note := Note(id=7))
            await session.commit()
            assert await between_polls(session, send.enqueue(db, 1), lambda: note.id) == [7, 7]

    asyncio.run(main())


def test_wait_job_does_not_commit_another_tasks_write(send, jobs):
    async def main():
        async with await psycopg.AsyncConnection.connect() as connection:
            await asyncio.gather(jobq.wait_job(connection, 2**60), send.enqueue(connection, 1))
            await connection.rollback()

    asyncio.run(main())
    assert jobs.column("payload") == []
