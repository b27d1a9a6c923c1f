"""Stores exchange bindings and cleans up temporary queues.

Each binding is a delayed job in the `celery.bindings` queue, so all processes can see it without a
table or migration. A binding expires when its job becomes due. A temporary queue's consumers keep
postponing its bindings, and delete other queues' expired bindings. A temporary queue is dropped
when its binding to the unnamed exchange expires.
"""

import dataclasses
import hashlib
import json
from collections.abc import Iterable

from .. import _text
from .._client.enqueue import parse_job_id, send_jobs
from .._db.drivers import QueryPlan
from .._db.queue_settings import QueueOptions, ensure_queue

BINDINGS_QUEUE = "celery.bindings"
MIN_LIFETIME = 60.0  # seconds
RENEW_INTERVAL = MIN_LIFETIME / 3

_FOREVER = "99 years"
QUEUE_SETTINGS: QueueOptions = {"keep_completed": "0"}
# max_attempts is high because the rpc result backend requeues a result whenever its state is
# polled.
_TEMPORARY_QUEUE_SETTINGS: QueueOptions = {
    "keep_completed": "0",
    "keep_dead": "0",
    "max_attempts": 1_000_000,
}

_LIST_BINDINGS_SQL = (
    f"SELECT payload::text, next FROM jobq.list_jobs('{BINDINGS_QUEUE}', 'delayed',"
    " start_after => {}, name => {}, max_jobs => 1000)"
    f" WHERE NOT jobq._can_create_queue('{BINDINGS_QUEUE}')"
)
# Any role that can add bindings could create one for an arbitrary queue. As a safeguard, we only
# drop queues that look temporary, meaning that they keep no job history.
_DROP_QUEUE_SQL = (
    "SELECT count(jobq.drop_queue(queue, force => true)::text) FROM jobq.queues WHERE queue = {}"
    " AND keep_completed = '0' AND keep_dead = '0' AND 'own' = ANY (privileges)"
)
_SWEEP_EXPIRED_SQL = f"""
SELECT jobq.complete(job_id, token), CASE WHEN payload->>'exchange' = ''
  THEN ({_DROP_QUEUE_SQL.format("payload->>'queue'")}) END
FROM jobq.dequeue('{BINDINGS_QUEUE}', 100)
"""
_REMOVE_BINDINGS_SQL = (
    f"SELECT jobq.cancel(jobq.find_job('{BINDINGS_QUEUE}', key))"
    " FROM unnest(CAST({} AS text)::text[]) key"
    f" WHERE NOT jobq._can_create_queue('{BINDINGS_QUEUE}')"
)


@dataclasses.dataclass(frozen=True)
class Binding:
    queue: str
    exchange: str = ""
    routing_key: str = ""
    type: str = "direct"  # the exchange type
    life: float | None = None  # seconds from renewal to expiry, or None for a permanent queue
    message_ttl: float | None = None  # seconds

    @property
    def key(self) -> str:
        names = json.dumps([self.queue, self.exchange, self.routing_key])
        return hashlib.sha256(names.encode()).hexdigest()


def temporary_settings(settings: QueueOptions) -> QueueOptions:
    """Returns `settings` with the overrides for temporary queues applied."""
    return {**settings, **_TEMPORARY_QUEUE_SETTINGS}


def store(binding: Binding) -> QueryPlan[int]:
    """Adds or renews a binding."""
    options = {
        "name": binding.exchange or None,
        "delay": _FOREVER if binding.life is None else f"{binding.life} s",
        "unique_key": binding.key,
        "on_conflict": "replace",
    }
    payload = _text.to_json(dataclasses.asdict(binding))
    return send_jobs(
        "enqueue", BINDINGS_QUEUE, QUEUE_SETTINGS, [payload], [None], options, parse_job_id
    )


def renew(bindings: Iterable[Binding], settings: QueueOptions) -> QueryPlan[None]:
    """Renews temporary queues, recreating any lost during an outage, and drops expired ones."""
    for binding in bindings:
        yield from store(binding)
        if not binding.exchange:
            yield from ensure_queue(binding.queue, **temporary_settings(settings))
    yield _SWEEP_EXPIRED_SQL, []


def remove(bindings: Iterable[Binding]) -> QueryPlan[None]:
    yield _REMOVE_BINDINGS_SQL, [_text.array_literal(binding.key for binding in bindings)]


def drop_temporary(queue: str) -> QueryPlan[None]:
    yield _DROP_QUEUE_SQL, [queue]


def list_for_exchange(exchange: str) -> QueryPlan[list[Binding]]:
    found: list[Binding] = []
    after = None
    while True:
        rows = yield _LIST_BINDINGS_SQL, [after, exchange]
        found += [Binding(**json.loads(payload)) for payload, _ in rows if payload]
        if not rows or (after := rows[-1][1]) is None:
            return found
