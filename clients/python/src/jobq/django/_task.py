"""Django's task classes, extended with jobq's features."""

import dataclasses
import datetime
from collections.abc import Callable, Iterable
from typing import Any, Literal, Self, cast

from django.core.exceptions import SuspiciousOperation
from django.tasks import base, task_backends
from django.tasks.exceptions import InvalidTask
from django.utils.module_loading import import_string

from .._db.json import unpack
from .._db.values import Key
from .._job.backoff import check_backoff
from .._job.job import Job
from .._job.run import DEFAULT_PRIORITY, Backoff
from .._literals import AbortReason, AfterDead
from .._text import Interval
from ..errors import ResultDropped

type Dependency = base.TaskResult | str | int

KEY_OPTIONS = ("on_conflict", "unique_for")

# The limits of the tasks that this process has defined, by their paths.
task_limits: dict[str, dict[str, Any]] = {}
# The backends of those that have a unique key, but don't say what happens to a duplicate.
incomplete_keys: dict[str, str] = {}

WRONG_PAYLOAD = (
    'the payload of a Django task must have the form {"args": [...], "kwargs": {...}}, where both'
    " keys are optional"
)


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class Task(base.Task):
    """A Django task with jobq's extra options, which you pass to `@task`."""

    max_attempts: int | None = None
    """The maximum number of attempts, including the first. Defaults to the queue's setting."""
    timeout: Interval | None = None
    """The time limit for each attempt, such as `"10 min"`.

    Only a worker with `--processes` can interrupt the task. Otherwise the attempt fails, but the
    task keeps running.
    """
    backoff: Backoff | None = None
    """A function `(attempt, error)` that chooses the retry delay, as for `jobq.job`.

    It only matters if `max_attempts` or the queue allows retries.
    """
    expires_in: Interval | None = None
    """The time to live, counted from `enqueue`. A task that is still waiting then fails."""
    group_key: Callable[..., Key | None] | None = None
    """Computes a FIFO group key from the task's arguments. Tasks with the same key run in order."""
    unique_key: Callable[..., Key | None] | None = None
    """Computes a deduplication key from the task's arguments.

    The key is stored as `module_path:key`, so each task has its own keys. The task must also set
    `on_conflict` or `unique_for`.
    """
    on_conflict: Literal["keep", "replace", "error"] | None = None
    """What `enqueue` does while the task is waiting or running with the same unique key.

    - `"keep"` returns that task's result object. It may run without seeing your transaction.
    - `"replace"` makes sure that the task runs after your commit, with the new arguments.
      Transactions that enqueue the same key wait for each other.
    - `"error"` fails with SQLSTATE 42710.
    """
    unique_for: Interval | None = None
    """How long the unique key stays reserved after `enqueue`, even if the task finishes sooner."""
    atomic: bool = False
    """Whether the task's writes commit together with its completion, so that they happen exactly
    once.

    After a deadlock or serialization failure, it immediately runs again, up to three times. Only
    writes to the backend's database are covered. If that is not `"default"`, the backend needs the
    `holds_task_data` option.
    """
    after: tuple[int, ...] = ()
    """The IDs of the tasks that this task waits for. Set it with `using`."""
    after_dead: AfterDead | None = None
    """What happens if one of those tasks fails. Set it with `using`."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self._check_options()
        if self.unique_key and not (self.on_conflict or self.unique_for):
            incomplete_keys.setdefault(self.module_path, self.backend)
        if self.max_attempts or self.timeout:
            limits = {"max_attempts": self.max_attempts, "timeout": self.timeout}
            task_limits.setdefault(self.module_path, limits)

    def _check_options(self) -> None:
        for name in ("group_key", "unique_key"):
            if (key := getattr(self, name)) is not None and not callable(key):
                raise InvalidTask(f"{name} must be a function that takes the task's arguments.")
        if self.on_conflict not in (None, "keep", "replace", "error"):
            raise InvalidTask("on_conflict must be 'keep', 'replace' or 'error'.")
        for name in KEY_OPTIONS:
            if getattr(self, name) is not None and self.unique_key is None:
                raise InvalidTask(f"{name} requires unique_key.")
        if not isinstance(self.max_attempts, int | None):
            raise InvalidTask("max_attempts must be an integer.")
        for name in ("timeout", "expires_in"):
            if not isinstance(getattr(self, name), str | datetime.timedelta | None):
                raise InvalidTask(f"{name} must be an interval such as '5 min', or a timedelta.")
        if self.after_dead not in (None, "wait", "cancel", "run"):
            raise InvalidTask("after_dead must be 'wait', 'cancel' or 'run'.")
        try:
            check_backoff(self.module_path, self.backoff)
        except TypeError as error:
            raise InvalidTask(str(error)) from None

    def using(
        self,
        *,
        after: Dependency | Iterable[Dependency] | None = None,
        after_dead: AfterDead | None = None,
        **options: Any,
    ) -> Self:
        """Returns a copy of the task with other options, to enqueue it with.

        Args:
            after: One or more task results or their IDs. The task starts once all have succeeded.
            after_dead: What happens if one of them fails: `"wait"` (the default) keeps waiting for
                you to retry it, `"cancel"` fails this task too, and `"run"` runs it anyway.
            **options: Django's `priority`, `queue_name`, `run_after` and `backend`.

        Raises:
            InvalidTask: If a dependency is not a result or an ID from this task's database.
        """
        task = super().using(**options)
        if after is not None:
            is_list = isinstance(after, Iterable) and not isinstance(after, str | bytes)
            dependencies = cast("Iterable[object]", after) if is_list else [after]
            ids = tuple(_dependency_id(task.backend, item) for item in dependencies)
            task = dataclasses.replace(task, after=ids)
        if after_dead is not None:
            task = dataclasses.replace(task, after_dead=after_dead)
        return cast("Self", task)


def _dependency_id(backend: str, dependency: object) -> int:
    source = backend
    if isinstance(dependency, base.TaskResult):
        source, dependency = dependency.backend, dependency.id
    databases = {getattr(task_backends[alias], "database", None) for alias in (backend, source)}
    if None in databases or len(databases) > 1:
        raise InvalidTask("after requires all of the tasks to be stored by jobq in one database.")
    if type(dependency) in (str, int) and str(dependency).removeprefix("-").isdecimal():
        return int(str(dependency))
    raise InvalidTask(
        f"after takes task results or their IDs, not {dependency!r}. To get a result, enqueue the"
        " task first."
    )


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class TaskContext(base.TaskContext):
    """The first argument of a task that has `takes_context=True`.

    Its methods return immediately, so don't await them in an async task.
    """

    _job: Job

    def progress(self, value: object) -> None:
        """Reports the task's progress as any JSON value, for `jobq.get_job` and the dashboard."""
        self._job.progress(value)

    def log(self, line: object) -> None:
        """Appends a JSON value to the job log, for `jobq.follow` and the dashboard."""
        self._job.log(line)

    @property
    def reason(self) -> AbortReason | None:
        """Why the task should stop, as in `jobq.Job.reason`, or `None` while it may continue."""
        return self._job.reason

    def check(self) -> None:
        """Stops the task if it has been cancelled, has timed out or is otherwise aborted.

        Raises:
            asyncio.CancelledError: If the task should stop. `reason` says why.
        """
        self._job.check()


