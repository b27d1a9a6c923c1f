"""The reuse_threads option: what tasks share, and what they must still not leave behind."""

import datetime
import threading
from unittest import mock

import jobq
from asgiref.local import Local
from asgiref.sync import sync_to_async
from django.core.management import call_command
from django.db import connection, connections, transaction
from django.test import TransactionTestCase
from django.utils import timezone

from shop.models import Order
from shop.tasks import enter_tenant, find_tenant, query, task
from shop.test_guest import NO_TENANT, PID, database, work
from shop.test_tasks import reloaded, run_command, with_options

ALIASES = ("default", "other")
MEETING = threading.Barrier(2, timeout=60)
HOOKS_CALLED, OPENED = [], []


@task
def order(alias, address):
    with transaction.atomic(alias):
        Order.objects.using(alias).create(address=address)


@task
def leave_behind(alias, fault):
    db = connections[alias]
    if "autocommit off" in fault:
        db.set_autocommit(False)
    if "atomic" in fault:
        transaction.atomic(alias).__enter__()
        transaction.on_commit(lambda: HOOKS_CALLED.append(fault), alias)
    db.cursor().execute("BEGIN")
    Order.objects.using(alias).create(address="uncommitted")
    if "needs rollback" in fault:
        transaction.set_rollback(True, alias)
    if "closed" in fault:
        db.close()
    if "driver disconnected" in fault:
        db.connection.close()
    if "failed" in fault:
        db.cursor().execute("SELECT 1 / 0")
    if "terminated" in fault:
        db.cursor().execute("SELECT pg_terminate_backend(pg_backend_pid())")


@task
def fail_while_streaming():
    rows = connection.cursor().stream("SELECT generate_series(1, 100000)")
    raise ValueError(next(rows))


@task(timeout="1 s", group_key=lambda: "one at a time")
def outlive_timeout():
    with transaction.atomic():
        Order.objects.create(address="uncommitted")
        MEETING.wait()
        transaction.set_rollback(True)


@task(group_key=lambda: "one at a time")
def order_after_timeout():
    order.call("default", "ada")
    MEETING.wait()


@task(atomic=True)
def atomic_query(sql):
    return query.call(sql)


@task
async def async_query(sql):
    return await sync_to_async(query.call)(sql)


@task
def connect_in_both_threads():
    MEETING.wait()
    connection.ensure_connection()
    OPENED.append(connection.connection)


@task
def lose_connection_unnoticed():
    with connections["other"].cursor() as cursor:
        cursor.execute("SELECT pg_terminate_backend(%s, 60000)", query.call(PID))


@task
def query_again_in(seconds):
    pid = query.call(PID)
    later = timezone.now() + datetime.timedelta(seconds=seconds)
    return pid, query.using(run_after=later).enqueue(PID).id


def count_sessions(run):
    """Runs twelve sync, atomic and async tasks, and returns how many connections they used."""
    results = [kind.enqueue(PID) for kind in (query, atomic_query, async_query) * 4]
    run()
    return len({reloaded(result).return_value[0] for result in results})


def work_in_one_slot():
    work("--queue=default=1")


class Isolation:
    """Tests that run with each way of configuring Django's connections."""

    databases = ALIASES

    def setUp(self):
        self.enterContext(with_options(reuse_threads=True))
        for alias in ALIASES:
            self.enterContext(database(alias, **self.connection_settings))
        HOOKS_CALLED.clear()
        OPENED.clear()

    def test_open_transaction_or_broken_connection_does_not_affect_the_next_task(self):
        faults = (
            *("begin", "begin, failed", "begin, terminated", "begin, driver disconnected"),
            *("atomic", "atomic, needs rollback", "atomic, closed", "atomic, terminated"),
            *("autocommit off", "autocommit off, atomic"),
        )
        addresses = []
        for alias in ALIASES:
            for fault in faults:
                leave_behind.enqueue(alias, fault)
                addresses.append(f"{alias}, after {fault}")
                order.enqueue(alias, addresses[-1])
        work_in_one_slot()
        self.assertCountEqual(Order.objects.values_list("address", flat=True), addresses)
        self.assertEqual(HOOKS_CALLED, [])

    def test_timed_out_task_does_not_share_its_transaction(self):
        jobq.create_queue(connection, "default", on_dead="skip")
        self.addCleanup(jobq.create_queue, connection, "default", on_dead="block")
        late, _ = outlive_timeout.enqueue(), order_after_timeout.enqueue()
        call_command("jobq_worker", "--queue=default=2", "--max-jobs=2", verbosity=0)
        self.assertEqual(reloaded(late).status, "FAILED")
        self.assertCountEqual(Order.objects.values_list("address", flat=True), ["ada"])


