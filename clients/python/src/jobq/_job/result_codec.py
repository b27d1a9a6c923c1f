"""Encodes the results of steps and child jobs, and restores their declared types."""

import contextlib
import json
from collections.abc import Callable
from typing import Any

from .. import _text
from .._db.json import as_stored
from .._db.value_check import Mode, WrongType, to_jsonb
from . import unset_fields
from .annotations import is_json_type, namespace_of, resolve, result_type, return_annotation
from .declared_type import DeclaredType
from .saved_value import check_not_reserved

MAX_CACHED_CODECS = 1000
RETURN_NOTHING = "If you don't need the result, return None"
# Marks a child job whose parent has passed `returns`, and will therefore restore a text form.
RETURNS_HEADER = "jobq_returns"
# Its value if the parent restores Pydantic models. Other parents must not get their unset marks.
RETURNS_MODELS = "models"

_DECLARE_TYPE = (
    "Return plain JSON values, or declare the exact type with a return annotation or returns=, as"
    " in returns=Decimal"
)
_CORRECT_TYPE = "result does not have its declared type, so correct the annotation or returns="


class TypeMismatch(ValueError):
    """A result is not valid for its declared type."""


class ResultCodec:
    def __init__(self, declared: DeclaredType | None = None, fix: str = _DECLARE_TYPE) -> None:
        self._declared = declared
        self._fix = fix

    @property
    def has_models(self) -> bool:
        return self._declared is not None and self._declared.has_models

    def serialize(self, value: object, reader: object = None) -> str:
        """Returns a result as JSON, or raises TypeError or ValueError.

        `reader` is a value of RETURNS_HEADER. It has declared a type, even if we know of none.
        """
        text = self._serialize(value, is_restored=reader is not None)
        check_not_reserved(text, "result")
        if reader != RETURNS_MODELS:
            return text
        unset_fields.add_marks(value, stored := json.loads(text))
        return _text.to_json(stored)

    def _serialize(self, value: object, is_restored: bool) -> str:
        if self._declared is not None:
            from pydantic import ValidationError

            try:
                return self._declared.serialize(value, "result", Mode.STEP)
            except ValidationError as error:
                raise TypeMismatch(f"{_CORRECT_TYPE}: {error}") from None
        try:
            return to_jsonb(value, "result", Mode.LOSSLESS if is_restored else Mode.STEP)
        except WrongType as error:
            raise TypeError(f"{error}. {self._fix}") from None

    def accepts(self, value: object) -> bool:
        try:
            self.serialize(value)
        except TypeError, ValueError:
            return False
        return True

    def restore(self, stored: Any) -> Any:
        """Returns a new value for parsed JSON. Raises ValueError if that has another type."""
        if self._declared is None:
            return as_stored(stored)
        if not (self._declared.has_models and unset_fields.UNSET_KEY in repr(stored)):
            return self._declared.restore(stored)
        result = self._declared.restore(unset_fields.without_marks(stored))
        unset_fields.apply_marks(result, stored)
        return result


PLAIN = ResultCodec()

# Each entry keeps its namespace alive, so that the ID in its key stays unique.
_cache: dict[tuple[Any, ...], tuple[ResultCodec, object]] = {}


def codec_for(
    function: Callable[..., Any], returns: object = None, returns_list: bool = False
) -> ResultCodec:
    """Returns the codec for `returns`, or else for the function's return annotation.

    Raises TypeError if `returns` is not a supported type. An unsupported annotation is ignored,
    because the function may have been written for other callers.
    """
    is_explicit = returns is not None
    annotation = returns if is_explicit else return_annotation(function)
    if annotation is None:
        return PLAIN
    namespace = namespace_of(function)
    returns_list = returns_list and not is_explicit
    key = annotation, id(namespace), is_explicit, returns_list
    with contextlib.suppress(KeyError, TypeError):  # an annotation can be unhashable
        return _cache[key][0]
    try:
        hint = result_type(resolve(annotation, namespace), returns_list)
        codec = PLAIN if is_json_type(hint) else ResultCodec(DeclaredType(hint))
    except Exception as error:
        reason = str(error).partition("\n")[0].partition(". ")[0].removesuffix(".")
        if is_explicit:
            raise TypeError(f"returns must be a type that pydantic supports: {reason}") from None
        codec = ResultCodec(fix=f"The return annotation is unusable ({reason}). {_DECLARE_TYPE}")
    if len(_cache) >= MAX_CACHED_CODECS:
        _cache.clear()
    with contextlib.suppress(TypeError):
        _cache[key] = codec, namespace
    return codec
