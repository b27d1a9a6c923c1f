"""Runs one async Python process for the comparison: main.py MODULE VARIANT setup|produce|work.

See README.md for the stdin/stdout protocol. A producer understands only the "add" command.
"""

import asyncio
import importlib
import itertools
import json
import os
import sys
from types import ModuleType

from common import WORKLOAD, Enqueue

CALLERS = 32
GATHERED = 1000


async def setup(peer: ModuleType) -> None:
    await peer.setup()
    print(json.dumps({"version": peer.VERSION, "settings": peer.SETTINGS}))


async def add(enqueue: Enqueue, count: int) -> None:
    if WORKLOAD == "gather":
        for batch in itertools.batched(range(count), GATHERED, strict=False):
            await asyncio.gather(*(enqueue() for _ in batch))
        return
    turns = iter(range(count))

    async def caller() -> None:
        for _ in turns:
            await enqueue()

    await asyncio.gather(*(caller() for _ in range(CALLERS)))


async def produce(peer: ModuleType) -> None:
    enqueue = await peer.producer()
    print("ready", flush=True)
    while line := await asyncio.to_thread(sys.stdin.readline):
        count = int(line.split()[2])
        await add(enqueue, count)
        print("added", count, flush=True)


async def work(peer: ModuleType) -> None:
    done = reported = 0

    def count() -> None:
        nonlocal done
        done += 1

    worker = asyncio.create_task(peer.work(count))
    parent_exit = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
    parent_exit.add_done_callback(lambda _: os._exit(0))
    print("ready", flush=True)
    while not worker.done():
        await asyncio.sleep(0.02)
        if done != reported:
            reported = done
            print("done", done, 0, flush=True)
    worker.result()


if __name__ == "__main__":
    _, name, _, role = sys.argv
    roles = {"setup": setup, "produce": produce, "work": work}
    asyncio.run(roles[role](importlib.import_module(name)))
