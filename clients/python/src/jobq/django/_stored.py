"""Converts task errors to and from the text stored with a job."""

import re
import traceback

from django.tasks.base import TaskError

from .._job.error_summary import summary_line
from .._job.error_text import message_with_class, root_causes

MAX_ERROR_BYTES = 7900  # leaves room for the "[...]" marker within the worker's own limit
_HEADLINE_PATTERN = re.compile(r"(\w+(?:\.[\w<>]+)+):(?:[ ;].*)?\n")


class JobError(Exception):
    """Represents a failure that the task did not raise itself, such as a timeout or crash."""


def error_text(error: BaseException) -> str:
    """Formats the class path, summary and traceback, eliding the middle if it is too long."""
    error_type = type(error)
    message = message_with_class(error).partition(": ")[2]
    line = summary_line(
        f"{error_type.__module__}.{error_type.__qualname__}: {message}", root_causes(error)
    )
    text = f"{line[:1000]}\n{''.join(traceback.format_exception(error))}"
    data = text.replace("\0", "\\x00").encode(errors="backslashreplace")
    if len(data) > MAX_ERROR_BYTES:
        data = data[: MAX_ERROR_BYTES // 2] + b"\n[...]\n" + data[-MAX_ERROR_BYTES // 2 :]
    return data.decode(errors="ignore")


def task_error(text: str) -> TaskError:
    """Parses the output of `error_text`. Any other text is reported as a `JobError`."""
    head = _HEADLINE_PATTERN.match(text)
    if head is None:
        return TaskError(exception_class_path="jobq.django.JobError", traceback=text)
    return TaskError(exception_class_path=head[1], traceback=text[head.end() :].rstrip() + "\n")
