"""Converts values of a declared type to and from JSON, and refuses those that would change."""

import collections
import dataclasses
import datetime
import functools
import json
import re
from decimal import Decimal
from typing import Any
from uuid import UUID

from .._db.json import as_stored
from .._db.value_check import Mode, check_strings, member_path, to_jsonb
from .decimals import DecimalFields, Schema, all_schemas, may_have_fraction
from .schema_traits import Traits, traits_of
from .unset_fields import check_defaults
from .validation_errors import validate_privately

_DUMP_OPTIONS: dict[str, Any] = {"by_alias": True, "round_trip": True, "warnings": False}
_SCALAR_TYPES = frozenset((str, int, float, bool, type(None), Decimal, UUID))
_encode = json.JSONEncoder(default=float).encode  # a Decimal here stands for a JSON number
# Text that jsonb would reject or change, or that may hide a lone surrogate. It can also occur in a
# harmless string, which then only takes longer to check.
_SUSPECT_TEXTS = ("\\u0000", "\N{REPLACEMENT CHARACTER}", "NaN", "Infinity")
_LARGE_FLOAT = re.compile(r"e\+?\d+(?:[,\]}]|$)")


class DeclaredType:
    """A type that is not plain JSON. The constructor raises if pydantic doesn't support it."""

    def __init__(self, hint: Any) -> None:
        import pydantic

        self._adapter: pydantic.TypeAdapter[Any] = pydantic.TypeAdapter(hint)

    @functools.cached_property
    def _schema(self) -> Schema:
        self._adapter.validator.title  # noqa: B018 (resolves any forward references)
        return dict(self._adapter.core_schema)

    @functools.cached_property
    def _decimals(self) -> DecimalFields:
        return DecimalFields(self._schema)

    @functools.cached_property
    def _traits(self) -> Traits:
        return traits_of(self._schema)

    def may_lose_digits(self, text: str) -> bool:
        """Whether pydantic might read a number in this JSON as a float, for a Decimal field."""
        return self._decimals.exist and may_have_fraction(text)

    @functools.cached_property
    def has_models(self) -> bool:
        return any(schema["type"] == "model" for schema in all_schemas(self._schema))

    @functools.cached_property
    def _has_defaults(self) -> bool:
        return any(schema["type"] == "default" for schema in all_schemas(self._schema))

    def restore(self, value: Any) -> Any:
        """Converts parsed JSON to this type. Raises ValueError if it doesn't match."""
        text = _encode(value)
        if self.may_lose_digits(text):
            text = _encode(self._decimals.quote(value))
        return self.validate(text)

    def validate(self, text: str) -> Any:
        """Like `restore`, for JSON text that cannot lose digits."""
        return validate_privately(self._adapter.validate_json, text)

    def may_have_unset_fields(self, value: Any, text: str) -> bool:
        """Whether to search for unset fields in a value, given its JSON from `serialize`."""
        if not self.has_models:
            return False
        if not self._traits.has_reliable_equality:  # the JSON may not show every field
            return True
        if not self._has_defaults:
            return False
        return self._adapter.dump_json(value, exclude_unset=True, **_DUMP_OPTIONS) != text.encode()

    def serialize(self, value: Any, name: str, mode: Mode) -> str:
        """Returns the value as JSON. Raises TypeError or ValueError if it doesn't round-trip."""
        text = self._dump(value, name).decode()
        if self._is_certainly_lossless(value, text, mode):
            return text
        return self._check_fully(value, text, name, mode)

    def _is_certainly_lossless(self, value: Any, text: str, mode: Mode) -> bool:
        """The fast path. It must accept nothing that `_check_fully` would refuse."""
        if not self._traits.ignores_key_order:
            return False
        if any(map(text.__contains__, _SUSPECT_TEXTS)) or _LARGE_FLOAT.search(text):
            return False
        try:
            restored = self._adapter.validate_json(text)
            if self._traits.has_reliable_equality:
                return bool(value == restored)
        except Exception:  # the full check raises this again, without quoting the value
            return False
        return _find_change(value, restored, "", mode) is None

    def _check_fully(self, value: Any, dumped: str, name: str, mode: Mode) -> str:
        """Imitates jsonb, and walks the value to find any difference. Returns the JSON to store."""
        plain = json.loads(dumped)
        text = to_jsonb(plain, name)
        try:
            restored = self.restore(as_stored(plain))
        except ValueError as error:
            check_defaults(value, text, name, self.restore, error)
            mismatch: Exception = error
        else:
            if (change := _find_change(value, restored, name, mode)) is None:
                return text
            mismatch = TypeError(f"{change}. Check that the declared type is the exact type")
        to_jsonb(value, name)  # this has a better message for NaN or a secret
        raise mismatch

    def _dump(self, value: Any, name: str) -> bytes:
        """Serializes a value with pydantic, whose own errors lack the path and may quote it."""
        try:
            encoded = self._adapter.dump_json(value, **_DUMP_OPTIONS)
        except ValueError:
            encoded = None
        if encoded is None:
            to_jsonb(value, name)
            raise TypeError(f"{name} is not JSON-serializable as its declared type")
        if "\N{REPLACEMENT CHARACTER}".encode() in encoded:  # may replace a surrogate in a key
            check_strings(self._adapter.dump_python(value, **_DUMP_OPTIONS), name)
        return encoded


def fields_of(value: Any) -> dict[str, Any] | None:
    """Returns the data in a dataclass or model, whose own `==` may ignore some of it."""
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    if not hasattr(value, "__pydantic_fields_set__"):
        return None
    fields = {name: getattr(value, name, None) for name in type(value).__pydantic_fields__}
    for name in ("__pydantic_extra__", "__pydantic_private__"):
        fields |= getattr(value, name, None) or {}
    return fields


def _find_change(sent: Any, received: Any, path: str, mode: Mode) -> str | None:
    """Describes the first difference between a value and its restored copy, if there is one."""
    if sent is received or (type(sent) in _SCALAR_TYPES and sent == received):
        return None
    if type(sent) is tuple and type(received) is list and mode is Mode.STEP:
        sent = list(sent)
    is_same_type = type(sent) is type(received)
    if isinstance(sent, dict) and isinstance(received, dict):
        if sent.keys() != received.keys():
            return f"{path} would come back with different keys"
        if isinstance(received, collections.OrderedDict) and list(sent) != list(received):
            return f"{path} would come back in a different order"
        pairs = [
            (member_path(path, key), item, received[key])
            for key, item in sent.items()
            if not (type(item) in _SCALAR_TYPES and item == received[key])  # paths are costly
        ]
    elif is_same_type and isinstance(sent, list | tuple) and len(sent) == len(received):
        pairs = [(f"{path}[{n}]", item, received[n]) for n, item in enumerate(sent)]
    elif is_same_type and (fields := fields_of(sent)) is not None:
        return _find_change(fields, fields_of(received), path, mode)
    elif sent == received or (is_same_type and _is_same_time(sent, received)):
        return None
    else:
        change = "with a different value" if is_same_type else f"as {type(received).__name__}"
        return f"{path} has type {type(sent).__name__}, and would come back {change}"
    for where, item, copy in pairs:
        if (found := _find_change(item, copy, where, mode)) is not None:
            return found
    return None


def _is_same_time(sent: Any, received: Any) -> bool:
    """During a daylight saving time transition, `==` is never true across time zones."""
    return isinstance(sent, datetime.datetime) and sent.isoformat() == received.isoformat()
