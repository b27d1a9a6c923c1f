"""Django tasks on jobq, with Django's default connections or the pool that the manual recommends."""

import contextlib
import pathlib
import sys

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connection

sys.path.append(str(pathlib.Path(__file__).parents[3] / "clients/python/src"))

SETTINGS = {
    "default": {},
    "pooled": {"OPTIONS": {"pool": {"min_size": 1, "max_size": 10}}, "CONN_HEALTH_CHECKS": True},
}
DATABASE = {"ENGINE": "django.db.backends.postgresql", "NAME": "compare"}
COPY_JOB = """SELECT count(jobq.enqueue(queue, payload, name => name, max_attempts => 1))
    FROM jobq.job(%s), generate_series(1, %s)"""
version = django.__version__

# Defining a task requires settings, so the variant is read from the command line at import time.
settings.configure(
    DATABASES={"default": DATABASE | SETTINGS[sys.argv[2]]},
    INSTALLED_APPS=["jobq.django"],
    TASKS={"default": {"BACKEND": "jobq.django.Backend"}},
)
django.setup()

if django.VERSION >= (6,):
    from django.tasks import task
else:
    from django_tasks import task


@task
def compare(job):
    with connection.cursor() as cursor:
        cursor.execute("SELECT 1")
    settings.COUNT_JOB(job)


def setup(variant):
    call_command("migrate", verbosity=0)
    connection.close_pool()
    return SETTINGS[variant]


class Producer:
    def many(self, jobs, delayed):
        """Django has no bulk enqueue, so this builds the backlog by copying one task in SQL."""
        first = compare.enqueue(jobs[0])
        with connection.cursor() as cursor:
            cursor.execute(COPY_JOB, [int(first.id), len(jobs) - 1])


def producer(variant):
    return contextlib.nullcontext(Producer())


def work(variant, run):
    settings.COUNT_JOB = run
    call_command("jobq_worker", verbosity=0)
