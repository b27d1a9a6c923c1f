"""Test helpers that inspect enqueued jobs, run them, and advance jobq's clock."""

import asyncio
import contextlib
import logging
import threading
import time
import types
from collections.abc import Coroutine, Iterable, Iterator
from typing import Any, overload

import psycopg

from . import _text
from ._client.definition import Definition
from ._db import drivers
from ._db.drivers import AsyncDatabase
from ._db.url import Url, conninfo
from ._job.job import Job
from ._job.middleware import build_chain
from ._job.run import check_definition
from ._text import Interval
from ._worker.handler_registry import Definitions
from ._worker.inline import run_inline
from ._worker.queue_patterns import without_overlaps
from ._worker.worker import Worker, find_jobs
from .errors import Discard, ResultDropped, RetryIn, unwrap_exception_group

JobSources = Iterable[types.ModuleType | Definition[Any]]

RUN_ALL_TIMEOUT = 60  # seconds

_CREATE_QUEUES_SQL = (
    "SELECT jobq.create_queue(q, on_conflict => 'keep')"
    " FROM unnest(%s::text[]) q WHERE jobq._can_create_queue(q)"
)
_LIST_QUEUES_SQL = "SELECT queue FROM jobq.queues WHERE queue ^@ ANY (%s::text[]) ORDER BY 1"
_WAIT_IDLE_SQL = "CALL jobq.wait_idle(%s, '200 ms', stop_at => %s::text::timestamptz)"


class _QuietWorker(Worker):
    _lifecycle_log_level = logging.DEBUG


@overload
def enqueued[P](  # type: ignore[overload-overlap]
    db: AsyncDatabase, job: Definition[P], queue: str | None = None
) -> Coroutine[Any, Any, list[P]]: ...
@overload
def enqueued[P](db: object, job: Definition[P], queue: str | None = None) -> list[P]: ...
def enqueued[P](db: object, job: Definition[P], queue: str | None = None) -> Any:
    """Returns the payloads of a definition's waiting jobs, for test assertions.

    It includes uncommitted jobs in your transaction. Payloads are returned in enqueue order and as
    stored, without running middleware.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        job: The job definition.
        queue: The queue or pattern to inspect. Defaults to the definition's.
    """
    check_definition("job", job)

    def read(rows: drivers.Rows) -> list[P]:
        return [
            job.codec.restore(_text.from_json(text), text, _text.from_json(headers or "{}"))
            for text, headers in rows
        ]

    queue = queue or job.queue
    operator = "^@" if queue.endswith("*") else "="
    sql = (
        f"SELECT payload::text, headers::text FROM jobq.jobs WHERE queue {operator} {{}}"
        " AND name = {} AND state IN ('ready', 'delayed', 'suspended', 'pending') ORDER BY job_id"
    )
    return drivers.run_query(db, sql, [queue.removesuffix("*"), job.name], read)


@overload
def run_all(  # type: ignore[overload-overlap]
    db: AsyncDatabase,
    jobs: JobSources,
    ahead: Interval | None = None,
    *,
    ignore_errors: bool = False,
) -> Coroutine[Any, Any, None]: ...
@overload
def run_all(
    db: object, jobs: JobSources, ahead: Interval | None = None, *, ignore_errors: bool = False
) -> None: ...
def run_all(
    db: Any, jobs: JobSources, ahead: Interval | None = None, *, ignore_errors: bool = False
) -> Any:
    """Runs all ready jobs, including the jobs that they enqueue, for integration tests.

    With `ahead`, it also advances jobq's clock, and runs delayed jobs, retries, schedules and
    rate-limited jobs as they become due. This requires a test database
    (`ALTER DATABASE ... SET jobq.test = on`). The clock stays ahead, so reset it between tests with
    `SELECT jobq.test_reset()`, which also deletes all jobs.

    Given a URL, it starts a temporary worker. Given a connection, it runs jobs one at a time inside
    your transaction, which you must then roll back. That also requires a test database.
    Transactional handlers then receive your connection, bulk handlers get one job per call, and
    schedules do not fire. Given a pool or an engine, it also runs them one at a time, but commits.

    The definitions' middleware runs too. On a connection, sync handlers run in the test's thread,
    except under Django.

    Args:
        db: A URL, or your test's connection, session, pool or engine. If it is async, await the
            call. In an async test with a URL, use `run_all_async`.
        jobs: The job definitions to run, or modules that contain them.
        ahead: How far to advance jobq's clock, such as `"2 days"`. By default, the clock does not
            move.
        ignore_errors: Do not raise handler errors. Use this to test retries.

    Raises:
        Exception: If a handler failed, other than with `RetryIn` or `Discard`. The first such error
            is raised after all jobs have run. If a job cannot get its transaction, that error is
            raised right away, even with `ignore_errors`.
    """
    definitions = find_jobs(jobs)
    queues = without_overlaps(queue for queue, _ in definitions)
    error_context = _reraise_handler_errors(definitions, ignore_errors)

    async def run_async() -> None:
        with error_context as wrapped:
            await run_inline(db, wrapped, queues, ahead)

    if drivers.is_async(db):
        return run_async()
    with error_context as wrapped:
        # Connection proxies, such as Flask's or a scoped session, are also callable.
        if isinstance(db, str) or (callable(db) and not hasattr(db, "commit")):
            return _run_in_worker(db, wrapped, queues, ahead)
        return run_inline(db, wrapped, queues, ahead)


