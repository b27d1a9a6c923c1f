"""Stops a worker that would record failed tasks as completed jobs."""

from typing import Any


def require_ack_setting(sender: Any, **details: Any) -> None:
    """Exits unless the application's tasks acknowledge late, or it sets `task_acks_late` itself.

    By default, Celery acknowledges a task when it starts, which completes its job. We raise
    SystemExit because Celery only logs other exceptions from a signal handler.
    """
    app = sender.app
    with app.connection_for_read() as connection:
        if connection.get_transport_cls().driver_type != "jobq":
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
