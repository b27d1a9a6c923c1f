"""Selects a job's handler. See "How a handler is chosen" in doc/reference/workers.md."""

from collections.abc import Mapping
from typing import Any

from .. import _text
from .._client.definition import Definition
from .._job.run import JobRun, is_dead_letter
from .queue_patterns import matches_queue

Definitions = Mapping[tuple[str, str], Definition[Any]]  # keyed by (queue, job name)


class HandlerRegistry:
    def __init__(self, definitions: Definitions) -> None:
        self._by_queue: dict[str, dict[str | None, Definition[Any]]] = {}
        for (queue, name), definition in definitions.items():
            self._by_queue.setdefault(queue, {})[name] = definition
        patterns = [queue for queue in self._by_queue if queue.endswith("*")]
        self._patterns = sorted(patterns, key=len, reverse=True)
        self._definitions = definitions
        # A framework adapter adds to these as it imports tasks. A worker has at most one adapter.
        self._tasks = next((d.task_options for d in definitions.values() if d.resolve), {})
        self._build_limits()

    def _build_limits(self) -> None:
        self.listed_tasks = frozenset(self._tasks)  # first, since another thread may add more
        # The server repeats for_job()'s choice, so it must know the handlers without limits too.
        limits: dict[str, dict[str, Any]] = {queue: {} for queue in self._by_queue}
        for (queue, _), definition in self._definitions.items():
            limits[queue] |= definition.handler_limits()
        has_limits = any(any(handlers.values()) for handlers in limits.values())
        self._limits = _text.to_json(limits) if has_limits else None

    def limits_for_claim(self) -> str | None:
        """Returns the next claim's `handlers` argument, and updates `listed_tasks` to match."""
        if len(self._tasks) != len(self.listed_tasks):
            self._build_limits()
        return self._limits

    def for_job(self, run: JobRun) -> Definition[Any] | None:
        """Returns the definition that handles the job, or None.

        A dead-letter job has the same name as the job that failed, so it must not fall back to a
        pattern's handler, which could repeat the original work.
        """
        handlers = self._by_queue.get(run.queue) or {}
        if run.name in handlers:
            return handlers[run.name]
        if "*" in handlers:
            return handlers["*"]
        if is_dead_letter(run):
            return next(iter(handlers.values())) if len(handlers) == 1 else None
        for pattern in self._patterns:
            if matches_queue(pattern, run.queue):
                handlers = self._by_queue[pattern]
                if definition := handlers.get(run.name) or handlers.get("*"):
                    return definition
        return None

    def advice_for_unhandled(self, run: JobRun) -> str:
        """Explains how to fix a job for which `for_job` has found no handler."""
        if is_dead_letter(run):
            return f'A dead-letter queue needs its own handler: define one for queue "{run.queue}"'
        for queue, handlers in self._by_queue.items():
            if run.name in handlers:
                return (
                    f'The handler with that name serves only queue "{queue}": define the job for'
                    f' queue "{run.queue}" too, or for a pattern that matches both'
                )
        return "Check the job name, or add its module to the worker's jobs"
