"""What tasks and their worker leave behind: in threads, sessions, pools and signal handlers."""

import asyncio
import concurrent.futures
import contextlib
import functools
import gc
import io
import logging
import os
import signal
import threading
import weakref
from unittest import mock

import jobq
import psycopg
from asgiref.sync import sync_to_async
from django.core.management import call_command
from django.db import connection, connections, transaction
from django.db.backends.signals import connection_created
from django.test import TransactionTestCase, tag
from django.utils import translation
from jobq._worker import django_orm, threads
from jobq.django._handler import url_of
from jobq.django.testing import run_tasks

from shop.tasks import (
    PLACES,
    TENANT,
    enter_tenant,
    find_tenant,
    query,
    query_in_loop,
    takes_sigterm,
)
from shop.test_tasks import reloaded, run_command, with_options

NO_TENANT = [[], "en-us", "America/Chicago"]
PID = "SELECT pg_backend_pid()"
REGION = "SHOW app.region"
STATE = (
    "SELECT pg_backend_pid(), current_user, current_setting('search_path'),"
    " current_setting('TimeZone'), to_regclass('pg_temp.t'),"
    " (SELECT count(*) FROM pg_prepared_statements),"
    " (SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid() AND objid = 7)"
)
CHANGE = (
    "SELECT pg_advisory_lock(7); CREATE TEMP TABLE t (); PREPARE p AS SELECT;"
    " SET search_path = acme; SET TimeZone = 'Asia/Tokyo'; SET ROLE support"
)


def work(*options):
    call_command("jobq_worker", "--until-empty", *options, verbosity=0)


def answers(*statements):
    """Runs a task for each statement, one after the other. None stands for a failure."""
    results = [query.enqueue(sql) for sql in statements]
    work("--queue=default=1")
    return [
        one.return_value if one.status == "SUCCESSFUL" else None for one in map(reloaded, results)
    ]


class Regional(psycopg.Connection):
    @classmethod
    def connect(cls, *arguments, **options):
        db = super().connect(*arguments, **options)
        db.execute("SET app.region = north")
        db.commit()
        return db


@contextlib.contextmanager
def database(**settings):
    connection.close()
    with mock.patch.dict(connection.settings_dict, settings):
        try:
            yield
        finally:
            connection.close()
            connection.close_pool()


class Context(TransactionTestCase):
    def setUp(self):
        self.enterContext(with_options())  # the middleware would hide the language

    def tenant_after(self, run):
        enter_tenant.enqueue("acme")
        result = find_tenant.enqueue()
        self.addCleanup(TENANT.reset, TENANT.set("of the start"))
        with translation.override("fr"):
            run()
        return reloaded(result).return_value

    def test_a_task_has_no_tenant_of_another_or_of_the_start(self):
        with database(CONN_MAX_AGE=600):
            self.assertEqual(self.tenant_after(lambda: work("--queue=default=1")), NO_TENANT)

    def test_the_same_for_a_job_that_is_no_task(self):
        @jobq.job(queue="plain")
        def switch(name):
            found.append([find_tenant.call(), query.call("SHOW search_path")])
            enter_tenant.call(name)
            query.call(f"SELECT 1; SET search_path = {name}")

        found = []
        with database(CONN_MAX_AGE=600):
            switch.enqueue_many(connection, ["acme", "other"])
            worker = jobq.Worker(url_of("default"), jobs=[switch], queues={"plain": 1}, max_jobs=2)
            worker.run()
        self.assertEqual(found, [[NO_TENANT, ('"$user", public',)]] * 2)

    @tag("slow")
    def test_the_same_in_a_child_process(self):
        found = self.tenant_after(lambda: run_command("--until-empty", "--processes=1"))
        self.assertEqual(found, NO_TENANT)

    def test_the_same_in_tests_but_for_the_shared_connection(self):
        with mock.patch("shop.tasks.PLACES", PLACES[:-1]):
            self.assertEqual(self.tenant_after(run_tasks), NO_TENANT)

    def test_the_locals_of_a_job_are_freed_even_if_they_have_a_traceback(self):
        @jobq.job(queue="plain")
        def catch(payload):
            wrappers.add(connections["default"])
            try:
                raise KeyError(payload)
            except KeyError as error:
                connection.rollback_exc = error  # as Django does if a save fails

        wrappers = weakref.WeakSet()
        catch.enqueue(connection, 1)
        jobq.Worker(url_of("default"), jobs=[catch], max_jobs=1).run()
        for thread in threading.enumerate():
            if thread.name == "jobq handler":
                thread.join(60)
        gc.collect()
        self.assertEqual(len(wrappers), 0)

    def test_the_command_takes_signals_only_in_the_main_thread(self):
        self.addCleanup(
            signal.signal, signal.SIGTERM, signal.signal(signal.SIGTERM, signal.SIG_DFL)
        )
        in_main = takes_sigterm.enqueue()
        work()
        in_other = takes_sigterm.enqueue()
        with concurrent.futures.ThreadPoolExecutor() as executor:
            executor.submit(work).result()
        self.assertEqual([reloaded(one).return_value for one in (in_main, in_other)], [True, False])


