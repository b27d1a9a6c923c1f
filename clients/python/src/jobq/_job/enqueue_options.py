"""The option types for enqueueing and scheduling jobs."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, TypedDict

from .._db.values import Key, Time
from .._literals import AfterDead, Missed, OnConflict, OnExisting, Overlap
from .._text import Interval


class _JobOptions(TypedDict, total=False):
    """What definitions, schedules and every kind of enqueue accept."""

    priority: int
    """The job's priority, from -32768 to 32767. Lower numbers start first. Defaults to 1000."""
    max_attempts: int
    """The maximum number of attempts, including the first.

    Completing a workflow step resets the count. Defaults to the limit of the job's handler, or else
    the queue's setting, which is 25 unless changed.
    """
    timeout: Interval
    """The time limit for each attempt, after which the attempt fails.

    Defaults to the timeout of the job's handler, or else the queue's, if either has one.
    """
    expires_in: Interval
    """The job's time to live (TTL): it expires if it is still waiting after this time.

    Must be longer than any delay. By default, jobs do not expire.
    """


class _EnqueueOptions(_JobOptions, total=False):
    """What definitions and every kind of enqueue accept."""

    delay: Interval
    """How long to wait before the job can start.

    Defaults to no delay. Cannot be combined with `run_at`.
    """
    on_conflict: OnConflict
    """What happens if the unique key is taken:

    - `"keep"` returns the existing job's ID. It is the default for a key that the call passes.
    - `"replace"` updates the waiting job's content and start time. If that job has ever started, a
      new job is added instead.
    - `"error"` fails with SQLSTATE 42710.
    - `"skip"` adds nothing, and returns 0 as the ID.
    """
    unique_for: Interval
    """How long the unique key stays reserved after the enqueue, even if the job finishes sooner.

    Use it to throttle jobs. Requires a unique key.
    """


class _Destination(TypedDict, total=False):
    """What schedules and every kind of enqueue accept."""

    queue: str
    """The queue to use instead of the definition's queue.

    A worker needs a handler for that queue, or for a pattern that matches it.
    """
    group_key: Key
    """The job's group, up to 256 bytes.

    Within a queue, jobs with the same key run one at a time in commit order (a FIFO group), unless
    the queue sets `group_concurrency`. Defaults to no group.
    """


class _CallOptions(_Destination, _EnqueueOptions, total=False):
    """What every kind of enqueue accepts."""

    run_at: Time
    """The earliest time at which the job can start.

    Text must be ISO 8601 with an offset. A past time means now. Cannot be combined with `delay`.
    """
    group_lease: Interval
    """The lease duration for the job's group, used if this job is the first in the lease.

    Defaults to the group's or queue's setting.
    """


class _OneValueOptions(TypedDict, total=False):
    """The options for which `enqueue_many` takes a list instead."""

    headers: Mapping[str, Any]
    """The job's metadata, such as a trace or tenant ID, stored as a JSON object.

    Handlers read it from `job.headers`.
    """
    cost: int
    """How much each attempt counts against the queue's and group's rate limits. Defaults to 1."""


class _DebounceOptions(TypedDict, total=False):
    """What definitions accept, but child jobs do not."""

    max_delay: Interval
    """The limit on how long repeated `"replace"` enqueues can postpone a job, counted from its
    first enqueue.

    Use it to bound debouncing. Defaults to no limit.
    """


class _DependencyOptions(_DebounceOptions, total=False):
    """What every kind of enqueue accepts, except that of child jobs."""

    after: Iterable[int]
    """The IDs of the jobs that this job depends on, from any queue.

    It stays pending until all of them have completed.
    """
    after_dead: AfterDead
    """What happens if a dependency finishes without completing: `"wait"` (the default) leaves this
    job pending, `"cancel"` cancels it, and `"run"` treats the dependency as completed.
    """
    batch: int
    """The batch to add the job to, using the ID from `open_batch`."""


class ScheduleOptions(_Destination, _JobOptions, _OneValueOptions, total=False):
    """Options for a cron schedule and the jobs that it enqueues."""

    timezone: str
    """The time zone of the cron expression, such as `"Europe/Berlin"`. Defaults to UTC."""
    missed: Missed
    """What a schedule does about runs missed during downtime: `"last"` (the default) enqueues one
    job, `"skip"` drops them, and `"all"` enqueues one per run, up to the latest 100.
    """
    overlap: Overlap
    """What a schedule does while its previous job is unfinished: `"allow"` (the default) enqueues
    another, and `"skip"` skips the run.

    `overlap="skip"` cannot be combined with `missed="all"`.
    """
    jitter: Interval
    """The maximum random delay added to each scheduled job, to spread the load.

    Defaults to none.
    """
    enabled: bool
    """Whether the schedule enqueues jobs.

    Defaults to `True`. Enabling a schedule does not resume it if it is paused.
    """
    on_conflict: OnExisting
    """What happens if a schedule with this name exists: `"replace"` (the default) updates it,
    `"keep"` leaves it unchanged, and `"error"` fails with SQLSTATE 42710.
    """


class DefaultOptions(_EnqueueOptions, _DebounceOptions, total=False):
    """Options for a job definition.

    Enqueue options set here are defaults that a call can override.
    """

    group_key: Callable[[Any], Key | None]
    """Computes the job's group key from its payload. Return `None` for no group."""
    unique_key: Callable[[Any], Key | None]
    """Computes the job's deduplication key from its payload. Return `None` for no key.

    The definition or each call must then set `on_conflict` or `unique_for`.
    """
    cost: Callable[[Any], int | None]
    """Computes the job's rate limit cost from its payload. Return `None` for the default of 1."""


class ManyOptions(_CallOptions, _DependencyOptions, total=False):
    """Options for `enqueue_many`.

    Most options apply to every job, but some take a list with one value per payload.
    """

    group_keys: Sequence[Key | None]
    """The group key of each job, in payload order. Use `None` for a job without a group."""
    unique_keys: Sequence[Key | None]
    """The unique key of each job, in payload order. Use `None` for a job without a key."""
    headers: Sequence[Mapping[str, Any] | None]
    """The headers of each job, in payload order."""
    costs: Sequence[int | None]
    """The cost of each job, in payload order."""


class ChildOptions(_CallOptions, _OneValueOptions, total=False):
    """Options for `job.run()` and `job.run_many()`. They apply to every child job."""

    unique_key: Key
    """The key that deduplicates jobs, up to 256 bytes.

    While a job is waiting or running, no other job with its key is added to the queue. See
    `on_conflict`. If a job with another name has the key, the call fails with SQLSTATE 22023.
    """


class Options(ChildOptions, _DependencyOptions, total=False):
    """Options for `enqueue` and `open_batch`. They override the definition's defaults."""
