"""The Django task backend, with its worker, test helpers and admin pages."""

import dataclasses
import datetime
import io
import logging
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import textwrap
import warnings
from unittest import mock

import jobq
from django.conf import settings
from django.contrib.auth.models import User
from django.core import checks
from django.core.management import CommandError, call_command
from django.db import connection, connections, transaction
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
from django.test import SimpleTestCase, TestCase, TransactionTestCase, override_settings
from django.utils import timezone, translation
from jobq.django import JobError, _task
from jobq.django._handler import database_url
from jobq.django.testing import reset_tasks, run_tasks

from shop.models import Order
from shop.plain_jobs import count_orders
from shop.tasks import (
    charge,
    confirm,
    decorated,
    echo,
    find_tenant,
    misbehave,
    note_finish,
    second_try,
)
from shop.test_outbox import ROOT, manual
from shop.tests import rows

HERE = pathlib.Path(__file__).parent
ERRORS = []
logging.disable()


def reloaded(result):
    result.refresh()
    return result


def run_command(*options):
    return subprocess.check_output(
        [sys.executable, HERE.parent / "manage.py", "jobq_worker", *options],
        env={**os.environ, "SHOP_DATABASE": connection.settings_dict["NAME"]},
        text=True,
        timeout=120,
    )


def with_options(**options):
    return override_settings(TASKS={"default": {**settings.TASKS["default"], "OPTIONS": options}})


def note_error(job):
    try:
        yield
    except BaseException as error:
        ERRORS.append(error)


class ConfirmTest(TestCase):
    def test_confirm(self):
        result = confirm.enqueue("ada@example.org")
        run_tasks()
        result.refresh()
        self.assertEqual(result.return_value, "confirmed to ada@example.org")


class ReportTest(TestCase):
    def test_dead_letter_job_does_not_rerun_the_task(self):
        rows("SELECT jobq.alter_queue('default', dead_letter_queue => 'billing')")
        misbehave.enqueue("exit")
        run_tasks()
        found = rows("SELECT queue, attempt FROM jobq.jobs WHERE name ~ 'misbehave' ORDER BY queue")
        self.assertEqual(found, [("billing", 0), ("default", 1)])