async def run_all_async(
    url: Url, jobs: JobSources, ahead: Interval | None = None, *, ignore_errors: bool = False
) -> None:
    """Like `run_all` with a URL, but runs the worker in your test's event loop.

    Handlers can therefore use async connections and clients that the test created.

    Args:
        url: A PostgreSQL connection URL, or a function that returns one, as for `Worker`.
        jobs: The job definitions to run, or modules that contain them.
        ahead: How far to advance jobq's clock, such as `"2 days"`. By default, the clock does not
            move.
        ignore_errors: Do not raise handler errors. Use this to test retries.
    """
    definitions = find_jobs(jobs)
    queues = without_overlaps(queue for queue, _ in definitions)
    with (
        _reraise_handler_errors(definitions, ignore_errors) as wrapped,
        psycopg.connect(conninfo(url), autocommit=True) as db,
    ):
        worker = _QuietWorker(url, jobs=wrapped.values())
        serving = asyncio.create_task(worker.serve())
        try:
            await asyncio.to_thread(_wait_idle, db, worker, queues, ahead)
        finally:
            worker.stop()
            await serving


def _in_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


@contextlib.contextmanager
def _reraise_handler_errors(definitions: Definitions, ignore_errors: bool) -> Iterator[Definitions]:
    """Yields definitions that record handler errors, and raises the first error on exit."""
    errors: list[BaseException] = []

    def record_errors(job: Job) -> Iterator[None]:
        try:
            yield
        except BaseException as error:
            cause = unwrap_exception_group(error)
            if isinstance(cause, ResultDropped) or not isinstance(cause, RetryIn | Discard):
                errors.append(error)
            raise

    # Install the recorder twice: outermost to see errors raised by middleware, and innermost to see
    # errors that middleware hides.
    wrapped = {
        key: definition.with_middleware([record_errors]) for key, definition in definitions.items()
    }
    for definition in wrapped.values():
        definition.around_job += build_chain([record_errors])
    yield wrapped
    if errors and not ignore_errors:
        raise errors[0]


def _run_in_worker(
    url: Url, definitions: Definitions, queues: list[str], ahead: Interval | None
) -> None:
    if _in_event_loop() and any(definition.is_async for definition in definitions.values()):
        raise RuntimeError(
            "run_all(url) would run async jobs outside this test's event loop: use await"
            " run_all_async(url, jobs)"
        )
    worker = _QuietWorker(url, jobs=definitions.values())
    thread = threading.Thread(target=worker.run, daemon=True)
    with contextlib.ExitStack() as cleanup:
        db = cleanup.enter_context(psycopg.connect(conninfo(url), autocommit=True))
        thread.start()
        cleanup.callback(thread.join)
        cleanup.callback(worker.stop)
        _wait_idle(db, worker, queues, ahead)


def _use_read_committed(db: psycopg.Connection[Any]) -> None:
    """Sets READ COMMITTED for the whole session, as jobq.wait_idle can't run in a transaction."""
    sql = "SELECT pg_backend_pid(), current_setting('default_transaction_isolation')"
    pid, isolation = db.execute(sql).fetchall()[0]
    if isolation == "read committed":
        return
    if pid != db.info.backend_pid:  # the setting would leak to a pooler's other clients
        raise RuntimeError(
            "run_all() cannot use a connection pooler unless the default isolation level is READ"
            " COMMITTED: connect directly"
        )
    db.execute("SET default_transaction_isolation = 'read committed'")


def _wait_idle(
    db: psycopg.Connection[Any], worker: Worker, queues: list[str], ahead: Interval | None
) -> None:
    _use_read_committed(db)
    names = [queue for queue in queues if not queue.endswith("*")]
    prefixes = [queue[:-1] for queue in queues if queue.endswith("*")]

    def list_queues() -> list[str]:
        return names + [name for (name,) in db.execute(_LIST_QUEUES_SQL, [prefixes])]

    db.execute(_CREATE_QUEUES_SQL, [names])
    sql = "SELECT (jobq.clock() + %s::text::interval)::text"
    (until,) = db.execute(sql, [None if ahead is None else _text.interval(ahead)]).fetchall()[0]
    deadline = time.monotonic() + RUN_ALL_TIMEOUT
    while True:
        awaited = list_queues()
        (idle,) = db.execute(_WAIT_IDLE_SQL, (awaited, until)).fetchall()[0]
        health = worker.health()
        if (error := worker._slots.last_transaction_error) is not None:
            raise error
        if until is not None and health["unknown"]:  # unhandled jobs would be retried forever
            raise LookupError(f"no handler for jobs named {', '.join(health['unknown'])}")
        if idle and awaited == list_queues():  # a job may have created a queue
            return
        if time.monotonic() > deadline:
            problems = "".join(f"; {problem}" for problem in health["problems"])
            raise TimeoutError(
                f"timed out after {RUN_ALL_TIMEOUT} s waiting for the remaining jobs{problems}"
            )
