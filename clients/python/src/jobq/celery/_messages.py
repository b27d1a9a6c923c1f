"""Messages of kombu as jobs: how they are stored, enqueued and revoked."""

from __future__ import annotations

import datetime
import hashlib
import secrets
from collections.abc import Mapping
from typing import Any

from kombu.utils import json as kombu_json

from .. import _text
from .._db.drivers import QueryPlan
from .._producer.definition import send_jobs
from .._producer.payload import pack, unpack
from .._producer.producer import parse_job_id
from .._producer.queues import QueueOptions
from . import _json_body

Message = dict[str, Any]

GROUP_HEADER = "jobq_group"
REVOKED_JOB_NAME = "celery.revoked"  # the name of a job that tells a worker of a revoked task
_MAX_SEARCH_RESULTS = 10  # keys, by one call of jobq._search
_METADATA_SECTIONS = ("headers", "properties")  # their values can be anything

_SEARCH_SQL = """
SELECT prefix, string_agg(job_id::text, ' ')
FROM unnest(CAST({} AS text)::text[]) prefix, jobq._search(prefix)
WHERE kind = 'unique_key' GROUP BY prefix
"""

# Cancels a task that waits for its time. Celery has more to do then: it stores the state, sends
# signals, and lets a chord fail. So a copy goes to a worker at once, which discards it.
_REVOKE_SQL = f"""
SELECT jobq.enqueue(job.queue, job.payload, name => '{REVOKED_JOB_NAME}', priority => 0)::text
FROM unnest(CAST({{}} AS text)::bigint[]) id, jobq.job(id) job
WHERE CASE WHEN job.state NOT IN ('active', 'dead') THEN jobq.cancel(job.job_id) = 'cancelled' END
"""


def to_payload(message: Message) -> str:
    """The JSON text of a message. Only the values that jsonb would change are stored as text."""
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
    """Changes the payload into its message. Raises an error if it is none."""
    for part in _METADATA_SECTIONS:
        values = payload[part]
        for name, value in values.items():
            if type(value) is dict:
                values[name] = unpack(value, kombu_json.loads)
    _json_body.decode(payload)
    return payload  # type: ignore[no-any-return]


def _parse_eta(headers: Mapping[str, Any]) -> datetime.datetime | None:
    """What is no time with a zone is left to the worker, which knows what Celery makes of it."""
    try:
        eta = datetime.datetime.fromisoformat(headers.get("eta"))  # type: ignore[arg-type]
    except (TypeError, ValueError):
        return None
    return eta if eta.tzinfo else None


def _key_prefix(task_id: object) -> str:
    """`revoke` finds the jobs of a task by this beginning of their keys. An id has any length."""
    return f"celery:{hashlib.sha256(str(task_id).encode()).hexdigest()[:32]}:"


def enqueue_task(
    queue: str, settings: QueueOptions, message: Message, priority: int
) -> QueryPlan[Any]:
    """Adds the job of a task, and creates its queue with `settings` if that is missing."""
    headers = message["headers"]
    payloads = [to_payload(message)]
    options = {
        "name": headers["task"],
        "priority": priority,
        "run_at": _parse_eta(headers),
        "group_key": headers.get(GROUP_HEADER),
    }
    if options["run_at"] is not None:
        # Celery runs all messages with the same id, so none may be the duplicate of another.
        options["unique_key"] = _key_prefix(headers.get("id")) + secrets.token_hex(8)
    yield from send_jobs("enqueue", queue, settings, payloads, [None], options, parse_job_id)


def revoke(task_ids: list[str]) -> QueryPlan[None]:
    """Cancels those of the tasks that wait for their time, in all queues that the role reads."""
    prefixes = [_key_prefix(task_id) for task_id in task_ids]
    job_ids: set[str] = set()
    while prefixes:
        rows = yield _SEARCH_SQL, [_text.array_literal(prefixes)]
        prefixes = []
        for prefix, found in rows:
            job_ids.update(ids := found.split())
            if len(ids) >= _MAX_SEARCH_RESULTS:  # there can be more
                prefixes += [f"{prefix}{digit:x}" for digit in range(16)]
    yield _REVOKE_SQL, [_text.array_literal(sorted(job_ids))]
