"""taskiq on a Redis stream, which acknowledges each task after it has run. It stores no results."""

import asyncio
import importlib.metadata
from typing import Any

from common import POOL_SIZE, REDIS_URL, SLOTS, Count, Enqueue, dump, load
from taskiq.receiver import Receiver
from taskiq_redis import RedisStreamBroker

VERSION = "{}, taskiq-redis {}".format(*map(importlib.metadata.version, ("taskiq", "taskiq-redis")))
SETTINGS = {"max_connection_pool_size": POOL_SIZE, "max_prefetch": SLOTS}

broker = RedisStreamBroker(REDIS_URL, max_connection_pool_size=POOL_SIZE, consumer_id="0")


async def define(count: Count) -> Any:
    async def compare(payload: Any) -> None:
        load(payload)
        count()

    await broker.startup()
    return broker.register_task(compare, "compare")


async def setup() -> None:
    pass


async def producer() -> Enqueue:
    task = await define(lambda: None)
    return lambda: task.kiq(dump())


async def work(count: Count) -> None:
    await define(count)
    await Receiver(broker, max_async_tasks=SLOTS, max_prefetch=SLOTS).listen(asyncio.Event())
