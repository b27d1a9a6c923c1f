"""Builds the statements that claim and wait for jobs, and parses their results."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from .. import _text
from .._text import UnreadableJson
from .connection import Connection

# A claim is smaller than the prefetch buffer, so that the server can build the next response while
# the worker is still parsing large payloads.
MAX_CLAIM_BYTES = 1_000_000
LARGE_JOB_CHARS = 2000  # characters; smaller jobs are faster to parse together
CLAIM_WAIT = 1.0  # seconds that a claim waits for a job at most. After that, the worker is idle
IDLE_WAIT = 30.0  # seconds that an idle worker waits with one call
POLL_INTERVAL = 0.25  # seconds between checks whether that call is still wanted

# Gets the queues, max_jobs, worker, wait, max_each, group_batch_each and groups of _dequeue_any.
# Behind a pooler, the server parses and plans each call, so it is as short as possible.
CLAIM_SQL = f"SELECT jobq._dequeue_any($1, $2, NULL, $3, $4, NULL, $7, $5, {MAX_CLAIM_BYTES}, $6)"
# Claims no job, but raises the error with which the server would refuse a claim.
PROBE_SQL = "SELECT jobq._dequeue_any($1, 1, NULL, NULL, NULL, NULL, NULL, '{0}', NULL, NULL)"
_WAIT_SQL = "CALL jobq.wait($1, $2, $3, NULL)"
_FIND_EXTENSION_SQL = (
    "SELECT extname FROM pg_extension"
    " WHERE extname = 'jobq' OR extname = 'jobq_router' AND extnamespace = to_regnamespace('jobq')"
)

# The id and the token as texts, name, payload, attempt, max_attempts, the milliseconds until the
# lease ends and until the deadline, queue, group_key, headers, steps, priority, and enqueued_at in
# microseconds since 1970.
ClaimRow = list[Any]
_PAYLOAD_INDEX = 3  # its position

# Unlike json.loads, it searches no white space around the value. PostgreSQL writes none there.
_decode = json.JSONDecoder().raw_decode


class RawPayload(NamedTuple):
    """A payload that is parsed only when its job starts, so that the next claim is not delayed."""

    text: str

    def parse(self) -> Any:
        return _parse_value(self.text)


def parse_claim(response: str | None, sent_at: float) -> tuple[list[ClaimRow], float]:
    """The jobs of a claim, and the time from which their leases and timeouts count.

    The answer can have waited in the network, or for a frozen process. So that time is when the
    claim was sent, plus what it has spent in the server before the jobs. A value that Python cannot
    read becomes an `Unreadable`, and a payload can be a `RawPayload`.
    """
    if response is None:
        return [], sent_at
    # Newlines appear only before jobs, and tabs only between their fields.
    sample = response[: 4 * LARGE_JOB_CHARS]
    are_small = len(sample) < LARGE_JOB_CHARS * sample.count("\n")
    if are_small and type(values := _parse_value(response)) is list:
        elapsed, *jobs = values
    else:
        first, *lines = response.split("\n")
        elapsed, jobs = first[1:-1], [_parse_job_line(line) for line in lines]
    return jobs, min(sent_at + int(elapsed) / 1000, time.monotonic())


def _parse_job_line(line: str) -> ClaimRow:
    fields = enumerate(line.removeprefix("[").split("\t"))
    return [RawPayload(text) if i == _PAYLOAD_INDEX else _parse_value(text) for i, text in fields]


def _parse_value(text: str) -> Any:
    """Parses the JSON value at the start of the text, and ignores any delimiters after it."""
    try:
        return _decode(text)[0]
    except (ValueError, RecursionError) as error:
        return UnreadableJson(f"cannot decode the job's JSON: {error}")


def wait_for_job(
    connection: Connection,
    queues: Iterable[str],
    seconds: float,
    groups: str | None = None,
    is_stale: Callable[[], bool] | None = None,
) -> bool:
    """Returns whether a queue probably has a job. Unlike a claim, it waits without a snapshot.

    The procedure cannot run in an explicit transaction. On a connection that needs those, this
    returns True immediately, so that the caller waits in its claim instead.

    Once `obsolete` returns True, the call is cancelled, which raises `ServerError` 57014.
    """
    if connection.overrides_isolation:
        return True
    if connection.behind_pooler:  # other clients may be waiting for the session
        seconds = min(seconds, CLAIM_WAIT)
    params = _text.array_literal(queues), f"{seconds:.3f} s", groups
    connection.send(_WAIT_SQL, *params, timeout=seconds + 5)
    while (rows := connection.receive()) is None:
        if is_stale is None or connection.is_overdue():
            connection.wait()
        elif not connection.readable(POLL_INTERVAL) and is_stale():
            connection.cancel()
    return rows[0][0] is not None


def find_extension(connection: Connection) -> str | None:
    """Which extension provides jobq's functions: "jobq", or "jobq_router" without `wait`."""
    rows = connection.query(_FIND_EXTENSION_SQL, timeout=5)
    return rows[0][0] if rows else None
