"""Implements the calls that can suspend a job. See lifecycle.py for how sync handlers use them."""

import asyncio
import concurrent.futures
import contextlib
import inspect
import json
import logging
from collections.abc import Awaitable, Callable
from typing import Any

from .. import _text
from .._db import drivers
from .._db.connection import Rows
from .._db.json import as_stored
from .._db.queue_settings import ensure_queue
from .._db.values import Time
from .._text import Interval
from ..errors import Child, ChildFailed, sqlstate
from .actions import Action
from .decimals import parse_exactly
from .dropped_result import WithoutResult, guard_result
from .error_text import join_truncated
from .final_failures import FAILURE_PREFIX, FinalFailure, set_failure
from .result_codec import RETURNS_HEADER, RETURNS_MODELS
from .run import BaseDefinition, InMemoryWriter, JobRun
from .step_attempts import check_outside_limited_step
from .step_names import CHILDREN_PREFIX, UsedNames
from .unreadable import unreadable_child_reason

# The errors of one call's children share this space, so that they can be saved.
MAX_ERRORS_BYTES = 65536
MIN_ERROR_BYTES = 100

_DUPLICATE_OBJECT = "42710"


class _DroppedChild(WithoutResult, Child):
    pass


async def _wait[T](
    run: JobRun, find: Callable[[], Awaitable[T | None]], send: Callable[[], Awaitable[T]]
) -> T:
    """Like `Lifecycle.wait`, but also goes on from the failures that the handler has received."""

    async def find_and_save() -> T | None:
        check_outside_limited_step(run)
        if (earlier := await find()) is not None:
            await run.save_failures()
        return earlier

    async def save_and_send() -> T:
        await run.go_on()
        return await send()

    return await run.wait(find_and_save, save_and_send)


def _check_not_transactional(run: JobRun) -> None:
    is_performed = isinstance(run.writer, InMemoryWriter)
    if run.call_in_tx is not None or (is_performed and run.definition.tx is not None):
        run.fail_fatally(
            "a transactional handler cannot wait, because its writes would commit now and again"
            " when the job resumes. Use a regular handler, and make the writes in a transactional"
            " child job. Keep each step that the job has saved, and put the child call inside it,"
            " or its write will be repeated"
        )


def _raise_if_suspended(run: JobRun, status: str | None) -> None:
    if status in ("suspended", "cancelled"):
        leave = run.end if run.call_in_tx is None else run.suspend_in_transaction
        leave("suspended" if status == "suspended" else "cancelled")
        run.raise_if_over()


async def _load_finished_waits(run: JobRun) -> dict[str, Any]:
    """Fetches the results of all earlier waits at once, so that a replay needs one round trip."""
    if run.finished_waits is None:
        ((_, _, text),) = await run.request(Action.FINISHED_WAITS)
        run.finished_waits = parse_exactly(text or "")
    return run.finished_waits


async def for_signal(
    run: JobRun,
    used_names: UsedNames,
    name: str,
    timeout: Interval | None,  # noqa: ASYNC109
    run_at: Time | None,
    any_of: list[str] | None,
) -> Any:
    full_name = used_names.qualify_name(name)
    wait = used_names.next_wait_name(full_name)
    timeout_text = None if timeout is None else _text.interval(timeout)
    run_at_text = None if run_at is None else _text.timestamp(run_at, "run_at")
    names = [name] if any_of is None else any_of

    # Both functions return a dict whose payload is the signal, or None after a timeout.
    async def find() -> Any:
        _check_not_transactional(run)
        used_names.check_wait(full_name, names)
        if run.unreached_wait == 'wait "' + wait + '"':  # an f-string would use an enum's name
            run.unreached_wait = None
            run.checkpoints.check_replayed_wait(full_name)
        if not run.has_finished_waits:
            return None
        if (earlier := (await _load_finished_waits(run))["waits"].get(wait)) is not None:
            run.checkpoints.check_replayed_wait(full_name)
        return as_stored(earlier)

    async def send() -> Any:
        if isinstance(run.writer, InMemoryWriter):
            return {"payload": run.writer.take_signal(names)}
        values = wait, timeout_text, run_at_text, _text.array_literal(names)
        ((_, status, text),) = await run.request(Action.SUSPEND, *values)
        _raise_if_suspended(run, status)
        return {"payload": text and json.loads(text)}

    received = (await _wait(run, find, send))["payload"]
    used_names.on_wait_returned(full_name, wait)
    if received is None:
        return None
    if received["payload"] is None:
        received["payload"] = True
    return received["payload"] if any_of is None else received