class RunTasks:
    """Tests that run both with and without an enclosing test transaction."""

    def test_arguments_and_return_values_round_trip(self):
        values = [{"bb": 1, "a": 2}, {"text": "1"}, "a\0b", 1e22, float("inf"), 2**70, [None]]
        results = [echo.enqueue(value) for value in values]
        self.assertEqual(results, [echo.get_result(result.id) for result in results])
        run_tasks()
        self.assertEqual(repr([reloaded(result).return_value for result in results]), repr(values))
        self.assertEqual(jobq.get_job(connection, int(results[-1].id)).payload["args"], [[None]])

    def test_arguments_stay_searchable_unless_jsonb_would_alter_them(self):
        plain = [{"z": 1, "aa": 2, "é": 3}, {"": (1.5, b"x")}, "\\u0000 \x01 😀"]
        altered = [{"é": 1, "aa": 2}, [{"b": 1, "a": 2}], {"\ud83d": 1}, ["\0"]]
        for middleware in [], ["shop.middleware.send_language"]:
            with self.subTest(middleware), with_options(around_enqueue=middleware):
                for value in plain + altered:
                    result = echo.enqueue(value)
                    self.assertEqual(repr(echo.get_result(result.id).args), repr(result.args))
                    payload = jobq.get_job(connection, int(result.id)).payload
                    self.assertEqual("args" in payload, value in plain)
                # JSON would merge these two code points into one.
                self.assertRaisesRegex(ValueError, "lone surrogate", echo.enqueue, "\ud83d\ude00")

    def test_async_task_with_a_sync_decorator_is_awaited(self):
        result = decorated.enqueue("ada")
        run_tasks()
        self.assertEqual((reloaded(result).return_value, Order.objects.count()), ("ada", 1))

    def test_result_records_every_attempt(self):
        result = second_try.enqueue()
        run_tasks()
        self.assertEqual((reloaded(result).status, result.attempts), ("READY", 1))
        run_tasks(ahead="1 min")
        self.assertEqual((reloaded(result).return_value, result.attempts), (0, 2))
        self.assertLess(result.started_at, result.last_attempted_at)
        self.assertIs(result.errors[0].exception_class, OSError)
        self.assertRegex(
            result.errors[0].traceback, r"(?s)^Traceback.*second_try.*\[\.\.\.\].*x\n$"
        )

    def test_middleware_sees_the_task_exception(self):
        charge.enqueue("ada@example.org", -1)
        with with_options(around_job=[f"{__name__}.note_error"]):
            run_tasks()
        self.assertEqual(repr(ERRORS.pop()), "ValueError('no refunds')")

    def test_middleware_propagates_the_active_language(self):
        with translation.override("fr"):
            result = find_tenant.enqueue()
        run_tasks()
        self.assertEqual(reloaded(result).return_value[1], "fr")

    def test_returning_snooze_is_equivalent_to_raising_it(self):
        result = misbehave.enqueue("snooze")
        run_tasks()
        job = jobq.get_job(connection, int(result.id))
        self.assertEqual((job.state, job.attempt), ("delayed", 0))

    def test_a_return_value_that_cannot_be_stored_raises_when_it_is_read(self):
        results = [misbehave.enqueue("large"), misbehave.enqueue("object")]
        run_tasks()
        for result, reason in zip(results, ("max_payload_bytes", "JSON"), strict=True):
            self.assertEqual(reloaded(result).status, "SUCCESSFUL")
            self.assertIn(reason, repr(result))
            with self.assertRaisesRegex(jobq.ResultDropped, reason):
                _ = result.return_value

    def test_misbehaving_task_does_not_affect_other_tasks(self):
        results = [misbehave.enqueue(kind) for kind in ("sql", "exit")]
        ((other,),) = rows("SELECT jobq.enqueue('default', name => 'os.getpid')")
        last = echo.enqueue(1)
        run_tasks()
        classes = [reloaded(result).errors[0].exception_class.__name__ for result in results]
        self.assertEqual(classes, ["DataError", "SystemExit"])
        self.assertEqual({(result.status, result.attempts) for result in results}, {("FAILED", 1)})
        self.assertIn("os.getpid is not a task", jobq.get_job(connection, other).last_error)
        self.assertEqual(reloaded(last).status, "SUCCESSFUL")

    def test_failed_atomic_task_rolls_back_and_blocks_its_group(self):
        refund, payment = charge.enqueue("ada", -1), charge.enqueue("ada", euro=1)
        run_tasks()
        self.assertEqual(reloaded(payment).attempts, 0)
        run_tasks(ahead="1 hour")
        self.assertEqual((reloaded(refund).status, refund.attempts), ("FAILED", 5))
        self.assertEqual((reloaded(payment).status, Order.objects.count()), ("READY", 0))
        jobq.unblock_group(connection, "billing", "ada", head="skip")
        run_tasks()
        self.assertEqual((reloaded(payment).status, Order.objects.count()), ("SUCCESSFUL", 1))
        self.assertEqual(rows("SELECT * FROM jobq.verify()"), [])

    def test_priority_and_run_after_control_when_tasks_start(self):
        zone = timezone.get_fixed_timezone(345)
        tomorrow = timezone.now().astimezone(zone) + datetime.timedelta(days=1)
        later = echo.using(run_after=tomorrow, priority=100).enqueue(0)
        self.assertEqual(rows("SELECT max(run_at) FROM jobq.jobs"), [(tomorrow,)])
        low, high = echo.using(priority=-1).enqueue(1), echo.using(priority=1).enqueue(2)
        run_tasks()
        self.assertLess(reloaded(high).started_at, reloaded(low).started_at)
        self.assertEqual(reloaded(later).status, "READY")
        run_tasks(ahead="25 hours")
        self.assertEqual(echo.get_result(later.id).task, later.task)
        self.assertEqual(reloaded(later).status, "SUCCESSFUL")


