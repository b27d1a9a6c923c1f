"""Encodes and decodes payloads, rejecting those that would not survive the round trip.

pydantic converts annotated types. It is never imported if all payloads are plain JSON types.
"""

import functools
import typing
from collections.abc import Callable
from typing import Any

from .._db.value_check import Mode, WrongType, to_jsonb
from .annotations import get_parameters, is_json_type, namespace_of, resolve
from .decimals import parse_exactly, restore_digits
from .declared_type import DeclaredType
from .validation_errors import validate_privately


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
    def _declared(self) -> DeclaredType | None:
        """The annotated type, unless it is plain. Built lazily, so forward references resolve."""
        first = get_parameters(self._function)[0]
        if self._parse is not None or first.annotation is first.empty:
            return None
        try:
            hint = resolve(first.annotation, namespace_of(self._function))
            if self._takes_list:
                hint = next(iter(typing.get_args(hint)), Any)
            if is_json_type(hint):
                return None
        except NameError:  # unresolvable at runtime, so allow only plain JSON
            return None
        return DeclaredType(hint)

    def restore(self, payload: Any, text: str | None = None) -> Any:
        """Converts parsed JSON to the handler's payload type.

        Pass the JSON text too, unless floats hold all of its numbers exactly.
        """
        if (declared := self._declared) is None:
            return payload if self._parse is None else validate_privately(self._parse, payload)
        if text is not None and declared.has_decimals:
            payload = restore_digits(payload, parse_exactly(text))
        return declared.restore(payload)

    def serialize(self, payload: Any, name: str = "payload") -> str:
        """Returns the payload as JSON. Raises TypeError or ValueError if it doesn't round-trip.

        A custom `parse` function is trusted to restore any lossless form.
        """
        if self._declared is not None:
            return self._declared.serialize(payload, name, Mode.PAYLOAD)
        if self._parse is not None:
            return to_jsonb(payload, name)
        try:
            return to_jsonb(payload, name, Mode.PAYLOAD)
        except WrongType as error:
            raise TypeError(
                f"{error}. Pass plain JSON values, or annotate the handler's first parameter with"
                " the payload's exact type"
            ) from None
