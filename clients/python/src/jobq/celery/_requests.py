"""What the transport must know of Celery's worker, and kombu's interface does not tell.

Celery has no setting or signal for some things, so this module changes its objects: the set of
revoked tasks, the transports that can mingle, methods of a request, and the buffer of prefork.
"""

from __future__ import annotations

import functools
import logging
import time
from collections.abc import Callable
from typing import Any

from billiard.einfo import ExceptionWithTraceback
from celery import signals
from celery.exceptions import TaskRevokedError
from kombu.asynchronous import get_event_loop

from .._producer.error_text import fit, headline
from .._producer.outcome import DONE, Fail, Outcome, Release
from .._producer.run import Run


class Delivery(Run):
    """A job whose message is with a consumer, or waits for one."""

    __slots__ = ("claimed", "error", "request")

    def __init__(self, *columns: Any) -> None:
        super().__init__(*columns)
        self.claimed: set[Delivery]  # the jobs whose leases are extended together with this one
        self.request: Any = None  # Celery's record of the task
        self.error: str | None = None  # what the task has raised

    def has_expired(self) -> bool:
        """Whether another worker may have the job by now."""
        return self.gone or self.lease_end < time.monotonic()

    def revoke(self) -> None:
        """Lets this worker discard the task, unless it has started."""
        from celery.worker import state

        try:
            state.revoked.add(self.payload["headers"]["id"])
        except (KeyError, TypeError):
            self.log(logging.INFO, "is cancelled, but it is no task that Celery can revoke")

    def acknowledged(self) -> Outcome:
        ran = self.request is not None and self.request.time_start
        return Fail("cancelled") if self.reason == "cancelled" and not ran else DONE

    def rejected(self, requeue: bool) -> Outcome:
        """A requeue counts as an attempt. Otherwise the message would lack `redelivered`."""
        if self.reason == "stop":
            return Release()
        return Fail(self.error or "The consumer has rejected the message.", "0", retry=requeue)

    def abandoned(self) -> Outcome:
        """The channel is closed. A task that was only prefetched loses no attempt by that."""
        if self.request is not None and not self.request.time_start:
            return Release()
        return Fail("The consumer has stopped before it acknowledged the message.", "0")

    def forget_request(self) -> None:
        """Ends the cycles of references, which would keep the garbage collector busy."""
        if self.request is not None:
            for method in "execute_using_pool", "on_accepted", "on_failure":
                vars(self.request).pop(method, None)
            self.request = None


def connect_signals() -> None:
    signals.worker_init.connect(_enable_mingle)
    signals.task_received.connect(_follow)


def _enable_mingle(**details: Any) -> None:
    """Lets a new worker ask the others which tasks are revoked, as it does with Redis."""
    from celery.worker.consumer.mingle import Mingle

    Mingle.compatible_transports.add("jobq")


def _follow(request: Any, **details: Any) -> None:
    delivery = getattr(request.message, "delivery", None)
    if not isinstance(delivery, Delivery):  # the message comes from another broker
        return
    delivery.request = request
    request.execute_using_pool = functools.partial(_execute, delivery, request)
    if request.task.acks_late:
        # The signal task_failure is sent in the child process, which does not have the job.
        request.on_failure = functools.partial(_note_failure, delivery, request.on_failure)
    elif delivery.group_key is not None:
        request.message.channel.connection.warn_once(
            f"task {request.task_name} has a group, but Celery acknowledges it before it runs. So"
            " the next task of the group does not wait for it: set task_acks_late"
        )


def _execute(delivery: Delivery, request: Any, pool: Any) -> None:
    """Keeps a task that Celery has prefetched from starting after its lease.

    With prefork, it waits in a buffer that the event loop writes to the children. The other pools
    run it in this process, and call `on_accepted` just before.
    """
    if not pool.uses_semaphore:
        request.on_accepted = functools.partial(_accept, delivery, request)
    job = type(request).execute_using_pool(request, pool)
    if not (buffer := getattr(getattr(pool, "_pool", None), "outbound_buffer", None)):
        return
    before_each_turn = get_event_loop().on_tick

    def watch() -> None:
        if request.time_start or delivery.has_expired():
            before_each_turn.discard(watch)
            if job in buffer and _give_back_if_expired(delivery, request):
                buffer.remove(job)
                job.discard()
                pool.apply_async(int)  # the pool frees a slot only when a function has ended

    before_each_turn.add(watch)
    watch()


def _accept(delivery: Delivery, request: Any, *arguments: Any) -> None:
    if _give_back_if_expired(delivery, request):
        raise TaskRevokedError(request.id)
    type(request).on_accepted(request, *arguments)


def _give_back_if_expired(delivery: Delivery, request: Any) -> bool:
    from celery.worker import state

    if expired := delivery.has_expired():
        delivery.log(logging.WARNING, "does not start, because its lease has ended")
        delivery.reason = "stop"
        state.task_ready(request)
        request.reject(requeue=True)
    return expired


def _note_failure(
    delivery: Delivery, on_failure: Callable[..., Any], info: Any, *args: Any, **kwargs: Any
) -> Any:
    error = info.exception
    error = error.exc if isinstance(error, ExceptionWithTraceback) else error
    delivery.error = fit([headline(error), str(info.traceback)])
    return on_failure(info, *args, **kwargs)