class InTransaction(RunTasks, TestCase):
    def test_a_rollback_removes_the_task(self):
        with transaction.atomic():
            result = confirm.enqueue("ada")
            transaction.set_rollback(True)
        for result_id in (result.id, "no number", "9" * 19, "-1", "١"):
            self.assertRaises(TaskResultDoesNotExist, confirm.get_result, result_id)

    def test_enqueue_takes_one_statement_and_creates_no_definition(self):
        with (
            mock.patch.object(jobq.Definition, "__init__", side_effect=AssertionError),
            self.assertNumQueries(1),
        ):
            confirm.enqueue("ada")

    def test_unique_key_deduplicates_and_a_cancelled_task_reports_job_error(self):
        first, second = misbehave.enqueue("x"), misbehave.enqueue("x")
        self.assertEqual(first, second)
        jobq.cancel(connection, int(first.id))
        self.assertIs(reloaded(first).errors[0].exception_class, JobError)

    def test_unique_keys_belong_to_one_task_and_need_a_conflict_policy(self):
        self.enterContext(mock.patch.dict(_task.incomplete_keys))

        def keyed(task, **options):
            return dataclasses.replace(task, unique_key=lambda value: value, **options)

        with self.assertRaisesMessage(TypeError, "must set on_conflict or unique_for"):
            keyed(echo).enqueue(7)
        keyed(echo).enqueue(None)  # no key
        (warning,) = checks.run_checks()
        self.assertEqual((warning.id, warning.msg.split()[0]), ("jobq.W001", "shop.tasks.echo"))
        for key in 7, "x" * 256:
            kept = keyed(confirm, unique_for="1 hour").enqueue(key)
            first, second = (keyed(echo, on_conflict="replace").enqueue(key) for _ in range(2))
            self.assertEqual(first.id, second.id)
            self.assertNotEqual(first.id, kept.id)
        first = keyed(echo, on_conflict="keep").enqueue(7)
        self.assertEqual(jobq.find_job(connection, "default", "shop.tasks.echo:7"), int(first.id))
        with self.assertRaisesMessage(InvalidTask, "on_conflict must be"):
            keyed(echo, on_conflict="skip")
        with self.assertRaisesMessage(InvalidTask, "unique_for requires unique_key"):
            dataclasses.replace(echo, unique_for="1 hour")

    def test_task_limits_apply_to_a_job_from_sql(self):
        call = '{"args": ["ada", -1], "kwargs": {}}'
        rows(f"SELECT jobq.enqueue('billing', '{call}', name => '{charge.module_path}')")
        run_tasks(ahead="1 day")
        self.assertEqual(
            rows("SELECT state, attempt FROM jobq.jobs WHERE queue = 'billing'"),
            [("dead", charge.max_attempts)],
        )

    def test_queues_are_created_by_migrate_and_on_demand(self):
        backend = {"BACKEND": "jobq.django.Backend", "QUEUES": [], "OPTIONS": {"lease": "1 min"}}
        with override_settings(TASKS={"default": backend}):
            result = echo.using(queue_name="new").enqueue(1)
            self.assertEqual(reloaded(result).task.queue_name, "new")
        self.assertEqual(
            rows(
                "SELECT queue, on_dead, lease::text, keep_completed::text FROM jobq.queues"
                " WHERE max_attempts = 1 ORDER BY queue"
            ),
            [
                ("billing", "block", "00:00:30", "7 days"),
                ("default", "block", "00:00:30", "7 days"),
                ("new", "block", "00:01:00", "1 day"),
            ],
        )

    def test_migrations_are_up_to_date_and_dumpdata_is_empty(self):
        confirm.enqueue("ada")
        call_command("makemigrations", "jobq", check=True, dry_run=True, verbosity=0)
        call_command("dumpdata", "jobq", stdout=(dump := io.StringIO()))
        self.assertEqual(dump.getvalue().strip(), "[]")


class Committed(RunTasks, TransactionTestCase):
    available_apps = ("shop", "jobq.django")  # stops flush from sending post_migrate

    def tearDown(self):
        reset_tasks()
        self.assertEqual(rows("SELECT * FROM jobq.jobs WHERE queue <> 'ticks'"), [])


class TwoDatabases(TransactionTestCase):
    databases = ("default", "other")

    def test_enqueue_warns_if_the_only_transaction_is_on_another_database(self):
        self.addCleanup(connections["other"].close)
        with warnings.catch_warnings(action="error"), transaction.atomic("other"):
            with self.assertWarnsRegex(RuntimeWarning, "'default', outside .* 'other'") as caught:
                confirm.enqueue("ada")
            self.assertEqual(caught.filename, __file__)
            with transaction.atomic():
                confirm.enqueue("bob")
            transaction.on_commit(lambda: confirm.enqueue("cy"), using="other")
        self.assertEqual(rows("SELECT count(*) FROM jobq.jobs WHERE queue = 'default'"), [(3,)])

    def with_second_backend(self, **options):
        second = {**settings.TASKS["default"], "OPTIONS": {"database": "other", **options}}
        return override_settings(TASKS={**settings.TASKS, "second": second})

    def test_atomic_task_on_another_database_needs_confirmation(self):
        with with_options(database="other"), self.assertRaisesRegex(InvalidTask, "holds_task_data"):
            charge.enqueue("ada", 1)
        with self.with_second_backend(holds_task_data=True):
            self.assertEqual(checks.run_checks(), [])
            charge.using(backend="second")

    def test_worker_on_another_database_does_not_run_an_atomic_task(self):
        self.addCleanup(connections["other"].close)
        result = charge.enqueue("ada", 1)  # as if it had arrived through an outbox
        with self.with_second_backend():
            call_command("jobq_worker", "--until-empty", "--backend=second", verbosity=0)
        self.assertIn("holds_task_data", jobq.get_job(connection, int(result.id)).last_error)
        self.assertFalse(Order.objects.exists())


