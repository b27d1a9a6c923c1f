"""Builds the statements that claim and wait for jobs, and parses their results."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterable
from typing import Any

from .. import _text
from .._text import Unreadable
from .connection import Connection

MAX_BYTES = 4_000_000  # of one claim, and of the jobs of a queue that wait for a slot
CLAIM_WAIT = 1.0  # seconds that a claim waits for a job at most. After that, the worker is idle
IDLE_WAIT = 30.0  # seconds that an idle worker waits with one call
LOOK_AGAIN = 0.25  # seconds between checks whether that call is still wanted

# Gets the queues, max_jobs, worker, wait, max_each, group_batch_each and groups of _dequeue_any.
# Behind a pooler, the server parses and plans each call, so it is as short as possible.
CLAIM = f"SELECT jobq._dequeue_any($1, $2, NULL, $3, $4, NULL, $7, $5, {MAX_BYTES}, $6)"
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

# Unlike json.loads, it searches no white space around the value. PostgreSQL writes none there.
_decode = json.JSONDecoder().raw_decode


def read(answer: str | None, sent: float) -> tuple[list[Claimed], float]:
    """The jobs of a claim, and the time from which their leases and timeouts count.

    The answer can have waited in the network, or for a frozen process. So that time is when the
    claim was sent, plus what it has spent in the server before the jobs. A value that Python cannot
    read becomes an `Unreadable`.
    """
    if answer is None:
        return [], sent
    if type(values := _value(answer)) is list:
        elapsed, *jobs = values
    else:  # line feeds occur only before jobs, and tabs only between their values
        elapsed, rest = answer[1:-2].split(",\n[", 1)
        jobs = [[_value(text) for text in job.split(",\t")] for job in rest.split("],\n[")]
    return jobs, min(sent + int(elapsed) / 1000, time.monotonic())


def _value(text: str) -> Any:
    try:
        return _decode(text)[0]
    except (ValueError, RecursionError) as error:
        return Unreadable(f"Python cannot read the JSON: {error}")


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
