"""PgQueuer on asyncpg, with the largest batch that it allows for the number of slots."""

import importlib.metadata
import json

import asyncpg
import pgqueuer
from common import HAS_ORDERS, POOL_SIZE, SLOTS, URL, Count, Enqueue, dump, load

VERSION = importlib.metadata.version("pgqueuer")
SETTINGS = {"batch_size": SLOTS // 2, "max_concurrent_tasks": SLOTS}


async def setup() -> None:
    await pgqueuer.Queries.from_asyncpg_connection(await asyncpg.connect(URL)).install()


async def producer() -> Enqueue:
    pool = await asyncpg.create_pool(URL, min_size=POOL_SIZE, max_size=POOL_SIZE)
    queries = pgqueuer.Queries.from_asyncpg_pool(pool)

    def payload() -> bytes:
        value = dump()
        return (value if isinstance(value, str) else json.dumps(value)).encode()

    return lambda: queries.enqueue("compare", payload())


async def work(count: Count) -> None:
    queuer = pgqueuer.PgQueuer.from_asyncpg_connection(await asyncpg.connect(URL))

    async def compare(job: pgqueuer.Job) -> None:
        load(job.payload if HAS_ORDERS else json.loads(job.payload or ""))
        count()

    queuer.entrypoint("compare")(compare)
    await queuer.run(**SETTINGS)
