"""Encodes and decodes payloads, rejecting those that would not survive the round trip.

pydantic converts annotated types. It is never imported if all payloads are plain JSON types.
"""

from __future__ import annotations

import dataclasses
import datetime
import functools
import inspect
import json
import math
import re
import reprlib
import sys
import types
import typing
from collections.abc import Callable
from typing import Any

from .. import _text

# Captures the escapes that jsonb rejects: NUL and lone surrogates. The first two alternatives skip
# over escaped backslashes and valid surrogate pairs.
_ESCAPE_PATTERN = re.compile(r"\\\\|\\ud[89ab]..\\ud[c-f]..|(\\u0000|\\ud[89a-f]..)")
_NUL_OR_SURROGATE = re.compile(r"[\0\ud800-\udfff]")


def is_storable(text: str) -> bool:
    """Whether PostgreSQL accepts this JSON text as jsonb."""
    return "\\u" not in text or not any(_ESCAPE_PATTERN.findall(text))


def to_jsonb(value: object, name: str) -> str:
    """Serializes a value for jsonb. Raises ValueError with the path to any unstorable string."""
    text = _text.to_json(value)
    if not is_storable(text):
        _check_strings(json.loads(text), name)
    return text


def _check_strings(value: object, path: str) -> None:
    if isinstance(value, str):
        if found := _NUL_OR_SURROGATE.search(value):
            description = "a NUL character" if found[0] == "\0" else "a lone surrogate"
            raise ValueError(f"{path} contains {description}, which PostgreSQL cannot store")
    elif isinstance(value, dict):
        for key, item in value.items():
            member = f".{key}" if str(key).isidentifier() else f"[{json.dumps(str(key))}]"
            _check_strings(key, f"the key of {path}{member}")
            _check_strings(item, path + member)
    elif isinstance(value, list | tuple | set | frozenset):
        for index, item in enumerate(value):
            _check_strings(item, f"{path}[{index}]")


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
        is_sorted = len(keys) == len(value) and keys == sorted(keys, key=lambda k: (len(k), k))
        return is_sorted and all(map(_survives_jsonb, value.values()))
    if isinstance(value, list):
        return all(map(_survives_jsonb, value))
    if isinstance(value, float):
        return math.isfinite(value)
    return value is None or isinstance(value, str | int)


def _is_json_type(hint: Any, seen: tuple[Any, ...] = ()) -> bool:
    """Whether the type hint consists only of plain JSON types."""
    if hint in (Any, object, None, type(None), dict, list, str, int, float, bool, *seen):
        return True
    origin, inner = typing.get_origin(hint), typing.get_args(hint)
    if typing.is_typeddict(hint):
        return all(_is_json_type(h, (*seen, hint)) for h in typing.get_type_hints(hint).values())
    if origin is dict and inner and inner[0] not in (str, Any):
        return False
    is_container = origin in (dict, list, typing.Union, types.UnionType)
    return is_container and all(_is_json_type(h, seen) for h in inner)


def _deep_equal(sent: Any, received: Any) -> bool:
    """Like `==`, but also handles datetimes that fall in a daylight saving time transition.

    Python never considers such a datetime equal to one in another time zone.
    """
    if sent is received or sent == received:
        return True
    if type(sent) is not type(received):
        return False
    if isinstance(sent, datetime.datetime):
        return bool(sent.isoformat() == received.isoformat())
    if isinstance(sent, dict):
        return sent.keys() == received.keys() and all(
            _deep_equal(sent[k], received[k]) for k in sent
        )
    if isinstance(sent, list | tuple):
        return len(sent) == len(received) and all(map(_deep_equal, sent, received))
    if dataclasses.is_dataclass(sent):
        names = [field.name for field in dataclasses.fields(sent)]
    elif hasattr(sent, "__pydantic_private__"):
        names = ["__dict__", "__pydantic_extra__", "__pydantic_private__"]
    else:
        return False
    return all(_deep_equal(getattr(sent, name), getattr(received, name)) for name in names)


def get_parameters(function: Callable[..., Any]) -> list[inspect.Parameter]:
    """Returns the function's parameters, tolerating annotations that cannot be resolved yet."""
    options: dict[str, Any] = {}
    if sys.version_info >= (3, 14):  # annotations are evaluated on access
        import annotationlib

        options["annotation_format"] = annotationlib.Format.FORWARDREF
    return list(inspect.signature(function, **options).parameters.values())


class PayloadCodec:
    """Serializes and deserializes a handler's payloads."""

    def __init__(
        self,
        function: Callable[..., Any],
        parse: Callable[[Any], Any] | None,
        takes_list: bool = False,
    ) -> None:
        self._takes_list = takes_list  # true for a bulk handler
        self._function = function
        self._parse = parse

    @functools.cached_property
    def _adapter(self) -> Any:
        """The pydantic TypeAdapter, or None. Built lazily, so that forward references resolve."""
        first = get_parameters(self._function)[0]
        if self._parse is not None or first.annotation is first.empty:
            return None
        # Resolve only the payload's annotation. The others may use TYPE_CHECKING-only imports.
        only_first = types.SimpleNamespace(__annotations__={"payload": first.annotation})
        names = getattr(inspect.unwrap(self._function), "__globals__", {})
        try:
            hint = typing.get_type_hints(only_first, names, include_extras=True)["payload"]
            if self._takes_list:
                hint = next(iter(typing.get_args(hint)), Any)
            if _is_json_type(hint):
                return None
        except NameError:  # unresolvable at runtime, so allow only plain JSON
            return None
        import pydantic

        return pydantic.TypeAdapter(hint)

    @functools.cached_property
    def convert(self) -> Callable[[Any], Any] | None:
        """The function that converts JSON to the handler's payload type, or None if not needed."""
        if self._adapter is None:
            return self._parse
        return lambda value: self._adapter.validate_json(json.dumps(value))

    def _dump(self, payload: Any, name: str) -> bytes:
        """Serializes a payload with pydantic, reporting the path to any lone surrogate.

        pydantic's own error omits the location, and in keys it silently replaces the character.
        """
        options = {"by_alias": True, "round_trip": True, "warnings": False}
        try:
            encoded: bytes = self._adapter.dump_json(payload, **options)
        except ValueError:
            _check_strings(self._adapter.dump_python(payload, **options), name)
            raise
        if "\N{REPLACEMENT CHARACTER}".encode() in encoded:
            _check_strings(self._adapter.dump_python(payload, **options), name)
        return encoded

    def serialize(self, payload: Any, name: str = "payload") -> str:
        """Returns the payload as JSON. Raises TypeError or ValueError if it doesn't round-trip.

        With a custom `parse` function, the round trip is the application's responsibility.
        """
        if self._adapter is None:
            text = to_jsonb(payload, name)
            received = payload if self._parse else _text.from_json(text)
        else:
            text = to_jsonb(json.loads(self._dump(payload, name)), name)
            received = self._adapter.validate_json(text)
        if not _deep_equal(payload, received):
            raise TypeError(
                f"payload {reprlib.repr(payload)} is not JSON-serializable without loss: the"
                f" handler would receive {reprlib.repr(received)}. Pass plain JSON values, or"
                " annotate the handler's first parameter with the payload's exact type"
            )
        return text
