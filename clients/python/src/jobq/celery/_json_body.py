"""Stores a task's arguments as JSON, so that they can be searched, edited and masked.

jsonb sorts object keys, but a task must see its dicts in their original order. The payload
therefore also has `key_order`: the JSON text of the body's outline, which has keys but no values.
"""

from __future__ import annotations

import itertools
import json
import re
from typing import Any

# Beyond these limits, a body could exceed jsonb's maximum size or the worker's recursion limit.
MAX_LENGTH = 8 * 1024 * 1024
MAX_DEPTH = 100

_NUL_OR_SURROGATE = re.compile("[\0\ud800-\udfff]")


def _exact_float(text: str) -> float:
    """Raises ValueError for NaN, infinity, negative zero, and digits that a float would lose."""
    number = float(text)
    if repr(number) != text or text == "-0.0":
        raise ValueError(f"{text} does not survive a JSON round trip")
    return number


_parse = json.JSONDecoder(parse_float=_exact_float, parse_constant=_exact_float).decode


def encode(message: dict[str, Any]) -> bool:
    """Replaces a serialized body with its JSON value. Returns False if it needs base64 instead."""
    body = message["body"]
    is_json = (message["content-type"], message["content-encoding"]) == (
        "application/json",
        "utf-8",
    )
    if not is_json or message["headers"].get("compression") or len(body) > MAX_LENGTH:
        return False
    try:
        value = _parse(body if isinstance(body, str) else body.decode())
        outline = _outline(value, 0)
    except (ValueError, RecursionError):
        return False
    message.update(body=value, key_order=json.dumps(outline))
    message["properties"]["body_encoding"] = "json"
    return True


def decode(message: dict[str, Any]) -> None:
    """Reverses `encode`. Leaves a message with another body encoding alone."""
    if message["properties"].get("body_encoding") == "json":
        outline = json.loads(message.pop("key_order", "0"))
        message["body"] = json.dumps(_reorder(message["body"], outline)).encode()
        del message["properties"]["body_encoding"]


def _outline(value: Any, depth: int) -> Any:
    """Replaces every part that has no keys with 0. Raises ValueError if jsonb cannot store it."""
    if not value:
        return 0
    if depth > MAX_DEPTH:
        raise ValueError("the value is nested too deeply")
    if type(value) is dict:
        _check_string("".join(value))
        return {key: _outline(item, depth + 1) for key, item in value.items()}
    if type(value) is list:
        items = [_outline(item, depth + 1) for item in value]
        return items if any(items) else 0
    if type(value) is str:
        _check_string(value)
    return 0


def _check_string(text: str) -> None:
    if _NUL_OR_SURROGATE.search(text):
        raise ValueError("jsonb cannot store a NUL or a lone surrogate")


def _reorder(value: Any, outline: Any) -> Any:
    """Restores the key order. An edited value may not match its outline; new keys come last."""
    if not outline or type(value) is not type(outline):
        return value
    if type(value) is list:
        return list(map(_reorder, value, itertools.chain(outline, itertools.repeat(0))))
    return {key: _reorder(value[key], outline.get(key)) for key in outline | value if key in value}
