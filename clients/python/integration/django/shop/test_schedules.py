"""Schedules that are declared in the backend's OPTIONS."""

import datetime
from unittest import mock

import jobq
from django.conf import settings
from django.core import checks
from django.core.management import CommandError, call_command
from django.db import connection
from django.test import TestCase, override_settings
from jobq.django import apps
from jobq.django.testing import run_tasks

from shop.tasks import empty_trash, signals
from shop.tests import rows

TRASH = {"task": "shop.tasks.empty_trash", "cron": "0 1 * * *", "kwargs": {"days": 365}}


def declare(schedules, **backend):
    backend = settings.TASKS["default"] | backend
    backend["OPTIONS"] = backend["OPTIONS"] | {"schedules": schedules}
    return override_settings(TASKS={"default": backend})


def migrate(schedules, **backend):
    as_in_production = mock.patch.object(apps, "_is_test_database", return_value=False)
    with declare(schedules, **backend), as_in_production:
        call_command("migrate", "jobq", verbosity=0)


def states():
    return dict(rows("SELECT name, state FROM jobq.schedules"))


class Schedules(TestCase):
    def setUp(self):
        jobq.unschedule(connection, "tick")  # from the project's migration

    def test_a_run_is_a_task_like_any_other(self):
        migrate({"trash": TRASH})
        (schedule,) = jobq.list_schedules(connection)
        self.assertEqual(
            (schedule.queue, schedule.timezone, schedule.group_key, schedule.expires_in),
            ("billing", settings.TIME_ZONE, "365", datetime.timedelta(hours=1)),
        )
        self.assertIn("language", schedule.headers)
        finished = mock.Mock()
        signals.task_finished.connect(finished, weak=False)
        self.addCleanup(signals.task_finished.disconnect, finished)
        ((job_id,),) = rows("SELECT jobq.run_schedule('trash')::text")
        run_tasks()
        for result in empty_trash.get_result(job_id), finished.call_args.kwargs["task_result"]:
            self.assertEqual((result.kwargs, result.return_value), ({"days": 365}, 365))
            self.assertEqual(result.task.priority, 7)

    def test_a_removed_schedule_is_disabled_and_keeps_its_pause(self):
        rows("SELECT jobq.schedule('by hand', '@daily', 'default')")
        both = {"kept": TRASH, "paused": TRASH}
        migrate(both)
        rows("SELECT jobq.pause_schedule('paused')")
        everything = "SELECT cron, payload, headers, priority, group_key FROM jobq.schedules"
        before = rows(everything)
        migrate({})
        self.assertEqual(states(), {"by hand": "active", "kept": "disabled", "paused": "disabled"})
        self.assertEqual(rows(everything), before)
        migrate(both)
        self.assertEqual(states(), {"by hand": "active", "kept": "active", "paused": "disabled"})

    def test_another_projects_schedules_are_left_alone(self):
        migrate({"trash": TRASH}, QUEUES=["billing"])
        migrate({}, QUEUES=["default"])
        migrate({}, QUEUES=[])
        self.assertEqual(states(), {"trash": "active"})
        with self.assertRaisesMessage(CommandError, "already exists in queue 'billing'"):
            migrate({"trash": {"task": "shop.tasks.hang", "cron": "@daily"}}, QUEUES=["default"])

    def test_a_schedule_can_be_removed_along_with_its_queue(self):
        migrate({"trash": TRASH})
        migrate({}, QUEUES=["default"])
        self.assertEqual(states(), {"trash": "disabled"})

    def test_a_test_database_gets_none(self):
        with declare({"trash": TRASH}):
            call_command("migrate", "jobq", verbosity=0)
        self.assertEqual(states(), {})

    def test_a_refused_schedule_fails_migrate_and_changes_nothing(self):
        migrate({"old": TRASH})
        for wrong, message in ({"cron": "0 25 * * *"}, "cron"), ({"timezone": "Mars"}, "zone"):
            with self.assertRaisesRegex(CommandError, f"save the schedule 'z': .*{message}"):
                migrate({"a": TRASH, "z": TRASH | wrong})
        self.assertEqual(states(), {"old": "active"})

    def test_migrate_needs_a_privilege_only_for_schedules(self):
        connection.cursor().execute("GRANT USAGE ON SCHEMA jobq TO support; SET LOCAL ROLE support")
        with mock.patch.object(apps, "_is_test_database", return_value=False):
            apps._after_migrate("default", plan=[])
            with declare({"trash": TRASH}), self.assertRaisesRegex(CommandError, "'trash': perm"):
                apps._after_migrate("default", plan=[])

    def test_check_reports_a_wrong_declaration(self):
        for wrong, message in (
            ({"task": "shop.tasks.missing"}, "missing"),
            ({"task": "shop.tasks.write_status"}, "is not a task"),
            ({"task": "shop.tasks.misbehave", "kwargs": {"kind": 1}}, "unique_key"),
            ({"task": empty_trash}, "dotted path"),
            ({"schedule": 30}, 'unknown option "schedule"'),
            ({"cron": 30}, "cron expression"),
            ({"kwargs": {"dayz": 1}}, "unexpected keyword argument 'dayz'"),
            ({"args": "a"}, "args must be a list"),
            ({"kwargs": {"days": datetime.date.today()}}, "date"),
            ({"enabled": "no"}, "True or False"),
        ):
            with declare({"trash": TRASH | wrong}):
                (error,) = (one for one in checks.run_checks() if one.id == "jobq.E006")
            self.assertRegex(error.msg, f"'trash'.*{message}")
