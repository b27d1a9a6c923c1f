"""jobq as a backend of Django's tasks. doc/frameworks/django.md in the repository of jobq describes it."""

from ._backend import Backend, Task
from ._stored import JobError

__all__ = ["Backend", "JobError", "Task"]
