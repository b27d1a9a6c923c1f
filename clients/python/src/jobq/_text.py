"""Converts Python values to and from PostgreSQL's text format.

We send every parameter as text and cast it in SQL, so that we don't depend on the type adapters
that the application's driver provides or has been configured with.
"""

from __future__ import annotations

import datetime
import decimal
import json
import re
from collections.abc import Iterable, Iterator
from typing import Any

Interval = str | datetime.timedelta
"""A duration: a `timedelta`, or a PostgreSQL interval such as `"5 minutes"`."""


class UnreadableJson(Exception):
    """Placeholder for a JSON value that Python cannot parse. It is raised when the job runs."""


def interval(value: Interval) -> str:
    """Formats a duration as a PostgreSQL interval. Strings are passed through unchanged."""
    if isinstance(value, datetime.timedelta):
        return f"{value // datetime.timedelta(microseconds=1)} microseconds"
    if isinstance(value, str):
        return value
    raise TypeError(
        f"a duration must be an interval such as '5 min', or a timedelta, not {value!r}"
    )


def timestamp(value: str | datetime.datetime) -> str:
    """Formats a timestamp. As usual in Python, a naive datetime is treated as local time."""
    return value.astimezone().isoformat() if isinstance(value, datetime.datetime) else value


def array_literal(values: Iterable[object]) -> str:
    """Formats a PostgreSQL array literal, mapping None to NULL."""
    return "{" + ",".join("NULL" if v is None else _quote_element(str(v)) for v in values) + "}"


def _quote_element(text: str) -> str:
    if text.isdigit() and text.isascii():
        return text
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def _to_json_value(value: object) -> Any:
    """Converts types that `json` can't serialize, such as dataclasses, models and datetimes."""
    import pydantic_core

    def reject(unknown: object) -> None:
        raise TypeError(
            f"a value of type {type(unknown).__name__} is not JSON-serializable. Pass plain JSON"
            " values, a dataclass or a pydantic model"
        )

    if isinstance(value, Iterator):  # serializing would consume it
        reject(value)
    return pydantic_core.to_jsonable_python(value, fallback=reject)


_encode = json.JSONEncoder(default=_to_json_value, allow_nan=False, separators=(",", ":")).encode
_STRING_OR_LARGE_FLOAT = re.compile(r'"(?:[^"\\]|\\.)*"|([\d.]+e\+\d+)')


def _expand_large_float(match: re.Match[str]) -> str:
    return f"{decimal.Decimal(match[1]):.1f}" if match[1] else match[0]


def to_json(value: object) -> str:
    """Serializes a value, such as a payload or result, to compact JSON."""
    text = _encode(value)
    # jsonb would turn 1e+22 into an integer. Adding a fractional part keeps it a float.
    return _STRING_OR_LARGE_FLOAT.sub(_expand_large_float, text) if "e+" in text else text


def from_json(text: str) -> Any:
    return json.loads(text)


def libpq_url(url: str) -> str:
    """Strips a SQLAlchemy driver suffix such as "+asyncpg", which libpq doesn't understand."""
    return re.sub(r"^postgres(ql)?\+\w+:", "postgresql:", url)
