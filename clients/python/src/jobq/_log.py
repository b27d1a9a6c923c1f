"""The library's logger, which keeps job names, keys and error messages from forging log lines.

Records are escaped by a filter rather than a formatter, because the handlers usually belong to the
application, or are Python's fallback.
"""

import logging
import re
import traceback

_CONTROL_CHARACTER = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")
_TEXT_FIELDS = ("job_name", "queue", "worker")


def _escape(text: str) -> str:
    return _CONTROL_CHARACTER.sub(lambda match: ascii(match[0])[1:-1], text)


def escape_record(record: logging.LogRecord) -> bool:
    """A logging filter that escapes control characters, and indents the traceback."""
    if _CONTROL_CHARACTER.search(message := record.getMessage()):
        record.msg, record.args = _escape(message), ()
    for field in _TEXT_FIELDS:
        if isinstance(value := getattr(record, field, None), str):
            setattr(record, field, _escape(value))
    if record.exc_info and record.exc_info[1] is not None:
        lines = "".join(traceback.format_exception(record.exc_info[1])).rstrip("\n").split("\n")
        record.exc_text = "\n".join(f"  {_escape(line)}" for line in lines)
    return True


log = logging.getLogger("jobq")
log.addFilter(escape_record)
