"""Stops a worker that would record the wrong outcomes for its tasks.

These signal handlers raise SystemExit, because Celery only logs other exceptions.
"""

import operator
from typing import Any

import celery

from .._log import log

# What the patches in _requests.py replace or use on a request.
_REQUEST_ATTRIBUTES = (
    *("execute_using_pool", "on_accepted", "on_success", "on_failure", "on_timeout", "send_event"),
    *("acknowledged", "reject", "request_dict", "store_errors", "time_start"),
)


def _uses_jobq(app: Any) -> bool:
    with app.connection_for_read() as connection:
        return bool(connection.get_transport_cls().driver_type == "jobq")


def _require(label: str, owner: object, *paths: str) -> None:
    for path in paths:
        try:
            operator.attrgetter(path)(owner)
        except AttributeError:
            problem = (
                f"jobq: Celery {celery.__version__} has no {label}.{path}, which the jobq broker"
                " needs. Upgrade jobq-client, or go back to an earlier version of Celery and kombu."
            )
            log.critical("%s", problem)  # app.worker_main() would swallow the exit message
            raise SystemExit(problem) from None


def require_patched_classes(sender: Any, **details: Any) -> None:
    """Exits if Celery lacks something that we patch, since the patch would silently do nothing."""
    if not _uses_jobq(sender.app):
        return
    from celery.concurrency.base import BasePool
    from celery.worker import state
    from celery.worker.consumer.mingle import Mingle
    from celery.worker.request import Request
    from kombu import Connection

    _require("Request", Request, *_REQUEST_ATTRIBUTES)
    _require("worker.state", state, "revoked", "task_ready")
    _require("Mingle", Mingle, "compatible_transports")
    _require("BasePool", BasePool, "uses_semaphore")
    _require("Connection", Connection, "switch")


def require_prefork_buffer(sender: Any, **details: Any) -> None:
    """Like `require_patched_classes`, for the attributes that only a started pool has."""
    if sender.hub is None or not _uses_jobq(sender.app) or not sender.pool.uses_semaphore:
        return
    from celery.concurrency.prefork import TaskPool

    if isinstance(sender.pool, TaskPool):
        _require("TaskPool", sender.pool, "_pool.outbound_buffer")
        _require("Hub", sender.hub, "on_tick")


def require_ack_setting(sender: Any, **details: Any) -> None:
    """Exits unless the application's tasks acknowledge late, or it sets `task_acks_late` itself.

    By default, Celery acknowledges a task when it starts, which completes its job.
    """
    app = sender.app
    if not _uses_jobq(app):
        return
    # The setting's name may be in the old style, or have a namespace such as Django's. A true value
    # under a name that Celery ignores doesn't count.
    settings = app.conf.table(with_defaults=False).items()
    opts_out = any(name.lower().endswith("acks_late") and not value for name, value in settings)
    if opts_out or app.conf.task_acks_late:
        return
    for name, task in sorted(app.tasks.items()):
        if not task.acks_late and not name.startswith("celery."):
            raise SystemExit(
                f"jobq: task {name} is acknowledged before it runs, so its job would be completed"
                " even if the task fails or its worker is killed. Set task_acks_late = True"
                " (CELERY_TASK_ACKS_LATE in Django), or set it to False to accept that."
            )
