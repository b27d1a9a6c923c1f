"""Reads the types of payloads and results from a function's annotations."""

import annotationlib
import collections.abc
import functools
import inspect
import operator
import types
import typing
from collections.abc import Callable
from typing import Any


def _signature(function: Callable[..., Any]) -> inspect.Signature:
    """Returns the function's signature, tolerating annotations that cannot be resolved yet."""
    return inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)


def get_parameters(function: Callable[..., Any]) -> list[inspect.Parameter]:
    return list(_signature(function).parameters.values())


def return_annotation(function: Any) -> Any:
    """Returns a callable's unresolved return annotation, or None."""
    if isinstance(function, type):
        return function
    try:
        return _innermost(function).__annotations__.get("return")
    except NameError:
        annotation = _signature(function).return_annotation
        return None if annotation is inspect.Signature.empty else annotation
    except AttributeError:  # a built-in function
        return None


def _innermost(function: Any) -> Any:
    """Looks through decorators, `functools.partial` and callable objects."""
    if hasattr(function, "__wrapped__"):
        function = inspect.unwrap(function)
    if isinstance(function, functools.partial):
        return _innermost(function.func)
    return function if hasattr(function, "__globals__") else type(function).__call__


def namespace_of(function: Callable[..., Any]) -> dict[str, Any] | None:
    """Returns the globals in which to resolve the function's annotations."""
    return getattr(_innermost(function), "__globals__", None)


def resolve(annotation: Any, namespace: dict[str, Any] | None) -> Any:
    """Evaluates one annotation, since a function's others may use TYPE_CHECKING-only imports.

    Raises NameError if this one does.
    """
    holder = types.SimpleNamespace(__annotations__={"value": annotation})
    return _unalias(typing.get_type_hints(holder, namespace or {}, include_extras=True)["value"])


def _unalias(hint: Any) -> Any:
    """Returns the type that a `type` statement names, which may be a list or a union."""
    if isinstance(hint, typing.TypeAliasType):
        return _unalias(hint.__value__)
    alias = typing.get_origin(hint)  # as in Page[Order]
    if isinstance(alias, typing.TypeAliasType) and hasattr(alias.__value__, "__parameters__"):
        arguments = dict(zip(alias.__type_params__, typing.get_args(hint), strict=False))
        if parameters := alias.__value__.__parameters__:
            return _unalias(alias.__value__[tuple(arguments.get(p, Any) for p in parameters)])
    return hint


def is_json_type(hint: Any, seen: tuple[Any, ...] = ()) -> bool:
    """Whether the type hint consists only of plain JSON types."""
    if hint in (Any, object, None, type(None), dict, list, str, int, float, bool, *seen):
        return True
    origin, inner = typing.get_origin(hint), typing.get_args(hint)
    if typing.is_typeddict(hint):
        return all(is_json_type(h, (*seen, hint)) for h in typing.get_type_hints(hint).values())
    if origin is dict and inner and inner[0] not in (str, Any):
        return False
    return origin in (dict, list, types.UnionType) and all(is_json_type(h, seen) for h in inner)


def result_type(hint: Any, returns_list: bool = False) -> Any:
    """Returns the type of what is stored when a function returns a value of this type.

    That leaves out awaitables, outcomes such as `Snooze`, and the list from a bulk handler.
    """
    hint = _unalias(hint)
    origin, inner = typing.get_origin(hint), typing.get_args(hint)
    if origin in (collections.abc.Awaitable, collections.abc.Coroutine) and inner:
        return result_type(inner[-1], returns_list)
    if origin is types.UnionType:
        members = [result_type(h, returns_list) for h in inner if not _is_exception_type(h)]
        return functools.reduce(operator.or_, members) if members else Any
    if returns_list and hint is not type(None):
        return result_type(inner[0]) if inner else Any
    if origin is collections.abc.Iterable and inner:  # pydantic would restore a lazy iterator
        return types.GenericAlias(list, inner)
    return hint


def _is_exception_type(hint: Any) -> bool:
    return isinstance(hint, type) and issubclass(hint, BaseException)
