"""Serializes the application's values, and refuses those that JSON would change.

Errors give a value's path and type but never its contents, which could be secret. pydantic provides
the text forms, and is only imported when one is needed.
"""

import dataclasses
import enum
import json
import math
import re
from collections.abc import Iterator, Mapping, Set
from typing import Any

from .. import _text

MAX_KEY_CHARS = 40  # in a path

_SCALAR_TYPES = frozenset((str, int, bool, type(None)))
_NUL_OR_SURROGATE = re.compile(r"[\0\ud800-\udfff]")


class Mode(enum.Enum):
    """What may be stored, other than plain JSON values."""

    # Subclasses of the JSON types, which are equal to what the handler receives.
    PAYLOAD = enum.auto()
    # For steps, child results and checkpoints: tuples and string enums.
    STEP = enum.auto()
    # For job results, signals and headers: anything that has a lossless JSON or text form.
    LOSSLESS = enum.auto()
    # For progress values and log lines: also NaN, any key, and secrets, which stay masked.
    DISPLAY = enum.auto()


class WrongType(TypeError):
    """A value's type would not survive. The caller may know how its type could be declared."""


def to_jsonb(value: object, name: str, mode: Mode = Mode.LOSSLESS) -> str:
    """Serializes a value for jsonb. Raises TypeError or ValueError with a path from `name`."""
    try:
        plain = value if _is_plain(value) else _convert(value, name, mode)
        text = _text.to_json(plain)
    except RecursionError:
        raise ValueError(f"{name} is circular or too deeply nested") from None
    # A bad log line must not fail its job, so we leave it to the server to reject that line.
    if ("\\u0000" in text or "\\ud" in text) and mode is not Mode.DISPLAY:
        check_strings(plain, name)
    return text


def encode_signal(payload: object) -> str:
    if (text := to_jsonb(payload, "payload")) == "null":
        raise ValueError(
            "a signal's payload cannot be None, because a wait returns None when it times out. Omit"
            " the payload, or send another value"
        )
    return text


def check_strings(value: object, path: str) -> None:
    """Raises ValueError if the value contains a string that jsonb cannot store."""
    if isinstance(value, str):
        if found := _NUL_OR_SURROGATE.search(value):
            description = "a NUL character" if found[0] == "\0" else "a lone surrogate"
            raise ValueError(f"{path} contains {description}, which PostgreSQL cannot store")
    elif isinstance(value, dict):
        for key, item in value.items():
            check_strings(key, f"the key of {member_path(path, key)}")
            check_strings(item, member_path(path, key))
    elif isinstance(value, list | tuple | set | frozenset):
        for index, item in enumerate(value):
            check_strings(item, f"{path}[{index}]")


def member_path(path: str, key: object) -> str:
    text = str(key)
    if len(text) > MAX_KEY_CHARS:
        text = text[:MAX_KEY_CHARS] + "..."
    return f"{path}.{text}" if text.isidentifier() else f"{path}[{json.dumps(text)}]"


def _is_plain(value: Any) -> bool:
    kind = type(value)
    if kind is dict:
        for key, item in value.items():
            if type(key) is not str or not (type(item) in _SCALAR_TYPES or _is_plain(item)):
                return False
        return True
    if kind is list:
        return _SCALAR_TYPES.issuperset(map(type, value)) or all(map(_is_plain, value))
    return kind in _SCALAR_TYPES or (kind is float and math.isfinite(value))


