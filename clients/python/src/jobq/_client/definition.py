"""Job definitions, and the `job` and `job_many` decorators that create them."""

import contextlib
import copy
import inspect
import json
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Sequence
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    NamedTuple,
    Protocol,
    Unpack,
    cast,
    get_origin,
    overload,
)

from .._checks import as_list, check_function, check_options, check_type, validate_keywords
from .._db import drivers
from .._db.drivers import AsyncDatabase, QueryPlan, Rows
from .._db.json import as_stored
from .._db.sql_arguments import encode_job_options, non_null_arguments
from .._db.value_check import Mode, to_jsonb
from .._job import bulk as _bulk
from .._job import middleware
from .._job.annotations import get_parameters
from .._job.backoff import check_backoff
from .._job.checkpoint import CHECKPOINT_STEP
from .._job.custom_parse import PARSE_IS_ASYNC
from .._job.enqueue_options import (
    ChildOptions,
    DefaultOptions,
    ManyOptions,
    Options,
    ScheduleOptions,
)
from .._job.job import Job
from .._job.middleware import EnqueueMiddleware, JobMiddleware, NewJob, fingerprint
from .._job.payload import PayloadCodec
from .._job.result_codec import RETURN_NOTHING, ResultCodec, codec_for
from .._job.run import Backoff, BaseDefinition, BulkHandler, InMemoryWriter, JobRun, Signals
from .._text import UnreadableJson, interval
from ..errors import ResultDropped, dropped_reason, raise_if_outcome
from . import declared_schedules, guarded_enqueue, shared_enqueue
from .enqueue import check_derived_key, parse_job_id, parse_job_ids, send_jobs
from .schedules import unschedulable

Function = Callable[..., Any]

MAX_ROUNDS = 1000  # in perform()

_PAYLOAD_DERIVED_OPTIONS = ("group_key", "unique_key", "cost")
_UNIQUE_KEY_OPTIONS = ("on_conflict", "unique_for", "max_delay")
_OPTION_TYPES = {"enqueue_many": ManyOptions, "schedule": ScheduleOptions}


def _count_positional_params(name: str, function: Function, has_tx: bool) -> int:
    """Returns how many arguments to pass to a handler. Raises TypeError for a bad signature."""
    parameters = get_parameters(function)
    positional = [p for p in parameters if p.kind in (p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD)]
    count = len(positional)
    if any(p.kind is p.VAR_POSITIONAL for p in parameters):
        count = max(count, 3 if has_tx else 2)
    unsupported = [p for p in parameters if p.kind is p.KEYWORD_ONLY and p.default is p.empty]
    unsupported += [p for p in positional[1:2] if not _is_job_parameter(p)] + positional[
        3 if has_tx else 2 :
    ]
    if not count:  # these would never receive the payload that they seem to expect
        unsupported += [p for p in parameters if p.kind is p.VAR_KEYWORD]
    if unsupported:
        raise TypeError(
            f'handler {name}() has an unsupported parameter "{unsupported[0].name}": a handler'
            " takes one payload, optionally followed by `job: jobq.Job` and, if tx is set, the"
            " connection. To pass several values, use a dataclass or dict"
        )
    return count


def _is_job_parameter(parameter: inspect.Parameter) -> bool:
    annotation = getattr(parameter.annotation, "__forward_arg__", parameter.annotation)
    named = isinstance(annotation, str) and annotation.split("[")[0].split(".")[-1] == "Job"
    is_job = (get_origin(annotation) or annotation) is Job
    return is_job or named or parameter.name.strip("_") in ("job", "")


def _reject_celery_method(definition: object) -> None:
    raise AttributeError("delay() and apply_async() are not supported: use enqueue(db, payload)")


class _MissingConnection:
    """Placeholder passed to a transactional handler when `perform` is called without `tx`."""

    def __getattr__(self, name: str) -> Any:
        raise TypeError("this handler needs a transaction: call perform(payload, tx=db)")


class PoolInfo(NamedTuple):
    """Describes a connection pool. Framework adapters provide this in `Definition.pool`."""

    identity: object  # equal for all handlers that share the pool
    size: int
    size_setting: str  # the setting that controls the pool's size, for use in warnings