class Producer(TransactionTestCase):
    def test_enqueueing_does_not_import_the_worker(self):
        program = (
            "import sys, django; django.setup(); import shop.tasks, shop.urls;"
            " shop.tasks.confirm.enqueue('ada'); print(*sys.modules)"
        )
        database = connection.settings_dict["NAME"]
        env = {**os.environ, "SHOP_DATABASE": database, "DJANGO_SETTINGS_MODULE": "shop.settings"}
        command = [sys.executable, "-c", program]
        loaded = set(subprocess.check_output(command, cwd=HERE.parent, env=env, text=True).split())
        self.assertIn("jobq.django._backend", loaded)
        self.assertNotIn("jobq._worker", loaded)


class Flush(TransactionTestCase):
    def test_migrate_keeps_jobs_and_flush_deletes_them(self):
        result = confirm.enqueue("ada")
        call_command("migrate", verbosity=0)
        result.refresh()
        call_command("flush", interactive=False, verbosity=0)
        self.assertRaises(TaskResultDoesNotExist, result.refresh)


class Worker(TransactionTestCase):
    def test_queue_and_exclude_options_select_the_queues(self):
        mail, payment = confirm.enqueue("ada"), charge.enqueue("ada", 1)
        call_command("jobq_worker", "--until-empty", "--exclude=default", verbosity=0)
        self.assertEqual((reloaded(mail).status, reloaded(payment).status), ("READY", "SUCCESSFUL"))
        with self.assertRaisesMessage(CommandError, "'mial' is not in the QUEUES setting"):
            call_command("jobq_worker", "--queue=mial")

    def test_the_librarys_own_command_sets_up_django(self):
        name = connection.settings_dict["NAME"]
        command = [sys.executable, "-m", "jobq", "shop.plain_jobs", "--until-empty"]
        for options in [], ["--processes=1"]:
            job_id = count_orders.enqueue(connection)
            env = os.environ | {"SHOP_DATABASE": name, "PGDATABASE": name}
            subprocess.run([*command, *options], cwd=HERE.parent, env=env, capture_output=True)
            self.assertEqual(jobq.get_job(connection, job_id).result, 0)

    def test_unknown_task_is_released_for_other_workers(self):
        ((new,),) = rows("SELECT jobq.enqueue('default', name => 'shop.tasks.of_next_version')")
        known = echo.enqueue(1)
        call_command("jobq_worker", "--queue=default=1", "--max-jobs=2", verbosity=0)
        self.assertIn(jobq.get_job(connection, new).state, ("ready", "delayed"))
        self.assertEqual(reloaded(known).status, "SUCCESSFUL")

    def test_command_sends_task_finished_after_recording_the_outcome(self):
        self.assertRegex(self.run_two_tasks("--queue=default=1"), r"state=FAILED\n  Traceback")

    def test_command_sends_task_finished_for_tasks_in_child_processes(self):
        self.run_two_tasks("--processes=1")

    def run_two_tasks(self, option):
        with tempfile.NamedTemporaryFile("r") as note:
            failed, noted = misbehave.enqueue("sql"), note_finish.enqueue(note.name)
            output = run_command("--max-jobs=2", "--name=w", option)
            self.assertEqual(note.read(), "SUCCESSFUL")
        self.assertEqual((reloaded(failed).status, failed.worker_ids), ("FAILED", ["w"]))
        self.assertIn(f"Task id={noted.id} path=shop.tasks.note_finish state=SUCCESSFUL", output)
        return output


