"""Runs bulk handlers, which process a chunk of jobs in one call.

Each job passes through middleware and payload parsing separately, and then waits in `Chunk.join`.
Once every job has arrived or failed, the handler is called, and each job receives its own result.
slots.py collects the jobs.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import functools
import inspect
from collections.abc import Callable
from typing import Any

from .._producer import many
from .._producer.job import Job
from .._producer.run import Run
from . import django_orm, threads


def runs_alone(run: Run) -> bool:
    """A bad payload fails its whole chunk, and must not delay the others for long, or kill them."""
    return run.attempt == 3 or run.attempt >= max(run.max_attempts, 2)


class Chunk:
    """The jobs that share one slot. Once they run, only the event loop uses it."""

    def __init__(self, first: Run, pool: threads.ThreadPool) -> None:
        assert first.definition.many is not None
        self.many = first.definition.many
        self.definition = first.definition
        self.room = 1 if runs_alone(first) else self.many.size
        self.runs: list[Run] = []
        self.heads: list[Run] = []  # the first job of each lease of a group, and all other jobs
        self._pool = pool
        self._joined: dict[Run, tuple[Any, Job, asyncio.Future[Any]]] = {}
        self._awaited: set[Run] = set()  # neither joined nor ended
        self._call: asyncio.Task[None] | None = None
        self.add(first)

    def takes(self, run: Run) -> bool:
        return self.room > 0 and run.definition is self.definition and not runs_alone(run)

    def add(self, head: Run) -> None:
        """Adds a job, and those that follow it in the lease of its group."""
        self.heads.append(head)
        run: Run | None = head
        while run is head or (run is not None and run.outcome is None and self.takes(run)):
            assert run is not None
            run.chunk = self
            self.runs.append(run)
            self._awaited.add(run)
            self.room -= 1
            run = run.successor

    def is_aborted(self) -> bool:
        """The function is asked to stop only if none of its jobs is left."""
        return all(run.reason is not None for run in self._joined or self.runs)

    def stop_if_aborted(self) -> None:
        if self._call is not None and self.is_aborted():
            self._call.cancel()

    async def join(self, payload: Any, job: Job) -> Any:
        answer = asyncio.get_running_loop().create_future()
        self._joined[job._run] = payload, job, answer
        self.has_arrived(job._run)
        part = await answer
        return part()

    def has_arrived(self, run: Run) -> None:
        """Notes that a job has joined, or has ended before that. The last one makes the call."""
        if run in self._awaited:
            self._awaited.remove(run)
            if not self._awaited:
                context = contextvars.Context()  # the call must not inherit one job's context
                asyncio.get_running_loop().call_soon(self._begin_call, context=context)

    def _begin_call(self) -> None:
        for run in self.runs:  # a job does not run before an earlier one of its group
            if run not in self._joined and run.successor in self._joined:
                assert run.successor is not None
                run.successor.gone = True
                self._joined.pop(run.successor)[2].cancel()
        if self._joined:
            joined = [self._joined[run] for run in self.runs if run in self._joined]
            self._call = asyncio.create_task(self._call_function(joined))
            self._call.add_done_callback(lambda _: [answer.cancel() for _, _, answer in joined])

    async def _call_function(self, joined: list[tuple[Any, Job, asyncio.Future[Any]]]) -> None:
        payloads, jobs = [one[0] for one in joined], [one[1] for one in joined]
        try:
            if inspect.iscoroutinefunction(self.many.function):
                async with django_orm.own_thread():
                    answer = await many.call(self.many, payloads, jobs)
            else:
                answer = await _in_thread(self._pool, lambda: many.call(self.many, payloads, jobs))
                if inspect.isawaitable(answer):
                    async with django_orm.own_thread():
                        answer = await answer
        except BaseException as error:
            answer = [error] * len(joined)
        outcomes = answer if isinstance(answer, list | tuple) else ()
        errors = {id(e): (e, e.__traceback__) for e in outcomes if isinstance(e, BaseException)}

        def part(position: int) -> Any:
            # Jobs can share an error, whose traceback would grow each time that one raises it.
            if position < len(outcomes) and id(outcomes[position]) in errors:
                error, original = errors[id(outcomes[position])]
                error.__traceback__ = original
            return many.part(answer, position, len(joined))

        for position, (_, _, future) in enumerate(joined):
            future.set_result(functools.partial(part, position))


async def _in_thread(pool: threads.ThreadPool, function: Callable[[], Any]) -> Any:
    """Calls a function in the pool. A thread cannot be cancelled, so this waits for it."""

    def call() -> tuple[Any, BaseException | None]:
        try:
            return function(), None
        except BaseException as error:
            return None, error

    future: concurrent.futures.Future[Any] = concurrent.futures.Future()
    pool.submit(lambda: future.set_result(django_orm.call_isolated(call)))
    ended = asyncio.wrap_future(future)
    while not ended.done():
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.shield(ended)
    result, error = ended.result()
    if error is not None:
        raise error
    return result
