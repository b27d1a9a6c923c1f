"""The error text that is stored for a failed Celery task."""

from __future__ import annotations

import itertools
import re

from .._producer.error_summary import summary
from .._producer.error_text import fit, message_with_class

_CHAINED = re.compile(r"\n\n(?:The above exception was|During handling of the above) .*:\n\n")
_GROUP_MEMBER = re.compile(r"\+-+ 1 -+\n((?: +\|.*\n)+)(?= +\+--)")


def failure_text(error: BaseException, traceback: str) -> str:
    """The error's summary, followed by the traceback that Celery has formatted."""
    causes = _printed_root_causes(traceback)
    return fit([summary(message_with_class(error), causes), traceback])


def _printed_root_causes(traceback: str) -> list[str]:
    """Reads the root cause from a traceback, since pickling an exception drops its causes."""
    member = _GROUP_MEMBER.search(traceback)
    if member:
        traceback = re.sub(r"(?m)^ +\| ?", "", member[1])
    root, *wrappers = _CHAINED.split(traceback)
    if not wrappers and not member:
        return []
    lines = itertools.dropwhile(lambda s: s.startswith(("Traceback (", " ")), root.split("\n"))
    return ["\n".join(lines)]
