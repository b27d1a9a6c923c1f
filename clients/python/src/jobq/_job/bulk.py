"""Calls a bulk handler and distributes its results to the individual jobs."""

import inspect
from collections.abc import Callable
from typing import Any

from ..errors import raise_if_outcome
from .annotations import get_parameters
from .job import Job
from .run import BulkHandler


def call_handler(bulk: BulkHandler, payloads: list[Any], jobs: list[Job]) -> Any:
    wants_jobs = len(get_parameters(bulk.function)) > 1
    return bulk.function(payloads, jobs) if wants_jobs else bulk.function(payloads)


def to_single_handler(bulk: BulkHandler) -> Callable[[Any, Job], Any]:
    """Wraps a bulk handler as a per-job handler. The test helpers run it with chunks of one job."""

    def handle(payload: Any, job: Job) -> Any:
        if (chunk := job._run.chunk) is not None:
            return chunk.join(payload, job)
        outcomes = call_handler(bulk, [payload], [job])
        return (
            _await_single_outcome(outcomes)
            if inspect.isawaitable(outcomes)
            else outcome_at(outcomes, 0, 1)
        )

    return handle


def outcome_at(outcomes: Any, position: int, count: int) -> Any:
    """Returns the result of one job, or raises its error."""
    if outcomes is None:
        return None
    raise_if_outcome(outcomes)
    if not isinstance(outcomes, list | tuple) or len(outcomes) != count:
        raise TypeError(
            f"a bulk handler must return None or a list of {count} outcomes, one per job"
        )
    if isinstance(outcomes[position], BaseException):
        raise outcomes[position]
    return outcomes[position]


async def _await_single_outcome(outcomes: Any) -> Any:
    return outcome_at(await outcomes, 0, 1)
