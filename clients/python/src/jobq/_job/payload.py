"""Encodes and decodes payloads, rejecting those that would not survive the round trip.

pydantic converts annotated types. It is never imported if all payloads are plain JSON types.
"""

from __future__ import annotations

import dataclasses
import datetime
import functools
import inspect
import json
import reprlib
import sys
import types
import typing
from collections.abc import Callable
from typing import Any

from .. import _text
from .._db.json import check_strings, to_jsonb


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
            check_strings(self._adapter.dump_python(payload, **options), name)
            raise
        if "\N{REPLACEMENT CHARACTER}".encode() in encoded:
            check_strings(self._adapter.dump_python(payload, **options), name)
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
