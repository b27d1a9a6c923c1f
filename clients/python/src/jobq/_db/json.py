"""Encodes values for jsonb, which rejects or alters some valid JSON."""

import contextlib
import json
import math
import re
from collections.abc import Callable
from decimal import Decimal
from typing import Any

from .. import _text
from .value_check import to_jsonb

# Captures the escapes that jsonb rejects: NUL and lone surrogates. The first two alternatives skip
# over escaped backslashes and valid surrogate pairs. The search is ten times as fast with the
# leading backslash outside the alternatives.
_ESCAPE_PATTERN = re.compile(r"\\(?:\\|ud[89ab]..\\ud[c-f]..|(u0000|ud[89a-f]))", re.IGNORECASE)
_SCALAR_TYPES = frozenset((str, int, bool, type(None)))


def is_storable(text: str) -> bool:
    """Whether PostgreSQL accepts this JSON text as jsonb."""
    return "\\u" not in text or not any(_ESCAPE_PATTERN.findall(text))


def as_stored(value: Any) -> Any:
    """Copies a parsed JSON value as jsonb would return it: with sorted keys, and without -0.0.

    Any numbers that were parsed as a Decimal become floats.
    """
    kind = type(value)
    if kind is dict:
        size = len if "".join(value).isascii() else _size_in_bytes
        return {key: as_stored(value[key]) for key in sorted(sorted(value), key=size)}
    if kind is list:
        return list(map(as_stored, value))
    return float(value) + 0.0 if kind is float or kind is Decimal else value


def _size_in_bytes(key: str) -> int:
    return len(key.encode(errors="surrogatepass"))


def pack(value: Any, dumps: Callable[[Any], str] = json.dumps) -> Any:
    """Prepares a value for lossless storage as jsonb.

    If possible, the value is returned as is, so that it stays searchable. If jsonb would alter it,
    it is serialized and wrapped as {"text": ...}.
    """
    text = dumps(value)
    return (
        value
        if is_storable(text) and _survives_jsonb(value) and not _is_text_wrapper(value)
        else {"text": text}
    )


def pack_to_jsonb(value: Any, name: str) -> str:
    """Like `to_jsonb(pack(value), name)`, but usually serializes the value only once."""
    with contextlib.suppress(UnicodeEncodeError):  # a key contains a surrogate
        if not _survives_jsonb(value) or _is_text_wrapper(value):
            return _text.to_json({"text": json.dumps(value)})
        if "\\u" not in (text := _text.to_json(value)):
            return text
    # Leave anything that may contain a NUL or a surrogate to the full checks.
    return to_jsonb(pack(value), name)


def unpack(stored: Any, loads: Callable[[str], Any] = json.loads) -> Any:
    return loads(stored["text"]) if _is_text_wrapper(stored) else stored


def _is_text_wrapper(value: Any) -> bool:
    return isinstance(value, dict) and list(value) == ["text"]


def _survives_jsonb(value: Any) -> bool:
    """Whether the value is unchanged by a round trip through jsonb.

    jsonb sorts keys by length and then bytewise, and supports only finite numbers.
    """
    if isinstance(value, dict):
        keys = [key.encode() for key in value if isinstance(key, str)]
        if len(keys) != len(value) or keys != sorted(sorted(keys), key=len):
            return False
        value = value.values()
    elif isinstance(value, float):
        return math.isfinite(value)
    elif not isinstance(value, list):
        return value is None or isinstance(value, str | int)
    return all(map(_survives_jsonb, [item for item in value if type(item) not in _SCALAR_TYPES]))
