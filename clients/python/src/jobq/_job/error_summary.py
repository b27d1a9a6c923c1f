"""Builds the first line of a stored error, from which the server derives the error kind.

All libraries follow the same rule, which doc/reference/workers.md describes. Errors that differ
only in the length of an ID must have the same kind, so we either count words or mask IDs before
counting bytes.
"""

import re

MIN_SUMMARY_WORDS = 8  # a first line with fewer words may be just a heading
# How many words from later lines to append to a short first line. Any more would tend to include
# job-specific data.
WORDS_AFTER_SHORT_LINE = 5
WORDS_AFTER_LEAD_IN = 20  # words to add to a line that ends in a colon or an opening bracket
ERROR_KIND_BYTES = 180  # when grouping errors, the server may ignore text past this offset
# The size limit for each part of the summary, since the server only uses the start of an error to
# derive its kind.
MAX_PART_BYTES = 300


def summary_line(message: str, root_causes: list[str]) -> str:
    """Returns a one-line message, plus the first root cause that it doesn't already mention."""
    line = _to_single_line(message)
    for cause in map(_to_single_line, root_causes):
        if not _includes_cause(line, cause):
            return f"{_truncate(line)}; caused by {cause}" if line else cause
    return line


def prepend_summary(message: str, root_causes: list[str]) -> list[str]:
    """Returns the opening parts of a stored error: the summary, and the full message if needed."""
    line = summary_line(message, root_causes)
    if line.startswith(message):
        return [line]
    return [message] if message.startswith(f"{line}\n") else [line, message]


def _has_word(text: str) -> bool:
    return any(map(str.isalnum, text))


def _truncate(text: str) -> str:
    """Truncates at a word boundary, because the dashboard cannot redact a partial secret."""
    data = text.encode(errors="backslashreplace")
    if len(data) <= MAX_PART_BYTES:
        return text
    return re.sub(r"[!#-~]*$", "", data[:MAX_PART_BYTES].decode(errors="ignore")) + "..."


def _to_single_line(message: str) -> str:
    """Returns the first line, extended with words from later lines if it is uninformative."""
    line, *rest = map(str.strip, message.strip().split("\n"))
    is_lead_in = line.endswith((":", "[", "{", "(")) or re.match(r"\s*\n", message)
    if not is_lead_in and sum(map(_has_word, line.split())) >= MIN_SUMMARY_WORDS:
        return line
    words_left = WORDS_AFTER_LEAD_IN if is_lead_in else WORDS_AFTER_SHORT_LINE
    for i, following in enumerate(rest):
        for word in following.split():
            if words_left == 0:
                last = next(filter(_has_word, reversed(rest[i:])), None)
                if not last:
                    return line
                return (
                    f"{_truncate(line)} [...] {_truncate(last)}" if is_lead_in else f"{line} [...]"
                )
            line += f" {word}"
            words_left -= _has_word(word)
    return line


def _includes_cause(line: str, cause: str) -> bool:
    """Whether the cause's message appears early enough in `line` to be part of the error kind."""
    message = re.sub(r"(?a)^[\w.]+: ", "", cause)
    index = line.find(message)
    if index < 0:
        return False
    masked = re.sub(
        r"(?a)[\w.:/@+-]+",
        lambda word: "?" if re.search(r"[\d@]", word[0]) else word[0],
        line[: index + len(message)],
    )
    return index == 0 or len(masked.encode(errors="replace")) <= ERROR_KIND_BYTES
