"""Matches a worker's concurrency to the pools that its transactional handlers use.

With more slots than connections, jobs would wait for the pool and fail when it times out.
"""

from __future__ import annotations

import functools
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

DEFAULT_CONCURRENCY = 10  # slots of a queue whose handlers use no pool


class PoolInfo(NamedTuple):
    """The adapter of a framework states its pool as `Definition.pool`."""

    identity: object  # equal for all handlers that share the pool
    size: int
    size_setting: str  # what the application raises to get more connections


def find_pool(tx: object) -> PoolInfo | None:
    """The pool behind a method of psycopg_pool or SQLAlchemy, if it has a size."""
    while isinstance(tx, functools.partial):
        tx = tx.func
    owner: Any = getattr(tx, "__self__", None)
    if size := getattr(owner, "max_size", None):
        return PoolInfo(owner, size, "the pool's max_size")
    engine = getattr(owner, "kw", {}).get("bind", owner)  # a sessionmaker has it there
    pool: Any = getattr(engine, "pool", None)
    # SQLAlchemy has no public name for max_overflow, so these connections do not count.
    if callable(getattr(pool, "size", None)) and pool.size():
        return PoolInfo(pool, pool.size(), "the engine's pool_size (max_overflow does not count)")
    return None


class PoolUsage:
    """`handlers` has the queue and the pool of each definition.

    `queues` has the slots of each queue or pattern of the worker, or None for the default.
    """

    def __init__(
        self, handlers: Iterable[tuple[str, PoolInfo | None]], queues: Mapping[str, int | None]
    ) -> None:
        self._queues = queues
        self._queues_by_pool: dict[PoolInfo, list[str]] = {}
        pairs = list(handlers)
        for name in queues:
            queue_pools = [pool for queue, pool in pairs if _matches_queue(name, queue)]
            # In a queue without handlers of its own, a job gets any handler that has its name.
            for pool in filter(None, dict.fromkeys(queue_pools or (pool for _, pool in pairs))):
                self._queues_by_pool.setdefault(pool, []).append(name)

    def slots_by_queue(self, default: int = DEFAULT_CONCURRENCY) -> dict[str, int]:
        """The queues without a number share the connections that the others leave."""
        shares: dict[str, int] = {}
        for pool, names in self._queues_by_pool.items():
            remaining = pool.size - sum(self._queues[name] or 0 for name in names)
            sharing = [name for name in names if self._queues[name] is None]
            for name in sharing:
                shares[name] = min(shares.get(name, pool.size), max(1, remaining // len(sharing)))
        return {name: limit or shares.get(name, default) for name, limit in self._queues.items()}

    def warnings(self) -> Iterator[str]:
        slots = self.slots_by_queue()
        for pool, names in self._queues_by_pool.items():
            if (total := sum(slots[name] for name in names)) > pool.size:
                yield (
                    f"the worker has {total} slots for {', '.join(names)}, but the handlers' pool"
                    f" has only {pool.size} connections, so jobs may time out waiting for one:"
                    f" lower the concurrency, or increase {pool.size_setting}"
                )


def _matches_queue(name: str, queue: str) -> bool:
    return queue.startswith(name[:-1]) if name.endswith("*") else queue == name
