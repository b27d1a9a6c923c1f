"""Checks that a schedule with a default name never moves to another queue, even in a race."""

import asyncio
import concurrent.futures

import psycopg
import pytest
from conftest import until

import jobq
from jobq._client import declared_schedules

LEAP_DAY = "0 0 29 2 *"


@pytest.fixture
def digest(db, queue, monkeypatch):
    # Each call stands for a separate process.
    monkeypatch.setattr(declared_schedules, "declare", lambda name, contents, save: save)
    jobq.create_queue(db, f"{queue}-b")
    yield jobq.job(queue=queue, name=queue)(lambda payload: None)
    assert [schedule.payload for schedule in jobq.list_schedules(db, queue)] == ["kept"]
    jobq.unschedule(db, queue)


def test_a_call_in_progress_already_reserves_the_default_name(queue):
    report = jobq.job(queue=queue, name=queue)(lambda payload: None)

    async def declare_both():
        async with await psycopg.AsyncConnection.connect(autocommit=True) as db:
            calls = [report.schedule(db, LEAP_DAY, region) for region in ("eu", "us", "eu")]
            outcomes = await asyncio.gather(*calls, return_exceptions=True)
            await jobq.unschedule(db, queue)
            return outcomes

    first, second, same = asyncio.run(declare_both())
    assert first is same is None
    assert "already declared a different schedule" in str(second)


def test_creating_the_same_schedule_concurrently_in_another_queue_fails(db, queue, digest):
    blocked = "SELECT pg_blocking_pids(%s)"
    with psycopg.connect() as other, concurrent.futures.ThreadPoolExecutor() as threads:
        with db.transaction():
            digest.schedule(db, LEAP_DAY, "kept")
            second = threads.submit(digest.schedule, other, LEAP_DAY, 2, queue=f"{queue}-b")
            until(lambda: db.execute(blocked, [other.info.backend_pid]).fetchone()[0])
        with pytest.raises(ValueError, match=f'already exists in queue "{queue}"'):
            second.result()


def test_stale_snapshot_cannot_move_a_schedule(db, queue, digest):
    with psycopg.connect() as other:
        other.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        other.execute("SELECT 1")
        digest.schedule(db, LEAP_DAY, "kept")
        with pytest.raises((psycopg.errors.DuplicateObject, psycopg.errors.SerializationFailure)):
            digest.schedule(other, LEAP_DAY, 2, queue=f"{queue}-b")


def test_a_role_cannot_move_a_schedule_that_it_cannot_see(db, queue, digest):
    digest.schedule(db, LEAP_DAY, "kept")
    with db.transaction(force_rollback=True):
        db.execute(f'CREATE ROLE "{queue}"')
        db.execute("SELECT jobq.grant_queue(%s, %s, '{manage}')", [f"{queue}-b", queue])
        db.execute(f'SET LOCAL ROLE "{queue}"')
        with pytest.raises(psycopg.errors.InsufficientPrivilege, match="different name"):
            digest.schedule(db, LEAP_DAY, 2, queue=f"{queue}-b")


def test_on_conflict_does_not_move_a_disabled_schedule_to_another_queue(db, queue, digest):
    digest.schedule(db, LEAP_DAY, 1, enabled=False)
    digest.schedule(db, LEAP_DAY, "kept", enabled=False)
    digest.schedule(db, LEAP_DAY, 3, queue=f"{queue}-b", on_conflict="keep")
    with pytest.raises(ValueError, match="distinct name"):
        digest.schedule(db, LEAP_DAY, 4, queue=f"{queue}-b", on_conflict="replace")
