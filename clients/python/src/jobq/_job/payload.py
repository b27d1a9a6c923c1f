"""Encodes and decodes payloads, rejecting those that would not survive the round trip.

pydantic converts annotated types. It is never imported if all payloads are plain JSON types.
"""

import functools
import json
import typing
from collections.abc import Callable, Mapping
from typing import Any

from .._db.value_check import Mode, WrongType, to_jsonb
from . import unset_fields
from .annotations import get_parameters, is_json_type, namespace_of, resolve
from .custom_parse import Parse, call_parse, check_parsed, check_stable
from .decimals import parse_exactly, restore_digits
from .declared_type import DeclaredType


class PayloadCodec:
    """Serializes and deserializes a handler's payloads."""

    def __init__(
        self,
        function: Callable[..., Any],
        parse: Parse | None,
        takes_list: bool = False,
        takes_payload: bool = True,
    ) -> None:
        self._takes_payload = takes_payload
        self._takes_list = takes_list  # true for a bulk handler
        self._function = function
        self._parse = parse

    @functools.cached_property
    def _declared(self) -> DeclaredType | None:
        """The annotated type, unless it is plain. Built lazily, so forward references resolve."""
        first = next(iter(get_parameters(self._function)), None)
        if self._parse is not None or first is None or first.annotation is first.empty:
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

    def restore(self, payload: Any, text: str | None, headers: Mapping[str, Any]) -> Any:
        """Converts parsed JSON to the handler's payload type.

        Pass the JSON text too, unless floats hold all of its numbers exactly.
        """
        if (declared := self._declared) is not None:
            if text is not None and declared.may_lose_digits(text):
                payload = restore_digits(payload, parse_exactly(text))
            restored = declared.restore(payload)
        elif self._parse is not None:
            restored = call_parse(self._parse, payload)
        else:
            return payload
        if unset := headers.get(unset_fields.UNSET_KEY):
            unset_fields.apply_header(restored, payload, unset)
        return restored

    def can_restore_text(self, text: str) -> bool:
        """Whether pydantic can read this JSON directly, without losing a Decimal's digits."""
        return self._declared is not None and not self._declared.may_lose_digits(text)

    def restore_text(self, text: str, headers: Mapping[str, Any]) -> Any:
        """Like `restore`, but faster, because it doesn't parse the JSON in Python."""
        assert self._declared is not None
        restored = self._declared.validate(text)
        if unset := headers.get(unset_fields.UNSET_KEY):
            unset_fields.apply_header(restored, json.loads(text), unset)
        return restored

    def headers_for(self, payload: Any, text: str, headers: Any) -> Any:
        """Returns the headers to store with a payload, given its JSON and the caller's headers."""
        if isinstance(headers, Mapping) and unset_fields.UNSET_KEY in headers:  # another payload's
            headers = {key: item for key, item in headers.items() if key != unset_fields.UNSET_KEY}
        if self._declared is None:
            may_have_unset = self._parse is not None
        else:
            may_have_unset = self._declared.may_have_unset_fields(payload, text)
        if may_have_unset and (unset := unset_fields.to_header(payload, text)):
            return {**(headers or {}), unset_fields.UNSET_KEY: unset}
        return headers

    def serialize(self, payload: Any, name: str = "payload", is_next_round: bool = False) -> str:
        """Returns the payload as JSON. Raises TypeError or ValueError if it doesn't round-trip."""
        if not self._takes_payload and payload is not None:
            raise TypeError(
                f"the handler has no parameter to receive {name}: omit it, or pass None"
            )
        if self._declared is not None:
            return self._declared.serialize(payload, name, Mode.PAYLOAD)
        if self._parse is not None:
            text = to_jsonb(payload, name)
            parsed = check_parsed(self._parse, payload, text, name)
            if is_next_round:
                check_stable(self._parse, parsed)
            return text
        try:
            return to_jsonb(payload, name, Mode.PAYLOAD)
        except WrongType as error:
            raise TypeError(
                f"{error}. Pass plain JSON values, or annotate the handler's first parameter with"
                " the payload's exact type"
            ) from None