class Persistent(TransactionTestCase):
    def setUp(self):
        self.enterContext(database(CONN_MAX_AGE=600))

    def test_a_connection_is_kept_without_its_state_until_the_end(self):
        opened = []

        def note(connection, **details):
            opened.append(connection.connection)

        connection.ensure_connection()
        connection_created.connect(note)
        self.addCleanup(connection_created.disconnect, note)
        before, changed, after = answers(STATE, CHANGE, STATE)
        self.assertIsNotNone(changed)
        self.assertEqual(before, after)
        self.assertEqual([one.closed for one in opened[:3]], [True] * 3)

    def test_a_lock_does_not_wait_for_the_next_task(self):
        def lock():
            with connection.cursor() as cursor:
                cursor.execute("SELECT pg_backend_pid(), pg_advisory_lock(7)")
                connection.connection.read_only = True
                return cursor.fetchone()[0], connection.connection

        def lock_in_job():
            return threads.start(lambda: sessions.run(lock)).result()

        sessions = self.enterContext(contextlib.closing(django_orm.Sessions()))
        pid, session = lock_in_job()
        with connection.cursor() as cursor:
            cursor.execute("SELECT pg_try_advisory_xact_lock(7)")
            self.assertEqual((cursor.fetchone()[0], session.read_only), (True, None))
            cursor.execute("SELECT pg_terminate_backend(%s, 60000)", [pid])
        self.assertNotEqual(lock_in_job()[0], pid)

    def test_a_connection_that_is_broken_or_in_use_is_replaced(self):
        kill = "SELECT pg_terminate_backend(pg_backend_pid())"
        cursor = f"{PID}; DECLARE c CURSOR WITH HOLD FOR SELECT"
        first, _, *others = answers(PID, kill, f"{PID}; BEGIN", cursor, PID)
        self.assertEqual(len({pid for (pid,) in (first, *others)}), 4)

    def test_so_is_one_that_is_too_old(self):
        with database(CONN_MAX_AGE=1e-6):
            self.assertNotEqual(*answers(PID, PID))

    def test_and_one_behind_a_pooler(self):
        with mock.patch.object(psycopg.ConnectionInfo, "backend_pid", 1):
            self.assertNotEqual(*answers(PID, PID))

    def test_a_task_has_what_a_backend_sets_when_it_connects(self):
        with mock.patch("psycopg.connect", Regional.connect):
            self.assertEqual(answers(REGION, REGION), [["north"]] * 2)

    def test_a_backend_with_its_own_way_to_connect_is_asked_each_time(self):
        backend = type(connections["default"])
        connect = backend.get_new_connection
        with mock.patch.object(backend, "get_new_connection", lambda *both: connect(*both)):
            self.assertNotEqual(*answers(PID, PID))

    def test_a_child_of_a_task_gets_no_session_of_its_parent(self):
        def pid_in_child():
            with mock.patch("os.getpid", return_value=0):
                return query.call(PID)

        def in_job(function):
            return threads.start(lambda: sessions.run(function)).result()

        sessions = self.enterContext(contextlib.closing(django_orm.Sessions()))
        kept = in_job(lambda: query.call(PID))
        self.assertNotEqual(in_job(pid_in_child), kept)
        self.assertEqual(in_job(lambda: query.call(PID)), kept)


class Pool(TransactionTestCase):
    def setUp(self):
        self.enterContext(database(OPTIONS={"pool": {"min_size": 1, "max_size": 4}}))

    def warnings_of(self, *options):
        logging.disable(logging.NOTSET)
        self.addCleanup(logging.disable)
        call_command("jobq_worker", "--until-empty", *options, stdout=(output := io.StringIO()))
        return [line for line in output.getvalue().splitlines() if "pool" in line]

    def test_the_queues_share_the_pool_by_default(self):
        self.assertEqual(self.warnings_of(), [])
        self.assertEqual(self.warnings_of("--queue=default"), [])

    def test_more_slots_cause_a_warning(self):
        (warning,) = self.warnings_of("--queue=default=3", "--queue=billing=2")
        self.assertRegex(warning, "5 .* 4 .*max_size")

    def test_the_worker_closes_a_pool_that_it_has_opened(self):
        result = query.enqueue("SELECT 1")
        connection.close()
        connection.close_pool()
        work()
        self.assertTrue(connection.pool.closed)
        self.assertEqual(reloaded(result).return_value, [1])


