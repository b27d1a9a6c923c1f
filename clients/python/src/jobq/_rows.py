"""What the server answers to a claim, in two forms.

A row for each job costs least for a few jobs. For many jobs it is a single row with a list in each
column: PostgreSQL takes longer to plan that, but then each job costs a fraction.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from typing import Any

from ._run import Rows, Unreadable

MAX_BYTES = 4_000_000  # of one claim, and of the jobs of a queue that wait for a slot

_CLAIM = (
    " FROM jobq.dequeue_any($1::text::text[], $2::text::int, worker => $3,"
    " wait => $4::text::interval, group_batch_each => $5::text::int[],"
    f" max_each => $6::text::int[], max_bytes => {MAX_BYTES})"
)
FEW = f"""
SELECT job_id, token, name, queue, attempt, max_attempts,
  date_part('epoch', lease_until - jobq.clock()), date_part('epoch', deadline - jobq.clock()),
  group_key, payload, headers, steps {_CLAIM}
"""
# The text of a jsonb value has no line feed, so one can separate the values.
MANY = f"""
SELECT string_agg(job_id::text, ','), string_agg(token::text, ','), json_agg(name), json_agg(queue),
  string_agg(payload::text, E'\\n'), string_agg(attempt::text, ','),
  string_agg(max_attempts::text, ','),
  string_agg(date_part('epoch', lease_until - clock)::text, ','),
  CASE WHEN count(deadline) > 0 THEN json_agg(date_part('epoch', deadline - clock)) END,
  CASE WHEN count(group_key) > 0 THEN json_agg(group_key) END,
  CASE WHEN count(headers) > 0 THEN string_agg(coalesce(headers::text, 'null'), E'\\n') END,
  CASE WHEN count(steps) > 0 THEN string_agg(coalesce(steps::text, 'null'), E'\\n') END
FROM (SELECT *, jobq.clock() AS clock {_CLAIM}) job
"""


# A claimed job, with the columns of FEW. Its JSON is read, and its times are seconds from now.
Claimed = Sequence[Any]

# Unlike json.loads, it searches no white space around the value. PostgreSQL writes none there.
_decode = json.JSONDecoder().raw_decode


def read_few(rows: Rows) -> Iterable[Claimed]:
    return [(*row[:9], _value(row[9]), _value(row[10]), _value(row[11])) for row in rows]


def read_many(rows: Rows) -> Iterable[Claimed]:
    if rows[0][0] is None:
        return []
    ids, tokens, names, queues, payloads, attempts, most, leases = map(str, rows[0][:8])
    deadlines, groups, headers, steps = rows[0][8:]
    values = _values(payloads)
    nothing = [None] * len(values)
    return zip(
        ids.split(","), tokens.split(","), json.loads(names), json.loads(queues),
        attempts.split(","), most.split(","), leases.split(","),
        json.loads(deadlines) if deadlines else nothing,
        json.loads(groups) if groups else nothing,
        values,
        _values(headers) if headers else nothing,
        _values(steps) if steps else nothing,
        strict=True,
    )  # fmt: skip


def _values(lines: str) -> list[Any]:
    """JSON values, one on each line."""
    texts = lines.split("\n")
    try:
        return json.loads("[" + ",".join(texts) + "]")  # type: ignore[no-any-return]
    except (ValueError, RecursionError):
        return [_value(text) for text in texts]


def _value(text: str | None) -> Any:
    """A JSON value. One that Python cannot read must fail only its own job."""
    try:
        return None if text is None else _decode(text)[0]
    except (ValueError, RecursionError) as error:
        return Unreadable(f"Python cannot read the JSON: {error}")
