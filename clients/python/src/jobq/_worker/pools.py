"""Matches a worker's concurrency to the pools that its transactional handlers use.

With more slots than connections, jobs would spend their timeout waiting for the pool.
"""

import functools
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from .._client.definition import PoolInfo
from .queue_patterns import queues_overlap

DEFAULT_CONCURRENCY = 10  # for queues whose handlers don't use a pool


def find_pool(tx: object) -> PoolInfo | None:
    """Returns the psycopg or SQLAlchemy pool that `tx` is bound to, if it has a size limit."""
    while isinstance(tx, functools.partial):
        tx = tx.func
    owner: Any = getattr(tx, "__self__", None)
    if size := getattr(owner, "max_size", None):
        return PoolInfo(owner, size, "the pool's max_size")
    engine = getattr(owner, "kw", {}).get("bind", owner)  # unwrap a sessionmaker
    pool: Any = getattr(engine, "pool", None)
    # SQLAlchemy doesn't expose max_overflow publicly, so we can't count overflow connections.
    if callable(getattr(pool, "size", None)) and pool.size():
        return PoolInfo(pool, pool.size(), "the engine's pool_size (max_overflow does not count)")
    return None


class PoolUsage:
    """Tracks which of a worker's queues use which connection pools.

    `handlers` has a (queue, pool) pair per definition. `queues` maps each queue name or pattern to
    its concurrency, or to None for the default.
    """

    def __init__(
        self, handlers: Iterable[tuple[str, PoolInfo | None]], queues: Mapping[str, int | None]
    ) -> None:
        self._queues = queues
        self._queues_by_pool: dict[PoolInfo, list[str]] = {}
        pairs = list(handlers)
        for name in queues:
            queue_pools = [pool for queue, pool in pairs if queues_overlap(name, queue)]
            for pool in filter(None, dict.fromkeys(queue_pools)):
                self._queues_by_pool.setdefault(pool, []).append(name)

    def slots_by_queue(self, default: int = DEFAULT_CONCURRENCY) -> dict[str, int]:
        """Returns each queue's concurrency.

        Queues without an explicit concurrency split their pool's remaining connections evenly.
        """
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
