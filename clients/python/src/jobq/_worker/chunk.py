"""Runs bulk handlers, which process a chunk of jobs in one call.

Each job passes through middleware and payload parsing separately, and then waits in
`JobChunk.join`. Once every job has joined or failed, the handler is called, and each job receives
its own result. slots.py assigns jobs to chunks.
"""

import asyncio
import concurrent.futures
import contextlib
import contextvars
import functools
import inspect
from collections.abc import Callable
from typing import Any

from .._job import bulk, thread_calls
from .._job.job import Job
from .._job.run import JobRun
from . import django_orm, threads


def must_run_alone(run: JobRun) -> bool:
    """Whether to retry the job in a chunk of its own.

    One bad payload can fail a whole chunk. Isolating the third and final attempts prevents it from
    delaying the other jobs for long or using up all their attempts.
    """
    return run.attempt == 3 or run.attempt >= max(run.max_attempts, 2)


class JobChunk:
    """A set of jobs that share a slot. Once started, it is only accessed from the event loop."""

    def __init__(self, first: JobRun, pool: threads.ThreadPool) -> None:
        assert first.definition.bulk is not None
        self.bulk = first.definition.bulk
        self.definition = first.definition
        self.capacity = 1 if must_run_alone(first) else self.bulk.size
        self.runs: list[JobRun] = []
        self.lease_heads: list[JobRun] = []  # the first (or only) job of each lease
        self._pool = pool
        self._joined: dict[JobRun, tuple[Any, Job, asyncio.Future[Any]]] = {}
        self._pending_runs: set[JobRun] = set()  # jobs that have yet to call join() or fail
        self._handler_task: asyncio.Task[None] | None = None
        self.add(first)

    def accepts(self, run: JobRun) -> bool:
        return self.capacity > 0 and run.definition is self.definition and not must_run_alone(run)

    def add(self, head: JobRun) -> None:
        """Adds a job, and as many of the following jobs in its group lease as fit."""
        self.lease_heads.append(head)
        run: JobRun | None = head
        while run is head or (run is not None and run.stage == "waiting" and self.accepts(run)):
            assert run is not None
            run.chunk = self
            self.runs.append(run)
            self._pending_runs.add(run)
            self.capacity -= 1
            run = run.next_in_group

    def is_aborted(self) -> bool:
        """Whether every job has been aborted. Only then is the bulk handler cancelled."""
        return all(run.abort_reason is not None for run in self._joined or self.runs)

    def stop_if_aborted(self) -> None:
        if self._handler_task is not None and self.is_aborted():
            self._handler_task.cancel()

    async def join(self, payload: Any, job: Job) -> Any:
        future = asyncio.get_running_loop().create_future()
        self._joined[job._run] = payload, job, future
        self.mark_arrived(job._run)
        get_outcome = await future
        return get_outcome()

    def mark_arrived(self, run: JobRun) -> None:
        """Records that a job has called `join`, or has failed before it could.

        Starts the handler once every job in the chunk is accounted for.
        """
        if run in self._pending_runs:
            self._pending_runs.remove(run)
            if not self._pending_runs:
                # The handler must not inherit any one job's context variables.
                context = contextvars.Context()
                asyncio.get_running_loop().call_soon(self._start_handler, context=context)

    def _start_handler(self) -> None:
        # To preserve group order, drop any job whose predecessor failed to join.
        for run in self.runs:
            if run not in self._joined and run.next_in_group in self._joined:
                assert run.next_in_group is not None
                run.next_in_group.end("released")
                self._joined.pop(run.next_in_group)[2].cancel()
        if self._joined:
            joined = [self._joined[run] for run in self.runs if run in self._joined]
            self._handler_task = asyncio.create_task(self._call_handler(joined))
            self._handler_task.add_done_callback(
                lambda _: [future.cancel() for _, _, future in joined]
            )

    async def _call_handler(self, joined: list[tuple[Any, Job, asyncio.Future[Any]]]) -> None:
        payloads, jobs = [entry[0] for entry in joined], [entry[1] for entry in joined]
        thread_calls.start_tracking()
        try:
            if inspect.iscoroutinefunction(self.bulk.function):
                call = bulk.call_handler(self.bulk, payloads, jobs)
                result = await django_orm.with_dedicated_thread(call)
            else:
                result = await _run_in_thread(
                    self._pool, lambda: bulk.call_handler(self.bulk, payloads, jobs)
                )
                if inspect.isawaitable(result):
                    result = await django_orm.with_dedicated_thread(result)
        except BaseException as error:
            result = [error] * len(joined)
        if self.is_aborted():
            await thread_calls.wait_after_abort()
        outcomes = result if isinstance(result, list | tuple) else ()
        errors = {id(e): (e, e.__traceback__) for e in outcomes if isinstance(e, BaseException)}

        def get_outcome(position: int) -> Any:
            # Reset the traceback. Jobs can share an exception, and each raise would extend it.
            if position < len(outcomes) and id(outcomes[position]) in errors:
                error, original = errors[id(outcomes[position])]
                error.__traceback__ = original
            return bulk.outcome_at(result, position, len(joined))

        for position, (_, _, future) in enumerate(joined):
            future.set_result(functools.partial(get_outcome, position))


async def _run_in_thread(pool: threads.ThreadPool, function: Callable[[], Any]) -> Any:
    """Runs a function in the pool, ignoring cancellation because threads can't be interrupted."""

    def call() -> tuple[Any, BaseException | None]:
        try:
            return function(), None
        except BaseException as error:
            return None, error

    future: concurrent.futures.Future[Any] = concurrent.futures.Future()
    pool.submit(lambda: future.set_result(django_orm.call_isolated(call)))
    finished = asyncio.wrap_future(future)
    while not finished.done():
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.shield(finished)
    result, error = finished.result()
    if error is not None:
        raise error
    return result
