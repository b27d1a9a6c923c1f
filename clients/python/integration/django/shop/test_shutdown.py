"""Tests what happens to the tasks that are still running when the shutdown grace period ends."""

import os
import subprocess
import sys
import threading

from django.db import connection
from django.test import TransactionTestCase

from shop.tasks import atomic_hang, hang
from shop.test_tasks import HERE, reloaded

LIMIT = 120


class Shutdown(TransactionTestCase):
    def check_cut_short(self, *options):
        plain, atomic = hang.enqueue(), atomic_hang.enqueue()
        worker = subprocess.Popen(
            [sys.executable, HERE.parent / "manage.py", "jobq_worker", "--stop-after=0", *options],
            env={**os.environ, "SHOP_DATABASE": connection.settings_dict["NAME"]},
            stdout=subprocess.PIPE,
            text=True,
        )
        self.enterContext(worker)
        watchdog = threading.Timer(LIMIT, worker.kill)
        watchdog.start()
        self.addCleanup(watchdog.cancel)
        started = (line for line in worker.stdout if "hanging" in line)
        next(started), next(started)
        worker.terminate()
        log = worker.stdout.read()
        self.assertEqual(worker.wait(), 0)
        self.assertEqual((reloaded(plain).status, reloaded(atomic).status), ("FAILED", "READY"))
        (error,) = reloaded(plain).errors
        self.assertEqual(error.exception_class_path, "jobq.django.JobError")
        self.assertIn("--stop-after", error.traceback)
        self.assertEqual(log.count("state=FAILED"), 1, log)  # Django logs task_finished

    def test_in_threads(self):
        self.check_cut_short()

    def test_in_processes(self):
        self.check_cut_short("--processes=2")