def warn_about_skipped_wait(run: JobRun) -> None:
    """This cannot be an error, because a deploy may have removed the wait on purpose."""
    if run.state == "active":
        run.log_after_outcome(
            logging.WARNING,
            "returned without reaching the wait that woke it (%s), so this replay took another"
            " path. Read the clock, random values and other changing data inside a step",
            run.unreached_wait,
        )
        run.unreached_wait = None


async def continue_as_new(run: JobRun, payload: Any, delay: str | None) -> None:
    async def find() -> None: ...

    async def send() -> None:
        if isinstance(run.writer, InMemoryWriter):
            with run.definition.serialize_round(run, payload, in_middleware=False) as texts:
                run.writer.payload, run.writer.headers = texts[0], json.loads(texts[1] or "{}")
                run.writer.round = run.round + 1
            _raise_if_suspended(run, "suspended")
        if run.unreached_wait is not None:
            warn_about_skipped_wait(run)
        with run.definition.serialize_round(run, payload) as (text, headers):
            ((_, status, _),) = await run.request(Action.CONTINUE_AS_NEW, text, delay, headers)
        _raise_if_suspended(run, status)

    await _wait(run, find, send)


class ChildCall:
    """One call of `job.run`, `job.run_many` or `job.start`. `name` is its qualified step name."""

    def __init__(
        self,
        run: JobRun,
        used_names: UsedNames,
        name: str,
        child: BaseDefinition[Any],
        payloads: list[Any],
        options: dict[str, Any],
        returns: object,
    ) -> None:
        self._codec = child.result_codec(returns)
        self._reader: object = None
        if self._codec.has_models or returns is not None:
            self._reader = RETURNS_MODELS if self._codec.has_models else True
            options["headers"] = {**(options.get("headers") or {}), RETURNS_HEADER: self._reader}
        self.name = name
        self._run = run
        self._used_names = used_names
        self._step = CHILDREN_PREFIX + name
        self._child = child
        self._payloads = payloads
        self._options = options
        self._is_spawned = self._step in run.saved_steps
        self._is_started = False  # start() has taken the name
        self._is_outdated = False  # the call was replayed after the checkpoint had moved on
        self._performed: list[Child] | None = None  # the children that `perform` has run
        self._discarded_id: str | None = None  # a child that no retry of the parent would change
        self._outcome: list[Child] | ChildFailed | None = None

    def _take_name(self) -> None:
        self._used_names.use(self.name)
        # Decide this now, because a checkpoint loop may run between start() and result().
        self._is_outdated = self._is_spawned and self._run.checkpoints.has_moved_on

    async def start(self) -> None:
        """Enqueues the children, unless an earlier run has."""
        self._take_name()
        try:
            check_outside_limited_step(self._run)
            if not self._is_spawned:
                await self._run.go_on()
                if isinstance(self._run.writer, InMemoryWriter):
                    self._performed = self._perform(self._run.writer)
                else:
                    await self._spawn(Action.SPAWN)
        except BaseException:
            self._used_names.release(self.name)
            raise
        self._is_started = True

    async def result(self) -> Any:
        return (await self.results())[0]

    async def results(self) -> list[Any]:
        """Waits for the children, and first enqueues them if necessary."""
        if self._outcome is None:
            self._outcome = await self._wait_for_outcome()
        if isinstance(self._outcome, ChildFailed):
            raise self._outcome
        return [child.result for child in self._outcome]

    async def _wait_for_outcome(self) -> list[Child] | ChildFailed:
        run = self._run
        saved = run.saved_steps.get(FAILURE_PREFIX + self._step)

        async def find() -> list[Child] | None:
            _check_not_transactional(run)
            if not self._is_started:
                self._take_name()
            if self._is_outdated:
                run.checkpoints.refuse_replay(self.name)
            return await self._find(saved or [])

        children = list(map(self._restore, await _wait(run, find, self._run_children)))
        if not (failed := saved or _failed_children(children)):
            return children
        by_id = {int(f["id"]): Child(int(f["id"]), f["state"], None, f["error"]) for f in failed}
        error = ChildFailed(self._child.name, [by_id.get(child.id, child) for child in children])
        failure = FinalFailure(None, None if saved else failed, False, is_final=bool(saved))
        if self._discarded_id is not None:
            failure.is_final = True
            failure.hint = (
                f"This job is not retried, because child job {self._discarded_id} was discarded."
                " Fix the cause, and retry that job before this one."
            )
        run.add_failure(self._step, error, failure)
        return error

    def _restore(self, child: Child) -> Child:
        """Gives a child's stored result its declared type."""
        child = guard_result(child, _DroppedChild)
        if child.state != "completed" or child.result_dropped is not None:
            return child
        source = f"child {child.id} ({self._child.name})"
        result = self._run.restore_result(source, child.result, self._codec)
        return Child(child.id, child.state, result, child.error)

    async def _find(self, failed: list[dict[str, Any]]) -> list[Child] | None:
        """Returns the children that an earlier run has spawned, if all of them have finished.

        Those in `failed` count as finished, even if they have been retried.
        """
        if not (ids := self._run.saved_steps.get(self._step)):
            return None
        finished = (await _load_finished_waits(self._run))["children"]
        for child in failed:
            finished.setdefault(child["id"], {"state": "dead", "result": None, "error": None})
        if not all(str(job_id) in finished for job_id in ids):
            return None
        children = [Child(int(job_id), **finished[str(job_id)]) for job_id in ids]
        return await self._on_finished(children, is_saved=bool(failed))

    async def _on_finished(self, children: list[Child], is_saved: bool = False) -> list[Child]:
        """Looks for a discarded child, unless the failure is saved and therefore final anyway."""
        run = self._run
        if (reason := unreadable_child_reason(children)) is not None:
            run.unreadable_reason = reason
            run.abort_from_handler("stop")
            run.raise_aborted()
        if any(run.unreached_wait == f"job {child.id}" for child in children):
            run.unreached_wait = None
        if not is_saved and (dead := [child.id for child in children if child.state == "dead"]):
            ids = _text.array_literal(dead)
            ((_, _, self._discarded_id),) = await run.request(Action.DISCARDED_CHILD, ids)
        return children

    async def _run_children(self) -> list[Child]:
        """Enqueues the child jobs, unless that has been done, and waits for them."""
        if isinstance(self._run.writer, InMemoryWriter):
            return self._performed or self._perform(self._run.writer)
        if not (self._is_spawned or self._payloads):
            return []
        status, text = await self._spawn(Action.AWAIT)
        _raise_if_suspended(self._run, status)
        return await self._on_finished([Child(*row) for row in parse_exactly(text or "[]")])

    async def _spawn(self, action: Action) -> tuple[str | None, ...]:
        """Sends an operation that enqueues the children, and creates their queue if necessary."""
        run, child = self._run, self._child
        queue = self._options.get("queue", child.queue)
        with (
            contextlib.nullcontext("[]")
            if self._is_spawned
            else child.serialize_children(self._payloads, self._options)
        ) as jobs:
            rows = await self._send(action, jobs, queue)
            if rows[0][1] is None:
                statement = next(ensure_queue(queue, **child.queue_options))
                assert isinstance(statement, tuple)
                sql = drivers.format_placeholders(statement[0], "$#")
                await run.request(Action.QUERY, sql, *statement[1])
                rows = await self._send(action, jobs, queue)
            if run.abort_if_cancelled(rows):
                run.raise_aborted()
        self._is_spawned = True
        run.on_saved(self._step)
        return rows[0][1:]

    async def _send(self, action: Action, jobs: str, queue: str) -> Rows:
        """Raises an error that marks the job dead if a child's unique key is taken."""
        try:
            return await self._run.request(action, self._step, jobs, queue)
        except Exception as error:
            if sqlstate(error) == _DUPLICATE_OBJECT:
                hint = (
                    "This job is not retried. Change the key, or let the job that has it finish,"
                    " and then retry this one."
                )
                set_failure(error, FinalFailure(None, None, False, is_final=True, hint=hint))
            raise

    def _perform(self, server: InMemoryWriter) -> list[Child]:
        child, payloads = self._child, self._payloads
        with child.serialize_children(payloads, self._options, in_middleware=False):  # validates
            return [
                _perform_child(n, child, item, server, self._reader)
                for n, item in enumerate(payloads)
            ]


def _failed_children(children: list[Child]) -> list[dict[str, Any]]:
    """Returns the children that did not complete, in the form in which they are saved."""
    failed = [child for child in children if child.state != "completed"]
    max_bytes = max(MAX_ERRORS_BYTES // (len(failed) or 1), MIN_ERROR_BYTES)
    return [
        {
            "id": str(child.id),
            "state": child.state,
            "error": child.error and join_truncated([child.error], max_bytes),
        }
        for child in failed
    ]


def _perform_child(
    job_id: int, child: BaseDefinition[Any], payload: Any, server: InMemoryWriter, reader: object
) -> Child:
    """Runs a child job once for `perform`, even if the parent is inside an event loop."""

    async def finish(call: Any) -> Any:
        return await call

    try:
        value = child.call_in_memory(payload, InMemoryWriter(server.signals, server.db, None))
        if inspect.isawaitable(value):
            with concurrent.futures.ThreadPoolExecutor(1) as thread:
                value = thread.submit(asyncio.run, finish(value)).result()
        text = "null" if value is None else child.result_codec().serialize(value, reader)
        return Child(job_id, "completed", as_stored(json.loads(text)), None)
    except Exception as error:
        return Child(job_id, "dead", None, f"{type(error).__name__}: {error}")
