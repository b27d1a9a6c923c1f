"""Queries jobs across queues and states, for an application's admin page."""

import dataclasses
import json
from collections.abc import Awaitable, Iterable
from typing import get_args

from .._checks import as_list, check_choice
from .._db import drivers
from .._db.drivers import QueryPlan
from .._db.values import to_sql_param
from .._literals import JobOrder, JobState
from .calls import sync_or_async
from .manage_jobs import COMPUTED_COLUMNS, MAX_PAGE_SIZE, JobInfo, to_job_info


@dataclasses.dataclass(frozen=True)
class JobQueryResult:
    """The result of `query_jobs`."""

    jobs: list[JobInfo]
    """The jobs on this page."""
    total: int
    """The number of matching jobs, regardless of `offset` and `limit`."""


def _build_query(direction: str) -> str:
    """Builds the query, which fetches payloads only for the requested page.

    For an empty page, it returns a single row with the total and a NULL job.
    """
    return f"""
        WITH matches AS (
            SELECT job_id, enqueued_at FROM jobq.jobs
            WHERE queue = ANY ($1::text[]) AND state = ANY ($2::text[])
                AND (attempt > 0) = ANY ($3::boolean[]))
        SELECT total::text, to_json(j)::text
        FROM (SELECT count(*) AS total FROM matches) t LEFT JOIN (
            SELECT j.*, {COMPUTED_COLUMNS}
            FROM (SELECT job_id FROM matches ORDER BY enqueued_at {direction}, job_id {direction}
                OFFSET $4::bigint LIMIT $5::int) page, jobq.job(page.job_id) j) j ON true
        ORDER BY j.enqueued_at {direction}, j.job_id {direction}"""


@sync_or_async
def query_jobs(
    db: object,
    queues: Iterable[str],
    *,
    states: Iterable[JobState] | None = None,
    attempted: bool | None = None,
    order: JobOrder = "newest",
    offset: int = 0,
    limit: int = 100,
) -> JobQueryResult | Awaitable[JobQueryResult]:
    """Fetches a page of jobs from several queues, with a total, for your own admin page.

    Each call takes time in proportion to the number of jobs in these queues, including retained
    completed jobs. To scan a large queue, use `list_jobs`.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        queues: The queue names. Unknown queues, and jobs that your role cannot read, are skipped.
        states: Only jobs in these states. Defaults to all states. An empty list matches no jobs.
        attempted: Only jobs whose `attempt` is above 0 (`True`) or is 0 (`False`). Use it to tell
            retries from new jobs. Defaults to both.
        order: `"newest"` (the default) or `"oldest"` first, by enqueue time.
        offset: The number of jobs to skip. Defaults to 0.
        limit: The page size, from 0 to 1000. Defaults to 100.

    Returns:
        The page and the total number of matching jobs.

    Raises:
        ValueError: If a state or the order is unknown, or a number is out of range.
    """
    queues = as_list("queues", queues)
    for queue in queues:
        if str(queue).endswith("*"):
            raise ValueError(
                "each item in queues must be an exact queue name, as returned by list_queues(),"
                f" not {queue!r}"
            )
    states = get_args(JobState) if states is None else as_list("states", states)
    for state in states:
        check_choice("state", state, JobState)
    check_choice("order", order, JobOrder)
    values = [
        to_sql_param("queues", queues, "text[]"),
        to_sql_param("states", states, "text[]"),
        "{t,f}"
        if attempted is None
        else "{" + to_sql_param("attempted", attempted, "boolean") + "}",
        to_sql_param("offset", offset, "bigint"),
        to_sql_param("limit", limit, "int"),
    ]
    if not 0 <= int(offset) < 2**63:
        raise ValueError(f"offset must be a non-negative 64-bit integer, not {offset}")
    if not 0 <= int(limit) <= MAX_PAGE_SIZE:
        raise ValueError(f"limit must be between 0 and {MAX_PAGE_SIZE}, not {limit}")
    sql = _build_query("DESC" if order == "newest" else "ASC")
    return drivers.run_plan(db, _fetch(sql, values))


def _fetch(sql: str, values: list[str]) -> QueryPlan[JobQueryResult]:
    rows = yield drivers.from_dollar_placeholders(sql, values)
    return JobQueryResult([to_job_info(json.loads(job)) for _, job in rows if job], int(rows[0][0]))