class Definition[P, R = Any](BaseDefinition[P, R]):
    """A job definition, created by the `job` or `job_many` decorator.

    Share it between the code that enqueues jobs and the workers that run them. `P` is the payload
    type, and `R` is what calling the handler returns, which is a coroutine if it is async.
    """

    if not TYPE_CHECKING:  # type checkers should still flag these names as missing
        delay = apply_async = property(_reject_celery_method)

    def __init__(
        self,
        function: Function,
        queue: str,
        name: str | None = None,
        tx: Callable[[], Any] | None = None,
        parse: Callable[[Any], P] | None = None,
        *,
        returns: object = None,
        backoff: Backoff | None = None,
        around_enqueue: Sequence[EnqueueMiddleware] = (),
        around_job: Sequence[JobMiddleware] = (),
        **options: Unpack[DefaultOptions],
    ) -> None:
        check_options("job", options, DefaultOptions.__annotations__)
        check_function("the handler", function)
        check_type("queue", queue, str, "a queue name")
        check_type("name", name, str | None, "a str")
        if tx is not None:
            check_function("tx", tx, "a function that begins a transaction, such as engine.begin")
        if parse is not None:
            check_function("parse", parse)
            if inspect.iscoroutinefunction(parse):
                raise TypeError(PARSE_IS_ASYNC)
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(
                "a handler cannot be a generator, because its code would never run: remove the"
                " yield"
            )
        self.function = function
        self.queue = queue
        self.name = name or function.__name__
        self.tx = tx
        check_backoff(self.name, backoff)
        self.backoff = backoff
        self.around_enqueue = middleware.build_chain(around_enqueue)
        self.around_job = middleware.build_chain(around_job)
        self._returns = returns
        self.is_async = inspect.iscoroutinefunction(function)
        self.arity = _count_positional_params(self.name, function, tx is not None)
        self.codec = PayloadCodec(function, parse, takes_payload=self.arity > 0)
        self.task_options: dict[str, dict[str, Any]] = {}  # of the jobs that `resolve` handles
        self.needs_new_claim = None
        self.bulk = self.resolve = self.on_finished = self.on_begin_failed = None
        self.prefetches_job_info = self.reuses_django_threads = False
        self.queue_options = {}
        self.format_error = lambda error: None
        self.pool: PoolInfo | None = None  # the handler's pool, if it can't be inferred from `tx`
        # Recreates this definition in a child process if it can't be imported. Must be picklable.
        self.loader: Callable[[], Definition[Any]] | None = None
        self._defaults: dict[str, Any] = dict(options)
        self._derived_options = {
            key: self._defaults.pop(key) for key in _PAYLOAD_DERIVED_OPTIONS if key in options
        }
        for key, derive in self._derived_options.items():
            if not callable(derive):
                raise TypeError(
                    f'the {key} option of job "{self.name}" must be a function that takes the'
                    " payload"
                )
        non_null_arguments(self._defaults)  # validate the option types
        self.__doc__ = function.__doc__
        self.__wrapped__ = function

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Calls the decorated function directly, without enqueueing a job."""
        return self.__wrapped__(*args, **kwargs)

    def __repr__(self) -> str:
        return f"<Definition name={self.name!r} queue={self.queue!r}>"

    def result_codec(self, returns: object = None) -> ResultCodec:
        """Internal: returns the codec for this job's result as a child job."""
        declared = self._returns if returns is None else returns
        return codec_for(self.__wrapped__, declared, returns_list=self.bulk is not None)

    def handler_limits(self) -> dict[str, dict[str, Any]]:
        """Internal: returns the limits of this handler's jobs by name, as a claim sends them."""
        return {
            name: {
                limit: int(value) if limit == "max_attempts" else interval(value)
                for limit in ("max_attempts", "timeout")
                if (value := options.get(limit)) is not None
            }
            for name, options in {self.name: self._defaults, **self.task_options}.items()
        }

    def with_middleware(self, around_job: Sequence[JobMiddleware]) -> Definition[P, R]:
        """Internal: returns a copy that is wrapped in a worker's middleware."""
        wrapped = copy.copy(self)
        wrapped.around_job = middleware.build_chain(around_job) + self.around_job
        return wrapped

    def _enqueue_plan[T](
        self,
        function: str,
        payloads: list[P],
        options: dict[str, Any],
        read: Callable[[Rows], T],
        **fixed: str | None,
    ) -> QueryPlan[T]:
        """Validates the arguments eagerly, and returns a plan that calls the SQL function."""
        check_options(function, options, _OPTION_TYPES.get(function, Options).__annotations__)
        path = "payloads[{}]" if function == "enqueue_many" else "payload"
        texts = [
            self.codec.serialize(payload, path.format(n)) for n, payload in enumerate(payloads)
        ]
        if function == "enqueue_many" and (key := options.pop("group_key", None)) is not None:
            if options.get("group_keys") is not None:
                raise TypeError("cannot specify both group_key and group_keys")
            options["group_keys"] = [key] * len(texts)
        merged = self._with_defaults(function, payloads, {**options, **fixed})
        queue = self._destination(merged.pop("queue", self.queue))
        headers = merged.pop("headers", None)
        headers = (headers if function == "enqueue_many" else [headers]) or [None] * len(texts)
        if len(headers) != len(texts):
            raise ValueError("headers must have one element for each payload")
        headers = list(map(self.codec.headers_for, payloads, texts, headers, strict=True))
        plan = self._send_plan(function, queue, texts, headers, merged, read, path)
        if function != "schedule" or fixed["name"] is not None:
            return plan
        # Middleware may give the same schedule different contents each time, so we ignore it.
        settings = encode_job_options({**merged, "on_conflict": None})
        values = json.loads(texts[0]), json.loads(to_jsonb(headers[0] or None, "headers"))
        contents = queue, settings, json.dumps(values, sort_keys=True)
        return declared_schedules.declare(self.name, contents, plan)

    def _send_plan[T](
        self,
        function: str,
        queue: str,
        texts: list[str],
        headers: list[Any],
        merged: dict[str, Any],
        read: Callable[[Rows], T],
        path: str,
    ) -> QueryPlan[T]:
        """Returns a plan that sends the serialized jobs inside the enqueue middleware."""
        if not self.around_enqueue:
            return send_jobs(function, queue, self.queue_options, texts, headers, merged, read)
        scheduled = function == "schedule"
        jobs = [
            NewJob(self.name, queue, json.loads(text), dict(job_headers or {}), scheduled)
            for text, job_headers in zip(texts, headers, strict=True)
        ]
        originals = [fingerprint(job.payload) for job in jobs]

        def final_text(n: int, payload: Any) -> str:
            is_unchanged = originals[n] is not None and fingerprint(payload) == originals[n]
            return texts[n] if is_unchanged else to_jsonb(payload, path.format(n))

        def in_middleware() -> QueryPlan[T]:
            with middleware.run_enqueue_middleware(self.around_enqueue, jobs):
                final = [final_text(n, job.payload) for n, job in enumerate(jobs)]
                headers = [job.headers for job in jobs]
                plan = send_jobs(function, queue, self.queue_options, final, headers, merged, read)
                return (yield from plan)

        return in_middleware()

    @contextlib.contextmanager
    def serialize_children(
        self, payloads: list[P], options: dict[str, Any], in_middleware: bool = True
    ) -> Iterator[str]:
        """Internal: builds the `jobs` argument of `jobq.spawn` for `job.run_many`."""
        check_options("run_many", options, ChildOptions.__annotations__)
        queue = self._destination(options.get("queue", self.queue))
        headers = options.get("headers") or {}
        jobs = []
        for payload in payloads:
            text = self.codec.serialize(payload)
            job_headers = dict(self.codec.headers_for(payload, text, headers))
            jobs.append(NewJob(self.name, queue, json.loads(text), job_headers))
        merged = [self._with_defaults("enqueue", [payload], options) for payload in payloads]
        with middleware.run_enqueue_middleware(self.around_enqueue if in_middleware else (), jobs):
            yield to_jsonb(
                [
                    {
                        **encode_job_options(job_options),
                        "name": job.name,
                        "queue": job.queue,
                        "payload": job.payload,
                        "headers": job.headers or None,
                    }
                    for job, job_options in zip(jobs, merged, strict=True)
                ],
                "children",
            )

    @contextlib.contextmanager
    def serialize_round(
        self, run: JobRun, payload: P, in_middleware: bool = True
    ) -> Iterator[tuple[str, str | None]]:
        """Internal: builds the payload and headers for `jobq.continue_as_new`.

        The headers are None if nothing could have changed them.
        """
        text = self.codec.serialize(payload, is_next_round=True)
        new_headers = self.codec.headers_for(payload, text, run.headers)
        chain = self.around_enqueue if in_middleware else ()
        if not chain and new_headers is run.headers:
            yield text, None
            return
        job = NewJob(run.name or self.name, run.queue, json.loads(text), dict(new_headers))
        with middleware.run_enqueue_middleware(chain, [job]):
            headers = to_jsonb(job.headers or {}, "headers") if job.headers or run.headers else None
            yield to_jsonb(job.payload, "payload"), headers

    def _destination(self, queue: str) -> str:
        if isinstance(queue, str) and queue.endswith("*"):
            raise ValueError(
                f'cannot enqueue job "{self.name}" to the pattern "{queue}": name one queue with'
                " the queue option"
            )
        return queue

    def _with_defaults(
        self, function: str, payloads: list[P], options: dict[str, Any]
    ) -> dict[str, Any]:
        merged = {**self._default_options(function, payloads), **options}
        if options.get("run_at") is not None and "delay" not in options:
            merged.pop("delay", None)
        if "unique_key" in self._derived_options:
            option = "unique_keys" if function == "enqueue_many" else "unique_key"
            keys = merged[option] if function == "enqueue_many" else [merged[option]]
            if option not in options and any(key is not None for key in keys):
                check_derived_key(self.name, merged)
        if merged.get("unique_key", "") is None and "unique_key" in self._derived_options:
            # This job has no unique key, so drop the options that require one.
            merged = {
                name: value for name, value in merged.items() if name not in _UNIQUE_KEY_OPTIONS
            }
        return merged

    def _default_options(self, function: str, payloads: list[P]) -> dict[str, Any]:
        if function == "schedule":
            self._check_schedule()
        keys = {
            key: [derive(payload) for payload in payloads]
            for key, derive in self._derived_options.items()
        }
        if function == "enqueue_many":
            return {**self._defaults, **{f"{key}s": values for key, values in keys.items()}}
        return {**self._defaults, **{key: values[0] for key, values in keys.items()}}

    def _check_schedule(self) -> None:
        """Raises TypeError if the definition has an option that schedules don't support."""
        for option in (*self._defaults, *self._derived_options):
            if option not in ScheduleOptions.__annotations__ or option in _UNIQUE_KEY_OPTIONS:
                raise unschedulable(self.name, option)

    @overload
    def enqueue(  # type: ignore[overload-overlap]
        self, db: AsyncDatabase, payload: P, **options: Unpack[Options]
    ) -> Coroutine[Any, Any, int]: ...
    @overload
    def enqueue(self, db: object, payload: P, **options: Unpack[Options]) -> int: ...
    @drivers.takes_connection
    def enqueue(self, db: object, payload: P, **options: Any) -> Any:
        """Adds a job to the queue.

        If `db` is in a transaction, the job commits or rolls back with it. On a pool or an engine,
        it is committed when the call returns. Requires the `enqueue` privilege. The first enqueue
        creates the queue, if your role may create queues.

        The payload must survive a round trip through JSON, or it is rejected. See `job` for the
        supported types.

        Args:
            db: A connection, session, pool or engine. If it is async, await the result.
            payload: The job's input, stored as JSON.
            **options: Overrides the definition's options. See `Options` for `delay`, `priority`,
                `unique_key` and the others.

        Returns:
            The job ID. For a duplicate unique key, this is the existing job's ID, or 0 with
                `on_conflict="skip"`.

        Raises:
            TypeError: If the definition derives a unique key, and neither it nor this call sets
                `on_conflict` or `unique_for`.
            ValueError: If the payload contains a NUL character or lone surrogate.
        """
        drivers.check_connection(db)
        plan = self._enqueue_plan("enqueue", [payload], options, parse_job_id, name=self.name)
        return (guarded_enqueue if drivers.is_django(db) else shared_enqueue).run_plan(db, plan)

    @overload
    def enqueue_many(  # type: ignore[overload-overlap]
        self, db: AsyncDatabase, payloads: Iterable[P], **options: Unpack[ManyOptions]
    ) -> Coroutine[Any, Any, list[int]]: ...
    @overload
    def enqueue_many(
        self, db: object, payloads: Iterable[P], **options: Unpack[ManyOptions]
    ) -> list[int]: ...
    @drivers.takes_connection
    def enqueue_many(self, db: object, payloads: Iterable[P], **options: Any) -> Any:
        """Adds one job per payload, atomically.

        This is much faster than enqueueing in a loop. The transaction and payload rules of
        `enqueue` apply.

        Args:
            db: A connection, session, pool or engine. If it is async, await the result.
            payloads: One payload per job.
            **options: Options for all jobs, or lists with one value per job. See `ManyOptions`.

        Returns:
            The job IDs in payload order. A skipped duplicate has the ID 0.
        """
        drivers.check_connection(db)
        plan = self._enqueue_plan(
            "enqueue_many", as_list("payloads", payloads), options, parse_job_ids, name=self.name
        )
        return (guarded_enqueue if drivers.is_django(db) else drivers).run_plan(db, plan)

    @overload
    def open_batch(  # type: ignore[overload-overlap]
        self, db: AsyncDatabase, payload: P, **options: Unpack[Options]
    ) -> Coroutine[Any, Any, int]: ...
    @overload
    def open_batch(self, db: object, payload: P, **options: Unpack[Options]) -> int: ...
    @drivers.takes_connection
    def open_batch(self, db: object, payload: P, **options: Any) -> Any:
        """Opens a batch, with this job as the callback.

        Enqueue the members with the `batch` option, and then call `close_batch`. The callback job
        starts once the batch is closed and all members have completed.

        Args:
            db: A connection, session, pool or engine. If it is async, await the result.
            payload: The job's input, stored as JSON.
            **options: Enqueue options for the callback job.

        Returns:
            The batch ID, which is also the callback job's ID.
        """
        drivers.check_connection(db)
        plan = self._enqueue_plan("open_batch", [payload], options, parse_job_id, name=self.name)
        return (guarded_enqueue if drivers.is_django(db) else drivers).run_plan(db, plan)

    @overload
    def schedule(  # type: ignore[overload-overlap]
        self,
        db: AsyncDatabase,
        cron: str,
        payload: P,
        name: str | None = None,
        **options: Unpack[ScheduleOptions],
    ) -> Coroutine[Any, Any, None]: ...
    @overload
    def schedule(
        self,
        db: object,
        cron: str,
        payload: P,
        name: str | None = None,
        **options: Unpack[ScheduleOptions],
    ) -> None: ...
    @drivers.takes_connection
    def schedule(
        self, db: object, cron: str, payload: P, name: str | None = None, **options: Any
    ) -> Any:
        """Creates or updates a cron schedule that enqueues this job.

        It is safe to call on every application start, because it replaces the schedule with the
        same name. Scheduled jobs have no delay or unique key. After downtime, the last missed run
        is made up, unless you set `missed`.

        Requires the `manage` privilege. An invalid expression or time zone fails with SQLSTATE
        22023.

        Args:
            db: A connection, session, pool or engine. If it is async, await the result.
            cron: Five cron fields, as in `"30 2 * * mon-fri"`, or a form such as
                `"every 30 seconds"`.
            payload: The job's input, stored as JSON.
            name: The schedule's name, which is unique across all queues. Defaults to the job name.
            **options: The time zone, which defaults to UTC, and other `ScheduleOptions`.

        Raises:
            ValueError: If you omit `name`, and the schedule exists in another queue or this process
                has already declared it differently. Pass distinct names to keep both schedules, or
                the existing name to replace the first.
        """
        check_type("cron", cron, str, "a cron expression")
        fixed = {"name": name or None, "cron": cron, "job_name": self.name}
        drivers.check_connection(db)
        plan = self._enqueue_plan("schedule", [payload], options, lambda rows: None, **fixed)
        return drivers.run_plan(db, plan)

    def perform(
        self,
        payload: P,
        tx: object = None,
        signals: Signals | None = None,
        *,
        checkpoint: object = None,
        on_checkpoint: Callable[[Any], object] | None = None,
        attempt: int = 1,
        max_attempts: int | None = None,
    ) -> R:
        """Calls the handler without a database, for unit tests.

        Await the result if the handler is async. The payload makes a round trip through JSON, as in
        production. Child jobs run one at a time, middleware is skipped, and handler errors
        propagate to the caller. A returned `Snooze`, `RetryIn` or `Discard` is raised, too.

        Nothing is retried or replayed. By default, `job.is_last_attempt` is true, so a step's first
        error raises `StepFailed` in the handler. Use `run_all` to test retries. After
        `job.continue_as_new`, the next round starts at once, for up to 1,000 rounds.

        Args:
            payload: The job's input, stored as JSON.
            tx: The transaction to pass to a transactional handler.
            signals: Signal payloads by name, or a list of name and payload pairs if a name repeats.
                Each satisfies one `job.suspend()` call, and any other wait times out. For a
                signal without a payload, pass `True`.
            checkpoint: The initial value of `job.checkpoint`, as if an earlier run had saved it.
                If the handler uses checkpoints in steps, the first step that asks gets it.
            on_checkpoint: Receives each checkpoint that the handler saves.
            attempt: The value of `job.attempt` in the first round. Defaults to 1.
            max_attempts: The value of `job.max_attempts`. Defaults to `attempt`.

        Returns:
            The handler's result.

        Raises:
            ResultDropped: If a worker would drop the result, because JSON would lose its data.
        """
        check_type("attempt", attempt, int, "an int")
        check_type("max_attempts", max_attempts, int | None, "an int")
        writer = InMemoryWriter(signals or {}, tx, on_checkpoint)
        writer.attempt = attempt
        writer.max_attempts = attempt if max_attempts is None else max_attempts
        if not 1 <= attempt <= writer.max_attempts:
            raise ValueError("attempt must be at least 1, and cannot exceed max_attempts")
        value = self.call_in_memory(payload, writer, checkpoint)
        return cast("R", _await_storable(value) if inspect.isawaitable(value) else _storable(value))

    def call_in_memory(self, payload: P, writer: InMemoryWriter, checkpoint: object = None) -> Any:
        """Internal: calls the handler for `perform`, and returns its unchecked result."""
        writer.payload = self.codec.serialize(payload)
        writer.headers = self.codec.headers_for(payload, writer.payload, writer.headers)
        while True:
            with writer.until_next_round():
                value = self._call_round(writer, checkpoint)
                return self._await_rounds(value, writer) if inspect.isawaitable(value) else value
            checkpoint = None

    async def _await_rounds(self, first_round: Awaitable[Any], writer: InMemoryWriter) -> Any:
        with writer.until_next_round():
            return await first_round
        while True:
            with writer.until_next_round():
                return await self._call_round(writer, None)

    def _call_round(self, writer: InMemoryWriter, checkpoint: object) -> Any:
        if writer.round > MAX_ROUNDS:
            raise RuntimeError(
                f'job "{self.name}" is still continuing as new after {MAX_ROUNDS} rounds: give it a'
                " reason to return. If it waits in each round, use run_all() with ahead"
            )
        payload = as_stored(json.loads(writer.payload))
        attempt = writer.attempt if writer.round == 1 else 1
        run = JobRun(
            0,
            "0",
            self.name,
            self.queue,
            payload,
            attempt,
            writer.max_attempts,
            attempts_used=attempt,
        )
        run.definition, run.round, run.headers = self, writer.round, writer.headers
        run.priority = self._defaults.get("priority", run.priority)
        run.enqueued_at = time.time_ns() // 1000
        run.writer = writer
        run.steps = {CHECKPOINT_STEP: json.loads(to_jsonb(checkpoint, "checkpoint", Mode.STEP))}
        arguments = self.handler_arguments(
            run, _MissingConnection() if writer.db is None else writer.db
        )
        value = run.call_handler(self.function, *arguments)
        run.returned_awaitable = inspect.isawaitable(value)
        raise_if_outcome(value)
        if not run.returned_awaitable:
            return value
        return run.call_handler_async(_await_result, run, value)

    def handler_arguments(self, run: JobRun, db: object = None) -> tuple[Any, ...]:
        """Internal: builds the handler's arguments."""
        if self.arity == 0:
            if run.payload is not None and run.payload != {}:
                raise TypeError("the job has a payload, but its handler has no parameter for it")
            return ()
        payload = self._restore_payload(run)
        return (payload,) if self.arity == 1 else (payload, Job(run), db)[: self.arity]

    def _restore_payload(self, run: JobRun) -> Any:
        if (text := run.unparsed_payload) is not None and self.codec.can_restore_text(text):
            try:
                return self.codec.restore_text(text, run.headers)
            except ValueError:
                if type(run.payload) is not UnreadableJson:  # which has the better message
                    raise
        if type(run.payload) is UnreadableJson:
            raise run.payload
        return self.codec.restore(run.payload, run.payload_text, run.headers)


