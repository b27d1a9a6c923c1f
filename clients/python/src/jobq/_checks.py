"""Checks the arguments of public functions, and suggests what the caller may have meant."""

import difflib
import functools
import inspect
import types
from collections.abc import Callable, Collection, Iterable
from typing import get_args

# BullMQ's and Celery's names for our options, in lowercase and without underscores.
_OPTION_ALIASES = {
    "max_attempts": ("attempts", "retries", "maxretries"),
    "delay": ("countdown",),
    "run_at": ("eta",),
    "expires_in": ("expires", "ttl"),
    "timeout": ("timelimit", "softtimelimit"),
    "unique_key": ("jobid", "taskid", "deduplication", "debounce"),
    "group_key": ("group",),
    "backoff": ("retrybackoff", "defaultretrydelay"),
    "backoff_cap": ("retrybackoffmax",),
    "keep_completed": ("removeoncomplete", "resultexpires"),
    "keep_dead": ("removeonfail",),
    "rate_limit": ("limiter",),
    "lease": ("lockduration", "visibilitytimeout"),
    "timezone": ("tz",),
    "queue": ("routingkey", "queuename"),
    "queues": ("concurrency",),
    "url": ("connection", "broker"),
    "state": ("status",),
    "states": ("status", "types"),
}


def check_options(function: str, names: Iterable[str], known: Collection[str]) -> None:
    """Raises TypeError for an unknown option.

    We check this on the client because a server error would abort the caller's transaction.
    """
    for name in names:
        if name not in known:
            raise TypeError(f'{function}: unknown option "{name}". {option_hint(name, known)}')


def option_hint(name: str, known: Collection[str]) -> str:
    """Suggests the option that the caller probably meant, or else lists them all."""
    spellings = {alias: option for option in known for alias in _OPTION_ALIASES.get(option, ())}
    spellings |= {option.replace("_", ""): option for option in known}
    if matches := difflib.get_close_matches(name.lower().replace("_", ""), spellings, 1, 0.75):
        return f'Did you mean "{spellings[matches[0]]}"?'
    return f"Valid options: {', '.join(known)}"


def validate_keywords[**A, T](
    options: type | None = None,
) -> Callable[[Callable[A, T]], Callable[A, T]]:
    """Returns a decorator that rejects unknown keyword arguments.

    If the function takes `**options`, pass the TypedDict that describes them as `options`.
    """

    def decorate(function: Callable[A, T]) -> Callable[A, T]:
        spec = inspect.getfullargspec(function)
        if spec.varkw and options is None:
            return function  # the function validates its own **options
        names = [*spec.args, *spec.kwonlyargs, *(options.__annotations__ if options else ())]
        known = [name for name in names if name != "self"]
        label = function.__qualname__.removesuffix(".__init__")

        @functools.wraps(function)
        def wrapper(*args: A.args, **kwargs: A.kwargs) -> T:
            # Detect a decorator that was used without parentheses.
            if args and not spec.args and callable(args[0]):
                raise TypeError(f'{label} needs options, as in @jobq.{label}(queue="email", ...)')
            check_options(label, kwargs, known)
            return function(*args, **kwargs)

        return wrapper

    return decorate


def check_choice(name: str, value: object, literal: object) -> None:
    """Raises ValueError unless the `Literal` type includes the value."""
    if value not in get_args(literal):
        raise ValueError(f'unknown {name} "{value}". Valid values: {", ".join(get_args(literal))}')


def check_type(
    name: str, value: object, expected_type: type | types.UnionType, expected: str
) -> None:
    if not isinstance(value, expected_type):
        raise _wrong_type_error(name, value, expected)


def check_function(name: str, value: object, expected: str = "a function") -> None:
    if not callable(value):
        raise _wrong_type_error(name, value, expected)


def check_url(url: object) -> None:
    if not isinstance(url, str):
        check_function("url", url, "a connection URL, or a function that returns one")


def as_list[T](name: str, values: Iterable[T]) -> list[T]:
    """Like `list`, but does not split a string into characters or a dict into keys."""
    if isinstance(values, str | bytes | dict) or not isinstance(values, Iterable):
        raise _wrong_type_error(name, values, "a list")
    return list(values)


def _wrong_type_error(name: str, value: object, expected: str) -> TypeError:
    # The value is left out, because a misplaced argument could contain a password.
    return TypeError(f"{name} must be {expected}, not {type(value).__name__}")
