"""How the arguments, results and errors of tasks are stored in jobs."""

from __future__ import annotations

import json
import math
import re
import traceback
from typing import Any

from .._payload import storable
from ._interface import TaskError

MAX_ERROR_BYTES = 7900  # with the mark of the gap, the worker does not cut it again
_HEAD = re.compile(r"(\w+(?:\.[\w<>]+)+): .*\n")


class JobError(Exception):
    """The class of a failure that the task has not raised, such as a timeout or a crash."""


def pack(value: Any) -> Any:
    """The value itself, so that people can search it, or its text if jsonb would change it."""
    text = json.dumps(value)
    return value if storable(text) and _stays(value) and not _is_text(value) else {"text": text}


def unpack(stored: Any) -> Any:
    return json.loads(stored["text"]) if _is_text(stored) else stored


def _is_text(value: Any) -> bool:
    return isinstance(value, dict) and list(value) == ["text"]


def _stays(value: Any) -> bool:
    """jsonb sorts keys by their length and then by their bytes, and has only finite numbers."""
    if isinstance(value, dict):
        keys = [key.encode() for key in value if isinstance(key, str)]
        in_order = len(keys) == len(value) and keys == sorted(keys, key=lambda k: (len(k), k))
        return in_order and all(map(_stays, value.values()))
    if isinstance(value, list):
        return all(map(_stays, value))
    return not isinstance(value, float) or math.isfinite(value)


def error_text(error: BaseException) -> str:
    """A line with the class and the message, then the traceback. A long one loses its middle."""
    kind = type(error)
    message = " ".join(traceback.format_exception_only(error)[-1].partition(": ")[2].split())
    stack = "".join(traceback.format_exception(error))
    text = f"{kind.__module__}.{kind.__qualname__}: {message[:500]}\n{stack}"
    data = text.replace("\0", "\\x00").encode(errors="backslashreplace")
    if len(data) > MAX_ERROR_BYTES:
        data = data[: MAX_ERROR_BYTES // 2] + b"\n[...]\n" + data[-MAX_ERROR_BYTES // 2 :]
    return data.decode(errors="ignore")


def task_error(text: str) -> TaskError:
    """Reads what `error_text` has written, or an error of jobq."""
    head = _HEAD.match(text)
    if head is None:
        return TaskError(exception_class_path="jobq.django.JobError", traceback=text)
    return TaskError(exception_class_path=head[1], traceback=text[head.end() :].rstrip() + "\n")
