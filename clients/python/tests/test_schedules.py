"""A schedule without a name stays in its queue, whatever other sessions do."""

import concurrent.futures

import psycopg
import pytest
from conftest import until

import jobq

LEAP_DAY = "0 0 29 2 *"


@pytest.fixture
def digest(db, queue):
    jobq.create_queue(db, f"{queue}-b")
    yield jobq.job(queue=queue, name=queue)(lambda payload: None)
    assert [schedule.payload for schedule in jobq.list_schedules(db, queue)] == ["kept"]
    jobq.unschedule(db, queue)


def test_a_concurrent_call_for_another_queue_fails(db, queue, digest):
    blocked = "SELECT pg_blocking_pids(%s)"
    with psycopg.connect() as other, concurrent.futures.ThreadPoolExecutor() as threads:
        with db.transaction():
            digest.schedule(db, LEAP_DAY, "kept")
            second = threads.submit(digest.schedule, other, LEAP_DAY, 2, queue=f"{queue}-b")
            until(lambda: db.execute(blocked, [other.info.backend_pid]).fetchone()[0])
        with pytest.raises(ValueError, match=f'already exists in queue "{queue}"'):
            second.result()


def test_a_call_with_an_old_snapshot_fails(db, queue, digest):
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


def test_disabled_schedules_and_explicit_policies(db, queue, digest):
    digest.schedule(db, LEAP_DAY, 1, enabled=False)
    digest.schedule(db, LEAP_DAY, "kept", enabled=False)
    digest.schedule(db, LEAP_DAY, 3, queue=f"{queue}-b", on_conflict="keep")
    with pytest.raises(ValueError, match="distinct name"):
        digest.schedule(db, LEAP_DAY, 4, queue=f"{queue}-b", on_conflict="replace")
