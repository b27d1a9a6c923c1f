"""Follows the logs of jobs."""

from __future__ import annotations

import asyncio
import dataclasses
import datetime
import json
import operator
from collections.abc import AsyncIterator, Iterator
from typing import Any

from .._db.connection import Url
from .._db.shared_query import Row, ask

PAGE = 1000  # lines of a job in one answer

# The state is read before the log. If the job had ended then, the log has its last lines.
_READ = f"""
SELECT j.state,
  CASE WHEN j.state IS NOT NULL THEN (SELECT json_agg(l ORDER BY l.line_no)::text
    FROM jobq.job_log(f.job, f.start_after, {PAGE}) l) END
FROM unnest($1::text::bigint[], $2::text::bigint[]) WITH ORDINALITY f (job, start_after, n)
  LEFT JOIN LATERAL jobq.job(f.job) j ON true
ORDER BY f.n
"""
_ENDED = (None, "completed", "dead", "cancelled", "expired")


@dataclasses.dataclass(frozen=True)
class LogLine:
    """A line of the log of a job. `line` is the value that the handler has passed to `job.log`."""

    line_no: int
    attempt: int
    at: datetime.datetime
    line: Any
    run: int  # rises whenever the job begins again, also without a new attempt


def _number(name: str, value: int) -> int:
    if not 0 <= operator.index(value) < 2**63:
        raise ValueError(f"{name} is out of range: {value}")
    return int(value)


class Follower:
    """The lines of a job, for `for` or `async for`."""

    def __init__(self, url: Url, job_id: int, start_after: int) -> None:
        self._url = url
        self._job_id = _number("job_id", job_id)
        self._start_after = _number("start_after", start_after)
        self._ended = False

    def __iter__(self) -> Iterator[LogLine]:
        while not self._ended:
            yield from self._lines(ask(self._url, _READ, self._job_id, self._start_after).result())

    async def __aiter__(self) -> AsyncIterator[LogLine]:
        while not self._ended:
            page = await asyncio.wrap_future(ask(self._url, _READ, self._job_id, self._start_after))
            for line in self._lines(page):
                yield line

    def _lines(self, page: Row) -> Iterator[LogLine]:
        state, text = page
        rows = json.loads(text or "[]")
        for row in rows:
            self._start_after = row["line_no"]
            at = datetime.datetime.fromisoformat(row["at"])
            yield LogLine(row["line_no"], row["attempt"], at, row["line"], row["run"])
        self._ended = state in _ENDED and len(rows) < PAGE


def follow(url: Url, job_id: int, start_after: int = 0) -> Follower:
    """Yields the lines of a job's log with numbers above `start_after`, until the job has ended.

    Use it with `for` or with `async for`. It ends at once if there is no such job. It raises an
    error if the server is away for 30 seconds.

    `url` is as for a `Worker`. All followers with the same one share a connection, on which they
    ask ten times a second.
    """
    return Follower(url, job_id, start_after)
