"""Remembers which schedules this process has declared under a default name.

A schedule's name defaults to its job's name, so a second schedule for the same job would silently
replace the first.
"""

import threading

from .._db.drivers import QueryPlan

_lock = threading.Lock()
# For each name, the contents, and a token for each call that is in progress or has succeeded.
_declared: dict[str, tuple[object, set[object]]] = {}
_SUCCEEDED = object()


def declare[T](name: str, contents: object, save: QueryPlan[T]) -> QueryPlan[T]:
    """Runs `save`, unless the name has been declared with different contents."""
    call = object()
    with _lock:
        earlier, calls = _declared.get(name, (contents, set()))
        if calls and earlier != contents:
            raise ValueError(
                f'this process has already declared a different schedule named "{name}", which is'
                " the job's name. To keep both, give each schedule a distinct name. To replace the"
                f' first, pass name="{name}".'
            )
        calls.add(call)
        _declared[name] = contents, calls
    try:
        result = yield from save
        calls.add(_SUCCEEDED)
        return result
    finally:
        calls.discard(call)


def forget(name: str) -> None:
    with _lock:
        _declared.pop(name, None)
