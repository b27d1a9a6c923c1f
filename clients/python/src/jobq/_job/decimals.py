"""Keeps the digits of a JSON number whose declared type is Decimal.

pydantic reads every JSON number as a float first, but reads a string exactly. So we follow the
type's core schema through the data, and turn the numbers that are meant for a Decimal into strings.
Until then, a number that a float may not hold exactly is represented as a Decimal.
"""

import json
import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

Schema = dict[str, Any]

# The keys under which a schema holds another schema for the same value.
_INNER_SCHEMA_KEYS = ("schema", "json_schema", "lax_schema", "arguments_schema")

# A pattern that starts with a literal is much faster to search for than one alternation.
_FRACTION_ENDINGS = [re.compile(start + r"\d+(?:[,\]}\s]|$)") for start in (r"\.", "e[+-]")]

parse_exactly = json.JSONDecoder(parse_float=Decimal).decode


def restore_digits(value: Any, exact: Any) -> Any:
    """Copies the numbers from `exact` into `value`, except where middleware has changed them."""
    if type(value) is dict and type(exact) is dict:
        return {key: restore_digits(item, exact.get(key)) for key, item in value.items()}
    if type(value) is list and type(exact) is list and len(value) == len(exact):
        return list(map(restore_digits, value, exact, strict=True))
    is_same = type(value) is float and type(exact) is Decimal and float(exact) == value
    return exact if is_same else value


def may_have_fraction(text: str) -> bool:
    """Whether JSON may have a number to quote. pydantic itself writes a Decimal as a string."""
    return "Infinity" in text or any(pattern.search(text) for pattern in _FRACTION_ENDINGS)


def all_schemas(node: Any) -> Iterator[Schema]:
    if isinstance(node, dict):
        if isinstance(node.get("type"), str):
            yield node
        node = list(node.values())
    if isinstance(node, list | tuple):
        for item in node:
            yield from all_schemas(item)


class DecimalFields:
    """Knows where a pydantic core schema expects a Decimal."""

    def __init__(self, schema: Schema) -> None:
        self._root = schema
        schemas = list(all_schemas(schema))
        self._by_ref = {each["ref"]: each for each in schemas if "ref" in each}
        self.exist = any(each["type"] == "decimal" for each in schemas)

    def quote(self, value: Any) -> Any:
        """Copies parsed JSON, with strings in place of the numbers for Decimal fields."""
        return self._quote(value, [self._root])

    def _quote(self, value: Any, schemas: list[Schema]) -> Any:
        if not (schemas and isinstance(value, dict | list | float | Decimal)):
            return value
        schemas = [each for schema in schemas for each in self._alternatives(schema, value)]
        if isinstance(value, dict):
            return {key: self._quote(item, _members(schemas, key)) for key, item in value.items()}
        if isinstance(value, list):
            return [self._quote(item, _members(schemas, n)) for n, item in enumerate(value)]
        kinds = {schema["type"] for schema in schemas}
        if "decimal" not in kinds:
            return value
        # In a union, a string could select another member, so use one only to save digits.
        if kinds & {"float", "str", "any"} and Decimal(repr(float(value))) == Decimal(str(value)):
            return value
        if kinds & {"str", "any"}:
            raise ValueError(
                "a number has too many digits for a float, and its type is a union of Decimal and"
                " str or Any: declare it as a Decimal, or send it as a string"
            )
        return str(value)

    def _alternatives(self, schema: Schema, value: Any) -> Iterator[Schema]:
        """Yields the schemas that may validate the value, looking through wrappers and unions."""
        inner = [schema[key] for key in _INNER_SCHEMA_KEYS if key in schema]
        inner += schema.get("steps", [])[:1]
        if "schema_ref" in schema:
            inner.append(self._by_ref[schema["schema_ref"]])
        if isinstance(choices := schema.get("choices", []), dict):
            field = schema["discriminator"]
            tag = value.get(field) if isinstance(value, dict) and isinstance(field, str) else None
            choices = [each for key, each in choices.items() if key == tag] or choices.values()
        inner += [choice[0] if isinstance(choice, tuple) else choice for choice in choices]
        if not inner:
            yield schema
        for each in inner:
            if isinstance(each, list):  # a named tuple's fields
                yield {"type": "arguments", "fields": each}
            else:
                yield from self._alternatives(each, value)


def _members(schemas: list[Schema], key: str | int) -> list[Schema]:
    """Returns the schemas for an object's member or an array's element."""
    found: list[Schema] = []
    for schema in schemas:
        fields = schema.get("fields", {})
        if isinstance(fields, list):
            fields = {field["name"]: field for field in fields}
        if isinstance(key, str):
            matches = [f["schema"] for name, f in fields.items() if key in (name, *_aliases(f))]
            found += matches or [
                schema[k] for k in ("values_schema", "extras_schema") if k in schema
            ]
        elif isinstance(items := schema.get("items_schema"), dict):
            found.append(items)
        elif items := items or [field["schema"] for field in fields.values()]:
            found.append(items[min(key, len(items) - 1)])  # a tuple's last type may repeat
    return found


def _aliases(field: Schema) -> list[Any]:
    alias = field.get("validation_alias")
    if not isinstance(alias, list):
        return [alias]
    return [path[0] for path in alias if isinstance(path, list) and len(path) == 1]
