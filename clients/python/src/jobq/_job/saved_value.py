"""Finds the forms that jobq reserves in step results, checkpoints and children's results.

Only another library, or a newer version of this one, can read them. See "Stored forms" in
doc/internals/specification.md.
"""

import json
from typing import Any

from .unset_fields import UNSET_KEY

TYPE_TAG = "jobq_type"  # {"jobq_type": "Buffer", "value": "Af8="}


def is_string_list(value: object) -> bool:
    return type(value) is list and all(type(item) is str for item in value)


def find_unknown_form(stored: Any) -> str | None:
    """Describes a tag or an unknown kind of unset mark in parsed JSON, or returns None.

    It doesn't recurse, because one deeply nested value would make a whole claim fail.
    """
    parts = [stored]
    while parts:
        part = parts.pop()
        if type(part) is list:
            parts += part
        elif type(part) is dict:
            if type(part.get(TYPE_TAG)) is str and part.keys() == {TYPE_TAG, "value"}:
                return f'an object with just the keys "{TYPE_TAG}" and "value"'
            if type(mark := part.get(UNSET_KEY, 0)) is not int and not is_string_list(mark):
                return f'the key "{UNSET_KEY}"'
            parts += part.values()
    return None


def check_not_reserved(text: str, name: str) -> None:
    """Raises ValueError if a worker would leave a job with this JSON to a newer one."""
    if '"jobq_' in text and (form := find_unknown_form(json.loads(text))):
        raise ValueError(f"{name} has {form}, which jobq reserves")
