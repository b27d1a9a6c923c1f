"""The worker of `jobq_worker --reload`.

Django's `run_with_reloader` adds a parent process, which kills its child at SIGTERM or Ctrl-C. So
only the watcher of files is Django's, and one process takes the signals as any worker does.
"""

from __future__ import annotations

import os
import sys
import threading

from django.utils import autoreload

from jobq._worker import Worker


class ReloadingWorker(Worker):
    """At a change of the code, it stops in order, and starts its program again in this process."""

    _code_changed = False
    _ends_for_good = False

    def stop(self, grace: float | None = None) -> None:
        self._ends_for_good = True
        super().stop(grace)

    def run(self) -> None:
        command = autoreload.get_child_arguments()
        threading.Thread(target=self._watch_code, name="jobq reloader", daemon=True).start()
        try:
            super().run()
        finally:  # also if a task is stuck
            sys.stdout.flush()
            if self._code_changed and not self._ends_for_good:
                os.execv(command[0], command)

    def _watch_code(self) -> None:
        try:
            autoreload.get_reloader().run(threading.main_thread())
        except SystemExit:  # this is how Django tells of a change
            self._code_changed = True
            super().stop()
