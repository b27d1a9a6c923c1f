"""Interprets the random workflows of clients/conformance/programs.py with ordinary Python.

The README in that directory describes the nodes. If JOBQ_THREADS is set, these coroutines block
instead of yielding, and parallel branches run in threads.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import dataclasses
import functools
import inspect
import json
import os
import pathlib
import sys
import threading
import time
from typing import Any

import jobq

THREADS = "JOBQ_THREADS" in os.environ
output = threading.Lock()


def tell(**line: Any) -> None:
    with output:
        sys.stdout.write(json.dumps(line) + "\n")
        sys.stdout.flush()


def maybe_plain(handler: Any) -> Any:
    """Wraps an async handler as a sync function if JOBQ_THREADS is set.

    There is no event loop in that case, so the coroutine must finish without yielding.
    """

    @functools.wraps(handler)
    def plain(*args: Any) -> Any:
        try:
            handler(*args).send(None)
        except StopIteration as end:
            return end.value
        raise RuntimeError("a plain function cannot await")

    return plain if THREADS else handler


async def answer_of(call: Any) -> Any:
    return await call if inspect.isawaitable(call) else call


async def pause(seconds: float) -> None:
    await answer_of((time.sleep if THREADS else asyncio.sleep)(seconds))


async def sleep(seconds: float, job: jobq.Job) -> None:
    end = time.monotonic() + seconds
    try:
        while THREADS and (left := end - time.monotonic()) > 0:
            time.sleep(min(left, 0.1))  # noqa: ASYNC251
            job.check()
        if not THREADS:
            await asyncio.sleep(seconds)
    except asyncio.CancelledError:
        tell(event="aborted", job=str(job.id), reason=job.reason)
        raise


async def in_parallel(function: Any, items: list[Any]) -> list[Any]:
    """Calls the function for all items at once. Like gather(), it raises the first error early."""
    if not THREADS:
        return await asyncio.gather(*map(function, items))
    pool = concurrent.futures.ThreadPoolExecutor(len(items))
    branch = maybe_plain(function)
    futures = [pool.submit(contextvars.copy_context().run, branch, item) for item in items]
    pool.shutdown(wait=False)
    for future in concurrent.futures.as_completed(futures):
        future.result()
    return [future.result() for future in futures]


def once(name: str) -> bool:
    """Returns True only the first time, across all processes."""
    try:
        pathlib.Path(os.environ["JOBQ_SCRATCH"], name).touch(exist_ok=False)
    except FileExistsError:
        return False
    return True


@dataclasses.dataclass
class Program:
    """Each node's method receives the previous node's value, and returns its own."""

    job: jobq.Job
    db: Any
    child: Any  # the definition for child jobs
    suffix: str
    aborted: threading.Event = dataclasses.field(default_factory=threading.Event)

    async def sequence(self, value: Any, body: list[Any]) -> Any:
        for kind, *arguments in body:
            value = await getattr(self, f"run_{kind}")(value, *arguments)
        return value

    async def step(self, name: str, work: Any, limit: int | None = None) -> Any:
        async def announced() -> Any:
            tell(event="step", job=str(self.job.id), name=name, late=self.aborted.is_set())
            return await answer_of(work())

        value = await answer_of(self.job.step(name, maybe_plain(announced), max_attempts=limit))
        tell(event="stepped", job=str(self.job.id), name=name)
        return value

    async def hold_until_aborted(self) -> None:
        tell(event="holding", job=str(self.job.id))
        while self.job.reason is None:
            with contextlib.suppress(asyncio.CancelledError):
                await pause(0.005)
        tell(event="aborted", job=str(self.job.id), reason=self.job.reason)
        end = time.monotonic() + 0.02  # for steps that were just about to start
        while time.monotonic() < end:
            with contextlib.suppress(asyncio.CancelledError):
                await pause(0.005)
        self.aborted.set()

    async def run_effect(self, value: Any, label: str, options: dict[str, Any]) -> Any:
        name = label + self.suffix

        async def record() -> None:
            if self.db is None:
                tell(event="effect", name=name, value=value, key=self.job.idempotency_key)
            else:
                row = name, json.dumps(value)
                await answer_of(self.db.execute("INSERT INTO effect VALUES (%s, %s)", row))

        async def work() -> Any:
            if seconds := options.get("ms", 0) / 1000:
                await (sleep(seconds, self.job) if options.get("abortable") else pause(seconds))
            if options.get("lost"):
                await record()
            if any(once(f"failed-{name}-{n}") for n in range(options.get("fail", 0))):
                kind = jobq.Discard if options.get("discard") else RuntimeError
                raise kind(f"injected failure in {name}")
            if options.get("hold") and once(f"held-{label}"):
                await self.hold_until_aborted()
            if not options.get("lost"):
                await record()
            return {"name": name, "id": 1}

        for _ in range(options.get("tries", 1) - 1):
            with contextlib.suppress(BaseException):
                return await self.step(name, work, options.get("limit"))
        return await self.step(name, work, options.get("limit"))

    async def run_step(self, value: Any, label: str, body: list[Any]) -> Any:
        return await self.step(label + self.suffix, lambda: self.sequence(value, body))

    async def run_parallel(self, value: Any, branches: list[Any]) -> Any:
        return await in_parallel(lambda branch: self.sequence(value, branch), branches)

    async def run_try(self, value: Any, body: Any, on_error: Any, cleanup: Any) -> Any:
        try:
            return await self.sequence(value, body)
        except BaseException:
            await self.sequence(value, on_error)
            raise
        finally:
            await self.sequence(value, cleanup)

    async def run_ignore(self, value: Any, body: Any) -> Any:
        with contextlib.suppress(BaseException):
            return await self.sequence(value, body)
        return None

    async def run_rescue(self, value: Any, body: Any, fallback: Any) -> Any:
        try:
            return await self.sequence(value, body)
        except jobq.ChildFailed:
            return await self.sequence([], fallback)
        except jobq.StepFailed as error:
            return await self.sequence([error.step, str(error), error.interrupted], fallback)

    async def run_each(self, _: Any, label: str, keys: list[str], body: list[Any]) -> Any:
        loaded = await self.step(label + self.suffix, lambda: dict.fromkeys(keys, 1))
        for i, key in enumerate(loaded):
            await dataclasses.replace(self, suffix=f"{self.suffix}.{i}").sequence(key, body)
        return loaded

    async def run_wait(self, _: Any, name: str, ms: int | None) -> Any:
        return await answer_of(self.job.suspend(name, None if ms is None else f"{ms} ms"))

    async def run_children(self, _: Any, label: str, bodies: list[Any]) -> Any:
        payloads = [[{"program": [body, self.suffix]}] for body in bodies]
        name = label + self.suffix
        results = await answer_of(self.job.run_many(name, self.child, payloads, queue="q"))
        tell(event="stepped", job=str(self.job.id), name=name)
        return results

    async def run_start(self, value: Any, label: str, child_body: Any, body: Any) -> Any:
        name, payload = label + self.suffix, [{"program": [child_body, self.suffix]}]
        started = await answer_of(self.job.start(name, self.child, payload, queue="q"))
        meanwhile = await self.sequence(value, body)
        result = await answer_of(started.result())
        tell(event="stepped", job=str(self.job.id), name=name)
        return [result, meanwhile]

    async def run_continue(self, _: Any, body: list[Any]) -> Any:
        return await answer_of(self.job.continue_as_new([{"program": [body, self.suffix]}]))

    async def run_pages(self, value: Any, label: str, count: int) -> Any:
        for page in range((self.job.checkpoint or {"page": 0})["page"] + 1, count + 1):
            await self.run_effect(value, f"{label}.{page}", {})
            await answer_of(self.job.save_checkpoint({"page": page, "at": label}))
        return self.job.checkpoint
