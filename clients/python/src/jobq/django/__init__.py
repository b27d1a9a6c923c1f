"""A backend for Django's Tasks framework. Use `jobq.django.Backend` in the `TASKS` setting."""

from ._backend import Backend, Task
from ._dashboard import dashboard
from ._stored import JobError

__all__ = ["Backend", "JobError", "Task", "dashboard"]
