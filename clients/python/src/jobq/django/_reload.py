"""Implements `jobq_worker --reload`.

Django's `run_with_reloader` adds a parent process that kills its child on SIGTERM or Ctrl-C. To
keep graceful shutdowns, we use only Django's file watcher and stay in a single process.
"""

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
    """Whether any changed file has a syntax error that would prevent a restart.

    This is a `file_changed` receiver. Returning True stops Django from reloading.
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
    """A worker that shuts down gracefully and re-executes itself when the code changes."""

    _code_changed = False
    _exit_requested = False

    def stop(self, grace: float | None = None) -> None:
        self._exit_requested = True
        super().stop(grace)

    def _is_reloading(self) -> bool:
        return self._code_changed and not self._exit_requested

    def run(self) -> None:
        command = autoreload.get_child_arguments()
        threading.Thread(target=self._watch_code, name="jobq reloader", daemon=True).start()
        try:
            super().run()
        finally:  # restart even if a task is stuck
            sys.stdout.flush()
            if self._is_reloading():
                os.execv(command[0], command)

    def _watch_code(self) -> None:
        reloader = autoreload.get_reloader()
        # Watch whole apps. By default, Django only watches imported modules, but tasks are imported
        # on first use, possibly in a child process.
        for app in apps.get_app_configs():
            if not autoreload.is_django_path(app.path):
                reloader.watch_dir(app.path, "**/*.py")
        autoreload.file_changed.connect(functools.partial(_has_syntax_errors, set()), weak=False)
        try:
            reloader.run(threading.main_thread())
        except SystemExit:  # Django's reloader exits when it detects a change
            self._code_changed = True
            super().stop()
