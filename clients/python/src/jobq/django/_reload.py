"""The worker of `jobq_worker --reload`.

Django's `run_with_reloader` adds a parent process, which kills its child at SIGTERM or Ctrl-C. So
only the watcher of files is Django's, and one process takes the signals as any worker does.
"""

from __future__ import annotations

import functools
import logging
import os
import sys
import threading
from pathlib import Path
from typing import Any

from django.apps import apps
from django.utils import autoreload

from jobq._worker.worker import Worker


def _has_syntax_errors(changed: set[Path], file_path: Path, **_: Any) -> bool:
    """Whether a changed file has a syntax error, with which the program could not start again.

    Django does not reload if a receiver of `file_changed` returns True.
    """
    changed.add(file_path)
    for path in changed:
        try:
            if path.suffix == ".py" and path.exists():
                compile(path.read_bytes(), path, "exec", dont_inherit=True)
        except SyntaxError as error:
            logging.getLogger("jobq").warning(
                "not reloading the worker because of a syntax error: %s", error
            )
            return True
    return False


class ReloadingWorker(Worker):
    """At a change of the code, it stops in order, and starts its program again in this process."""

    _code_changed = False
    _exit_requested = False

    def stop(self, grace: float | None = None) -> None:
        self._exit_requested = True
        super().stop(grace)

    def run(self) -> None:
        command = autoreload.get_child_arguments()
        threading.Thread(target=self._watch_code, name="jobq reloader", daemon=True).start()
        try:
            super().run()
        finally:  # also if a task is stuck
            sys.stdout.flush()
            if self._code_changed and not self._exit_requested:
                os.execv(command[0], command)

    def _watch_code(self) -> None:
        reloader = autoreload.get_reloader()
        # Django watches what this process has imported, but a task is imported only for its first
        # job, and perhaps in a child process.
        for app in apps.get_app_configs():
            if not autoreload.is_django_path(app.path):
                reloader.watch_dir(app.path, "**/*.py")
        autoreload.file_changed.connect(functools.partial(_has_syntax_errors, set()), weak=False)
        try:
            reloader.run(threading.main_thread())
        except SystemExit:  # this is how Django tells of a change
            self._code_changed = True
            super().stop()
