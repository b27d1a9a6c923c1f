"""Implements waiting for signals and child jobs.

Each wait is a generator that yields a future for each statement and is sent the result rows, so
sync and async handlers can share the same code.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import inspect
import json
from collections.abc import Generator
from typing import Any, TypeVar

from .. import _text
from .._db import drivers
from .._db.connection import Rows
from .._db.queue_settings import ensure_queue
from .._db.values import Time
from .._text import Interval
from ..errors import Child, ChildFailed
from .actions import Action
from .run import BaseDefinition, InMemoryWriter, JobRun, PendingResponse
from .step_names import UsedNames

T = TypeVar("T")
WaitPlan = Generator[PendingResponse, Rows, T]

SUSPENDED_MESSAGE = (
    "the job is suspended until its signal arrives or its child jobs finish. If you catch this"
    " error, re-raise it"
)


def _raise_if_suspended(run: JobRun, status: str | None) -> None:
    if status in ("suspended", "cancelled"):
        if run.call_in_tx is None:
            run.lease_gone = True
        else:
            run.suspended = True
        raise asyncio.CancelledError(SUSPENDED_MESSAGE if status == "suspended" else status)


def for_signal(
    run: JobRun,
    used_names: UsedNames,
    name: str,
    timeout: Interval | None,
    run_at: Time | None,
    any_of: list[str] | None,
) -> WaitPlan[Any]:
    if isinstance(run.writer, InMemoryWriter):
        return run.writer.take_signal(name, any_of)
    wait = used_names.next_wait_name(name)
    timeout_text = None if timeout is None else _text.interval(timeout)
    run_at_text = None if run_at is None else _text.timestamp(run_at)
    names = _text.array_literal([name] if any_of is None else any_of)
    ((_, status, text),) = yield run.call(Action.SUSPEND, wait, timeout_text, run_at_text, names)
    _raise_if_suspended(run, status)
    used_names.finished_waits.add(wait)
    if text is None:  # timed out
        return None
    received = json.loads(text)
    if received["payload"] is None:
        received["payload"] = True
    return received["payload"] if any_of is None else received


def for_child(
    run: JobRun, step: str, child: BaseDefinition[Any], payload: Any, options: dict[str, Any]
) -> WaitPlan[Any]:
    return (yield from for_children(run, step, child, [payload], options))[0]


def for_children(
    run: JobRun, step: str, child: BaseDefinition[Any], payloads: list[Any], options: dict[str, Any]
) -> WaitPlan[list[Any]]:
    queue = options.get("queue", child.queue)
    if isinstance(run.writer, InMemoryWriter):
        with child.serialize_children(payloads, options, in_middleware=False):  # validate options
            return _child_results(
                child, [_perform_child(child, payload, run.writer) for payload in payloads]
            )
    if step in (run.steps or {}):
        status, text = yield from _await_children(run, step, "[]", child, queue)
    elif not payloads:
        return []
    else:
        with child.serialize_children(payloads, options) as jobs:
            status, text = yield from _await_children(run, step, jobs, child, queue)
    _raise_if_suspended(run, status)
    return _child_results(child, [Child(*row) for row in json.loads(text or "[]")])


def _await_children(
    run: JobRun, step: str, jobs: str, child: BaseDefinition[Any], queue: str
) -> WaitPlan[tuple[str | None, ...]]:
    ((_, status, children),) = yield run.call(Action.AWAIT, step, jobs, queue)
    if status is None:
        statement = next(ensure_queue(queue, **child.queue_options))
        assert isinstance(statement, tuple)
        yield run.call(Action.QUERY, drivers.format_placeholders(statement[0], "$#"), *statement[1])
        ((_, status, children),) = yield run.call(Action.AWAIT, step, jobs, queue)
    return status, children


def _child_results(child: BaseDefinition[Any], children: list[Child]) -> list[Any]:
    if any(item.state != "completed" for item in children):
        raise ChildFailed(child.name, children)
    return [item.result for item in children]


def _perform_child(child: BaseDefinition[Any], payload: Any, server: InMemoryWriter) -> Child:
    """Runs a child job once for `perform`, even if the parent is inside an event loop."""

    async def finish(call: Any) -> Any:
        return await call

    try:
        value = child.perform(payload, server.db, server.signals)
        if inspect.isawaitable(value):
            with concurrent.futures.ThreadPoolExecutor(1) as thread:
                value = thread.submit(asyncio.run, finish(value)).result()
    except Exception as error:
        return Child(0, "dead", None, f"{type(error).__name__}: {error}")
    return Child(0, "completed", json.loads(_text.to_json(value)), None)