class _DefinitionWithoutPayload[R](Definition[None, R]):
    """The definition of a handler without parameters, whose callers can omit the payload."""

    @overload
    def enqueue(  # type: ignore[overload-overlap]
        self, db: AsyncDatabase, payload: None = None, **options: Unpack[Options]
    ) -> Coroutine[Any, Any, int]: ...
    @overload
    def enqueue(self, db: object, payload: None = None, **options: Unpack[Options]) -> int: ...
    def enqueue(self, db: object, payload: None = None, **options: Any) -> Any:
        return super().enqueue(db, payload, **options)

    @overload
    def open_batch(  # type: ignore[overload-overlap]
        self, db: AsyncDatabase, payload: None = None, **options: Unpack[Options]
    ) -> Coroutine[Any, Any, int]: ...
    @overload
    def open_batch(self, db: object, payload: None = None, **options: Unpack[Options]) -> int: ...
    def open_batch(self, db: object, payload: None = None, **options: Any) -> Any:
        return super().open_batch(db, payload, **options)

    @overload
    def schedule(  # type: ignore[overload-overlap]
        self,
        db: AsyncDatabase,
        cron: str,
        payload: None = None,
        name: str | None = None,
        **options: Unpack[ScheduleOptions],
    ) -> Coroutine[Any, Any, None]: ...
    @overload
    def schedule(
        self,
        db: object,
        cron: str,
        payload: None = None,
        name: str | None = None,
        **options: Unpack[ScheduleOptions],
    ) -> None: ...
    def schedule(
        self, db: object, cron: str, payload: None = None, name: str | None = None, **options: Any
    ) -> Any:
        return super().schedule(db, cron, payload, name, **options)

    def perform(self, payload: None = None, *args: Any, **options: Any) -> R:
        return super().perform(payload, *args, **options)


