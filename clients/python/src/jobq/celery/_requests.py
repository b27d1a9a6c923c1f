"""Hooks into Celery's worker for information that kombu's interface does not provide.

Where Celery has no setting or signal, this module patches its objects: the revoked task set, the
transports that can mingle, request methods, and the prefork buffer.
"""

from __future__ import annotations

import functools
import logging
import os
import time
from typing import Any

from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery import signals
from celery.exceptions import Ignore, Retry, TaskRevokedError, Terminated, TimeLimitExceeded
from kombu.asynchronous import get_event_loop

from .._producer.error_text import format_headline
from .._producer.outcome import COMPLETED, Fail, Outcome, Release
from .._producer.run import JobRun
from ._errors import failure_text

REVOKED = Fail("The task was revoked or has expired.", retry=False)

_WRAPPED_METHODS = ("execute_using_pool", "on_accepted", "on_success", "on_failure", "on_timeout")
_node_names: dict[int, str] = {}  # by process id, so that a pool process does not inherit the name


class Delivery(JobRun):
    """A job whose message is with a consumer, or waits for one."""

    __slots__ = ("claimed", "dispatched", "request", "task_outcome")

    def __init__(self, *columns: Any) -> None:
        super().__init__(*columns)
        self.claimed: set[Delivery]  # the jobs whose leases are extended together with this one
        self.request: Any = None  # Celery's record of the task
        self.dispatched = False  # sent to the pool; celery-batches, for one, runs tasks by itself
        self.task_outcome: Outcome | None = None  # set when the task succeeds or fails

    def has_expired(self) -> bool:
        """Whether another worker may have the job by now."""
        return self.lease_gone or self.lease_expires_at < time.monotonic()

    def revoke(self) -> None:
        """Lets this worker discard the task, unless it has started."""
        from celery.worker import state

        try:
            state.revoked.add(self.payload["headers"]["id"])
        except (KeyError, TypeError):
            self.log(
                logging.INFO, "was cancelled, but cannot be revoked because it is not a Celery task"
            )

    def ack_outcome(self) -> Outcome:
        """Celery also acknowledges failed and revoked tasks, so this does not imply success."""
        if self.task_outcome is not None:
            return self.task_outcome
        if self.request is None or not self.dispatched:
            return REVOKED if self._is_revoked() else COMPLETED
        acknowledged_early = self.request.time_start and not self.request.task.acks_late
        return COMPLETED if acknowledged_early else REVOKED

    def _is_revoked(self) -> bool:
        """Whether the worker has a record that this task was revoked or has expired."""
        if self.name is None:  # not a task
            return self.abort_reason == "cancelled"
        from celery.worker import state

        return self.payload["headers"].get("id") in state.revoked

    def reject_outcome(self, requeue: bool) -> Outcome:
        """A requeue counts as an attempt. Otherwise the message would lack `redelivered`."""
        if self.abort_reason == "stop":
            return Release()
        if isinstance(self.task_outcome, Fail):
            return Fail(self.task_outcome.error, "0", retry=requeue)
        return Fail("The consumer rejected the message.", "0", retry=requeue)

    def abandon_outcome(self) -> Outcome:
        """The channel is closed. A task that was only prefetched loses no attempt by that."""
        if self.request is not None and not self.request.time_start:
            return Release()
        return Fail("The consumer stopped before acknowledging the message.", "0")

    def detach_request(self) -> None:
        """Ends the cycles of references, which would keep the garbage collector busy."""
        if self.request is not None:
            for method in _WRAPPED_METHODS:
                vars(self.request).pop(method, None)
            self.request = None


def connect_signals() -> None:
    signals.worker_init.connect(_enable_mingle)
    signals.worker_init.connect(_record_node_name)
    signals.task_received.connect(_track_request)


def node_name() -> str | None:
    """The name of the Celery worker in this process, such as celery@host, if there is one."""
    return _node_names.get(os.getpid())


def _record_node_name(sender: Any, **details: Any) -> None:
    _node_names[os.getpid()] = sender.hostname


def _enable_mingle(**details: Any) -> None:
    """Lets a new worker ask the others which tasks are revoked, as it does with Redis."""
    from celery.worker.consumer.mingle import Mingle

    Mingle.compatible_transports.add("jobq")


