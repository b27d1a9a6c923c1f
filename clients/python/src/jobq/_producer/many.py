"""Calls a bulk handler and distributes its results to the individual jobs."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any

from ..errors import raise_if_outcome
from .job import Job
from .payload import parameters_of
from .run import Many


def call(many: Many, payloads: list[Any], jobs: list[Job]) -> Any:
    wants_jobs = len(parameters_of(many.function)) > 1
    return many.function(payloads, jobs) if wants_jobs else many.function(payloads)


def handler(many: Many) -> Callable[[Any, Job], Any]:
    """The handler of one job. In the helpers for tests, the job is a chunk by itself."""

    def handle(payload: Any, job: Job) -> Any:
        if (chunk := job._run.chunk) is not None:
            return chunk.join(payload, job)
        answer = call(many, [payload], [job])
        return _own_part(answer) if inspect.isawaitable(answer) else part(answer, 0, 1)

    return handle


def part(answer: Any, position: int, count: int) -> Any:
    """Returns the result of one job, or raises its error."""
    if answer is None:
        return None
    raise_if_outcome(answer)
    if not isinstance(answer, list | tuple) or len(answer) != count:
        raise TypeError(
            f"a bulk handler must return None or a list of {count} outcomes, one per job"
        )
    if isinstance(answer[position], BaseException):
        raise answer[position]
    return answer[position]


async def _own_part(answer: Any) -> Any:
    return part(await answer, 0, 1)
