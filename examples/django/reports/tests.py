"""Run with `python manage.py test reports`, on a server that has `jobq.test = on`."""

from datetime import timedelta
from unittest import mock

import jobq
from django.core import mail
from django.db import connection
from django.test import TestCase
from django.utils import timezone
from jobq.django.testing import run_tasks

from reports import tasks
from reports.models import Report


@mock.patch.object(tasks, "fetch_sales", lambda region, month: month)
class Reports(TestCase):
    def test_the_page_follows_a_report_to_its_total(self):
        page = self.client.post("/").url
        self.assertContains(self.client.get(page), '<progress value="0.00">', 3)
        run_tasks()
        self.assertContains(self.client.get(page), '<progress value="1.00">', 3)
        self.assertContains(self.client.get(page), "We sold 234.")
        self.assertEqual([message.body for message in mail.outbox], ["We sold 234."])

    def test_the_mail_is_retried_after_its_backoff(self):
        tasks.start_report(["Asia"], "ada@example.org")
        with mock.patch.object(tasks, "send_mail", side_effect=[OSError, OSError, 1]) as send:
            for ahead, calls in ("19 s", 1), ("2 s", 2), ("35 s", 2), ("10 s", 3):
                run_tasks(ahead)
                self.assertEqual(send.call_count, calls)

    def test_old_reports_are_deleted(self):
        old, new = Report.objects.create(), Report.objects.create()
        Report.objects.filter(pk=old.pk).update(created_at=timezone.now() - timedelta(days=91))
        self.assertEqual(list(jobq.list_schedules(connection)), [])  # not in a test database
        tasks.delete_old_reports.enqueue(days=90)
        run_tasks()
        self.assertEqual(list(Report.objects.all()), [new])
