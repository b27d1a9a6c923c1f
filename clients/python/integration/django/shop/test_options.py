"""The features that tasks share with jobs: backoff, expiry, dependencies and progress."""

import dataclasses
import json
import pathlib
import tempfile
import threading
import time

import jobq
from django.db import connection
from django.tasks.exceptions import InvalidTask
from django.test import TestCase, TransactionTestCase, override_settings
from jobq.django.testing import run_tasks

from shop.tasks import echo, empty_trash, fail, until_stopped, until_stopped_async
from shop.test_guest import work
from shop.test_tasks import reloaded, run_command


def state(result):
    return jobq.get_job(connection, int(result.id)).state


def from_sql(payload):
    with connection.cursor() as cursor:
        sql = "SELECT jobq.enqueue('billing', %s, name => 'shop.tasks.empty_trash')::text"
        cursor.execute(sql, [json.dumps(payload)])
        return empty_trash.get_result(cursor.fetchone()[0])


class Options(TestCase):
    def test_backoff_chooses_the_delay_or_gives_up(self):
        retried, discarded = fail.enqueue("3 hours"), fail.enqueue(None)
        run_tasks(ahead="2 hours")
        self.assertEqual((reloaded(discarded).status, discarded.attempts), ("FAILED", 1))
        self.assertEqual((reloaded(retried).status, retried.attempts), ("READY", 1))
        run_tasks(ahead="2 hours")
        self.assertEqual(reloaded(retried).attempts, 2)

    def test_a_task_expires(self):
        result = empty_trash.enqueue()
        connection.cursor().execute("SELECT jobq.test_clock('2 hours')")
        run_tasks()
        self.assertEqual((reloaded(result).status, state(result)), ("FAILED", "expired"))

    def test_after_takes_results_or_ids_alone_or_in_any_collection(self):
        first, second = fail.enqueue(None), echo.enqueue(1)
        forms = first, first.id, int(first.id), [second, first], {first.id}, iter([first])
        waiting = [echo.using(after=form).using(priority=1).enqueue(2) for form in forms]
        ready = [echo.using(after=form).enqueue(2) for form in (second, [])]
        run_tasks()
        self.assertEqual(set(map(state, waiting)), {"pending"})
        self.assertEqual(set(map(state, ready)), {"completed"})

    def test_after_dead_decides_about_a_failed_dependency(self):
        failing = echo.using(after=fail.enqueue(None))
        results = [failing.using(after_dead=policy).enqueue(1) for policy in ("cancel", "run")]
        run_tasks()
        self.assertEqual([reloaded(one).status for one in results], ["FAILED", "SUCCESSFUL"])

    def test_invalid_options_are_refused(self):
        for options in {"after": echo}, {"after": [None]}, {"after": True}, {"after_dead": "skip"}:
            self.assertRaisesMessage(InvalidTask, next(iter(options)), echo.using, **options)
        for options in {"backoff": 5}, {"expires_in": 5}:
            with self.assertRaisesMessage(InvalidTask, next(iter(options))):
                dataclasses.replace(echo, **options)

    def test_a_dependency_from_another_backend_is_refused(self):
        backends = {
            "default": {"BACKEND": "jobq.django.Backend"},
            "other": {"BACKEND": "jobq.django.Backend", "OPTIONS": {"database": "other"}},
        }
        with (
            override_settings(TASKS=backends),
            self.assertRaisesMessage(InvalidTask, "one database"),
        ):
            echo.using(backend="other", after=echo.enqueue(1))


class Payloads(TestCase):
    def test_arguments_are_optional(self):
        payloads = None, {}, {"args": [1]}, {"kwargs": {"days": 2}}, {"text": '{"args": [3]}'}
        results = list(map(from_sql, payloads))
        run_tasks()
        self.assertEqual([reloaded(one).return_value for one in results], [30, 30, 1, 2, 3])

    def test_any_other_payload_is_dead_but_can_be_read(self):
        connection.cursor().execute("SELECT jobq.alter_queue('billing', max_attempts => 5)")
        payloads = [{"days": 365}, {"args": [1], "days": 2}, {"args": "1"}, {"kwargs": [1]}]
        payloads += [[], [365], 0, "", False, {"args": None}, {"text": "{"}, {"text": 1}]
        results = list(map(from_sql, payloads))
        run_tasks()
        for result in map(reloaded, results):
            self.assertEqual((state(result), result.args, result.kwargs), ("dead", [], {}))
            self.assertIn('{"args": [...], "kwargs": {...}}', result.errors[0].traceback)

    def test_middleware_may_decrypt_the_payload(self):
        options = {"around_job": ["shop.test_options.decrypt"]}
        backend = {"BACKEND": "jobq.django.Backend", "QUEUES": [], "OPTIONS": options}
        with override_settings(TASKS={"default": backend}):
            result = from_sql(json.dumps({"args": [7]})[::-1])
            run_tasks()
            self.assertEqual(reloaded(result).return_value, 7)


def decrypt(job):
    job.payload = json.loads(job.payload[::-1])
    yield


class Context(TransactionTestCase):
    def test_a_task_reports_progress_logs_and_sees_its_cancellation(self):
        for task, start, *options in (
            (until_stopped, work),
            (until_stopped_async, work),
            (until_stopped, run_command, "--until-empty", "--processes=1"),
        ):
            reason = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()), "reason")
            result = task.enqueue(str(reason))
            worker = threading.Thread(target=start, args=["--heartbeat-interval=0.1", *options])
            worker.start()
            deadline = time.monotonic() + 60
            while jobq.get_job(connection, int(result.id)).progress != {"done": 1}:
                self.assertLess(time.monotonic(), deadline)
                time.sleep(0.02)
            jobq.cancel(connection, int(result.id))
            worker.join()
            self.assertEqual((reason.read_text(), state(result)), ("cancelled", "cancelled"))
            with connection.cursor() as cursor:
                cursor.execute("SELECT line #>> '{}' FROM jobq.job_log(%s)", [result.id])
                self.assertEqual(cursor.fetchall(), [("started",)])