def _convert(value: Any, path: str, mode: Mode) -> Any:
    """Returns the value as plain JSON values."""
    if type(value) in _SCALAR_TYPES:
        return value
    if isinstance(value, float) and not math.isfinite(value):
        if mode is Mode.DISPLAY:
            return json.dumps(value)
        raise _not_finite(value, path)
    if not _is_allowed(value, mode):
        raise WrongType(f"{path} has type {type(value).__name__}, which JSON does not preserve")
    if isinstance(value, enum.Enum):
        return _convert(value.value, path, mode)
    if isinstance(value, str | int | float):
        return value
    if isinstance(value, Mapping):
        return _convert_mapping(value, path, mode)
    if isinstance(value, list | tuple | Set):
        return [_convert(item, f"{path}[{index}]", mode) for index, item in enumerate(value)]
    if dataclasses.is_dataclass(type(value)) and not hasattr(value, "__pydantic_serializer__"):
        fields = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
        return _convert_mapping(fields, path, mode)
    return _convert(_convert_with_pydantic(value, path, mode), path, mode)


def _is_allowed(value: object, mode: Mode) -> bool:
    if mode is Mode.PAYLOAD:
        return isinstance(value, str | int | float | dict | list)
    if mode is Mode.STEP:
        is_string_enum = isinstance(value, str) and isinstance(value, enum.Enum)
        return type(value) in (str, float, dict, list, tuple) or is_string_enum
    return True


def _convert_mapping(mapping: Mapping[Any, Any], path: str, mode: Mode) -> dict[str, Any]:
    converted: dict[str, Any] = {}
    for key, item in mapping.items():
        text = key if type(key) is str else _convert_key(key, path, mode)
        while text in converted:
            if mode is not Mode.DISPLAY:
                raise ValueError(f"{path} has two keys that are the same as text")
            text += f" ({type(key).__name__})"
        converted[text] = _convert(item, member_path(path, text), mode)
    return converted


def _convert_key(key: object, path: str, mode: Mode) -> str:
    if mode in (Mode.LOSSLESS, Mode.DISPLAY) or (isinstance(key, str) and _is_allowed(key, mode)):
        plain = _convert(key, f"a key of {path}", mode)
        if isinstance(plain, str):
            return plain
        if type(plain) in (int, float) or mode is Mode.DISPLAY:
            return _text.to_json(plain)
    raise WrongType(f"{path} has a key of type {type(key).__name__}, but JSON keys are strings")


def _convert_with_pydantic(value: Any, path: str, mode: Mode) -> Any:
    """Converts a model, or a value that has a text form, such as a datetime or Decimal."""
    import pydantic_core

    try:
        # Serializing an iterator would consume it.
        plain = value if isinstance(value, Iterator) else pydantic_core.to_jsonable_python(value)
    except TypeError, ValueError:  # the message may quote the value
        plain = value
    if plain is value:
        raise WrongType(f"{path} has type {type(value).__name__}, which is not JSON-serializable")
    if mode is not Mode.DISPLAY:
        _check_nothing_lost(value.model_dump() if _is_model(value) else value, plain, path)
    return plain


def _is_model(value: object) -> bool:
    return hasattr(value, "__pydantic_fields_set__")


def _check_nothing_lost(value: Any, plain: Any, path: str) -> None:
    """Looks for what pydantic has silently masked or replaced with null."""
    if hasattr(value, "get_secret_value"):
        if plain == str(value) and value.get_secret_value():
            raise WrongType(f"{path} has type {type(value).__name__}, which would be stored masked")
    elif isinstance(value, float) and plain is None:
        raise _not_finite(value, path)
    elif dataclasses.is_dataclass(type(value)):
        fields = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
        _check_nothing_lost(fields, plain, path)
    elif isinstance(value, dict) and isinstance(plain, dict):
        # A key is missing if it has an alias, or is not a string.
        for (key, item), same_position in zip(value.items(), plain.values(), strict=False):
            _check_nothing_lost(item, plain.get(key, same_position), member_path(path, key))
    elif isinstance(value, list | tuple | Set) and isinstance(plain, list):
        for index, pair in enumerate(zip(value, plain, strict=False)):
            _check_nothing_lost(*pair, f"{path}[{index}]")


def _not_finite(value: float, path: str) -> ValueError:
    description = "NaN" if math.isnan(value) else "infinite"
    return ValueError(f"{path} is {description}, which is not JSON-serializable")
