"""Reads the schedules that backends declare in their `OPTIONS`, and applies them in `migrate`.

A header marks a schedule as declared, and lists the queues of the project that declared it.
Projects can share a database but not a queue, so it is ours if we still have any of them.
"""

import contextlib
import inspect
import json
from annotationlib import Format
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from django.conf import settings
from django.core import checks
from django.core.exceptions import ImproperlyConfigured, SuspiciousOperation
from django.core.management import CommandError
from django.db import DatabaseError, transaction
from django.tasks import task_backends
from django.tasks.exceptions import InvalidTask
from django.utils.json import normalize_json

from .._checks import check_options, check_type
from .._client.schedules import unschedulable
from .._db import drivers
from .._db.json import pack_to_jsonb
from .._db.sql_arguments import non_null_arguments
from ._backend import Backend
from ._task import Task, import_task, job_options

_KEYS = ("task", "cron", "args", "kwargs", "timezone", "missed", "overlap", "jitter", "enabled")
_LIST_SQL = """SELECT name, queue, (headers #> ARRAY['django', 'queues'])::text,
    (state = 'active' OR paused)::text FROM jobq.schedules"""
# Unlike pause_schedule(), declaring the schedule again undoes this, and leaves a real pause alone.
_DISABLE_SQL = """SELECT jobq.schedule(name, cron, queue, payload, timezone, missed, overlap,
        jitter, false, 'replace', job_name, priority, expires_in, max_attempts, timeout, cost,
        headers, group_key)
    FROM jobq.schedules WHERE name = {}"""


class Schedule(NamedTuple):
    """A valid declaration."""

    backend: Backend
    task: Task
    payload: str
    options: dict[str, Any]


def _load(backend: Backend) -> dict[str, Schedule]:
    """Returns a backend's schedules by name, or raises `ImproperlyConfigured`."""
    if not isinstance(backend.schedules, Mapping):
        raise ImproperlyConfigured(
            f"schedules in TASKS[{backend.alias!r}] must be a dict, such as"
            " {'nightly': {'task': 'shop.tasks.clean_up', 'cron': '0 3 * * *'}}."
        )
    schedules = {}
    for name, entry in backend.schedules.items():
        try:
            schedules[name] = _parse(backend, name, entry)
        except (ImportError, InvalidTask, SuspiciousOperation, TypeError, ValueError) as error:
            raise ImproperlyConfigured(
                f"The schedule {name!r} in TASKS[{backend.alias!r}] is invalid: {error}"
            ) from error
    return schedules


def _parse(backend: Backend, name: str, entry: Any) -> Schedule:
    check_type("its name", name, str, "a str")
    check_type("it", entry, Mapping, "a dict")
    check_options("schedules", entry, _KEYS)
    options = {"timezone": settings.TIME_ZONE, **entry}
    path, args, kwargs = (
        options.pop("task", None),
        options.pop("args", []),
        options.pop("kwargs", {}),
    )
    check_type("task", path, str, "a dotted path such as 'shop.tasks.clean_up'")
    check_type("cron", options.get("cron"), str, "a cron expression such as '0 3 * * *'")
    check_type("args", args, list | tuple, "a list")
    check_type("kwargs", kwargs, Mapping, "a dict")
    task = import_task(path).using(backend=backend.alias)
    if getattr(task, "unique_key", None) is not None:
        raise unschedulable(task.module_path, "unique_key")
    # A decorator may supply arguments, so go by the outermost function.
    signature = inspect.signature(task.func, follow_wrapped=False, annotation_format=Format.STRING)
    signature.bind(*([None] if task.takes_context else []), *args, **kwargs)
    options |= {"name": name, "job_name": task.module_path, **job_options(task, args, kwargs)}
    non_null_arguments(options)  # checks their types
    payload = pack_to_jsonb(normalize_json({"args": args, "kwargs": kwargs}), "payload")
    return Schedule(backend, task, payload, options)


def check(**kwargs: Any) -> Iterator[checks.CheckMessage]:
    """Reports invalid declarations to Django's system check framework."""
    for backend in task_backends.all():
        try:
            if isinstance(backend, Backend):
                _load(backend)
        except ImproperlyConfigured as error:
            yield checks.Error(str(error), id="jobq.E006")


def apply(connection: Any, backends: list[Backend]) -> None:
    """Saves the backends' schedules, and disables those that they no longer declare.

    It never deletes one, because an old version's `migrate` would bring it back without its pause.
    Raises `CommandError`, and then changes nothing.
    """
    declared: dict[str, Schedule] = {}
    for backend in backends:
        try:
            schedules = _load(backend)
        except ImproperlyConfigured as error:
            raise CommandError(error) from error
        if repeated := declared.keys() & schedules.keys():
            raise CommandError(f"Two backends declare a schedule named {min(repeated)!r}.")
        declared |= schedules
    queues = {queue for backend in backends for queue in backend.queues or ["*"]}
    with transaction.atomic(connection.alias):
        for name, queue, declarer, may_run in drivers.fetch_sync(connection, _LIST_SQL, ()):
            is_ours = declarer is not None and not queues.isdisjoint(json.loads(declarer))
            if name in declared and not is_ours and queues.isdisjoint([queue, "*"]):
                raise CommandError(
                    f"A schedule named {name!r} already exists in queue {queue!r}, which is not in"
                    " QUEUES. Choose another name, or delete that schedule with jobq.unschedule()."
                )
            if name not in declared and is_ours and may_run == "true":
                with _explain_errors("disable", name):
                    drivers.fetch_sync(connection, _DISABLE_SQL, [name])
        for name, (backend, task, payload, options) in sorted(declared.items()):
            headers = {"django": {"queues": sorted(queues | {task.queue_name})}}
            with _explain_errors("save", name):
                backend.send("schedule", task, payload, headers, options)


@contextlib.contextmanager
def _explain_errors(action: str, name: str) -> Iterator[None]:
    try:
        yield
    except DatabaseError as error:
        raise CommandError(f"Cannot {action} the schedule {name!r}: {error}") from error
