"""Pauses, resumes and unblocks groups."""

from collections.abc import Awaitable
from typing import Literal

from .._db import drivers
from .._db.values import Key, to_sql_param
from .calls import call_if_queue_exists, sync_or_async
from .queues import call_creating_queue


@sync_or_async
def pause_group(db: object, queue: str, group_key: Key) -> Awaitable[None] | None:
    """Stops all workers from claiming a group's jobs until `resume_group`.

    Running jobs continue. The group does not need to have jobs yet. A missing queue is created, if
    your role may create queues.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        queue: The queue name.
        group_key: The group key.
    """
    key = to_sql_param("group_key", group_key, "text")
    return drivers.run_plan(db, call_creating_queue("pause_group", queue, group_key=key))


@sync_or_async
def resume_group(db: object, queue: str, group_key: Key) -> Awaitable[None] | None:
    """Lets workers claim a paused group's jobs again, and clears its cool-down.

    If a dead job is blocking the group, use `unblock_group`.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        queue: The queue name.
        group_key: The group key.
    """
    return call_if_queue_exists(db, "resume_group", queue, lambda result: None, group_key=group_key)


@sync_or_async
def unblock_group(
    db: object, queue: str, group_key: Key, *, head: Literal["retry", "skip"] = "retry"
) -> Awaitable[None] | None:
    """Restarts a FIFO group that is blocked by a dead job.

    The call fails with SQLSTATE 55000 if the group is not blocked.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        queue: The queue name.
        group_key: The group key.
        head: `"retry"` (the default) runs the dead job again first. `"skip"` leaves it dead and
            continues with the next job.
    """
    return call_if_queue_exists(
        db, "unblock_group", queue, lambda result: None, group_key=group_key, head=head
    )
