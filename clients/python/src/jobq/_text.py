"""Converts Python values to and from PostgreSQL's text format.

We send every parameter as text and cast it in SQL, so that we don't depend on the type adapters
that the application's driver provides or has been configured with.
"""

import datetime
import decimal
import json
import re
from collections.abc import Iterable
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


_ISO_TIME = re.compile(
    r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d(:?\d\d)?)", re.ASCII | re.IGNORECASE
)


def timestamp(value: object, name: str) -> str:
    """Formats a timestamp. As usual in Python, a naive datetime is treated as local time.

    The server would read other text in its own time zone and date style, so we refuse that.
    """
    if isinstance(value, datetime.datetime):
        return value.astimezone().isoformat()
    if isinstance(value, str) and _ISO_TIME.fullmatch(value):
        return value
    raise (ValueError if isinstance(value, str) else TypeError)(
        f"{name} must be a datetime, or an ISO 8601 time with an offset, such as"
        f" '2030-01-31T09:00:00Z' or '2030-01-31 09:00+01:00', not {value!r}"
    )


def array_literal(values: Iterable[object]) -> str:
    """Formats a PostgreSQL array literal, mapping None to NULL."""
    # str() would turn a member of a string enum into its name.
    texts = (v if v is None or isinstance(v, str) else str(v) for v in values)
    return "{" + ",".join("NULL" if text is None else _quote_element(text) for text in texts) + "}"


def _quote_element(text: str) -> str:
    if text.isdigit() and text.isascii():
        return text
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


# A SQL_ASCII database cannot decode Unicode escapes, so we only use them for lone surrogates.
_encode = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode
_FINAL_EXPONENT = re.compile(r"e\+\d+(?:[,\]}]|$)")
# A pattern that matched a whole string would need memory for each of its characters.
_ESCAPE_QUOTE_OR_LARGE_FLOAT = re.compile(r'\\.|"|(\d(?:\.\d{1,17})?e\+\d+)')


def _expand_large_floats(text: str) -> str:
    """jsonb would turn 1e+22 into an integer. Adding a fractional part keeps it a float."""
    parts, copied_to, in_string = [], 0, False
    for match in _ESCAPE_QUOTE_OR_LARGE_FLOAT.finditer(text):
        in_string ^= match[0] == '"'
        if match[1] and not in_string:
            parts += [text[copied_to : match.start()], f"{decimal.Decimal(match[1]):.1f}"]
            copied_to = match.end()
    return "".join([*parts, text[copied_to:]])


def to_json(value: object) -> str:
    """Serializes plain JSON values compactly. For the application's values, use `to_jsonb`."""
    text = _encode(value)
    if not text.isascii():
        text = text.encode(errors="backslashreplace").decode()
    if type(value) is str:
        return text
    return _expand_large_floats(text) if "e+" in text and _FINAL_EXPONENT.search(text) else text


def from_json(text: str) -> Any:
    return json.loads(text)


def libpq_url(url: str) -> str:
    """Strips a SQLAlchemy driver suffix such as "+asyncpg", which libpq doesn't understand."""
    return re.sub(r"^postgres(ql)?\+\w+:", "postgresql:", url)
