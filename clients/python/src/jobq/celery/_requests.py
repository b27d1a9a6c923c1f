"""Hooks into Celery's worker for information that kombu's interface does not provide.

Where Celery has no setting or signal, this module patches its objects: the revoked task set, the
transports that can mingle, request methods, and the prefork buffer. When you add a patch, list it
in clients/README.md, and check for its attributes in _startup.py.
"""

import functools
import logging
import os
import time
from typing import Any

import celery
from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery import signals
from celery.app.task import Context
from celery.exceptions import Ignore, Reject, Retry, TaskRevokedError, Terminated, TimeLimitExceeded
from kombu.asynchronous import get_event_loop

from .._job.error_text import format_headline
from .._job.outcomes import COMPLETED, Fail, Outcome, Release
from .._job.run import JobRun
from ._errors import failure_text
from ._startup import require_ack_setting, require_patched_classes, require_prefork_buffer

REVOKED = Fail("The task was revoked or has expired.", retry=False)

_WRAPPED_METHODS = ("execute_using_pool", "on_accepted", "on_success", "on_failure", "on_timeout")
_node_names: dict[int, str] = {}  # keyed by PID, so that pool processes don't inherit the name


class Delivery(JobRun):
    """A claimed job whose message is buffered or has been delivered to a consumer."""

    __slots__ = ("claimed", "dispatched", "request", "task_outcome")

    def __init__(self, *columns: Any) -> None:
        super().__init__(*columns)
        self.claimed: set[Delivery]  # the owning receiver's set of claimed jobs
        self.request: Any = None  # Celery's Request object
        # Whether the task was sent to Celery's pool. Extensions such as celery-batches bypass it.
        self.dispatched = False
        self.task_outcome: Outcome | None = None  # set when the task succeeds or fails

    def has_expired(self) -> bool:
        """Whether the lease has expired, so that another worker may have claimed the job."""
        return self.is_over or self.lease_expires_at < time.monotonic()

    def revoke(self) -> None:
        """Marks the task as revoked, so that this worker discards it if it hasn't started."""
        from celery.worker import state

        try:
            state.revoked.add(self.payload["headers"]["id"])
        except KeyError, TypeError:
            self.log(
                logging.INFO, "was cancelled, but cannot be revoked because it is not a Celery task"
            )

    def ack_outcome(self) -> Outcome:
        """Returns the outcome for an ack. Celery acks failed and revoked tasks as well."""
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
        """Returns the outcome for a rejected message.

        Requeuing uses up an attempt, so the next delivery is flagged as `redelivered`.
        """
        if self.abort_reason == "stop":
            return Release()
        if isinstance(self.task_outcome, Fail):
            return Fail(self.task_outcome.error, "0", retry=requeue)
        return Fail("The consumer rejected the message.", "0", retry=requeue)

    def abandon_outcome(self) -> Outcome:
        """Returns the outcome when the channel closes. Unstarted tasks don't use an attempt."""
        if self.request is not None and not self.request.time_start:
            return Release()
        return Fail("The consumer stopped before acknowledging the message.", "0")

    def detach_request(self) -> None:
        """Breaks the reference cycles with Celery's request, to reduce garbage collection work."""
        if self.request is not None:
            for method in _WRAPPED_METHODS:
                vars(self.request).pop(method, None)
            self.request = None


def connect_signals() -> None:
    signals.worker_init.connect(require_patched_classes)
    signals.worker_ready.connect(require_prefork_buffer)
    signals.worker_init.connect(require_ack_setting)
    signals.worker_init.connect(_enable_mingle)
    signals.worker_init.connect(_record_node_name)
    signals.task_received.connect(_track_request)


def node_name() -> str | None:
    """Returns the name of this process's Celery worker, such as celery@host, or None."""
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
        # We can't use the task_success and task_failure signals, because Celery sends them in the
        # child process, which has no access to the job.
        request.on_success = functools.partial(_on_success, delivery, request)
        request.on_failure = functools.partial(_on_failure, delivery, request)
        request.on_timeout = functools.partial(_on_timeout, delivery, request)
    elif delivery.group_key is not None:
        request.message.channel.connection.warn_once(
            f"task {request.task_name} has a group key but is acknowledged before it runs, so the"
            " next task in the group will not wait for it: set task_acks_late"
        )


def _execute_using_pool(delivery: Delivery, request: Any, pool: Any) -> None:
    """Dispatches a task to the pool, ensuring that it doesn't start after its lease expires.

    With prefork, tasks wait in an outbound buffer, which we check on every event loop tick. Other
    pools run tasks in this process and call `on_accepted` first, so we check there.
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
                pool.apply_async(int)  # run a no-op, since only a finished call frees the slot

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
    """Records a task's success.

    The pool calls this for failed tasks too, and those are forwarded to `on_failure`.
    """
    if isinstance(result, ExceptionInfo):  # a task raised BaseException in a non-prefork pool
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
    elif not request.acknowledged and not isinstance(error, Terminated):  # not revoked
        delivery.task_outcome = Fail(failure_text(error, str(info.traceback)), retry=False)
        request.send_event = functools.partial(_send_event, delivery, request)
        # A refused retry() raises Reject, after which Celery 5.6 would leave the task pending.
        if isinstance(error, Reject) and not error.requeue and celery.VERSION < (5, 7):
            context = Context(request.request_dict)
            request.task.backend.mark_as_failure(
                request.id, error, request=context, store_result=request.store_errors
            )
    try:
        return type(request).on_failure(request, info, *args, **kwargs)
    finally:
        vars(request).pop("send_event", None)


def _send_event(delivery: Delivery, request: Any, event: str, **fields: Any) -> None:
    """Marks the job completed if Celery reports a success or retry while handling a failure.

    After losing a child process, Celery 5.7 may find a stored result or send a retry. This event is
    our only sign of that, and it arrives before the event loop delivers the acknowledgement.
    """
    if event in ("task-succeeded", "task-retried"):
        delivery.task_outcome = COMPLETED
    type(request).send_event(request, event, **fields)


def _on_timeout(delivery: Delivery, request: Any, soft: bool, timeout: float) -> None:
    """Records a hard timeout, for which the gevent pool doesn't call `on_failure`."""
    if not soft and not request.acknowledged:
        delivery.task_outcome = Fail(format_headline(TimeLimitExceeded(timeout)), retry=False)
    type(request).on_timeout(request, soft, timeout)
    if not soft and not request.acknowledged:  # Celery 5.6 would leave the job active forever
        request.reject(requeue=True)
