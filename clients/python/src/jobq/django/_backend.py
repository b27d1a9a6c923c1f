"""The backend: enqueues tasks on Django's connection, and reads their results."""

import contextlib
import datetime
import hashlib
import importlib
import json
import re
import warnings
from collections.abc import Iterator
from typing import Any

from django.apps import apps
from django.conf import settings
from django.core import checks
from django.core.exceptions import ImproperlyConfigured, SuspiciousOperation
from django.db import DEFAULT_DB_ALIAS, connections
from django.tasks import TaskResultStatus, signals, task_backends
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
from django.utils import timezone
from django.utils.module_loading import import_string

from .._checks import option_hint
from .._client import guarded_enqueue
from .._client.enqueue import check_derived_key, parse_job_id, send_jobs
from .._client.manage_jobs import JobInfo, get_job
from .._db.json import pack_to_jsonb, unpack
from .._db.queue_settings import QueueOptions
from .._db.value_check import to_jsonb
from .._db.values import Key, to_sql_param
from .._job import middleware as _middleware
from .._job.middleware import NewJob
from .._job.run import DEFAULT_PRIORITY
from ..errors import ResultDropped
from . import _stored
from ._task import (
    KEY_OPTIONS,
    Task,
    TaskResult,
    call_arguments,
    import_task,
    incomplete_keys,
    job_options,
)

QUEUE_DEFAULTS = {"max_attempts": 1}  # Django tasks aren't retried by default
MIDDLEWARE_OPTIONS = ("around_job", "around_enqueue")
MAX_KEY_BYTES = 256


def _unique_key(path: str, key: Key) -> str:
    """Prefixes a key with its task's path, and hashes the result if that makes it too long."""
    text = f"{path}:{to_sql_param('unique_key', key, 'text')}"
    encoded = text.encode()
    return text if len(encoded) <= MAX_KEY_BYTES else hashlib.sha256(encoded).hexdigest()


def _to_datetime(value: datetime.datetime | str | None) -> datetime.datetime | None:
    """Converts a value to a datetime, which is naive if USE_TZ is off."""
    time = datetime.datetime.fromisoformat(value) if isinstance(value, str) else value
    if time is None or settings.USE_TZ or timezone.is_naive(time):
        return time
    return time.astimezone(timezone.get_default_timezone()).replace(tzinfo=None)


def _task_status(job: JobInfo) -> TaskResultStatus:
    if job.ended:
        return TaskResultStatus.SUCCESSFUL if job.state == "completed" else TaskResultStatus.FAILED
    return TaskResultStatus.RUNNING if job.state == "active" else TaskResultStatus.READY


