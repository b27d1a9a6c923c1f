"""A queue's settings, and the statement that creates a queue with them."""

from collections.abc import Sequence
from typing import Literal, TypedDict, Unpack

from .._checks import check_options
from .._literals import (
    BackoffStrategy,
    OnCrash,
    OnDead,
    OnExisting,
    OnRetry,
    QueueEvent,
)
from .._text import Interval
from .drivers import QueryPlan
from .sql_arguments import non_null_arguments
from .values import to_sql_param


class QueueOptions(TypedDict, total=False):
    """Settings for `create_queue`.

    Omit a setting to keep it, or pass `None` to restore its default.
    """

    max_attempts: int | None
    """The maximum number of attempts per job, including the first.

    Completing a workflow step resets the count. Defaults to 25.
    """
    lease: Interval | None
    """How long a job stays assigned to a worker without a heartbeat.

    This determines how soon a crashed worker's jobs run again, not how long a job may run. Defaults
    to 30 seconds.
    """
    timeout: Interval | None
    """The time limit for each attempt, regardless of heartbeats. Defaults to no limit."""
    backoff: BackoffStrategy | None
    """How the queue's retry delay grows: `"fixed"`, `"linear"`, `"exponential"` or
    `"exponential_jitter"` (the default).
    """
    backoff_base: Interval | None
    """The queue's first retry delay. Defaults to 1 second."""
    backoff_cap: Interval | None
    """The queue's longest retry delay.

    Defaults to 10 minutes, or `backoff_base` if that is longer.
    """
    concurrency: int | None
    """How many of the queue's jobs may run at once across all workers. Defaults to no limit."""
    group_concurrency: int | None
    """How many jobs per group may run at once across all workers.

    This turns the queue's FIFO groups into parallel groups, which do not preserve order. Unset by
    default.
    """
    rate_limit: int | None
    """How many jobs may start per `rate_interval` across all workers.

    Starts are evenly spaced and weighted by job cost. Defaults to no limit.
    """
    rate_interval: Interval | None
    """The period for `rate_limit`. Defaults to 1 second."""
    rate_burst: int | None
    """How many jobs may start at once after an idle period.

    Defaults to what the rate limit allows in 20 milliseconds, and at least 1.
    """
    keep_completed: Interval | None
    """How long the queue keeps completed, cancelled and expired jobs.

    Zero keeps none, and 100 years keeps them forever. Defaults to 1 day.
    """
    keep_dead: Interval | None
    """How long the queue keeps dead jobs before deleting them.

    A job that blocks a FIFO group is not deleted. By default, dead jobs are kept forever.
    """
    dead_letter_queue: str | None
    """The queue that receives a new job whenever a job fails permanently.

    It must exist, and needs its own handler. Defaults to none.
    """
    max_payload_bytes: int | None
    """The size limit in bytes for each payload, set of headers, result, progress value and signal.

    Defaults to 262,144 (256 KiB).
    """
    group_rate_limit: int | None
    """How many jobs per group may start per `group_rate_interval`. Defaults to no limit."""
    group_rate_interval: Interval | None
    """The period for `group_rate_limit`. Defaults to 1 second."""
    group_lease: Interval | None
    """The lease duration for jobs in groups. Defaults to `lease`."""
    isolate_above: int | None
    """The backlog size above which a group counts as big and is scheduled separately, so that it
    does not delay other groups.

    Unset by default.
    """
    limit_name: str | None
    """The name under which several queues share their concurrency and rate limits.

    Requires `concurrency` or `rate_limit`. By default, limits are not shared.
    """
    aging: bool | None
    """Whether to protect low-priority jobs from starvation: one claim in eight then serves the
    priority whose next job is the oldest.

    Defaults to `False`.
    """
    notify: bool | None
    """Whether to send a PostgreSQL NOTIFY on the channel `jobq_<queue>` when there is work.

    This library's workers do not need it. Defaults to `False`.
    """
    keep_payload: bool | None
    """Whether finished jobs keep their payloads, which `rerun` needs.

    Dead jobs always do. Defaults to `True`.
    """
    events: Sequence[Literal[QueueEvent, "all"]] | None
    """The names of the events that the queue publishes for `subscribe`.

    Include `"all"` for every event. Defaults to none.
    """
    alert_dead: int | None
    """The number of dead jobs that triggers an alert. Defaults to no alert."""
    alert_dead_interval: Interval | None
    """The time window for `alert_dead`. By default, all of the queue's dead jobs count."""
    on_retry: OnRetry | None
    """What a FIFO group does while a job waits for its retry: `"hold"` (the default) preserves the
    order, and `"pass"` lets later jobs run.
    """
    on_crash: OnCrash | None
    """Whether a worker crash uses up an attempt.

    With `"fail"`, it does. With `"retry"`, it does not, but five crashes in a row mark the job
    dead. The default, `"auto"`, means `"fail"` for jobs limited to one attempt, and otherwise
    `"retry"`.
    """
    on_dead: OnDead | None
    """What a FIFO group does when a job fails permanently: `"block"` (the default) waits for
    `unblock_group`, and `"skip"` continues with the next job.
    """
    on_conflict: OnExisting | None
    """What happens if the queue exists: `"keep"` leaves it unchanged, and `"error"` fails with
    SQLSTATE 42710.

    By default, the settings you pass are updated.
    """


SETTING_NAMES = [name for name in QueueOptions.__annotations__ if name != "on_conflict"]


def create_queue_plan(name: str, **options: Unpack[QueueOptions]) -> QueryPlan[bool]:
    check_options("create_queue", options, QueueOptions.__annotations__)
    name = to_sql_param("queue", name, "text")
    reset = [key for key, value in options.items() if value is None and key in SETTING_NAMES]
    sql, values = non_null_arguments({**options, "reset": reset or None})
    rows = yield f"SELECT jobq.create_queue({{}}{sql})::text", [name, *values]
    return bool(rows[0][0] == "true")


def ensure_queue(name: str, **options: Unpack[QueueOptions]) -> QueryPlan[bool]:
    """Creates a queue if it doesn't exist, tolerating concurrent creation by another role."""
    options["on_conflict"] = "keep"
    return create_queue_plan(name, **options)
