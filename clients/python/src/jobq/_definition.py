"""`@jobq.job`: a function becomes a job that can be enqueued, and that a worker runs."""

from __future__ import annotations

import inspect
import json
import typing
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Concatenate, Generic, Protocol, TypeVar, Unpack, overload

from . import _drivers, _text
from ._job import Job
from ._producer import (
    AsyncConnection,
    ManyOptions,
    Options,
    ScheduleOptions,
    arguments,
    check_names,
    many_ids,
    one_id,
    with_trace,
)
from ._run import Run, Unreadable, WithoutServer

P = TypeVar("P")
Function = Callable[..., Any]


def _payload_hint(function: Function) -> Any:
    """The annotation of the first parameter, or None if there is none that can be read."""
    first = next(iter(inspect.signature(function).parameters), None)
    try:
        return typing.get_type_hints(function).get(first or "")
    except NameError:  # a name that exists only for the type checker
        return None


class _NoConnection:
    """What a job with tx gets from `perform` if the test has passed no connection."""

    def __getattr__(self, name: str) -> Any:
        raise TypeError("this job needs a connection: call perform(payload, db=db)")


class Definition(Generic[P]):
    """A job: what to enqueue, and how to run it."""

    def __init__(
        self,
        function: Function,
        queue: str,
        name: str | None = None,
        tx: Callable[[], Any] | None = None,
        parse: Callable[[Any], P] | None = None,
    ) -> None:
        self.function = function
        self.queue = queue
        self.name: str = name or function.__name__
        self.tx = tx
        self.parse = parse or _text.parser(_payload_hint(function))
        self.is_async = inspect.iscoroutinefunction(function)
        parameters = inspect.signature(function).parameters.values()
        places = [p for p in parameters if p.kind in (p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD)]
        self.places = 3 if any(p.kind is p.VAR_POSITIONAL for p in parameters) else len(places)
        if not 1 <= self.places <= (3 if tx else 2):
            raise TypeError(
                f"{self.name}() takes the payload, then the jobq.Job if it needs it, and with tx"
                f" the connection: it cannot have {self.places} parameters"
            )
        self.__doc__ = function.__doc__
        self.__wrapped__ = function

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self.function(*args, **kwargs)

    def __repr__(self) -> str:
        return f"<job {self.name} of queue {self.queue}>"

    def _call(
        self, function: str, payload: object, options: Mapping[str, Any]
    ) -> tuple[str, list[Any]]:
        check_names(function, options)
        given = {"name": self.name, **options}
        queue = given.pop("queue", self.queue)
        sql, values = arguments(given)
        call = f"jobq.{function}({{}}, CAST({{}} AS text)::jsonb{sql})"
        return call, [queue, _text.to_json(payload), *values]

    @overload
    def enqueue(  # type: ignore[overload-overlap]
        self, db: AsyncConnection, payload: P, **options: Unpack[Options]
    ) -> Awaitable[int]: ...
    @overload
    def enqueue(self, db: object, payload: P, **options: Unpack[Options]) -> int: ...
    def enqueue(self, db: object, payload: P, **options: Any) -> Any:
        """Enqueues the job in the transaction of `db`, and returns its id.

        The options are the arguments of the SQL function `jobq.enqueue`.
        """
        options["headers"] = with_trace(options.get("headers"))
        call, values = self._call("enqueue", payload, options)
        return _drivers.run(db, f"SELECT {call}::text", values, one_id)

    @overload
    def enqueue_many(  # type: ignore[overload-overlap]
        self, db: AsyncConnection, payloads: Iterable[P], **options: Unpack[ManyOptions]
    ) -> Awaitable[list[int]]: ...
    @overload
    def enqueue_many(
        self, db: object, payloads: Iterable[P], **options: Unpack[ManyOptions]
    ) -> list[int]: ...
    def enqueue_many(self, db: object, payloads: Iterable[P], **options: Any) -> Any:
        """Enqueues one job for each payload with one statement, and returns their ids.

        Raises `jobq.Refused` if the server does not accept all payloads, for example because one is
        too large.
        """
        payloads = list(payloads)
        if trace := with_trace(None):
            headers = options.get("headers") or [None] * len(payloads)
            options["headers"] = [{**trace, **(own or {})} for own in headers]
        call, values = self._call("enqueue_many", payloads, options)
        sql = f"SELECT ord::text, job_id::text, status FROM {call} ORDER BY ord"
        return _drivers.run(db, sql, values, many_ids)

    @overload
    def open_batch(  # type: ignore[overload-overlap]
        self, db: AsyncConnection, payload: P, **options: Unpack[Options]
    ) -> Awaitable[int]: ...
    @overload
    def open_batch(self, db: object, payload: P, **options: Unpack[Options]) -> int: ...
    def open_batch(self, db: object, payload: P, **options: Any) -> Any:
        """Enqueues the job so that it runs after the members of a batch, and returns the batch.

        Enqueue the members with the option `batch`, then call `jobq.close_batch`.
        """
        options["headers"] = with_trace(options.get("headers"))
        call, values = self._call("open_batch", payload, options)
        return _drivers.run(db, f"SELECT {call}::text", values, one_id)

    @overload
    def schedule(  # type: ignore[overload-overlap]
        self,
        db: AsyncConnection,
        cron: str,
        payload: P,
        name: str | None = None,
        **options: Unpack[ScheduleOptions],
    ) -> Awaitable[None]: ...
    @overload
    def schedule(
        self,
        db: object,
        cron: str,
        payload: P,
        name: str | None = None,
        **options: Unpack[ScheduleOptions],
    ) -> None: ...
    def schedule(
        self, db: object, cron: str, payload: P, name: str | None = None, **options: Any
    ) -> Any:
        """Enqueues the job at the times that `cron` gives, until `jobq.unschedule` is called.

        `name` is the name of the schedule; a job with one schedule needs none. Calling this at
        each start of the application is fine.
        """
        check_names("schedule", options)
        queue = options.pop("queue", self.queue)
        sql, values = arguments({"job_name": self.name, **options})
        call = f"SELECT jobq.schedule({{}}, {{}}, {{}}, CAST({{}} AS text)::jsonb{sql})::text"
        values = [name or self.name, cron, queue, _text.to_json(payload), *values]
        return _drivers.run(db, call, values, lambda rows: None)

    def perform(
        self, payload: P, db: object = None, signals: Mapping[str, Any] | None = None
    ) -> Any:
        """Runs the function without a database, for tests. Await it if the function is async.

        The payload goes through JSON, as it does in real life. `db` is the connection for a job
        with `tx`, and `signals` has the payloads that `job.suspend` returns.
        """
        run = Run(0, "0", self.name, self.queue, json.loads(_text.to_json(payload)))
        run.definition = self
        run.server = WithoutServer(signals or {})

        return self.function(*self.arguments(run, _NoConnection() if db is None else db))

    def arguments(self, run: Run, db: object = None) -> tuple[Any, ...]:
        """What the function is called with."""
        payload = run.payload
        if type(payload) is Unreadable:
            raise payload
        if self.parse is not None:
            payload = self.parse(payload)
        return (payload,) if self.places == 1 else (payload, Job(run), db)[: self.places]


class Decorator(Protocol):
    """What `job` returns. The first parameter of the function is the type of the payload."""

    def __call__(self, function: Callable[Concatenate[P, ...], Any]) -> Definition[P]: ...


def job(
    *,
    queue: str,
    name: str | None = None,
    tx: Callable[[], Any] | None = None,
    parse: Callable[[Any], Any] | None = None,
) -> Decorator:
    """Makes a function a job.

    An `async def` runs in the event loop of the worker, a `def` in a thread. The function gets the
    payload, as the type that its first parameter is annotated with, and the `jobq.Job`.

    `tx` returns a context manager that begins a transaction, such as `engine.begin`. Then the
    function also gets the connection, and what it writes is committed with the job's completion.

    `parse` makes the first argument from the JSON value, in place of the annotation.
    """

    def define(function: Callable[Concatenate[P, ...], Any]) -> Definition[P]:
        return Definition(function, queue, name, tx, parse)

    return define
