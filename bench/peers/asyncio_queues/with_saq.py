"""SAQ on Redis, deleting finished jobs."""

import importlib.metadata

import saq
from common import REDIS_URL, SLOTS, Count, Enqueue, dump, load

VERSION = importlib.metadata.version("saq")
SETTINGS = {"ttl": -1}


async def setup() -> None:
    pass


async def producer() -> Enqueue:
    queue = saq.Queue.from_url(REDIS_URL)
    return lambda: queue.enqueue("compare", payload=dump(), **SETTINGS)


async def work(count: Count) -> None:
    async def compare(context: object, *, payload: object) -> None:
        load(payload)
        count()

    queue = saq.Queue.from_url(REDIS_URL)
    await saq.Worker(queue, functions=[("compare", compare)], concurrency=SLOTS).start()
