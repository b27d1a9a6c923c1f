"""Text survives databases and connections whose encoding is not UTF-8."""

import asyncio
import contextlib
import functools

import psycopg
import pytest
from conftest import DATABASE, working

import jobq
from jobq.testing import run_all


@contextlib.contextmanager
def database_in(db, encoding):
    name = f"{DATABASE}_{encoding.lower()}"
    db.execute(f"CREATE DATABASE {name} TEMPLATE template0 ENCODING '{encoding}' LOCALE 'C'")
    try:
        db.execute(f"ALTER DATABASE {name} SET jobq.test = on")
        with psycopg.connect(dbname=name) as connection:
            connection.execute("CREATE EXTENSION jobq")
        yield f"dbname={name}"
    finally:
        db.execute(f"DROP DATABASE {name} WITH (FORCE)")


@pytest.mark.parametrize("has_tx", [False, True])
@pytest.mark.parametrize(
    ("server", "client", "text"),
    [
        ("SQL_ASCII", "UTF8", "Zoë 😀"),
        ("SQL_ASCII", "SQL_ASCII", "Zoë 😀"),
        ("LATIN1", "LATIN1", "Zoë"),
        ("UTF8", "LATIN1", "Zoë 😀"),
    ],
)
def test_text_round_trips(db, queue, server, client, text, has_tx):
    with database_in(db, server) as url:
        connect = functools.partial(psycopg.connect, url, client_encoding=client)
        seen = []

        @jobq.job(queue="q", tx=connect if has_tx else None, max_attempts=1)
        def greet(payload, job):
            seen.extend([payload, job.headers["to"], job.step("s", lambda: payload)])
            return payload

        async def enqueue():
            connecting = psycopg.AsyncConnection.connect(url, client_encoding=client)
            async with await connecting as connection:
                return await greet.enqueue(connection, text, headers={"to": text})

        job_id = asyncio.run(enqueue())
        reader = "UTF8" if server == "UTF8" else client
        with working(greet, url=url), connect(client_encoding=reader, autocommit=True) as other:
            assert jobq.wait_job(other, job_id).result == text
        assert seen == [text] * 3


def test_a_result_outside_the_encoding_is_dropped_and_its_transaction_commits(db, queue):
    with database_in(db, "LATIN1") as url, psycopg.connect(url, autocommit=True) as latin:
        latin.execute("CREATE TABLE ledger ()")

        @jobq.job(queue="q", tx=functools.partial(psycopg.connect, url))
        def writes(_, job, tx):
            tx.execute("INSERT INTO ledger DEFAULT VALUES")
            return "😀"

        plain = jobq.job(queue="q")(lambda _: "😀")

        def check(run):
            ids = [writes.enqueue(latin, None), plain.enqueue(latin, None)]
            with run():
                assert all("encoding" in jobq.wait_job(latin, i).result_dropped for i in ids)

        with latin.transaction(force_rollback=True):
            check(lambda: contextlib.nullcontext(run_all(latin, [writes, plain])))
        check(lambda: working(writes, plain, url=url))
        assert latin.execute("SELECT count(*) FROM ledger").fetchone() == (1,)
