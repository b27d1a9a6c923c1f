"""Converts between kombu messages and jobs, and enqueues and revokes tasks."""

import datetime
import hashlib
import secrets
from collections.abc import Mapping
from typing import Any

from celery import current_task
from kombu.utils import json as kombu_json

from .. import _text
from .._client.enqueue import parse_job_id, send_jobs
from .._db.drivers import QueryPlan
from .._db.json import pack, unpack
from .._db.queue_settings import QueueOptions
from . import _json_body

Message = dict[str, Any]

GROUP_HEADER = "jobq_group"
REVOKED_JOB_NAME = "celery.revoked"  # name of the job that notifies a worker of a revoked task
_MAX_SEARCH_RESULTS = 10  # maximum keys returned per jobq._search() call
_METADATA_SECTIONS = ("headers", "properties")  # message sections that can hold arbitrary values

_SEARCH_SQL = """
SELECT prefix, string_agg(job_id::text, ' ')
FROM unnest(CAST({} AS text)::text[]) prefix, jobq._search(prefix)
WHERE kind = 'unique_key' GROUP BY prefix
"""

_HOLDS_SQL = (
    "SELECT queue FROM jobq.queues"
    " WHERE queue = {} AND on_retry = 'hold' AND group_concurrency IS NULL"
)

# Cancels delayed tasks. Celery still needs to store the revoked state, send signals and fail any
# chord, so we enqueue a copy for a worker to receive immediately and discard.
_REVOKE_SQL = f"""
SELECT jobq.enqueue(job.queue, job.payload, name => '{REVOKED_JOB_NAME}', priority => 0)::text
FROM unnest(CAST({{}} AS text)::bigint[]) id, jobq.job(id) job
WHERE CASE WHEN job.state NOT IN ('active', 'dead') THEN jobq.cancel(job.job_id) = 'cancelled' END
"""


def to_payload(message: Message) -> str:
    """Serializes a message to JSON, wrapping any metadata that jsonb would alter as text."""
    parts = {
        part: {name: _pack(value) for name, value in message[part].items()}
        for part in _METADATA_SECTIONS
    }
    return _text.to_json(message | parts)


def _pack(value: Any) -> Any:
    if value is None or type(value) is int or (type(value) is str and value.isprintable()):
        return value
    return pack(value, kombu_json.dumps)


def from_payload(payload: Any) -> Message:
    """Converts a payload to a kombu message in place. Raises if it isn't a valid message."""
    for part in _METADATA_SECTIONS:
        values = payload[part]
        for name, value in values.items():
            if type(value) is dict:
                values[name] = unpack(value, kombu_json.loads)
    _json_body.decode(payload)
    return payload  # type: ignore[no-any-return]


def _parse_eta(headers: Mapping[str, Any]) -> datetime.datetime | None:
    """Returns the task's ETA. Returns None for a naive or invalid one, leaving it to Celery."""
    try:
        eta = datetime.datetime.fromisoformat(headers.get("eta"))  # type: ignore[arg-type]
    except TypeError, ValueError:
        return None
    return eta if eta.tzinfo else None


def _key_prefix(task_id: object) -> str:
    """Returns the unique key prefix that `revoke` searches for. Hashing bounds its length."""
    return f"celery:{hashlib.sha256(str(task_id).encode()).hexdigest()[:32]}:"


def _group_key(headers: Mapping[str, Any]) -> Any:
    """Returns the task's group. The task that polls for a chord only copies its callback's."""
    return None if headers["task"] == "celery.chord_unlock" else headers.get(GROUP_HEADER)


def _is_retry_in_group(headers: Mapping[str, Any]) -> bool:
    """Whether the running task is calling retry() while its group waits for it."""
    if _group_key(headers) is None or not headers.get("retries") or not current_task:
        return False
    return bool(current_task.acks_late and current_task.request.id == headers.get("id"))


def enqueue_task(
    queue: str, settings: QueueOptions, message: Message, priority: int
) -> QueryPlan[Any]:
    """Enqueues a task, creating its queue with `settings` if necessary."""
    headers = message["headers"]
    if _is_retry_in_group(headers) and (yield _HOLDS_SQL, [queue]):
        raise RuntimeError(
            "cannot retry a task in a FIFO group, because the later tasks would overtake it. To"
            f" allow that, call jobq.alter_queue('{queue}', on_retry => 'pass')"
        )
    payloads = [to_payload(message)]
    options = {
        "name": headers["task"],
        "priority": priority,
        "run_at": _parse_eta(headers),
        "group_key": _group_key(headers),
    }
    if options["run_at"] is not None:
        # Celery doesn't deduplicate by task ID, so add a random suffix to avoid key conflicts.
        options["unique_key"] = _key_prefix(headers.get("id")) + secrets.token_hex(8)
    yield from send_jobs("enqueue", queue, settings, payloads, [None], options, parse_job_id)


def revoke(task_ids: list[str]) -> QueryPlan[None]:
    """Cancels the given tasks if they are waiting for an ETA, in any queue the role can read."""
    prefixes = [_key_prefix(task_id) for task_id in task_ids]
    job_ids: set[str] = set()
    while prefixes:
        rows = yield _SEARCH_SQL, [_text.array_literal(prefixes)]
        prefixes = []
        for prefix, found in rows:
            job_ids.update(ids := found.split())
            if len(ids) >= _MAX_SEARCH_RESULTS:  # possibly truncated, so search longer prefixes
                prefixes += [f"{prefix}{digit:x}" for digit in range(16)]
    yield _REVOKE_SQL, [_text.array_literal(sorted(job_ids))]