def _track_request(request: Any, **details: Any) -> None:
    delivery = getattr(request.message, "delivery", None)
    if not isinstance(delivery, Delivery):  # the message comes from another broker
        return
    delivery.request = request
    request.execute_using_pool = functools.partial(_execute_using_pool, delivery, request)
    if request.task.acks_late:
        # Celery sends task_success and task_failure in the child process, which has no job.
        request.on_success = functools.partial(_on_success, delivery, request)
        request.on_failure = functools.partial(_on_failure, delivery, request)
        request.on_timeout = functools.partial(_on_timeout, delivery, request)
    elif delivery.group_key is not None:
        request.message.channel.connection.warn_once(
            f"task {request.task_name} has a group key but is acknowledged before it runs, so the"
            " next task in the group will not wait for it: set task_acks_late"
        )


def _execute_using_pool(delivery: Delivery, request: Any, pool: Any) -> None:
    """Keeps a task that Celery has prefetched from starting after its lease.

    With prefork, it waits in a buffer that the event loop writes to the children. The other pools
    run it in this process, and call `on_accepted` just before.
    """
    delivery.dispatched = True
    if not pool.uses_semaphore:
        request.on_accepted = functools.partial(_on_accepted, delivery, request)
    job = type(request).execute_using_pool(request, pool)
    if not (buffer := getattr(getattr(pool, "_pool", None), "outbound_buffer", None)):
        return
    tick_callbacks = get_event_loop().on_tick

    def check_expiry() -> None:
        if request.time_start or delivery.has_expired():
            tick_callbacks.discard(check_expiry)
            if job in buffer and _release_if_expired(delivery, request):
                buffer.remove(job)
                job.discard()
                pool.apply_async(int)  # the pool frees a slot only when a function has ended

    tick_callbacks.add(check_expiry)
    check_expiry()


def _on_accepted(delivery: Delivery, request: Any, *arguments: Any) -> None:
    if _release_if_expired(delivery, request):
        raise TaskRevokedError(request.id)
    type(request).on_accepted(request, *arguments)


def _release_if_expired(delivery: Delivery, request: Any) -> bool:
    from celery.worker import state

    if expired := delivery.has_expired():
        delivery.log(logging.WARNING, "was not started because its lease expired")
        delivery.abort_reason = "stop"
        state.task_ready(request)
        request.reject(requeue=True)
    return expired


def _on_success(delivery: Delivery, request: Any, result: Any, **kwargs: Any) -> Any:
    """The pool calls this for failed tasks, too. Celery passes those on to `on_failure`."""
    if isinstance(result, ExceptionInfo):  # outside prefork, a task has raised a BaseException
        return request.on_failure(result)
    failed, _, runtime = result
    if failed is False and runtime is None:
        # The gevent pool reports a killed task this way. After a revoke, Celery acknowledges it
        # separately. In a cold shutdown, closing the channel returns it to the queue.
        return None
    if not failed and not request.acknowledged:
        delivery.task_outcome = COMPLETED
    return type(request).on_success(request, result, **kwargs)


def _on_failure(delivery: Delivery, request: Any, info: Any, *args: Any, **kwargs: Any) -> Any:
    error = info.exception
    error = error.exc if isinstance(error, ExceptionWithTraceback) else error
    if isinstance(error, Retry | Ignore):
        delivery.task_outcome = COMPLETED
    elif not request.acknowledged and not isinstance(error, Terminated):  # else it was revoked
        delivery.task_outcome = Fail(failure_text(error, str(info.traceback)), retry=False)
        request.send_event = functools.partial(_send_event, delivery, request)
    try:
        return type(request).on_failure(request, info, *args, **kwargs)
    finally:
        vars(request).pop("send_event", None)


def _send_event(delivery: Delivery, request: Any, event: str, **fields: Any) -> None:
    """After losing a child process, Celery 5.7 may find a stored result, or send a retry.

    Only the event reveals that. It comes before the event loop delivers the acknowledgement.
    """
    if event in ("task-succeeded", "task-retried"):
        delivery.task_outcome = COMPLETED
    type(request).send_event(request, event, **fields)


def _on_timeout(delivery: Delivery, request: Any, soft: bool, timeout: float) -> None:
    """The gevent pool reports a hard time limit only here, without calling `on_failure`."""
    if not soft and not request.acknowledged:
        delivery.task_outcome = Fail(format_headline(TimeLimitExceeded(timeout)), retry=False)
    type(request).on_timeout(request, soft, timeout)
    if not soft and not request.acknowledged:  # Celery 5.6 would leave the job active forever
        request.reject(requeue=True)
