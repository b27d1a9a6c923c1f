"""`manage.py jobq_worker` runs the tasks of a backend."""

from __future__ import annotations

import argparse
import contextlib
import functools
import logging
import sys
from typing import Any

import django
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError
from django.db import connections

from jobq.__main__ import add_worker_arguments, run_command, worker_options
from jobq._producer.definition import Definition
from jobq._producer.pools import Pool
from jobq._worker.worker import Worker
from jobq.django._backend import Backend
from jobq.django._handler import handler_of, url_of
from jobq.django._interface import signals, task_backends
from jobq.django._reload import ReloadingWorker

_NO_POOL = (
    "every task that queries the database opens a new connection, regardless of CONN_MAX_AGE."
    " For higher throughput, enable Django's connection pool: install psycopg[pool], and in"
    " DATABASES[%r], remove CONN_MAX_AGE and add 'CONN_HEALTH_CHECKS': True,"
    " 'OPTIONS': {'pool': {'min_size': 1, 'max_size': 10}}"
)


def _backend(alias: str) -> str:
    try:
        backend = task_backends[alias]
    except ImproperlyConfigured as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    if not isinstance(backend, Backend):
        raise argparse.ArgumentTypeError(f"the backend {alias!r} is not jobq.django.Backend")
    return alias


def _queues(
    backend: Backend, given: dict[str, int | None], without: list[str]
) -> dict[str, int | None]:
    """The names for the worker. If QUEUES has names, a pattern stands for those that it matches."""
    queues: dict[str, int | None] = {}
    for name, jobs in given.items():
        if name.endswith("*") and backend.queues:
            matches = (one for one in sorted(backend.queues) if one.startswith(name[:-1]))
            queues = {**dict.fromkeys(matches, jobs), **queues}
        elif name.endswith("*") and without:
            raise CommandError(
                "to use --exclude with a wildcard, list the queue names in the backend's QUEUES"
                " setting"
            )
        elif backend.queues and name not in backend.queues:
            raise CommandError(
                f"queue {name!r} is not in the QUEUES setting of backend {backend.alias!r}"
            )
        else:
            queues[name] = jobs
    queues = {name: jobs for name, jobs in queues.items() if name not in without}
    if not queues:
        raise CommandError("all queues are excluded: check --queue and --exclude")
    return queues


def _show_logs(verbosity: int, stream: Any) -> None:
    """Django's own configuration shows nothing of these loggers in production."""
    if settings.LOGGING:
        return
    level = (logging.CRITICAL, logging.INFO, logging.DEBUG)[min(verbosity, 2)]
    for logger in (logging.getLogger("jobq"), signals.logger):
        logger.setLevel(level)
        logger.handlers = [logging.StreamHandler(stream)]
        logger.propagate = logger.name != "jobq" and not settings.DEBUG  # to mail_admins


def _prepare_child(names: dict[str, str], verbosity: int) -> None:
    """`names` are those of the worker's databases, which a test has changed."""
    for alias, name in names.items():
        settings.DATABASES[alias]["NAME"] = name
    django.setup()
    _show_logs(verbosity, sys.stdout)


def _handler_of_child(alias: str, release_unknown: bool) -> Definition[Any]:
    return handler_of(task_backends[alias], release_unknown)


def _with_pools() -> list[Any]:
    """The connections that have the option "pool"."""
    return [db for db in connections.all() if db.vendor == "postgresql" and db.pool is not None]


def _smallest_pool() -> Pool | None:
    """A task can use any database."""
    pools = (
        Pool(db.alias, db.pool.max_size, f"the pool's max_size in DATABASES[{db.alias!r}]")
        for db in _with_pools()
    )
    return min(pools, key=lambda pool: pool.size, default=None)


class Command(BaseCommand):
    help = (
        "Runs a task worker, by default for all of the backend's queues. "
        "Example: manage.py jobq_worker --queue email=20"
    )

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        add_worker_arguments(parser)
        add = parser.add_argument
        add("--backend", type=_backend, default="default", help="TASKS alias (default: 'default')")
        add("--exclude", action="append", metavar="NAME", help="skip this queue; repeatable")
        add("--reload", action="store_true", help="restart when code changes, for development")

    def handle(self, *args: Any, **parsed: Any) -> None:
        backend = task_backends[parsed["backend"]]
        if not isinstance(backend, Backend):
            raise CommandError(f"the backend {backend.alias!r} is not jobq.django.Backend")
        options = worker_options(parsed)
        given = options["queues"] or {"*": None}
        options["queues"] = _queues(backend, given, parsed["exclude"] or [])
        _show_logs(parsed["verbosity"], self.stdout)
        names = {alias: connections[alias].settings_dict["NAME"] for alias in connections}
        prepare_child = functools.partial(_prepare_child, names, parsed["verbosity"])
        release_unknown = not options.get("until_empty")
        for connection in connections.all(initialized_only=True):
            if not connection.in_atomic_block:
                connection.close()  # the checks may have opened it, and tasks have their own
        with contextlib.ExitStack() as at_end:
            for db in _with_pools():
                if db.pool.closed:  # else the caller of the command uses it, too
                    at_end.callback(db.close_pool)
            handler = handler_of(backend, release_unknown)
            handler.pool = _smallest_pool()
            if connections[backend.database] not in _with_pools():
                logging.getLogger("jobq").warning(_NO_POOL, backend.database)
            handler.origin = functools.partial(_handler_of_child, backend.alias, release_unknown)
            kind = ReloadingWorker if parsed["reload"] else Worker
            worker = kind(lambda: url_of(backend.database), jobs=[handler], **options)
            run_command(worker, before_imports=prepare_child)
