"""The error text that is stored for a failed Celery task."""

import itertools
import re

from .._job.error_summary import summary_line
from .._job.error_text import join_truncated, message_with_class

_CHAIN_SEPARATOR = re.compile(r"\n\n(The above exception was|During handling of the above) .*:\n\n")
_FRAME_PATTERN = re.compile(r'(?m)^  File "(.*)", line \d+, in (.*)$')
_GROUP_MEMBER_PATTERN = re.compile(r"\+-+ 1 -+\n((?: +\|.*\n)+)(?= +\+--)")


def failure_text(error: BaseException, traceback: str) -> str:
    """Returns the error's summary line, followed by Celery's formatted traceback."""
    causes = _parse_root_causes(traceback)
    return join_truncated([summary_line(message_with_class(error), causes), traceback])


def _parse_root_causes(traceback: str) -> list[str]:
    """Reads the root cause from a traceback, since pickling an exception drops its causes."""
    member = _GROUP_MEMBER_PATTERN.search(traceback)
    if member:
        traceback = re.sub(r"(?m)^ +\| ?", "", member[1])
    *chain, root = _CHAIN_SEPARATOR.split(traceback)
    has_cause = bool(member)
    while chain:
        link, cause = chain.pop(), chain.pop()
        # As in error_text.py, follow implicit chaining only if the except block itself raised.
        if (
            link.startswith("During")
            and _FRAME_PATTERN.findall(root)[-1:] != _FRAME_PATTERN.findall(cause)[:1]
        ):
            break
        root, has_cause = cause, True
    if not has_cause:
        return []
    lines = itertools.dropwhile(lambda s: s.startswith(("Traceback (", " ")), root.split("\n"))
    return ["\n".join(lines)]
