"""Tests how `jobq_worker --reload` handles code changes and signals while a task is running."""

import itertools
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import time

from django.db import connection
from django.test import TransactionTestCase

from shop.tasks import echo, wait_for_file
from shop.test_tasks import HERE, reloaded

LIMIT = 120
PROGRAM = """if True:
    from django.core.management import execute_from_command_line
    from django.utils.autoreload import file_changed
    file_changed.connect(lambda **_: print("changed", flush=True), weak=False)
    execute_from_command_line()
    """


class Reloading(TransactionTestCase):
    stop_after = 2 * LIMIT

    def setUp(self):
        directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.code, self.go, self.log = (directory / name for name in ("manage.py", "go", "log"))
        self.code.write_text(PROGRAM)
        self.running = wait_for_file.enqueue(str(self.go))
        self.worker = subprocess.Popen(
            [
                sys.executable,
                self.code,
                "jobq_worker",
                "--reload",
                f"--stop-after={self.stop_after}",
            ],
            env={
                **os.environ,
                "SHOP_DATABASE": connection.settings_dict["NAME"],
                "PYTHONPATH": os.pathsep.join([str(HERE.parent), *sys.path]),
            },
            stdout=self.enterContext(self.log.open("w")),
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        self.addCleanup(self.worker.wait)
        self.addCleanup(self.worker.kill)
        self.until(lambda: "state=RUNNING" in self.log.read_text())

    def until(self, condition, meanwhile=lambda: None):
        end = time.monotonic() + LIMIT
        while not condition():
            self.assertLess(time.monotonic(), end, self.log.read_text())
            meanwhile()
            time.sleep(0.05)

    def change_code(self):
        """Touches the file repeatedly, since the reloader misses changes before its first scan."""
        times = itertools.count(int(time.time()))
        self.until(
            lambda: "changed" in self.log.read_text(),
            meanwhile=lambda: os.utime(self.code, (0, next(times))),
        )

    def assert_end(self, status):
        self.assertEqual(self.worker.wait(LIMIT), 0)
        self.assertRaises(ProcessLookupError, os.killpg, self.worker.pid, 0)
        self.assertEqual(reloaded(self.running).status, status)


class ReloadWithoutGrace(Reloading):
    stop_after = 0

    def test_a_task_that_a_code_change_cuts_short_is_released(self):
        self.change_code()
        self.until(lambda: self.log.read_text().count("started on queues") == 2)
        self.assertIn(reloaded(self.running).status, ("READY", "RUNNING"))


class Reload(Reloading):
    def test_code_change_restarts_the_worker_after_the_task_finishes(self):
        self.change_code()
        self.go.touch()
        self.until(lambda: self.log.read_text().count("started on queues") == 2)
        later = echo.enqueue(1)
        self.until(lambda: reloaded(later).status == "SUCCESSFUL")
        os.killpg(self.worker.pid, signal.SIGINT)
        self.assert_end("SUCCESSFUL")
        self.assertEqual(self.running.attempts, 1)

    def test_syntax_error_delays_the_restart_until_fixed(self):
        self.go.touch()
        self.code.write_text("def (:")
        self.change_code()
        self.until(lambda: "not reloading the worker" in self.log.read_text())
        self.code.write_text(PROGRAM)
        os.utime(self.code, (0, time.time() + 10**6))  # later than any mtime set by change_code()
        self.until(lambda: self.log.read_text().count("started on queues") == 2)

    def test_sigterm_waits_for_the_task_and_cancels_a_pending_reload(self):
        self.change_code()
        self.worker.terminate()
        os.killpg(self.worker.pid, signal.SIGTERM)
        self.go.touch()
        self.assert_end("SUCCESSFUL")

    def test_a_second_ctrl_c_aborts_the_task(self):
        self.until(
            lambda: self.worker.poll() is not None,
            meanwhile=lambda: self.worker.send_signal(signal.SIGINT),
        )
        self.assertEqual(reloaded(self.running).status, "FAILED")
