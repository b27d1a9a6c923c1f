"""Builds the statements that claim and wait for jobs, and parses their results."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from .. import _text
from .._text import Unreadable
from .connection import Connection

# A claim is smaller than the prefetch buffer, so that the server can build the next response while
# the worker is still parsing large payloads.
MAX_CLAIM_BYTES = 1_000_000
LARGE_JOB = 2000  # characters; smaller jobs are faster to parse together
CLAIM_WAIT = 1.0  # seconds that a claim waits for a job at most. After that, the worker is idle
IDLE_WAIT = 30.0  # seconds that an idle worker waits with one call
LOOK_AGAIN = 0.25  # seconds between checks whether that call is still wanted

# Gets the queues, max_jobs, worker, wait, max_each, group_batch_each and groups of _dequeue_any.
# Behind a pooler, the server parses and plans each call, so it is as short as possible.
CLAIM = f"SELECT jobq._dequeue_any($1, $2, NULL, $3, $4, NULL, $7, $5, {MAX_CLAIM_BYTES}, $6)"
# Claims no job, but raises the error with which the server would refuse a claim.
PROBE = "SELECT jobq._dequeue_any($1, 1, NULL, NULL, NULL, NULL, NULL, '{0}', NULL, NULL)"
_WAIT = "CALL jobq.wait($1, $2, $3, NULL)"
_EXTENSION = (
    "SELECT extname FROM pg_extension"
    " WHERE extname = 'jobq' OR extname = 'jobq_router' AND extnamespace = to_regnamespace('jobq')"
)

# The id and the token as texts, name, payload, attempt, max_attempts, the milliseconds until the
# lease ends and until the deadline, queue, group_key, headers, steps, priority, and enqueued_at in
# microseconds since 1970.
Claimed = list[Any]
_PAYLOAD = 3  # its position

# Unlike json.loads, it searches no white space around the value. PostgreSQL writes none there.
_decode = json.JSONDecoder().raw_decode


class RawPayload(NamedTuple):
    """A payload that is parsed only when its job starts, so that the next claim is not delayed."""

    text: str

    def parse(self) -> Any:
        return _value(self.text)


def read(answer: str | None, sent: float) -> tuple[list[Claimed], float]:
    """The jobs of a claim, and the time from which their leases and timeouts count.

    The answer can have waited in the network, or for a frozen process. So that time is when the
    claim was sent, plus what it has spent in the server before the jobs. A value that Python cannot
    read becomes an `Unreadable`, and a payload can be a `RawPayload`.
    """
    if answer is None:
        return [], sent
    # Newlines appear only before jobs, and tabs only between their fields.
    sample = answer[: 4 * LARGE_JOB]
    are_small = len(sample) < LARGE_JOB * sample.count("\n")
    if are_small and type(values := _value(answer)) is list:
        elapsed, *jobs = values
    else:
        first, *lines = answer.split("\n")
        elapsed, jobs = first[1:-1], [_job(line) for line in lines]
    return jobs, min(sent + int(elapsed) / 1000, time.monotonic())


def _job(line: str) -> Claimed:
    fields = enumerate(line.removeprefix("[").split("\t"))
    return [RawPayload(text) if i == _PAYLOAD else _value(text) for i, text in fields]


def _value(text: str) -> Any:
    """Parses the JSON value at the start of the text, and ignores any delimiters after it."""
    try:
        return _decode(text)[0]
    except (ValueError, RecursionError) as error:
        return Unreadable(f"cannot decode the job's JSON: {error}")


def wait(
    connection: Connection,
    queues: Iterable[str],
    seconds: float,
    groups: str | None = None,
    obsolete: Callable[[], bool] | None = None,
) -> bool:
    """Returns whether a queue probably has a job. Unlike a claim, it waits without a snapshot.

    The procedure cannot run in an explicit transaction. On a connection that needs those, this
    returns True immediately, so that the caller waits in its claim instead.

    Once `obsolete` returns True, the call is cancelled, which raises `ServerError` 57014.
    """
    if connection.overrides_isolation:
        return True
    if connection.pooled:  # other clients may be waiting for the session
        seconds = min(seconds, CLAIM_WAIT)
    call = _text.array(queues), f"{seconds:.3f} s", groups
    connection.send(_WAIT, *call, timeout=seconds + 5)
    while (rows := connection.receive()) is None:
        if obsolete is None or connection.overdue():
            connection.wait()
        elif not connection.readable(LOOK_AGAIN) and obsolete():
            connection.cancel()
    return rows[0][0] is not None


def extension(connection: Connection) -> str | None:
    """Which extension provides jobq's functions: "jobq", or "jobq_router" without `wait`."""
    rows = connection.query(_EXTENSION, timeout=5)
    return rows[0][0] if rows else None
