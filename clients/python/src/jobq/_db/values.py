"""Validates arguments and converts them to text parameters."""

import datetime
import enum
import uuid
from collections.abc import Iterable
from typing import Any

from .. import _text
from .._text import Interval
from .value_check import to_jsonb

Time = datetime.datetime | str
"""A point in time: a `datetime`, or ISO 8601 text with an offset, such as `"2030-01-31T09:00Z"`."""
Key = str | int | uuid.UUID
"""A group key or unique key. It is stored as text."""


def to_sql_param(name: str, value: Any, sql_type: str) -> str:
    """Formats a value as a text parameter of type `sql_type`, or raises TypeError.

    We validate types here because `str` accepts anything, and a server-side error would abort the
    caller's transaction.
    """
    if sql_type == "jsonb":
        return to_jsonb(value, name)
    if sql_type.endswith("[]"):
        if isinstance(value, Iterable) and not isinstance(value, str):
            item_label = f"each item in {name}"
            return _text.array_literal(
                v if v is None else to_sql_param(item_label, v, sql_type[:-2]) for v in value
            )
    elif sql_type == "text":
        if isinstance(value, str) and "\0" in value:
            raise ValueError(f"{name} cannot contain a NUL character")
        if isinstance(value, Key):
            # str() would turn a member of a string or integer enum into its name.
            return str(value.value if isinstance(value, enum.Enum) else value)
    elif sql_type in ("int", "bigint"):
        if (text := str(value)).removeprefix("-").isdigit():
            if text.startswith("-") and name.endswith(("job_id", "job_ids")):
                raise ValueError(
                    f"{text} is an outbox ID, not a job ID: look up its job_id in the jobq.outbox"
                    " table on the jobq server"
                )
            return text
    elif sql_type == "interval":
        if isinstance(value, Interval):
            return _text.interval(value)
        if name == "delay" and isinstance(value, datetime.datetime):
            raise TypeError(
                "delay must be a duration, not a datetime: use run_at to run a job at a specific"
                " time"
            )
    elif sql_type == "timestamptz":
        return _text.timestamp(value, name)
    elif isinstance(value, bool):
        return str(value)
    raise TypeError(f"{name} must be {_TYPE_DESCRIPTIONS.get(sql_type, 'a list')}, not {value!r}")


_TYPE_DESCRIPTIONS = {
    "text": "a str, an int or a UUID",
    "int": "an integer",
    "bigint": "an integer",
    "interval": "an interval such as '5 min', or a timedelta",
    "boolean": "True or False",
}
