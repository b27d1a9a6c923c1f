"""jobq with default options, enqueueing through psycopg's async pool."""

from typing import Any

import jobq
import psycopg
import psycopg_pool
from common import HAS_ORDERS, ORDER, POOL_SIZE, SLOTS, SMALL, URL, Count, Enqueue, Order

VERSION = "this checkout"
SETTINGS = {"pool": {"min_size": POOL_SIZE, "kwargs": {"autocommit": True}}}


def define(count: Count) -> jobq.Definition[Any]:
    async def small(payload: dict[str, Any]) -> None:
        count()

    async def order(payload: Order) -> None:
        count()

    decorate = jobq.job(queue="q", name="compare")
    return decorate(order) if HAS_ORDERS else decorate(small)


async def setup() -> None:
    async with await psycopg.AsyncConnection.connect(URL) as db:
        await db.execute("CREATE EXTENSION jobq; SELECT jobq.create_queue('q')")


async def producer() -> Enqueue:
    pool = psycopg_pool.AsyncConnectionPool(
        URL, min_size=POOL_SIZE, kwargs={"autocommit": True}, open=False
    )
    await pool.open(wait=True)
    job = define(lambda: None)
    return lambda: job.enqueue(pool, ORDER if HAS_ORDERS else SMALL)


async def work(count: Count) -> None:
    await jobq.Worker(URL, jobs=[define(count)], queues={"q": SLOTS}).serve()
