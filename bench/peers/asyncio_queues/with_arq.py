"""arq on Redis, without results, and polling as often as it can."""

import dataclasses
from typing import Any

import arq
from common import REDIS_URL, SLOTS, Count, Enqueue, dump, load

VERSION = arq.VERSION
WORKER: dict[str, Any] = {"poll_delay": 0.001, "keep_result": 0}
# arq's pool fails when it is full, so it needs a connection for each concurrent call.
MAX_CONNECTIONS = 1000
SETTINGS = {**WORKER, "max_connections": MAX_CONNECTIONS}


async def connect() -> arq.ArqRedis:
    settings = arq.connections.RedisSettings.from_dsn(REDIS_URL)
    return await arq.create_pool(dataclasses.replace(settings, max_connections=MAX_CONNECTIONS))


async def setup() -> None:
    pass


async def producer() -> Enqueue:
    pool = await connect()
    return lambda: pool.enqueue_job("compare", dump())


async def work(count: Count) -> None:
    async def compare(context: object, payload: object) -> None:
        load(payload)
        count()

    functions = [arq.func(compare, name="compare")]
    await arq.Worker(functions, redis_pool=await connect(), max_jobs=SLOTS, **WORKER).main()