class Plain(Isolation, TransactionTestCase):
    connection_settings = {"OPTIONS": {}, "CONN_HEALTH_CHECKS": False}

    def test_each_task_opens_a_connection(self):
        self.assertEqual(count_sessions(work_in_one_slot), 12)

    def tenants_after_switch(self, *places):
        enter_tenant.enqueue("acme")
        results = [find_tenant.enqueue() for _ in range(5)]
        with mock.patch("shop.tasks.PLACES", places):
            work_in_one_slot()
        return [reloaded(result).return_value for result in results]

    def test_each_task_gets_an_empty_context(self):
        self.assertEqual(self.tenants_after_switch(Local()), [NO_TENANT] * 5)

    def test_thread_locals_outlive_a_task(self):
        self.assertIn([["acme"], *NO_TENANT[1:]], self.tenants_after_switch(threading.local()))


class Pooled(Isolation, TransactionTestCase):
    connection_settings = {
        "OPTIONS": {"pool": {"min_size": 1, "max_size": 3}},
        "CONN_HEALTH_CHECKS": False,
    }

    def test_idle_thread_holds_no_connection(self):
        with database(OPTIONS={"pool": {"min_size": 1, "max_size": 1}}):
            results = [connect_in_both_threads.enqueue() for _ in range(2)]
            connection.close()
            work("--queue=default=2")
            self.assertEqual([reloaded(one).status for one in results], ["SUCCESSFUL"] * 2)


class Persistent(Isolation, TransactionTestCase):
    connection_settings = {"OPTIONS": {}, "CONN_MAX_AGE": 600, "CONN_HEALTH_CHECKS": False}

    def test_tasks_reuse_the_connection(self):
        # A slot gets a second thread if its next task arrives before the first thread is idle.
        self.assertLessEqual(count_sessions(work_in_one_slot), 3)

    def test_tasks_in_a_child_process_reuse_the_connection(self):
        options = "--settings=shop.settings_persistent", "--until-empty", "--processes=1"
        self.assertEqual(count_sessions(lambda: run_command(*options)), 1)

    def test_traceback_does_not_keep_the_connection_busy_in_a_child_process(self):
        results = [fail_while_streaming.enqueue(), query.enqueue(PID)]
        run_command("--settings=shop.settings_persistent", "--until-empty", "--processes=1")
        self.assertEqual([reloaded(one).status for one in results], ["FAILED", "SUCCESSFUL"])

    def test_connection_expires_while_its_thread_is_idle(self):
        self.enterContext(database(CONN_MAX_AGE=1))
        first = query_again_in.enqueue(1)
        call_command("jobq_worker", "--queue=default=1", "--max-jobs=2", verbosity=0)
        pid, second_id = reloaded(first).return_value
        self.assertNotEqual(query.get_result(second_id).return_value, pid)

    def test_health_check_replaces_a_lost_connection(self):
        self.enterContext(database(CONN_HEALTH_CHECKS=True))
        results = [lose_connection_unnoticed.enqueue(), query.enqueue(PID)]
        work_in_one_slot()
        self.assertEqual([reloaded(one).status for one in results], ["SUCCESSFUL"] * 2)

    def test_shutdown_closes_the_connections(self):
        for _ in range(2):
            connect_in_both_threads.enqueue()
        work("--queue=default=2")
        for thread in threading.enumerate():
            if thread.name == "jobq handler":
                thread.join(60)
        self.assertEqual([one.closed for one in OPENED], [True, True])
