"""Selects a job's handler. See "How a handler is chosen" in doc/reference/workers.md."""

from collections.abc import Mapping
from typing import Any

from .._client.definition import Definition
from .._job.run import JobRun, is_dead_letter
from .pools import matches_queue

Definitions = Mapping[tuple[str, str], Definition[Any]]  # keyed by (queue, job name)


class HandlerRegistry:
    def __init__(self, definitions: Definitions) -> None:
        self._by_queue: dict[str, dict[str | None, Definition[Any]]] = {}
        self._by_name: dict[str | None, Definition[Any]] = {}
        for (queue, name), definition in definitions.items():
            self._by_queue.setdefault(queue, {})[name] = definition
            if name != "*":
                self._by_name.setdefault(name, definition)
        # An exact queue name takes precedence over these, and a longer pattern over a shorter one.
        self._pattern_catch_alls = sorted(
            (
                each
                for (queue, name), each in definitions.items()
                if name == "*" and queue.endswith("*")
            ),
            key=lambda definition: -len(definition.queue),
        )

    def for_job(self, run: JobRun) -> Definition[Any] | None:
        """Returns the definition that handles the job, or None.

        A dead-letter job has the same name as the job that failed, so it must not fall back to
        another queue's handler, which would repeat the original work.
        """
        queue_handlers = self._by_queue.get(run.queue) or {}
        if run.name in queue_handlers:
            return queue_handlers[run.name]
        if is_dead_letter(run):
            return (
                next(iter(queue_handlers.values()))
                if len(queue_handlers) == 1
                else queue_handlers.get("*")
            )
        return (
            self._by_name.get(run.name)
            or queue_handlers.get("*")
            or next(
                (each for each in self._pattern_catch_alls if matches_queue(each.queue, run.queue)),
                None,
            )
        )
