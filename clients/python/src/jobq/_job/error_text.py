"""Formats the error stored with a failed attempt, including its causes and tracebacks."""

import itertools
import os
import re
import traceback
from collections.abc import Sequence

from ..errors import Discard, RetryIn
from .error_summary import prepend_summary

PACKAGE_ROOT = os.path.dirname(os.path.dirname(__file__))
LIBRARY_DIRECTORIES = {
    PACKAGE_ROOT,
    *(os.path.join(PACKAGE_ROOT, name) for name in ("_db", "_job", "_client", "_worker")),
    os.path.join(PACKAGE_ROOT, "_worker", "subprocess"),
}
MAX_ERROR_BYTES = 8000  # the server truncates errors at 8,192 bytes
MAX_CHAINED_ERRORS = 10  # maximum number of exceptions to include from a chain or group
TRUNCATION_MARKER = b" [...] "


def error_text(error: BaseException, notes: Sequence[str] = ()) -> str:
    """Formats an error to fit the server's size limit, with a summary on the first line."""
    if isinstance(error, RetryIn | Discard):
        parts = prepend_summary(error_message(error), root_causes(error))
    else:
        parts = prepend_summary(message_with_class(error), root_causes(error))
        if isinstance(error, SyntaxError):  # include the offending source line
            parts.append(format_headline(error))
        parts.append(format_stack(error))
    for cause in _error_chain(error)[1:]:
        parts += [f"Caused by: {format_headline(cause)}", format_stack(cause)]
    return join_truncated([*parts, *notes])


def root_causes(error: BaseException) -> list[str]:
    """Returns the messages of the error's innermost causes, in depth-first order."""
    roots: list[str] = []
    pending = [error]
    seen = set()
    while pending and len(roots) < MAX_CHAINED_ERRORS:
        current = pending.pop()
        seen.add(id(current))
        causes = [
            c
            for c in _direct_causes(current)
            if id(c) not in seen and not _is_incidental(current, c)
        ]
        pending += reversed(causes)
        if not causes and current is not error:
            roots.append(message_with_class(current))
    return roots


def message_with_class(error: BaseException) -> str:
    """Like `format_headline`, but omits syntax error locations and sub-exception counts."""
    lines = traceback.format_exception_only(error)
    text = "".join(itertools.dropwhile(lambda line: line.startswith(" "), lines)).strip()
    return re.sub(r" \(\d+ sub-exceptions?\)", "", text)


def format_headline(error: BaseException) -> str:
    """Formats the exception's type and message."""
    return "".join(traceback.format_exception_only(error)).strip()


def format_stack(error: BaseException) -> str:
    """Formats the exception's traceback, omitting this library's frames."""
    frames = traceback.extract_tb(error.__traceback__)
    user_frames = [
        frame for frame in frames if os.path.dirname(frame.filename) not in LIBRARY_DIRECTORIES
    ]
    return "".join(traceback.format_list(user_frames)).rstrip()


def join_truncated(parts: list[str], max_bytes: int = MAX_ERROR_BYTES) -> str:
    """Joins the parts with newlines, cutting the middle out of long ones to fit `max_bytes`."""
    texts = [p.replace("\0", "\\x00").encode(errors="backslashreplace") for p in parts if p]
    bytes_left = max_bytes
    for done, i in enumerate(sorted(range(len(texts)), key=lambda i: len(texts[i]))):
        share = bytes_left // (len(texts) - done)
        if len(texts[i]) > share:
            half = (share - len(TRUNCATION_MARKER)) // 2
            texts[i] = texts[i][:half] + TRUNCATION_MARKER + texts[i][-half:]
        bytes_left -= len(texts[i])
    return b"\n".join(texts).decode(errors="ignore")


def error_message(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:
        return type(error).__name__


def _direct_causes(error: BaseException) -> list[BaseException]:
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    context = None if error.__suppress_context__ else error.__context__
    cause = context if error.__cause__ is None else error.__cause__
    return [*members] if cause is None else [*members, cause]


def _is_incidental(error: BaseException, cause: BaseException) -> bool:
    """Whether `error` is unrelated to `cause`, and merely occurred while handling it.

    An error raised directly in an except block is assumed to wrap the caught exception. An error
    from a function that the block calls, such as a fetch after a cache miss, is independent.
    """
    if error.__suppress_context__ or cause is not error.__context__:
        return False
    if error.__traceback__ is None or cause.__traceback__ is None:
        return False
    *_, (raised_in, _line) = traceback.walk_tb(error.__traceback__)
    return raised_in is not cause.__traceback__.tb_frame


def _error_chain(error: BaseException) -> list[BaseException]:
    """Returns a flat list of the error, its sub-exceptions and its causes.

    If the list has to be truncated, the root cause is kept.
    """
    found = [error]
    seen = {id(error)}
    for current in found:
        for cause in _direct_causes(current):
            if id(cause) not in seen:
                seen.add(id(cause))
                found.append(cause)
    return (
        found if len(found) <= MAX_CHAINED_ERRORS else found[: MAX_CHAINED_ERRORS - 1] + found[-1:]
    )
