"""How a running job waits for a signal or for its children.

Each wait is a generator that yields the future of a statement and gets its rows. So the same code
serves `def` and `async def`.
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
from .._text import Interval
from ..errors import Child, ChildFailed
from .actions import Action
from .names import Names
from .producer import Time
from .queues import add_queue
from .run import Answer, BaseDefinition, Run, WithoutServer

T = TypeVar("T")
Wait = Generator[Answer, Rows, T]

SUSPENDED_MESSAGE = (
    "the job is suspended until its signal arrives or its child jobs finish. If you catch this"
    " error, re-raise it"
)


def _end_if_suspended(run: Run, status: str | None) -> None:
    if status in ("suspended", "cancelled"):
        if run.transaction is None:
            run.gone = True
        else:
            run.suspended = True
        raise asyncio.CancelledError(SUSPENDED_MESSAGE if status == "suspended" else status)


def for_signal(
    run: Run,
    used: Names,
    name: str,
    timeout: Interval | None,
    run_at: Time | None,
    any_of: list[str] | None,
) -> Wait[Any]:
    if isinstance(run.server, WithoutServer):
        return run.server.signal(name, any_of)
    wait = used.next_wait(name)
    limit = None if timeout is None else _text.interval(timeout)
    end = None if run_at is None else _text.timestamp(run_at)
    names = _text.array([name] if any_of is None else any_of)
    ((_, status, text),) = yield run.call(Action.SUSPEND, wait, limit, end, names)
    _end_if_suspended(run, status)
    used.answered.add(wait)
    if text is None:  # the time is over
        return None
    sent = json.loads(text)
    if sent["payload"] is None:
        sent["payload"] = True
    return sent["payload"] if any_of is None else sent


def for_child(
    run: Run, step: str, child: BaseDefinition[Any], payload: Any, options: dict[str, Any]
) -> Wait[Any]:
    return (yield from for_children(run, step, child, [payload], options))[0]


def for_children(
    run: Run, step: str, child: BaseDefinition[Any], payloads: list[Any], options: dict[str, Any]
) -> Wait[list[Any]]:
    queue = options.get("queue", child.queue)
    if isinstance(run.server, WithoutServer):
        with child.as_children(payloads, options, in_middleware=False):  # this checks the options
            return _results(child, [_perform(child, payload, run.server) for payload in payloads])
    if step in (run.steps or {}):
        status, text = yield from _await(run, step, "[]", child, queue)
    elif not payloads:
        return []
    else:
        with child.as_children(payloads, options) as jobs:
            status, text = yield from _await(run, step, jobs, child, queue)
    _end_if_suspended(run, status)
    return _results(child, [Child(*row) for row in json.loads(text or "[]")])


def _await(
    run: Run, step: str, jobs: str, child: BaseDefinition[Any], queue: str
) -> Wait[tuple[str | None, ...]]:
    ((_, status, children),) = yield run.call(Action.AWAIT, step, jobs, queue)
    if status is None:
        statement = next(add_queue(queue, **child.queue_options))
        assert isinstance(statement, tuple)
        yield run.call(Action.QUERY, drivers.numbered(statement[0], "$#"), *statement[1])
        ((_, status, children),) = yield run.call(Action.AWAIT, step, jobs, queue)
    return status, children


def _results(child: BaseDefinition[Any], children: list[Child]) -> list[Any]:
    if any(one.state != "completed" for one in children):
        raise ChildFailed(child.name, children)
    return [one.result for one in children]


def _perform(child: BaseDefinition[Any], payload: Any, server: WithoutServer) -> Child:
    """Runs a child for `perform`, with one attempt. The parent may be in an event loop."""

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
