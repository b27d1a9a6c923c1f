"""Enqueues a task for each order on the command line, and runs a worker. See ../README.md."""

import os
import sys

import django
from django.conf import settings
from django.core.management import call_command

settings.configure(
    DATABASES={
        "default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
    },
    INSTALLED_APPS=["jobq.django"],
    TASKS={"default": {"BACKEND": "jobq.django.Backend", "QUEUES": ["django", "django_later"]}},
)
django.setup()

from django_shop_tasks import ship  # noqa: E402 (tasks need the settings)

call_command("migrate", verbosity=0)
for name in sys.argv[1:]:
    ship.using(queue_name="django_later" if name == "waiting" else "django").enqueue(name)

excluded = ["--exclude=django_later"] if os.environ["WAREHOUSE"] == "closed" else []
call_command("jobq_worker", *excluded, stdout=sys.stderr)
