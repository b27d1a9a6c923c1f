"""Python values as the text that PostgreSQL reads, and back.

Every parameter goes to the server as text, and the statement casts it. So it does not matter which
types the driver of the application knows, or how the application has configured it.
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
    """Stands in the place of a payload that Python cannot read."""


def interval(value: Interval) -> str:
    """An interval in PostgreSQL's spelling: '5 min' stays as it is."""
    if isinstance(value, datetime.timedelta):
        return f"{value // datetime.timedelta(microseconds=1)} microseconds"
    if isinstance(value, str):
        return value
    raise TypeError(
        f"a duration must be an interval such as '5 min', or a timedelta, not {value!r}"
    )


def timestamp(value: str | datetime.datetime) -> str:
    """A time. As everywhere in Python, a datetime without a time zone is local time."""
    return value.astimezone().isoformat() if isinstance(value, datetime.datetime) else value


def array_literal(values: Iterable[object]) -> str:
    """An array literal. None is NULL."""
    return "{" + ",".join("NULL" if v is None else _quote_element(str(v)) for v in values) + "}"


def _quote_element(text: str) -> str:
    if text.isdigit() and text.isascii():
        return text
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def _to_json_value(value: object) -> Any:
    """What `json` cannot write itself, such as dataclasses, pydantic models and times."""
    import pydantic_core

    def reject(unknown: object) -> None:
        raise TypeError(
            f"a value of type {type(unknown).__name__} is not JSON-serializable. Pass plain JSON"
            " values, a dataclass or a pydantic model"
        )

    if isinstance(value, Iterator):  # to write it would use it up
        reject(value)
    return pydantic_core.to_jsonable_python(value, fallback=reject)


_encode = json.JSONEncoder(default=_to_json_value, allow_nan=False, separators=(",", ":")).encode
_STRING_OR_LARGE_FLOAT = re.compile(r'"(?:[^"\\]|\\.)*"|([\d.]+e\+\d+)')


def _expand_large_float(match: re.Match[str]) -> str:
    return f"{decimal.Decimal(match[1]):.1f}" if match[1] else match[0]


def to_json(value: object) -> str:
    """The JSON text of a payload, a result or the like."""
    text = _encode(value)
    # jsonb makes an integer of 1e+22, but keeps a number with a fraction.
    return _STRING_OR_LARGE_FLOAT.sub(_expand_large_float, text) if "e+" in text else text


def from_json(text: str) -> Any:
    return json.loads(text)


def libpq_url(url: str) -> str:
    """The URL for libpq, which does not know the drivers in those of SQLAlchemy."""
    return re.sub(r"^postgres(ql)?\+\w+:", "postgresql:", url)
