"""Decides from a type's core schema how much of its round trip can be left to pydantic-core.

Anything that we don't recognize gets the full check, which is always correct.
"""

import dataclasses
from collections.abc import Iterator
from typing import Any, NamedTuple

from .decimals import Schema, all_schemas

_VALIDATORS = frozenset(("function-before", "function-after", "function-wrap", "function-plain"))
_MAPPINGS = frozenset(("any", "dict"))
_OBJECTS = _MAPPINGS | {"model", "dataclass", "typed-dict", "named-tuple", "definition-ref"}
_KNOWN = _VALIDATORS.union(
    _OBJECTS,
    ("none", "bool", "int", "float", "decimal", "fraction", "complex", "str", "bytes", "uuid"),
    ("date", "time", "datetime", "timedelta", "literal", "enum", "url", "multi-host-url"),
    ("list", "tuple", "set", "frozenset", "deque", "default", "nullable", "union", "tagged-union"),
    ("model-fields", "model-field", "computed-field", "dataclass-args", "dataclass-field"),
    ("typed-dict-field", "named-tuple-field", "definitions", "chain", "custom-error"),
    ("lax-or-strict", "json-or-python", "is-instance", "to-string", "no-info", "with-info"),
)


class Traits(NamedTuple):
    # Whether validation has the same result once jsonb has sorted the keys.
    ignores_key_order: bool
    # Whether a value that equals its restored copy has lost nothing.
    has_reliable_equality: bool


def traits_of(root: Schema) -> Traits:
    schemas = list(all_schemas(root))
    if not all(schema["type"] in _KNOWN for schema in schemas):
        return Traits(ignores_key_order=False, has_reliable_equality=False)
    hooks = {hook for schema in schemas for hook in _hooks(schema)}
    # Fields are in their declared order after validation, but a dict's keys are not.
    sees_order = "input" in hooks or ("output" in hooks and any(map(_has_free_keys, schemas)))
    return Traits(not sees_order, not hooks and all(map(_compares_everything, schemas)))


def _hooks(schema: Schema) -> Iterator[str]:
    """Yields the kinds of application code that may replace a value with one of any other class.

    An "input" hook receives the parsed JSON, and an "output" hook receives validated values.
    """
    if schema.get("custom_init") or callable(schema.get("discriminator")):
        yield "input"
    if schema.get("post_init"):  # also set if a model has private attributes, which can be anything
        yield "output"
    if schema["type"] not in _VALIDATORS:
        return
    function = schema.get("function")
    if not isinstance(function, dict):
        if not _is_pydantics(function):
            yield "serializer"
    elif _is_pydantics(function["function"]):
        return
    elif schema["type"] in ("function-wrap", "function-plain"):
        yield "input"
    elif any(inner["type"] in _OBJECTS for inner in all_schemas(schema["schema"])):
        yield "input" if schema["type"] == "function-before" else "output"
    elif function["type"] == "with-info":  # it can read the other fields
        yield "output"


def _is_pydantics(function: Any) -> bool:
    """Whether the function is part of a built-in type, such as a URL, path or email address."""
    module = getattr(getattr(function, "func", function), "__module__", None) or ""
    return module.partition(".")[0] == "pydantic"


def _has_free_keys(schema: Schema) -> bool:
    extra = schema.get("extra_behavior") or schema.get("config", {}).get("extra_fields_behavior")
    return schema["type"] in _MAPPINGS or extra == "allow"


def _compares_everything(schema: Schema) -> bool:
    import pydantic

    # A field that isn't read back gets its default, which is not validated and can be anything.
    if (
        schema.get("serialization_exclude")
        or schema.get("serialization_exclude_if")
        or schema.get("serialization_alias") != schema.get("validation_alias")
        or schema.get("config", {}).get("validate_by_alias") is False
        or schema.get("init") is False
        or "on_error" in schema
    ):
        return False
    if (cls := schema.get("cls")) is None or not isinstance(cls, type):
        return True
    if dataclasses.is_dataclass(cls):
        code = getattr(vars(cls).get("__eq__"), "__code__", None)
        is_generated = code is not None and code.co_qualname.startswith("__create_fn__")
        return is_generated and all(field.compare for field in dataclasses.fields(cls))
    if issubclass(cls, pydantic.BaseModel):
        return cls.__eq__ in (pydantic.BaseModel.__eq__, pydantic.RootModel.__eq__)
    return all(cls.__eq__ is base.__eq__ for base in (dict, list, tuple) if issubclass(cls, base))
