"""A backend for Django's Tasks framework. Use `jobq.django.Backend` in the `TASKS` setting."""

from ._backend import Backend
from ._dashboard import dashboard
from ._stored import JobError
from ._task import Task, TaskContext

__all__ = ["Backend", "JobError", "Task", "TaskContext", "dashboard"]
