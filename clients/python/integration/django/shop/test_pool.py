"""Checks that the worker's pools recover from a database restart, and what their checks cost."""

import concurrent.futures
import contextlib
import math
from collections.abc import Iterator
from typing import Any
from unittest import mock

import psycopg
from django.db import connection, connections
from django.tasks import task
from django.test import TransactionTestCase
from jobq._worker.django_pools import prepare_pools
from jobq.django._handler import database_url
from psycopg_pool import ConnectionPool

from shop.test_guest import PID, answers, database, work
from shop.test_tasks import reloaded, run_command

POOL_SIZE = 8  # enough that finding the broken connections one by one would time out


def end_sessions(pids: list[int]) -> None:
    with psycopg.connect(database_url("default")) as db:
        db.execute("SELECT pg_terminate_backend(pid, 60000) FROM unnest(%s::int[]) pid", [pids])


@task
def query_after_restart(alias: str) -> int:
    """Fills the pool, ends all of its sessions, and runs a query."""
    db = connections[alias]
    db.pool.open()
    with contextlib.ExitStack() as stack:
        used = [stack.enter_context(db.pool.connection()) for _ in range(POOL_SIZE)]
        pids = [one.info.backend_pid for one in used]
    end_sessions(pids)
    with db.cursor() as cursor:
        return cursor.execute("SELECT 1").fetchone()[0]


@task
def reconnect_timeout() -> float:
    return connection.pool.reconnect_timeout


def pool_with(**options: Any) -> dict[str, Any]:
    return {"pool": {"min_size": 1, "max_size": POOL_SIZE, **options}}


class Restart(TransactionTestCase):
    databases = frozenset({"default", "other"})

    def test_task_gets_a_connection_from_each_pool(self) -> None:
        with database("other", OPTIONS=pool_with(), CONN_HEALTH_CHECKS=True):
            results = [query_after_restart.enqueue(alias) for alias in self.databases]
            work("--queue=default=1")
        self.assertEqual([reloaded(one).return_value for one in results], [1, 1])

    def test_task_gets_a_connection_in_a_child_process(self) -> None:
        result = query_after_restart.enqueue("default")
        run_command("--until-empty", "--processes=1")
        self.assertEqual(reloaded(result).return_value, 1)

    def test_task_gets_a_connection_with_a_custom_check(self) -> None:
        with database(OPTIONS=pool_with(check=ConnectionPool.check_connection)):
            result = query_after_restart.enqueue("default")
            work()
        self.assertEqual(reloaded(result).return_value, 1)

    def test_pool_does_not_back_off_for_longer_than_a_task_waits(self) -> None:
        for options, expected in (
            ({}, 30),
            ({"timeout": 50}, 50),
            ({"reconnect_timeout": 70}, 70),
            ({"reconnect_failed": print}, 300),
        ):
            with self.subTest(options), database(OPTIONS=pool_with(**options)):
                result = reconnect_timeout.enqueue()
                work()
                self.assertEqual(reloaded(result).return_value, expected)


class HealthCheck(TransactionTestCase):
    @contextlib.contextmanager
    def round_trips(self, interval: float, **settings: Any) -> Iterator[mock.Mock]:
        with (
            database(OPTIONS=pool_with(max_size=1), **settings),
            mock.patch("jobq._worker.django_pools.ROUND_TRIP_INTERVAL", interval),
            mock.patch.object(ConnectionPool, "check_connection") as check,
            prepare_pools(),
        ):
            yield check

    def use_pool(self, times: int) -> None:
        for _ in range(times):
            connection.ensure_connection()
            connection.close()

    def test_connection_makes_one_round_trip_per_interval(self) -> None:
        for interval, expected in ((math.inf, 1), (0, 3)):
            with self.round_trips(interval) as check:
                self.use_pool(3)
            self.assertEqual(check.call_count, expected)

    def test_health_checks_stay_off(self) -> None:
        with self.round_trips(0, CONN_HEALTH_CHECKS=False) as check:
            self.use_pool(1)
        check.assert_not_called()

    def test_custom_check_runs_for_every_task(self) -> None:
        check = mock.Mock()
        with database(OPTIONS=pool_with(check=check)), prepare_pools():
            self.use_pool(3)
        self.assertEqual(check.call_count, 3)

    def test_worker_restores_the_settings(self) -> None:
        with database(OPTIONS={"pool": True}):
            self.assertIsNotNone(*answers(PID))
            self.assertEqual(connection.settings_dict["OPTIONS"], {"pool": True})

    def test_worker_in_another_thread_leaves_an_open_pool_alone(self) -> None:
        self.use_pool(1)
        pool = connection.pool
        with concurrent.futures.ThreadPoolExecutor() as executor:
            executor.submit(work).result()
        self.assertFalse(pool.closed)