class Admin(TestCase):
    def test_admin_pages_require_the_view_permission(self):
        self.client.force_login(User.objects.create(username="staff", is_staff=True))
        for page in ("", f"{echo.enqueue(1).id}/"):
            self.assertEqual(self.client.get(f"/admin/jobq/job/{page}").status_code, 403)

    def test_admin_pages_show_jobs_and_are_read_only(self):
        self.client.force_login(User.objects.create_superuser("root"))
        dead = misbehave.enqueue("sql")
        run_tasks()
        last = [echo.enqueue("<b>") for _ in range(51)][-1]
        self.assertContains(self.client.get("/admin/"), "/admin/jobq/job/")
        first = self.client.get("/admin/jobq/job/?queue=default")
        link = re.search(r'href="([^"]+)">Next page', first.text)[1].replace("&amp;", "&")
        second = self.client.get(f"/admin/jobq/job/{link}")
        self.assertEqual([len(page.context["jobs"]) for page in (first, second)], [50, 1])
        self.assertContains(self.client.get(f"/admin/jobq/job/{last.id}/"), "&lt;b&gt;")
        self.assertContains(self.client.get("/admin/jobq/job/?queue=default&state=dead"), "by zero")
        self.assertContains(self.client.get(f"/admin/jobq/job/{dead.id}/"), "Traceback")
        for page in ("add/", f"{dead.id}/delete/", "?state=x", "?queue=x", "?start_after=x", "0/"):
            self.assertIn(self.client.get(f"/admin/jobq/job/{page}").status_code, (400, 404))

    def test_admin_pages_show_commands_after_the_applications_queues(self):
        self.client.force_login(User.objects.create_superuser("root"))
        with connection.cursor() as cursor:
            cursor.execute("SELECT jobq.create_queue('web'), jobq.enqueue_sql('ANALYZE zelda')")
            job = cursor.fetchone()[1]
        queues = self.client.get("/admin/jobq/job/").context["queues"]
        self.assertRegex(queues[-1]["queue"], "^sql@")
        self.assertContains(self.client.get(f"/admin/jobq/job/{job}/"), "ANALYZE zelda")

    def test_admin_pages_show_only_jobs_the_database_role_can_read(self):
        self.client.force_login(User.objects.create_superuser("root"))
        job = f"/admin/jobq/job/{echo.enqueue('ada').id}/"
        grant = "RESET ROLE; SELECT jobq.grant_queue('default', 'support', '{%s}');"
        with connection.cursor() as cursor:
            cursor.execute("GRANT SELECT ON auth_user, django_session TO support")
            cursor.execute(grant % "enqueue" + "SET LOCAL ROLE support")
            self.assertContains(self.client.get("/admin/jobq/job/"), "the read privilege")
            self.assertEqual(self.client.get(job).status_code, 404)
            cursor.execute(grant % "read" + "SET LOCAL ROLE support")
            self.assertContains(self.client.get("/admin/jobq/job/"), job)
            self.assertContains(self.client.get(job), "ada")
            cursor.execute("RESET ROLE")


class Setup(SimpleTestCase):
    def test_system_check_reports_an_unknown_option(self):
        with with_options(keep="1 day"):
            self.assertIn("jobq.E003", [message.id for message in checks.run_checks()])

    def test_system_check_reports_invalid_middleware(self):
        for wrong in (["no.module"], ["os.no_name"], ["os.sep"], [note_error], "os.getpid"):
            with self.subTest(wrong), with_options(around_job=wrong, around_enqueue=wrong):
                self.assertEqual([message.id for message in checks.run_checks()], ["jobq.E004"] * 2)

    def test_system_check_requires_a_boolean_for_reuse_threads(self):
        for value, expected in ((True, []), ("False", ["jobq.E005"])):
            with with_options(reuse_threads=value):
                self.assertEqual([message.id for message in checks.run_checks()], expected)

    def test_database_url_accepts_path_objects_in_options(self):
        with mock.patch.dict(connection.settings_dict["OPTIONS"], sslrootcert=pathlib.Path("/ca")):
            self.assertIn("sslrootcert=/ca", database_url("default"))

    def test_manual_examples_match_this_project(self):
        paths = *HERE.parent.rglob("*.py"), *(ROOT / "examples/django").rglob("*.py")
        project = "".join(path.read_text() for path in paths)
        for example in manual("doc/frameworks/django.md", "after=\\f").split("\f")[:-1]:
            for part in example.split("\n\n\n"):
                self.assertTrue(part in project or textwrap.indent(part, "    ") in project, part)
