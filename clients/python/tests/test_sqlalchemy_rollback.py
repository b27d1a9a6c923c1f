"""Transactional handlers that roll back through SQLAlchemy."""

import contextlib

import pytest
from conftest import working
from sqlalchemy import NullPool, create_engine, orm, text
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine

import jobq

RETRIED, DEAD = ("completed", [2]), ("dead", [])
COMMITTED = ("dead", [1])

# What the first attempt does after its write, and then the job's state and the committed attempts.
CASES = {
    "rollback, raise": RETRIED,
    "error, rollback, raise": RETRIED,
    "disconnect, rollback, raise": RETRIED,
    "savepoint, rollback, raise": RETRIED,
    "rollback, commit, raise": RETRIED,
    "rollback": DEAD,
    "commit, rollback, raise": COMMITTED,
    "raw commit, rollback, raise": COMMITTED,
    "raw commit, read, rollback, raise": COMMITTED,
}
# SQLAlchemy refuses a second transaction inside `with begin()`, but not in other tx functions.
SECOND_TRANSACTIONS = {
    "rollback, write, raise": (RETRIED, DEAD),
    "rollback, write, commit": (RETRIED, COMMITTED),
    "rollback, write, commit, raise": (RETRIED, COMMITTED),
    "rollback, write, commit, error, raise": (RETRIED, COMMITTED),
    "rollback, write, raw commit, error, rollback, raise": (RETRIED, COMMITTED),
    "commit, error, rollback, raise": (COMMITTED, COMMITTED),
}


def engine(driver="psycopg"):
    return create_engine(f"postgresql+{driver}://", poolclass=NullPool)


def async_engine(driver):
    return create_async_engine(f"postgresql+{driver}://", poolclass=NullPool)


@contextlib.contextmanager
def by_hand(tx):
    with contextlib.closing(tx):
        tx.begin()
        yield tx
        tx.commit()


@contextlib.asynccontextmanager
async def async_by_hand():
    async with AsyncSession(async_engine("asyncpg")) as session:
        await session.begin()
        yield session
        await session.commit()


SCOPED = orm.scoped_session(orm.sessionmaker(engine()))  # later jobs get the same session
KINDS = {
    "connection": engine("psycopg2").begin,
    "session": orm.sessionmaker(engine()).begin,
    "async connection": async_engine("asyncpg").begin,
    "async session": async_sessionmaker(async_engine("psycopg")).begin,
    "connection by hand": lambda: by_hand(engine().connect()),
    "scoped session by hand": lambda: by_hand(SCOPED),
    "async session by hand": async_by_hand,
}


@pytest.mark.parametrize("kind", KINDS)
def test_job_is_retried_only_if_nothing_can_have_committed(db, queue, jobs, kind):
    cases = CASES | {case: ends["by hand" in kind] for case, ends in SECOND_TRANSACTIONS.items()}
    db.execute(f'CREATE TABLE "{queue}" (name text, attempt int)')

    def act(tx, case, job):
        def fail(sql):
            with pytest.raises(Exception):  # noqa: B017
                tx.execute(text(sql))

        insert = text(f"""INSERT INTO "{queue}" VALUES ('{case}', {job.attempt})""")
        actions = {
            "write": lambda: tx.execute(insert),
            "read": lambda: tx.execute(text("SELECT 1")),
            "commit": tx.commit,
            "rollback": tx.rollback,
            "raw commit": lambda: tx.execute(text("COMMIT")),
            "savepoint": lambda: (tx.begin_nested(), tx.execute(insert)),
            "error": lambda: fail("SELECT 1 / 0"),
            "disconnect": lambda: fail("SELECT pg_terminate_backend(pg_backend_pid())"),
            "raise": lambda: 1 / 0,
        }
        for action in ["write", *case.split(", ")] if job.attempt == 1 else ["write"]:
            actions[action]()

    def in_thread(case, job, tx):
        act(tx, case, job)

    async def in_loop(case, job, tx):
        await tx.run_sync(act, case, job)

    write = jobq.job(queue=queue, tx=KINDS[kind])(in_loop if "async" in kind else in_thread)
    write.enqueue_many(db, list(cases))
    with working(write, queues={queue: 2}):
        states = jobs.states()
    written = f'SELECT attempt FROM "{queue}" WHERE name = %s'
    assert cases == {
        case: (state, [attempt for (attempt,) in db.execute(written, [case])])
        for case, state in zip(cases, states, strict=True)
    }
    assert not jobs.column("job_id", "state = 'dead' AND last_error !~ 'must not commit'")


def test_job_is_retried_if_a_session_on_its_connection_rolls_back(db, queue, jobs):
    @jobq.job(queue=queue, tx=engine().begin)
    def write(payload, job, tx):
        with orm.Session(tx) as session, session.begin():
            session.execute(text(f"SELECT 1 / {job.attempt - 1}"))

    write.enqueue(db, 1)
    with working(write):
        assert jobs.states() == ["completed"]
    assert jobs.column("attempt") == [2]


def test_no_listener_stays_on_a_connection(db, queue, jobs):
    with engine().connect() as connection:

        @contextlib.contextmanager
        def begin():
            with connection.begin():
                yield connection

        write = jobq.job(queue=queue, name="write", tx=begin)(lambda payload: None)
        write.enqueue(db, 1)
        with working(write, queues={queue: 1}):
            assert jobs.states() == ["completed"]
        events = connection.dispatch
        assert [*events.begin, *events.commit, *events.rollback] == []
