"""Builds the statements that claim and wait for jobs, and parses their results."""

import json
import math
import time
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from .. import _text
from .._text import UnreadableJson
from .connection import Connection

# The size limit for one claim's response. We keep it below the size of the prefetch buffer, so that
# the server can build the next response while the worker is still parsing large payloads.
MAX_CLAIM_BYTES = 1_000_000
# If claimed jobs average fewer characters than this, it is faster to parse the whole response at
# once than job by job.
LARGE_JOB_CHARS = 600
CLAIM_WAIT = 1.0  # seconds that a claim waits for a job before the worker goes idle
IDLE_WAIT = 30.0  # maximum duration of an idle worker's jobq._wait() call, in seconds
POLL_INTERVAL = 0.25  # seconds between calls to wait_for_job()'s callback
MAX_QUEUE_NAMES = 1000  # the server's limit for one claim

# Parameters: queues, max_jobs, worker, wait, max_each, group_batch_each, groups and claim_id. The
# statement is kept short, because behind a pooler the server parses and plans it on every call.
_CLAIM_PREFIX = (
    f"SELECT jobq._dequeue_any($1, $2, NULL, $3, $4, NULL, $7, $5, {MAX_CLAIM_BYTES}, $6, $8"
)
CLAIM_SQL = _CLAIM_PREFIX + ", NULL, 1)"
CLAIM_WITH_LIMITS_SQL = _CLAIM_PREFIX + ", $9, 1)"  # $9 is the handlers' limits, as JSON
_WAIT_SQL = "CALL jobq._wait($1, $2, $3, $4, NULL)"
_FIND_EXTENSION_SQL = "SELECT 1 FROM pg_extension WHERE extname = 'jobq'"

# A claimed job. The fields are: ID and token (both as text), name, payload, attempt, max_attempts,
# milliseconds until lease expiry, milliseconds until the deadline, queue, group_key, headers,
# steps, priority, enqueued_at in microseconds since the Unix epoch, the number of attempts that
# count toward the limit, the sum of the flags below, the round, and the wait that woke the job.
ClaimRow = list[Any]
CRASH_USES_ATTEMPT = 1
IS_CHILD = 2
HAS_FINISHED_WAITS = 4
IS_BATCH_MEMBER = 8
HAS_HANDLER_TIMEOUT = 16
HAS_QUEUE_TIMEOUT = 32
WAS_DEQUEUED_BEFORE = 64
_PAYLOAD_INDEX = 3  # index in a ClaimRow


def _exact_float(text: str) -> float:
    if repr(number := float(text)) != text:
        raise ValueError("a Decimal field would need the original digits")
    return number


# Unlike json.loads, this doesn't scan for surrounding whitespace, which the server never sends.
_decode = json.JSONDecoder().raw_decode
_decode_exact = json.JSONDecoder(parse_float=_exact_float).raw_decode


class RawPayload(NamedTuple):
    """A payload that is parsed only when its job starts, so that the next claim is not delayed.

    Payloads also take this form if parsing them could lose digits.
    """

    text: str

    def parse(self) -> Any:
        return _parse_value(self.text)


def parse_claim(response: str | None, sent_at: float) -> tuple[list[ClaimRow], float]:
    """Returns the claimed jobs and the start time for their lease and timeout timers.

    We can't use the arrival time, because the network or a frozen process may have delayed the
    response. Instead, we add the server's reported wait to the time we sent the claim. Values that
    Python cannot parse become `UnreadableJson`, and payloads may be left as `RawPayload`.
    """
    if response is None:
        return [], sent_at
    # Newlines appear only before jobs, and tabs only between their fields.
    sample = response[: 4 * LARGE_JOB_CHARS]
    are_small = len(sample) < LARGE_JOB_CHARS * sample.count("\n")
    if are_small and type(values := _parse_value(response, _decode_exact)) is list:
        elapsed, *jobs = values
    else:
        first, *lines = response.split("\n")
        elapsed, jobs = first[1:-1], [_parse_job_line(line) for line in lines]
    return jobs, min(sent_at + int(elapsed) / 1000, time.monotonic())


def _parse_job_line(line: str) -> ClaimRow:
    fields = line.removeprefix("[").split(",\t")
    payload, fields[_PAYLOAD_INDEX] = RawPayload(fields[_PAYLOAD_INDEX]), "null"
    row = _parse_value("[" + ",".join(fields))
    if type(row) is not list:  # find the field that cannot be parsed
        row = list(map(_parse_value, fields))
    row[_PAYLOAD_INDEX] = payload
    return row


def _parse_value(text: str, decode: Callable[[str], tuple[Any, int]] = _decode) -> Any:
    """Parses the JSON value at the start of the text, and ignores any delimiters after it."""
    try:
        return decode(text)[0]
    except (ValueError, RecursionError) as error:
        return UnreadableJson(f"cannot decode the job's JSON: {error}")


def wait_for_job(
    connection: Connection,
    queues: Iterable[str],
    seconds: float,
    groups: str | None,
    wait_id: str,
    should_abandon: Callable[[], bool],
) -> bool:
    """Waits for a job without holding a snapshot. Returns whether one is likely to be ready.

    jobq._wait() cannot run in an explicit transaction. If the connection uses explicit transactions
    to override the isolation level, we return True at once, and the caller waits in its claim
    instead.

    `should_abandon` is called periodically. If it returns True, we close the connection.
    """
    if connection.overrides_isolation:
        return True
    # Keep the wait short behind a pooler, where other clients may need the server connection.
    if connection.behind_pooler:
        seconds = min(seconds, CLAIM_WAIT)
    params = _text.array_literal(queues), f"{math.ceil(seconds * 1000)} ms", groups, wait_id
    connection.send(_WAIT_SQL, *params, wait=seconds)
    while (rows := connection.receive()) is None:
        if connection.is_overdue():
            connection.wait()
        elif not connection.readable(POLL_INTERVAL) and should_abandon():
            connection.close()
            return False
    return rows[0][0] is not None


def has_extension(connection: Connection) -> bool:
    """Returns whether jobq is installed in the connection's database."""
    return bool(connection.query(_FIND_EXTENSION_SQL))
