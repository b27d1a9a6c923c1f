"""Streams queue events.

We poll `jobq.events`, because LISTEN doesn't work behind a pooler and can't recover the events
missed during a disconnection.
"""

import asyncio
import dataclasses
import datetime
import json
from collections.abc import AsyncIterator, Collection, Iterator
from concurrent.futures import Future
from typing import Any, get_args

from .._checks import check_url
from .._db.shared_query import Row, poll_shared
from .._db.url import Url
from .._job.dropped_result import WithoutResult, guard_result
from .._literals import EventName, QueueEvent

MAX_EVENTS = 100_000  # maximum rows per jobq.events() call
# The events that a queue publishes with events=["all"].
_QUEUE_EVENTS = get_args(QueueEvent)
_EVENT_NAMES = get_args(EventName)

_UNNEST_REQUESTS_SQL = (
    "unnest($1::text::text[], $2::text::bigint[]) WITH ORDINALITY f (queue, start_after, n)"
)

# Reading from position 0 returns a "lost" row first, so we get a position even with no events.
_START_POSITION_SQL = f"""
SELECT array_to_json(q.events), q.alert_dead, coalesce(e.max, f.start_after), e.count
FROM {_UNNEST_REQUESTS_SQL} LEFT JOIN jobq.queues q USING (queue),
  LATERAL (SELECT max(position), count(*) FROM jobq.events(f.start_after, f.queue, {MAX_EVENTS})) e
ORDER BY f.n
"""
_READ_EVENTS_SQL = f"""
SELECT (SELECT json_agg(
    json_build_array(e, extract(epoch FROM e.delay), extract(epoch FROM e.duration)))
  FROM jobq.events(f.start_after, f.queue, {MAX_EVENTS}) e)
FROM {_UNNEST_REQUESTS_SQL}
ORDER BY f.n
"""


@dataclasses.dataclass(frozen=True)
class Event:
    """A queue event from `subscribe`. Fields that do not apply to the event are `None`."""

    position: int
    """The event's position in the stream. Later events have higher positions."""
    at: datetime.datetime
    """When the change was committed."""
    queue: str | None
    """The queue name."""
    event: EventName
    """The event name, such as `"completed"`, `"retrying"`, `"dead"` or `"lost"`."""
    job_id: int | None
    """The job ID."""
    name: str | None
    """The job name, truncated to 120 bytes."""
    attempt: int | None
    """The job's attempt count."""
    max_attempts: int | None
    """The maximum number of attempts, including the first."""
    delay: datetime.timedelta | None
    """The time until the job can start, or until a suspended job's wait times out."""
    group_key: str | None
    """The job's group key, truncated to 127 bytes."""
    error: str | None
    """The error of a `"failed"`, `"retrying"` or `"dead"` event, truncated to 192 bytes."""
    count: int | None
    """For a `"lost"` event, an upper bound on the number of missed events, if known.

    For a `"dead_alert"` event, the number of dead jobs.
    """
    duration: datetime.timedelta | None
    """How long the attempt ran."""
    result: Any
    """The job's result, for a `"completed"` event. May raise `ResultDropped`."""
    result_dropped: str | None = None
    """Why the result could not be stored, or `None`."""


class _DroppedEvent(WithoutResult, Event):
    pass


class Subscription:
    """A stream of queue events from `subscribe`.

    Iterate with `for` or `async for`. A second loop resumes where the first one stopped.
    """

    def __init__(self, url: Url, queue: str, position: int, wanted: Collection[str] | None) -> None:
        self._url = url
        self._queue = queue
        self._position = position
        self._event_filter = wanted

    def __iter__(self) -> Iterator[Event]:
        while True:
            yield from self._parse_events(self._poll().result())

    async def __aiter__(self) -> AsyncIterator[Event]:
        while True:
            for event in self._parse_events(await asyncio.wrap_future(self._poll())):
                yield event

    def _poll(self) -> Future[Row]:
        return poll_shared(
            self._url, _READ_EVENTS_SQL, self._queue, self._position, established=True
        )

    def _parse_events(self, page: Row) -> Iterator[Event]:
        for row, *spans in json.loads(page[0] or "[]"):
            self._position = row["position"]
            if self._event_filter is None or row["event"] in ("lost", *self._event_filter):
                row["at"] = datetime.datetime.fromisoformat(row["at"])
                for name, seconds in zip(("delay", "duration"), spans, strict=True):
                    row[name] = None if seconds is None else datetime.timedelta(seconds=seconds)
                fields = {field.name: row.get(field.name) for field in dataclasses.fields(Event)}
                yield guard_result(Event(**fields), _DroppedEvent)


def _check_events_enabled(
    queue: str, event_filter: Collection[str], configured: list[str], alerts: bool
) -> None:
    """Raises ValueError if the queue publishes no events, or not all of the requested ones."""
    enabled = [
        *(_QUEUE_EVENTS if "all" in configured else configured),
        *(["dead_alert"] if alerts else []),
    ]
    missing = [name for name in event_filter if name not in ("lost", *enabled)]
    if enabled and not missing:
        return
    settings = [repr(queue)]
    if added := [name for name in missing if name in _QUEUE_EVENTS] if missing else ["all"]:
        settings.append(f"events={configured + added}")
    if "dead_alert" in missing:
        settings.append("alert_dead=1")
    raise ValueError(
        f'queue "{queue}" does not report {", ".join(missing) or "any events"}:'
        f" its owner can enable reporting with create_queue(db, {', '.join(settings)})"
    )


def subscribe(url: Url, queue: str, *, events: Collection[EventName] | None = None) -> Subscription:
    """Subscribes to a queue's events, starting now.

    Enable them first with the queue's `events` setting. The call fails if the queue publishes no
    events, or not the ones you ask for. It blocks until the server responds, so use
    `asyncio.to_thread` in an event loop. It shares the connection that `follow` uses.

    Subscriptions work behind a pooler and wait out any outage, but events are not durable. If a
    restart or a slow reader causes a gap, you receive a `"lost"` event regardless of your filter.

    Args:
        url: A PostgreSQL connection URL, or a function that returns one, as for `Worker`.
        queue: The queue name.
        events: The events to receive. Defaults to all that the queue publishes.

    Returns:
        A stream of `Event` objects. Iterate with `for` or `async for`.
    """
    check_url(url)
    event_filter = None if events is None else tuple(events)
    if event_filter is not None and not (
        event_filter and all(name in _EVENT_NAMES for name in event_filter)
    ):
        raise ValueError(
            f"events must be a non-empty list of event names ({', '.join(_EVENT_NAMES)}),"
            f" not {events!r}"
        )
    if not isinstance(queue, str):
        raise TypeError(f"queue must be a str, not {queue!r}")
    position = 0
    while True:  # reaching the end of the stream may take several calls
        configured, alert, last, count = poll_shared(
            url, _START_POSITION_SQL, queue, position, established=False
        ).result()
        _check_events_enabled(
            queue, event_filter or (), json.loads(configured or "[]"), alert is not None
        )
        position = int(last or 0)
        if int(count or 0) < MAX_EVENTS:
            return Subscription(url, queue, position, event_filter)
