"""`manage.py jobq_worker` runs the tasks of a backend."""

from __future__ import annotations

import argparse
import logging
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError
from django.db import connections
from django.utils import autoreload

from jobq.__main__ import add_worker_arguments, worker_options
from jobq._worker import CONCURRENCY, Worker
from jobq.django._backend import Backend
from jobq.django._handler import handler_of, url_of
from jobq.django._interface import signals, task_backends


def _backend(alias: str) -> str:
    try:
        backend = task_backends[alias]
    except ImproperlyConfigured as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    if not isinstance(backend, Backend):
        raise argparse.ArgumentTypeError(f"the backend {alias!r} is not jobq.django.Backend")
    return alias


def _queues(backend: Backend, given: dict[str, int], without: list[str]) -> dict[str, int]:
    """The names for the worker. If QUEUES has names, a pattern stands for those that it matches."""
    queues: dict[str, int] = {}
    for name, jobs in given.items():
        if name.endswith("*") and backend.queues:
            matches = (one for one in sorted(backend.queues) if one.startswith(name[:-1]))
            queues = {**dict.fromkeys(matches, jobs), **queues}
        elif name.endswith("*") and without:
            raise CommandError("--exclude needs the names of the queues in the setting QUEUES")
        elif backend.queues and name not in backend.queues:
            raise CommandError(f"the queue {name!r} is not in QUEUES of {backend.alias!r}")
        else:
            queues[name] = jobs
    queues = {name: jobs for name, jobs in queues.items() if name not in without}
    if not queues:
        raise CommandError("no queue is left to work on")
    return queues


class Command(BaseCommand):
    help = "Runs tasks. By default it takes them from all queues of the backend."

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        add_worker_arguments(parser)
        add = parser.add_argument
        add("--backend", type=_backend, default="default", help="an alias of the setting TASKS")
        add("--exclude", action="append", metavar="NAME", help="do not work on this queue")
        add("--reload", action="store_true", help="start again when code changes, for development")

    def handle(self, *args: Any, **parsed: Any) -> None:
        backend = task_backends[parsed["backend"]]
        if not isinstance(backend, Backend):
            raise CommandError(f"the backend {backend.alias!r} is not jobq.django.Backend")
        options = worker_options(parsed)
        given = options["queues"] or {"*": options.get("processes", CONCURRENCY)}
        options["queues"] = _queues(backend, given, parsed["exclude"] or [])
        self._show_logs(parsed["verbosity"])

        def work() -> None:
            handler = handler_of(backend, release_unknown=not options.get("until_empty"))
            Worker(lambda: url_of(backend.database), jobs=[handler], **options).run()

        for connection in connections.all(initialized_only=True):
            if not connection.in_atomic_block:
                connection.close()  # the checks may have opened it, and tasks have their own
        if parsed["reload"]:
            autoreload.run_with_reloader(work)
        else:
            work()

    def _show_logs(self, verbosity: int) -> None:
        """Django's own configuration shows nothing of these loggers in production."""
        if settings.LOGGING:
            return
        level = (logging.CRITICAL, logging.INFO, logging.DEBUG)[min(verbosity, 2)]
        for logger in (logging.getLogger("jobq"), signals.logger):
            logger.setLevel(level)
            logger.handlers = [logging.StreamHandler(self.stdout)]
            logger.propagate = logger.name != "jobq" and not settings.DEBUG  # to mail_admins
