"""Removes the payload's values from pydantic's validation errors, which are logged and stored."""

import sys
import typing
from collections.abc import Callable
from typing import Any

# The parts of an error's context that come from the declared type rather than from the input.
_SAFE_CONTEXT = frozenset(
    (
        *("gt", "ge", "lt", "le", "multiple_of", "min_length", "max_length", "actual_length"),
        *("max_digits", "decimal_places", "whole_digits", "pattern", "field_type", "class"),
        *("class_name", "expected", "expected_schemes", "expected_version", "discriminator"),
    )
)


def validate_privately(validate: Callable[[Any], Any], value: Any) -> Any:
    """Returns `validate(value)`. Any ValidationError, even a chained one, loses its input."""
    try:
        return validate(value)
    except Exception as raised:
        error = _redact_chain(raised, set())
        if error is raised:
            raise
    raise error  # outside the except block, so that the original does not become its context


def _redact_chain(error: BaseException, seen: set[int]) -> BaseException:
    core = sys.modules.get("pydantic_core")
    if core is not None and isinstance(error, core.ValidationError):
        return _redact(error)
    if id(error) not in seen:
        seen.add(id(error))
        if error.__cause__ is not None:
            error.__cause__ = _redact_chain(error.__cause__, seen)
        if error.__context__ is not None:
            error.__context__ = _redact_chain(error.__context__, seen)
    return error


def _redact(error: Any) -> BaseException:
    from pydantic_core import PydanticCustomError, ValidationError, core_schema

    details: list[Any] = []
    for each in error.errors():
        # A validator's own message, or a parser's, may quote the input.
        is_builtin = each["type"] in typing.get_args(core_schema.ErrorType)
        is_safe = is_builtin and _SAFE_CONTEXT.issuperset(each.get("ctx", ()))
        kind = PydanticCustomError(each["type"], each["msg"] if is_safe else "Input is not valid")
        details.append({"type": kind, "loc": each["loc"], "input": None})
    return ValidationError.from_exception_data(error.title, details, hide_input=True)
