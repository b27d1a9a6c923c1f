"""Finds stored values that only a newer version of the library can read.

A worker releases such a job, as if it had no handler for it. Payloads and signals belong to the
application, so we never look there.
"""

from typing import Any

from ..errors import Child
from .checkpoint import is_checkpoint_name
from .error_text import join_truncated
from .final_failures import FAILURE_PREFIX
from .result_codec import RETURNS_HEADER, RETURNS_MODELS
from .run import JobRun
from .saved_value import find_unknown_form, is_string_list
from .step_names import CHILDREN_PREFIX
from .unset_fields import UNSET_KEY


def _too_old_for(what: str) -> str:
    return join_truncated([f"its jobq library is too old to read {what}"])


def _is_known_step(name: str) -> bool:
    if not name.startswith("jobq.") or is_checkpoint_name(name):
        return True
    return name.startswith((CHILDREN_PREFIX, FAILURE_PREFIX))


def _is_known_header(name: str, value: Any) -> bool:
    if name == UNSET_KEY:
        return type(value) is dict and all(map(is_string_list, value.values()))
    if name == RETURNS_HEADER:
        return value is True or value == RETURNS_MODELS
    return not (name.startswith("jobq_") and find_unknown_form(value))


def may_be_unreadable(claim: str) -> bool:
    """Whether a claim's JSON may have an unreadable job. This is much faster than checking each."""
    return '"jobq' in claim


def unreadable_reason(run: JobRun) -> str | None:
    """Returns why this worker cannot start the job, or None if it can."""
    for name, value in (run.steps or {}).items():
        if not _is_known_step(name) or find_unknown_form(value):
            return _too_old_for(f'step "{name}"')
    for name, value in run.headers.items():
        if not _is_known_header(name, value):
            return _too_old_for(f'header "{name}"')
    return None


def unreadable_child_reason(children: list[Child]) -> str | None:
    """Returns why the handler cannot receive these children's results, or None if it can."""
    child = next((child for child in children if find_unknown_form(child.result)), None)
    return None if child is None else _too_old_for(f"the result of child job {child.id}")