class TaskResult(base.TaskResult):
    """Django's `TaskResult`, whose `return_value` raises `ResultDropped` if it was not stored."""

    __slots__ = ()

    @property
    def return_value(self) -> Any:
        """The task's return value."""
        # The error stands in for the value, so that refresh() copies it too.
        if isinstance(value := super().return_value, ResultDropped):
            raise ResultDropped(value.job_id, value.reason)
        return value


def import_task(path: str | None) -> base.Task:
    """Imports a task. Raises ImportError, or SuspiciousOperation if the object isn't a task."""
    task = import_string(path or "")
    if not isinstance(task, base.Task):
        raise SuspiciousOperation(f"{path} is not a task")
    return task


def job_options(task: base.Task, args: Any, kwargs: Any) -> dict[str, Any]:
    """Returns the options that a task's jobs have, whether they are enqueued or scheduled."""
    group_key = getattr(task, "group_key", None)
    return {
        "priority": DEFAULT_PRIORITY - int(task.priority),
        "group_key": group_key(*args, **kwargs) if group_key else None,
        **{name: getattr(task, name, None) for name in ("max_attempts", "timeout", "expires_in")},
    }


def call_arguments(payload: Any) -> tuple[list[Any], dict[str, Any]] | None:
    """Returns the `args` and `kwargs` in a job's payload, or None if it has another form."""
    try:
        call = {} if payload is None else unpack(payload)
    except TypeError, ValueError:
        return None
    if not isinstance(call, dict) or call.keys() - {"args", "kwargs"}:
        return None
    args, kwargs = call.get("args", []), call.get("kwargs", {})
    return (args, kwargs) if isinstance(args, list) and isinstance(kwargs, dict) else None
