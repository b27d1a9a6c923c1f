"""Decides what happens to a handler's result if it cannot be stored.

Retrying would repeat a job that has succeeded, so an ordinary job completes with a result that says
why the real one was dropped. A child job dies instead, because its parent needs the result. So does
a batch member whose result is too large, since that result was not returned by accident.
"""

import logging

from .. import _text
from .._db.value_check import to_jsonb
from .._job.result_codec import RETURN_NOTHING, RETURNS_HEADER
from .._job.run import JobRun
from ..errors import DROPPED_KEY, Discard, sqlstate

MAX_REASON_BYTES = 290
DROPPED_WITHOUT_REASON = _text.to_json({DROPPED_KEY: ""})  # accepted under any size limit

_DROPPED_PREFIX = f'{{"{DROPPED_KEY}":"'


def encode_result(run: JobRun, value: object) -> str | None:
    """Returns what to store for a result, or None if there is none. May raise Discard."""
    if value is None:
        return None
    try:
        if run.is_child:
            return run.definition.result_codec().serialize(value, run.headers.get(RETURNS_HEADER))
        return to_jsonb(value, "result")
    except Exception as error:
        return drop_result(run, f"{error}. {RETURN_NOTHING}")


def is_rejection(error: Exception) -> bool:
    """Whether the server has refused a value as invalid or too large."""
    return (sqlstate(error) or "").startswith(("22", "54", "JQ004"))


def replace_too_large(run: JobRun, result: str) -> str | None:
    """Returns what to store instead of a result that exceeds the limit. May raise Discard."""
    if result.startswith(_DROPPED_PREFIX):
        return None if result == DROPPED_WITHOUT_REASON else DROPPED_WITHOUT_REASON
    size = len(result.encode())
    reason = f"it is too large ({size} bytes as JSON) for the queue's max_payload_bytes"
    if run.is_batch_member:
        raise _not_retried("batch member", reason)
    return drop_result(run, reason)


def replace_rejected(run: JobRun, result: str, error: Exception) -> str:
    """Like `replace_too_large`, but after a server error, whose message may quote the result."""
    if result.startswith(_DROPPED_PREFIX):
        return DROPPED_WITHOUT_REASON
    if (state := sqlstate(error)) == "22P05":
        return drop_result(run, "it contains a character that the database's encoding lacks")
    return drop_result(run, f"PostgreSQL rejected it with SQLSTATE {state}")


def drop_result(run: JobRun, reason: str) -> str:
    """Logs that a result is dropped, and returns what to store. Raises Discard for a child job."""
    if run.is_child:
        raise _not_retried("child job", reason)
    run.log_after_outcome(
        logging.ERROR, "completed, but its result could not be stored: %s", reason
    )
    storable = reason.encode("ascii", "backslashreplace")[:MAX_REASON_BYTES].decode()
    return _text.to_json({DROPPED_KEY: storable.replace("\0", "?")})


def _not_retried(kind: str, reason: str) -> Discard:
    error = Discard(
        f"the {kind} ran, but its result cannot be stored, so it is not retried: {reason}"
    )
    error.__suppress_context__ = True
    return error