class SessionOfPool(TransactionTestCase):
    def setUp(self):
        options = {
            "pool": {"min_size": 1, "max_size": 1},
            "options": "-c TimeZone=Europe/Oslo",  # so Django has to set its own after a reset
            "prepare_threshold": 5,
        }
        self.enterContext(database(OPTIONS=options))
        # The worker is the first one of its process.
        connection_created.disconnect(django_orm._note_connection)
        django_orm._pools_reset.clear()

    def run_jobs(self, function, *payloads, **options):
        job = jobq.job(queue="plain", **options)(function)
        job.enqueue_many(connection, payloads)
        connection.close()
        url = url_of("default")
        jobq.Worker(url, jobs=[job], queues={"plain": 1}, max_jobs=len(payloads)).run()

    def test_it_is_reset_wherever_it_comes_from(self):
        def change():
            query.call(CHANGE)
            connection.close()

        def job(how):
            found.append(query.call(STATE))
            if how == "leaves it":
                query.call(CHANGE)
            elif how == "closes it":
                change()
            else:
                connection.close()
                threads.start(change).result()

        found = [query.call(STATE)]
        query.call("SELECT 1; SET search_path = before_the_worker")
        self.run_jobs(job, "leaves it", "closes it", "in a thread", "the last")
        self.assertEqual(found, found[:1] * 5)

    def test_the_same_for_async_def(self):
        ways = {
            "in its thread": sync_to_async(query.call),
            "in any thread": sync_to_async(query.call, thread_sensitive=False),
            "to_thread": functools.partial(asyncio.to_thread, query.call),
        }

        async def job(way):
            found.append(await ways[way](STATE))
            await ways[way](CHANGE)

        found = []
        self.run_jobs(job, *ways, *ways)
        self.assertEqual(found, found[:1] * 6)

    def test_the_same_in_a_loop_that_a_job_has_made(self):
        def job(thread_sensitive):
            async def work():
                call = sync_to_async(query.call, thread_sensitive=thread_sensitive)
                found.append(await call(STATE))
                await call(CHANGE)

            asyncio.run(work())

        found = []
        self.run_jobs(job, True, False, True, False)
        self.assertEqual(found, found[:1] * 4)

    @mock.patch.dict(os.environ, DJANGO_ALLOW_ASYNC_UNSAFE="1")
    def test_an_async_task_returns_the_connection_of_its_loop(self):
        kind = type(query_in_loop)
        results = [query_in_loop.enqueue(PID) for _ in range(2)]
        connection.close()
        with mock.patch.object(kind, "call", autospec=True, side_effect=kind.call) as call:
            work("--queue=default=1")
        self.assertEqual([reloaded(one).status for one in results], ["SUCCESSFUL"] * 2)
        self.assertEqual(call.call_count, 2, "a subclass of Task may have its own call()")

    def test_a_task_that_outlives_its_job_keeps_no_connection(self):
        async def late():
            await next_job.wait()
            await sync_to_async(query.call)(CHANGE)

        async def job(is_first):
            if is_first:
                tasks.append(asyncio.create_task(late()))
            else:
                next_job.set()
                await tasks[0]
            found.append(await sync_to_async(query.call)(STATE))

        found, tasks, next_job = [], [], asyncio.Event()
        self.run_jobs(job, True, False)
        self.assertEqual(found, found[:1] * 2)

    def test_a_forgotten_cursor_does_not_reach_the_next_job(self):
        def job(is_first):
            with transaction.atomic():
                if is_first:
                    cursors.append(connection.chunked_cursor())
                    cursors[0].execute("SELECT")
                else:
                    query.call(PID)
                    cursors[0].close()
                found.append(query.call(PID))

        found, cursors = [], []
        self.run_jobs(job, True, False)
        self.assertEqual(len(set(found)), 2)

    def test_the_same_in_a_pool_that_a_job_has_made(self):
        def job(sql):
            if sql == CHANGE:
                connection.close_pool()
            found.append(query.call(sql)[1:])

        found = []
        self.run_jobs(job, STATE, CHANGE, STATE)
        self.assertEqual(found[0], found[2])

    def test_one_that_is_in_use_is_replaced(self):
        def job(sql):
            pids.add(query.call(f"{PID}; {sql}"))

        pids = set()
        with self.assertNoLogs("psycopg.pool", logging.WARNING):
            self.run_jobs(job, "DECLARE c CURSOR WITH HOLD FOR SELECT", "LISTEN a", "")
        self.run_jobs(job, "BEGIN", "")
        self.assertEqual(len(pids), 4)

    def test_the_class_of_the_connections_decides_whether_it_can_be_reset(self):
        class Silent(psycopg.Connection):
            pass

        def job(sql):
            found.append(query.call(sql))

        for kind, sql in (Regional, REGION), (Silent, PID):
            options = {"pool": {"min_size": 1, "max_size": 1, "connection_class": kind}}
            with self.subTest(kind), database(OPTIONS=options):
                found = []
                self.run_jobs(job, sql, sql)
                self.assertEqual(found[0], found[1])
                self.assertNotEqual(found[1], ("",))