def _storable[T](result: T) -> T:
    """Returns a result to the caller of `perform`, who is its reader."""
    try:
        reason = dropped_reason(json.loads(to_jsonb(result, "result")))
    except (TypeError, ValueError) as error:
        reason = f"{error}. {RETURN_NOTHING}"
    if reason is not None:
        raise ResultDropped(0, reason)
    return result


async def _await_storable[T](call: Awaitable[T]) -> T:
    return _storable(await call)


async def _await_result[T](run: JobRun, call: Awaitable[T]) -> T:
    value = await call
    await run.check_awaited(run.pending_calls)
    raise_if_outcome(value)
    return value


class JobDecorator(Protocol):
    """The return type of `job`. Infers the payload type from the handler's first parameter."""

    @overload
    def __call__[P, R](self, function: Callable[Concatenate[P, ...], R]) -> Definition[P, R]: ...
    @overload
    def __call__[R](self, function: Callable[[], R]) -> _DefinitionWithoutPayload[R]: ...


@validate_keywords(DefaultOptions)
def job(
    *,
    queue: str,
    name: str | None = None,
    tx: Callable[[], Any] | None = None,
    parse: Callable[[Any], Any] | None = None,
    returns: object = None,
    backoff: Backoff | None = None,
    around_enqueue: Sequence[EnqueueMiddleware] = (),
    around_job: Sequence[JobMiddleware] = (),
    **options: Unpack[DefaultOptions],
) -> JobDecorator:
    """Turns a function into a job definition, with the function as its handler.

    The handler takes the payload and, optionally, the `Job`. An `async def` runs in the worker's
    event loop, and a `def` in a thread. An exception fails the attempt. Jobs can run more than
    once, so make the handler idempotent or use `tx`. If the handler has no parameters, omit the
    payload in `enqueue`, `schedule`, `open_batch` and `perform`.

    Without a type annotation, the payload must consist of JSON types. With one, it can be anything
    that pydantic reads back from JSON, such as a dataclass or `datetime`. The return value becomes
    the job's result. If it is too large or JSON would lose its data, the job still completes, but
    reading its result raises `ResultDropped`. A child job is marked dead instead, and so is a batch
    member whose result is too large.

    In a transactional handler, returning commits the transaction and raising rolls it back. Never
    commit or roll back yourself. With psycopg and Django, `commit()` raises an error. Otherwise,
    and after a raw `COMMIT` or `ROLLBACK`, the job is marked dead, because a retry could repeat its
    writes. The exception is SQLAlchemy's `rollback()`, if you then raise. Waiting for a signal or a
    child job's result also marks the job dead.

    Args:
        queue: The queue that the handler serves. The first enqueue creates it, if your role may
            create queues. A pattern such as `"mail*"` serves every queue with that prefix, and each
            enqueue must then name one with its `queue` option.
        name: The job name. Defaults to the function's name, so pass the old name if you rename a
            function while jobs are waiting. `"*"` defines a catch-all handler for the jobs in
            `queue` that have no other handler, including unnamed jobs.
        tx: Makes the handler transactional: it gets the connection as its third argument, and its
            writes commit together with the job's completion. Pass a function that returns a context
            manager, such as `engine.begin`, `Session.begin`, `transaction.atomic` or a psycopg
            pool's `connection`. An async handler needs an async one. The role needs the `consume`
            privilege. The pool's size, not counting `max_overflow`, sets the default concurrency.
        parse: Validates and converts the stored JSON before the handler receives it, instead of
            using the type annotation. An error fails only that job. It must be synchronous. Each
            enqueue calls it too, and refuses the payload if it raises, or if it does not restore
            the type of a value that is not plain JSON.
        returns: The type in which a parent job receives this job's result. Defaults to the
            handler's return annotation.
        backoff: A synchronous function `(attempt, error)` that chooses the retry delay. The count
            of attempts starts at 1, and again after each new workflow step. Return a `timedelta`,
            an interval such as `"5 min"`, `None` for the queue's backoff, or `Discard()` to give
            up. If it gives up on a step's error, that step raises `StepFailed`. If it fails or
            returns an invalid delay, the worker logs that and uses the queue's backoff. It is not
            called for `RetryIn` with a delay, `Snooze`, `Discard`, a timeout or an expired lease.
        around_enqueue: Middleware around every enqueue, including batches, schedules and child
            jobs. The first is the outermost.
        around_job: Middleware around the handler, inside the worker's middleware. The first is the
            outermost. `perform` skips it.
        **options: Default options for every enqueue: see `DefaultOptions`. Here, `group_key`,
            `unique_key` and `cost` are functions of the payload. With `unique_key`, the definition
            or each call must set `on_conflict` or `unique_for`. `max_attempts` and `timeout` also
            apply to jobs from SQL or another definition, unless those have their own.

    Returns:
        A decorator that returns a `Definition`.

    Raises:
        TypeError: If an option is invalid, or the function is a generator or has extra parameters.
    """

    def define(function: Function) -> Any:
        check_function("the handler", function)
        positional = [p for p in get_parameters(function) if p.kind is not p.KEYWORD_ONLY]
        if positional and positional[0].annotation in (Job, "jobq.Job"):
            raise TypeError(
                "the handler's first parameter is the payload: if there is none, write"
                " (_: None, job: jobq.Job), and pass None when you enqueue or schedule it"
            )
        return (Definition if positional else _DefinitionWithoutPayload)(
            function,
            queue,
            name,
            tx,
            parse,
            returns=returns,
            backoff=backoff,
            around_enqueue=around_enqueue,
            around_job=around_job,
            **options,
        )

    return define


