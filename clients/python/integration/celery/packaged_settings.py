"""The settings of a packaged Django application that expects Redis."""

CELERY_BROKER_URL = "redis://127.0.0.1"
CELERY_BROKER_TRANSPORT_OPTIONS = {"global_keyprefix": "shop"}
CELERY_TASK_DEFAULT_QUEUE = "packaged"