class Backend(BaseTaskBackend):
    """The jobq backend for Django's `TASKS` setting. Its `OPTIONS` are:

    - `database`: an alias in `DATABASES`. Defaults to `"default"`.
    - `holds_task_data`: set it to `True` if your tasks write to that database, to allow
      `atomic=True` on a database other than `"default"`.
    - `reuse_threads`: set it to `True` to reuse the worker's threads and honor `CONN_MAX_AGE`, as a
      WSGI server does. Thread-locals and connection state then outlive a task.
    - `around_job` and `around_enqueue`: lists of dotted paths to middleware.
    - `schedules`: a dict of periodic tasks by name, which `migrate` applies. Each is a dict with
      `task` (a dotted path) and `cron`, and optionally `args`, `kwargs`, `timezone` (by default
      `TIME_ZONE`), `missed`, `overlap`, `jitter` and `enabled`.
    - Any setting of `jobq.create_queue`. New queues default to `max_attempts=1`.
    """

    task_class = Task
    supports_async_task = True
    supports_defer = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        self.queue_options = dict(self.options)
        self.database: str = self.queue_options.pop("database", DEFAULT_DB_ALIAS)
        holds_task_data = self.queue_options.pop("holds_task_data", False)
        self.task_database = self.database if holds_task_data is True else DEFAULT_DB_ALIAS
        self.reuse_threads = self.queue_options.pop("reuse_threads", False)
        self.schedules = self.queue_options.pop("schedules", {})
        self._middleware = {
            option: self.queue_options.pop(option, []) for option in MIDDLEWARE_OPTIONS
        }
        self.new_queue_options: Any = {**QUEUE_DEFAULTS, **self.queue_options}

    def middleware(self, option: str) -> list[Any]:
        """Internal: imports an option's middleware, or raises `ImproperlyConfigured`.

        The import is deferred because those modules may define tasks, which need the backend.
        """
        name, paths = f"{option} in TASKS[{self.alias!r}]", self._middleware[option]
        if not isinstance(paths, list | tuple) or not all(isinstance(item, str) for item in paths):
            raise ImproperlyConfigured(f"{name} must be a list of dotted paths.")
        functions = []
        for path in paths:
            try:
                functions.append(import_string(path))
                _middleware.check_middleware(functions[-1])
            except (ImportError, TypeError) as error:
                raise ImproperlyConfigured(f"{name} cannot use {path!r}: {error}") from error
        return functions

    def validate_task(self, task: Task) -> None:
        """Raises `InvalidTask` if Django rejects the task, or this backend cannot run it."""
        super().validate_task(task)
        if getattr(task, "atomic", False) and self.task_database != self.database:
            raise InvalidTask(
                f"{task.module_path} has atomic=True, which only protects writes to database"
                f" {self.database!r}, where its jobs are stored. Remove atomic=True and make the"
                " task idempotent. If your tasks' data is in that database too, add"
                f" 'holds_task_data': True to the OPTIONS of TASKS[{self.alias!r}]."
            )

    def enqueue(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        """Enqueues the task in the current database transaction, and returns its `TaskResult`."""
        self.validate_task(task)
        self._warn_about_other_transaction(task)
        now = timezone.now()
        # Create the result first, because it normalizes the arguments, which is slow to repeat.
        result = TaskResult(
            task=task,
            id="",
            status=TaskResultStatus.READY,
            enqueued_at=now,
            started_at=None,
            finished_at=None,
            last_attempted_at=None,
            args=args,
            kwargs=kwargs,
            backend=self.alias,
            errors=[],
            worker_ids=[],
        )
        payload = pack_to_jsonb({"args": result.args, "kwargs": result.kwargs}, "payload")
        # Keep these times in the headers, because a job's run_at is cleared when it starts.
        times = {"enqueued_at": now, "run_after": task.run_after}
        headers = {"django": {name: at.isoformat() for name, at in times.items() if at}}
        options = job_options(task, args, kwargs)
        options |= {"name": task.module_path, "run_at": task.run_after}
        if getattr(task, "after", None):
            options |= {"after": task.after, "after_dead": task.after_dead}
        if unique_key := getattr(task, "unique_key", None):
            options["unique_key"] = unique_key(*args, **kwargs)
        if options.get("unique_key") is not None:
            options["unique_key"] = _unique_key(task.module_path, options["unique_key"])
            options |= {name: getattr(task, name) for name in KEY_OPTIONS}
            check_derived_key(task.module_path, options)
        job_id = self.send("enqueue", task, payload, headers, options)
        object.__setattr__(result, "id", str(job_id))
        # With a unique key, the ID may be an existing job's. An outbox returns a negative number.
        if options.get("unique_key") is not None and job_id > 0:
            # A reserved key can outlive its job's place in the history.
            with contextlib.suppress(TaskResultDoesNotExist):
                result = self.get_result(result.id)
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    def send(
        self, function: str, task: Task, payload: str, headers: Any, options: dict[str, Any]
    ) -> Any:
        """Internal: calls `enqueue` or `schedule` inside any middleware. Returns a new job's ID."""
        queue, defaults = task.queue_name, self.new_queue_options
        scheduled = function == "schedule"
        read = len if scheduled else parse_job_id

        def send(text: str, headers: Any) -> int:
            plan = send_jobs(function, queue, defaults, [text], [headers], options, read)
            return guarded_enqueue.run_plan(connections[self.database], plan)

        if self._middleware["around_enqueue"] == []:
            return send(payload, headers)
        chain = _middleware.build_chain(self.middleware("around_enqueue"))
        job = NewJob(task.module_path, queue, json.loads(payload), headers, scheduled)
        with _middleware.run_enqueue_middleware(chain, [job]):
            return send(to_jsonb(job.payload, "payload"), job.headers)

    def _warn_about_other_transaction(self, task: Task) -> None:
        """Warns if the open transaction is on another database, and so won't cover the task."""
        opened = (db for db in connections.all(initialized_only=True) if db.connection is not None)
        other = next((db.alias for db in opened if not db.get_autocommit()), None)
        if other is not None and connections[self.database].get_autocommit():
            warnings.warn(
                f"{task.module_path} is enqueued immediately in database {self.database!r},"
                f" outside the open transaction on {other!r}. Enqueue it in"
                f" transaction.on_commit(..., using={other!r}), or use a backend whose 'database'"
                f" option is {other!r}.",
                RuntimeWarning,
                stacklevel=4,  # the caller of Task.enqueue
            )

    def get_result(self, result_id: str) -> TaskResult:
        """Returns a task's current `TaskResult`.

        Args:
            result_id: The job ID as a string.

        Raises:
            TaskResultDoesNotExist: If the job does not exist, or its task cannot be imported.
        """
        is_id = re.fullmatch(r"[1-9][0-9]{0,18}", str(result_id)) and int(result_id) < 2**63
        job = get_job(connections[self.database], int(result_id)) if is_id else None
        try:
            if job is not None:
                return self.to_task_result(job, job.payload)
        except (ImportError, SuspiciousOperation, InvalidTask) as error:
            raise TaskResultDoesNotExist(result_id) from error
        raise TaskResultDoesNotExist(result_id)

    def to_task_result(self, job: JobInfo, payload: Any) -> TaskResult:
        """Internal: converts a job to a `TaskResult`. Raises the same errors as `import_task`."""
        args, kwargs = call_arguments(payload) or ([], {})
        times = (job.headers or {}).get("django", {})
        priority = DEFAULT_PRIORITY - (DEFAULT_PRIORITY if job.priority is None else job.priority)
        attempts = [(failure.worker, failure.started_at) for failure in job.failures]
        if job.state in ("active", "completed"):
            attempts.append((job.worker, job.started_at))
        errors = [failure.error or "" for failure in job.failures]
        if job.state in ("cancelled", "expired"):
            errors.append(f"the job is {job.state}")
        task = import_task(job.name)
        options = {
            "priority": max(-100, min(priority, 100)),
            "queue_name": job.queue,
            "run_after": _to_datetime(times.get("run_after")),
            "backend": self.alias,
        }
        # Avoid task.using() if possible. It needs a backend to validate the copy, and since each
        # task has its own context, Django would instantiate a new backend every time.
        if any(getattr(task, name) != value for name, value in options.items()):
            task = task.using(**options)
        result = TaskResult(
            task=task,
            id=str(job.id),
            status=_task_status(job),
            enqueued_at=_to_datetime(times.get("enqueued_at", job.enqueued_at)),
            started_at=_to_datetime(attempts[0][1]) if attempts else None,
            finished_at=_to_datetime(job.finished_at),
            last_attempted_at=_to_datetime(attempts[-1][1]) if attempts else None,
            args=args,
            kwargs=kwargs,
            backend=self.alias,
            errors=[_stored.task_error(text) for text in errors],
            worker_ids=[worker or "" for worker, _ in attempts],
        )
        # Django has no public way to set the return value. Its built-in backends also do this.
        dropped = job.result_dropped
        value = unpack(job.result) if dropped is None else ResultDropped(job.id, dropped)
        object.__setattr__(result, "_return_value", value)
        return result

    def check(self, **kwargs: Any) -> Iterator[checks.CheckMessage]:
        """Reports configuration problems to Django's system check framework."""
        yield from super().check(**kwargs)
        name = f"TASKS[{self.alias!r}]"
        if not apps.is_installed("jobq.django"):
            hint = "Add 'jobq.django' to INSTALLED_APPS."
            yield checks.Error(f"{name} requires the jobq.django app.", hint=hint, id="jobq.E001")
        if self.database not in connections or connections[self.database].vendor != "postgresql":
            message = f"{name} requires DATABASES[{self.database!r}] to be a PostgreSQL database."
            yield checks.Error(message, id="jobq.E002")
        known = QueueOptions.__annotations__.keys() - {"on_conflict"}
        backend_options = ["database", "holds_task_data", "reuse_threads", "schedules"]
        backend_options += MIDDLEWARE_OPTIONS
        for option in self.queue_options.keys() - known:
            hint = option_hint(option, [*backend_options, *sorted(known)])
            yield checks.Error(
                f"{name} has an unknown option {option!r}.", hint=hint, id="jobq.E003"
            )
        for option in MIDDLEWARE_OPTIONS:
            try:
                self.middleware(option)
            except ImproperlyConfigured as error:
                yield checks.Error(str(error), id="jobq.E004")
        if not isinstance(self.reuse_threads, bool):
            yield checks.Error(f"reuse_threads in {name} must be True or False.", id="jobq.E005")
        if urls := getattr(settings, "ROOT_URLCONF", None):
            importlib.import_module(urls)  # defines the views' tasks, if no other check has yet
        for path in [path for path, alias in incomplete_keys.items() if alias == self.alias]:
            yield checks.Warning(
                f"{path} has a unique_key, but neither on_conflict nor unique_for, so enqueueing it"
                " with a key fails.",
                hint="Set on_conflict to 'keep' to drop a duplicate, or to 'replace' to make sure"
                " that the task runs after your commit.",
                id="jobq.W001",
            )


def backends_for_database(database: str) -> list[Backend]:
    """Returns the jobq backends in the TASKS setting that use this database alias."""
    backends = task_backends.all()
    return [
        backend
        for backend in backends
        if isinstance(backend, Backend) and backend.database == database
    ]
