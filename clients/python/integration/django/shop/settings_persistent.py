"""The test project's settings, with persistent connections instead of a pool."""

from shop.settings import *  # noqa: F403
from shop.settings import DATABASES, TASKS

del DATABASES["default"]["OPTIONS"]["pool"]

TASKS["default"]["OPTIONS"] |= {"reuse_threads": True}
DATABASES["default"] |= {"CONN_MAX_AGE": 600, "CONN_HEALTH_CHECKS": True}
