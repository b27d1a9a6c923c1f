"""Streams job logs."""

import asyncio
import dataclasses
import datetime
import json
import operator
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import Future
from typing import Any

from .._checks import check_url
from .._db.shared_query import Row, poll_shared
from .._db.url import Url
from .._db.values import to_sql_param

PAGE_SIZE = 1000  # log lines per job and query

# Read the state before the log, so that we can't miss the last lines of a job that has finished.
_READ_LOG_SQL = f"""
SELECT j.state,
  CASE WHEN j.state IS NOT NULL THEN (SELECT json_agg(l ORDER BY l.line_no)::text
    FROM jobq.job_log(f.job, f.start_after, {PAGE_SIZE}) l) END
FROM unnest($1::text::bigint[], $2::text::bigint[]) WITH ORDINALITY f (job, start_after, n)
  LEFT JOIN LATERAL jobq.job(f.job) j ON true
ORDER BY f.n
"""
_FINISHED_STATES = (None, "completed", "dead", "cancelled", "expired")


@dataclasses.dataclass(frozen=True)
class LogLine:
    """A line in the job log, as delivered by `follow`."""

    line_no: int
    """The line number. Pass it as `start_after` to resume after this line."""
    attempt: int
    """The attempt number, starting at 1."""
    at: datetime.datetime
    """When the line was logged."""
    line: Any
    """The value that the handler logged."""
    run: int
    """A counter that increases whenever the handler restarts, even within the same attempt."""


def _check_non_negative(name: str, value: int) -> int:
    if not 0 <= operator.index(value) < 2**63:
        raise ValueError(f"{name} must be a non-negative 64-bit integer, not {value}")
    return int(value)


class Follower:
    """A stream of job log lines. Iterate with `for` or `async for`."""

    def __init__(self, url: Url, job_id: int, start_after: int) -> None:
        self._url = url
        to_sql_param("job_id", job_id, "bigint")  # explains an outbox ID
        self._job_id = _check_non_negative("job_id", job_id)
        self._start_after = _check_non_negative("start_after", start_after)
        self._established = False
        self._finished = False

    def __iter__(self) -> Iterator[LogLine]:
        while not self._finished:
            yield from self._parse_lines(self._poll().result())

    async def __aiter__(self) -> AsyncIterator[LogLine]:
        while not self._finished:
            for line in self._parse_lines(await asyncio.wrap_future(self._poll())):
                yield line

    def _poll(self) -> Future[Row]:
        return poll_shared(
            self._url, _READ_LOG_SQL, self._job_id, self._start_after, established=self._established
        )

    def _parse_lines(self, page: Row) -> Iterator[LogLine]:
        self._established = True
        state, text = page
        rows = json.loads(text or "[]")
        for row in rows:
            self._start_after = row["line_no"]
            at = datetime.datetime.fromisoformat(row["at"])
            yield LogLine(row["line_no"], row["attempt"], at, row["line"], row["run"])
        self._finished = state in _FINISHED_STATES and len(rows) < PAGE_SIZE


def follow(url: Url, job_id: int, start_after: int = 0) -> Follower:
    """Streams the job log until the job finishes.

    Iterate with `for` or `async for`. All followers with the same URL share one connection and
    query, which runs ten times a second. If the job does not exist, the stream is empty.

    Iteration raises an error if the server is unreachable for the first 30 seconds. Once the stream
    has started, it waits out any outage, until you stop it.

    Args:
        url: A PostgreSQL connection URL, or a function that returns one, as for `Worker`.
        job_id: The job ID.
        start_after: The last line number that you have already seen. Defaults to 0.

    Returns:
        An iterable of `LogLine` objects.
    """
    check_url(url)
    return Follower(url, job_id, start_after)
