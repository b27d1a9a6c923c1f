"""Stores a task's arguments as JSON, so that they can be searched, edited and masked.

jsonb sorts object keys, but a task must see its dicts in their original order. The payload
therefore includes `key_order`, a JSON string that has the body's structure and keys but none of its
values.
"""

import itertools
import json
from typing import Any

from .._db.json import is_storable

# Beyond these limits, a body could exceed jsonb's maximum size or the worker's recursion limit.
MAX_BODY_LENGTH = 8 * 1024 * 1024
MAX_DEPTH = 100

_CONTAINERS = frozenset((dict, list))


def _exact_float(text: str) -> float:
    """Parses a float. Raises ValueError for NaN, infinity, negative zero or loss of precision."""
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
    if not is_json or message["headers"].get("compression") or len(body) > MAX_BODY_LENGTH:
        return False
    try:
        # Both conversions reject unescaped surrogates.
        text = (body.encode() if isinstance(body, str) else body).decode()
        if not is_storable(text):
            return False
        value = _parse(text)
        key_order = _extract_key_order(value, 0)
    except ValueError, RecursionError:
        return False
    message.update(body=value, key_order=json.dumps(key_order))
    message["properties"]["body_encoding"] = "json"
    return True


def decode(message: dict[str, Any]) -> None:
    """Reverses `encode`. Leaves a message with another body encoding alone."""
    if message["properties"].get("body_encoding") == "json":
        key_order = json.loads(message.pop("key_order", "0"))
        message["body"] = json.dumps(_restore_key_order(message["body"], key_order)).encode()
        del message["properties"]["body_encoding"]


def _extract_key_order(value: Any, depth: int) -> Any:
    """Returns a skeleton of the value that records the order of its dict keys.

    Any part that contains no keys is replaced by 0. Raises ValueError if the value is nested too
    deeply.
    """
    if not value or type(value) not in _CONTAINERS:
        return 0
    if depth >= MAX_DEPTH:
        raise ValueError("the value is nested too deeply")
    if type(value) is dict:
        return {
            key: _extract_key_order(item, depth + 1) if type(item) in _CONTAINERS else 0
            for key, item in value.items()
        }
    if _CONTAINERS.isdisjoint(map(type, value)):
        return 0
    items = [_extract_key_order(item, depth + 1) for item in value]
    return items if any(items) else 0


def _restore_key_order(value: Any, key_order: Any) -> Any:
    """Reorders the value's dict keys to match `key_order`.

    The value may have been edited in the database. Any keys that were added come last.
    """
    if not key_order or type(value) is not type(key_order):
        return value
    if type(value) is list:
        orders = itertools.chain(key_order, itertools.repeat(0))
        return list(map(_restore_key_order, value, orders, strict=False))
    return {
        key: _restore_key_order(value[key], key_order.get(key))
        for key in key_order | value
        if key in value
    }