class BulkJobDecorator(Protocol):
    """The return type of `job_many`. The handler's first parameter is a list of payloads."""

    def __call__[P](self, function: Callable[Concatenate[list[P], ...], Any]) -> Definition[P]: ...


@validate_keywords(DefaultOptions)
def job_many(
    *,
    queue: str,
    size: int,
    wait: float,
    name: str | None = None,
    parse: Callable[[Any], Any] | None = None,
    returns: object = None,
    backoff: Backoff | None = None,
    around_enqueue: Sequence[EnqueueMiddleware] = (),
    around_job: Sequence[JobMiddleware] = (),
    **options: Unpack[DefaultOptions],
) -> BulkJobDecorator:
    """Defines a bulk handler, which processes a chunk of jobs in one call.

    The function takes a list of payloads and, optionally, a list of jobs. Return `None` to complete
    all jobs, or a list with one result or error per job, as from
    `asyncio.gather(..., return_exceptions=True)`. If the handler raises, all jobs fail.

    - A chunk occupies one worker slot, but queue limits count every job.
    - A job that has failed before runs alone on its third attempt and on its final attempt. One bad
      payload therefore cannot use up the other jobs' attempts, unless they have only one.
    - Jobs in a FIFO group arrive in order. If one fails, the jobs after it are requeued.
    - A job's timeout includes the time spent filling the chunk. The handler is only aborted once
      every job in the chunk has been aborted.
    - Middleware runs around each job, but its context variables do not reach the handler.
    - `tx`, `suspend`, `continue_as_new` and `processes` are not supported.

    Args:
        queue: The queue that the handler serves. The first enqueue creates it, if your role may
            create queues. A pattern such as `"mail*"` serves every queue with that prefix, and each
            enqueue must then name one with its `queue` option.
        size: The maximum number of jobs per chunk.
        wait: How long to wait for a chunk to fill, in seconds.
        name: The job name. Defaults to the function's name, so pass the old name if you rename a
            function while jobs are waiting. `"*"` defines a catch-all handler for the jobs in
            `queue` that have no other handler, including unnamed jobs.
        parse: Validates and converts the stored JSON before the handler receives it, instead of
            using the type annotation. An error fails only that job. It must be synchronous. Each
            enqueue calls it too, and refuses the payload if it raises, or if it does not restore
            the type of a value that is not plain JSON.
        returns: The type in which a parent job receives this job's result. Defaults to the
            handler's return annotation.
        backoff: A synchronous function `(attempt, error)` that chooses the retry delay. The count
            of attempts starts at 1, and again after each new workflow step. Return a `timedelta`,
            an interval such as `"5 min"`, `None` for the queue's backoff, or `Discard()` to give
            up. If it gives up on a step's error, that step raises `StepFailed`. If it fails or
            returns an invalid delay, the worker logs that and uses the queue's backoff. It is not
            called for `RetryIn` with a delay, `Snooze`, `Discard`, a timeout or an expired lease.
        around_enqueue: Middleware around every enqueue, including batches, schedules and child
            jobs. The first is the outermost.
        around_job: Middleware around the handler, inside the worker's middleware. The first is the
            outermost. `perform` skips it.
        **options: Default options for every enqueue: see `DefaultOptions`. Here, `group_key`,
            `unique_key` and `cost` are functions of the payload. With `unique_key`, the definition
            or each call must set `on_conflict` or `unique_for`. `max_attempts` and `timeout` also
            apply to jobs from SQL or another definition, unless those have their own.

    Returns:
        A decorator that returns a `Definition`.
    """
    if not (isinstance(size, int) and size >= 1 and isinstance(wait, int | float) and wait >= 0):
        raise ValueError(
            "the chunk size must be a positive integer, and wait must be a non-negative number of"
            " seconds"
        )

    def define[P](function: Callable[Concatenate[list[P], ...], Any]) -> Definition[P]:
        check_function("the handler", function)
        if len(get_parameters(function)) not in (1, 2):
            raise TypeError(
                f"bulk handler {function.__name__}() must take a list of payloads, optionally"
                " followed by a list of jobs"
            )
        bulk = BulkHandler(function, size, wait)
        definition: Definition[P] = Definition(
            _bulk.to_single_handler(bulk),
            queue,
            name or function.__name__,
            None,
            parse,
            returns=returns,
            backoff=backoff,
            around_enqueue=around_enqueue,
            around_job=around_job,
            **options,
        )
        definition.bulk, definition.codec = bulk, PayloadCodec(function, parse, takes_list=True)
        definition.is_async = inspect.iscoroutinefunction(function)
        definition.__doc__, definition.__wrapped__ = function.__doc__, function
        return definition

    return define
