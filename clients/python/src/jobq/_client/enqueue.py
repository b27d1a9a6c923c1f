"""Enqueues jobs and sends signals, on the caller's connection and in its transaction."""

from collections.abc import Callable, Coroutine, Mapping
from typing import Any, overload

from .. import _text
from .._db import drivers
from .._db.drivers import AsyncDatabase, QueryPlan, Rows
from .._db.queue_settings import QueueOptions, ensure_queue
from .._db.sql_arguments import encode_job_options, non_null_arguments
from .._db.value_check import encode_signal, to_jsonb
from .._db.values import Key, to_sql_param
from .._literals import SignalStatus
from .calls import IF_QUEUE_EXISTS
from .schedules import schedule_in_same_queue

ENQUEUE_SQL = "SELECT jobq._enqueue({}, {}, {}, NULL)"
ENQUEUE_WITH_OPTIONS_SQL = "SELECT jobq._enqueue({}, {}, {}, {})"
_JSONB_PARAM = "CAST({} AS text)::jsonb"


def check_derived_key(job_name: str, options: Mapping[str, Any]) -> None:
    """Call this for a key that is derived from the payload, where no default suits everyone."""
    if options.get("on_conflict") is None and options.get("unique_for") is None:
        raise TypeError(
            f'job "{job_name}" derives its unique key from the payload, so its definition or this'
            " call must set on_conflict or unique_for. With 'keep', a duplicate is dropped, and the"
            " job that has the key may run without seeing your transaction. With 'replace', a job"
            " always runs after your commit, but transactions that enqueue the same key wait for"
            " each other"
        )


def build_call(
    function: str, queue: str, payload: str, options: Mapping[str, Any]
) -> tuple[str, list[str | None]]:
    """Returns the SQL (with `{}` placeholders) and parameters for an enqueue function call."""
    sql, values = non_null_arguments(options)
    name = "payloads" if function == "enqueue_many" else "payload"
    return f"jobq.{function}(queue => {{}}, {name} => {_JSONB_PARAM}{sql})", [
        queue,
        payload,
        *values,
    ]


def enqueue_statement(
    queue: str, payload: str, options: Mapping[str, Any]
) -> tuple[str, list[str | None]]:
    """Returns the SQL and parameters for the single-job enqueue fast path.

    The statement returns the job ID, 0 for a skipped duplicate, or NULL if the queue has to be
    created first.
    """
    job_options = encode_job_options(options)
    values: list[str | None] = [queue, payload, job_options.pop("name", None)]
    if not job_options:
        return ENQUEUE_SQL, values
    headers = job_options.pop("headers", None)
    parts = [f'"headers":{to_jsonb(headers, "headers")}'] if headers is not None else []
    parts += [f'"{name}":{_text.to_json(text)}' for name, text in job_options.items()]
    return ENQUEUE_WITH_OPTIONS_SQL, [*values, "{" + ",".join(parts) + "}"]


def parse_job_id(rows: Rows) -> int:
    return parse_job_ids(rows)[0]


def parse_job_ids(rows: Rows) -> list[int]:
    return [int(job or 0) for (job,) in rows]


def send_jobs[T](
    function: str,
    queue: str,
    queue_options: QueueOptions,
    texts: list[str],
    headers: list[Any],
    options: dict[str, Any],
    read: Callable[[Rows], T],
) -> QueryPlan[T]:
    """Calls the given SQL function to enqueue or schedule the JSON payloads in `texts`."""
    if not texts:
        return read([])
    is_bulk = function == "enqueue_many"
    if any(headers):
        options = {
            **options,
            "headers": [job_headers or None for job_headers in headers] if is_bulk else headers[0],
        }
    if function == "enqueue":
        statement = enqueue_statement(queue, texts[0], options)
        while (rows := (yield statement))[0][0] is None:
            yield from ensure_queue(queue, **queue_options)
        return read(rows)
    if function == "schedule" and options["name"] is None:
        named = {**options, "name": options["job_name"]}

        def define(on_conflict: str) -> QueryPlan[Rows]:
            merged = {**named, "on_conflict": on_conflict}
            return _call_creating_queue(function, queue, queue_options, texts, merged)

        if (policy := options.get("on_conflict") or "replace") == "replace":
            return read((yield from schedule_in_same_queue(named["name"], queue, define)))
        return read((yield from define(policy)))
    return read((yield from _call_creating_queue(function, queue, queue_options, texts, options)))


def _call_creating_queue(
    function: str,
    queue: str,
    queue_options: QueueOptions,
    texts: list[str],
    options: dict[str, Any],
) -> QueryPlan[Rows]:
    """Calls the SQL function, creating the queue first if necessary."""
    is_bulk = function == "enqueue_many"
    call, values = build_call(
        function, queue, f"[{','.join(texts)}]" if is_bulk else texts[0], options
    )
    sql = f"SELECT job_id::text FROM {call}" if is_bulk else f"SELECT {call}::text"
    order = " ORDER BY ord" if is_bulk else ""
    rows = yield f"{sql} {IF_QUEUE_EXISTS}{order}", [*values, queue]
    if not rows:
        yield from ensure_queue(queue, **queue_options)
        rows = yield sql + order, values
    return rows


@overload
def signal(  # type: ignore[overload-overlap]
    db: AsyncDatabase,
    job_id: int | None,
    name: str,
    payload: object = True,
    *,
    unique_key: Key | None = None,
) -> Coroutine[Any, Any, SignalStatus]: ...
@overload
def signal(
    db: object,
    job_id: int | None,
    name: str,
    payload: object = True,
    *,
    unique_key: Key | None = None,
) -> SignalStatus: ...
@drivers.takes_connection
def signal(
    db: object,
    job_id: int | None,
    name: str,
    payload: object = True,
    *,
    unique_key: Key | None = None,
) -> Any:
    """Sends a signal to a job, which receives it in `job.suspend`.

    A signal that arrives early is kept until the job waits for it. Requires the `manage` privilege,
    or `enqueue` if your role enqueued the job. A role with only other privileges on the queue gets
    SQLSTATE 42501.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        job_id: The job ID.
        name: The signal name.
        payload: Any JSON value except `None`, which means a timeout to the job. Without one, the
            job receives `True`. A value such as a `Decimal` or `datetime` arrives as text, and one
            that would lose data is refused.
        unique_key: Deduplicates signals with this name. Set it if the sender may retry, as webhooks
            do.

    Returns:
        `"woken"` if the job was waiting for the signal, `"kept"` if it was stored for later (also
            for a dead job), `"duplicate"` for a repeated unique key, or `"not_found"` if the job
            has finished or does not exist.
    """
    job = None if job_id is None else to_sql_param("job_id", job_id, "bigint")
    name = to_sql_param("name", name, "text")
    key = None if unique_key is None else to_sql_param("unique_key", unique_key, "text")
    values = [job, name, encode_signal(payload), key]
    sql = "SELECT jobq.signal(CAST({} AS text)::bigint, {}, CAST({} AS text)::jsonb, {})"
    return drivers.run_query(db, sql, values, lambda rows: str(rows[0][0]))
