"""Pauses, resumes and unblocks groups."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Literal

from .._db import drivers
from .calls import call_if_used, sync_or_async
from .producer import Key, as_text
from .queues import create_and_call


@sync_or_async
def pause_group(db: object, queue: str, group_key: Key) -> Awaitable[None] | None:
    """Stops workers from claiming the group's jobs. Running jobs continue.

    The group need not have jobs yet, and an unused queue is created.
    """
    key = as_text("group_key", group_key, "text")
    return drivers.run_steps(db, create_and_call("pause_group", queue, group_key=key))


@sync_or_async
def resume_group(db: object, queue: str, group_key: Key) -> Awaitable[None] | None:
    """Lets workers claim a paused group's jobs again, and ends the group's cool-down."""
    return call_if_used(db, "resume_group", queue, lambda result: None, group_key=group_key)


@sync_or_async
def unblock_group(
    db: object, queue: str, group_key: Key, *, head: Literal["retry", "skip"] = "retry"
) -> Awaitable[None] | None:
    """Lets a group continue that a dead job is blocking.

    With `head="retry"`, the dead job runs again first. With "skip", it stays dead. The server
    refuses if the group is not blocked.
    """
    return call_if_used(
        db, "unblock_group", queue, lambda result: None, group_key=group_key, head=head
    )
