"""A Django task that reads a row and updates it, on the queue that PEERS_QUEUE names.

The variant selects how Django manages its connections. The pool is the one that jobq recommends.
"""

import importlib
import importlib.metadata
import os

import django
from django.conf import settings
from django.core.management import call_command
from django.db import close_old_connections, connection, models, transaction
from django.tasks import task

from .common import SLOTS, producer_of

ORDERS = 10_000
QUEUE = os.environ["PEERS_QUEUE"]
CONNECTIONS = {
    "persistent": {"CONN_MAX_AGE": 600},
    "pooled": {"OPTIONS": {"pool": {"min_size": 1, "max_size": SLOTS}}, "CONN_HEALTH_CHECKS": True},
}[os.environ["PEERS_VARIANT"]]
DATABASE = {"ENGINE": "django.db.backends.postgresql", "NAME": "compare"}
OPTIONS = {"reuse_threads": True} if os.environ["PEERS_REUSE_THREADS"] else {}

# The backends for Django's task framework, each with its app and its worker command.
BACKENDS = {
    "jobq": ("jobq.django.Backend", "jobq.django", f"jobq_worker --queue default={SLOTS}"),
    "django-tasks-db": (
        "django_tasks_db.DatabaseBackend",
        "django_tasks_db",
        "db_worker --no-reload --no-startup-delay --interval 0.01",
    ),
}
version = "this checkout" if QUEUE == "jobq" else importlib.metadata.version(QUEUE)
version += f", Django {django.__version__}"

settings.configure(DATABASES={"default": DATABASE | CONNECTIONS})
if QUEUE in BACKENDS:
    backend, app, command = BACKENDS[QUEUE]
    settings.INSTALLED_APPS = [app]
    settings.TASKS = {"default": {"BACKEND": backend, "OPTIONS": OPTIONS}}
else:
    broker = importlib.import_module(f"workloads.with_{QUEUE}")
django.setup()


class Order(models.Model):
    state = models.TextField()

    class Meta:
        app_label = "shop"


def create_orders() -> None:
    with connection.schema_editor() as editor:
        editor.create_model(Order)
        editor.execute(f"INSERT INTO shop_order SELECT generate_series(0, {ORDERS - 1}), 'new'")
        editor.execute("ANALYZE shop_order")


def query(data):
    order = Order.objects.get(pk=data["n"] % ORDERS)
    order.state = "paid"
    order.save(update_fields=["state"])


def query_and_clean_up(data):
    """Celery and Dramatiq run plain functions, so this manages connections as a request does."""
    close_old_connections()
    query(data)
    close_old_connections()


@task
def compare(data):
    query(data)
    settings.COUNT_JOB(data)


@transaction.atomic
def map_in_transaction(enqueue, jobs):
    return [enqueue(job) for job in jobs]


def setup(variant):
    create_orders()
    if QUEUE in BACKENDS:
        call_command("migrate", verbosity=0)
    connection.close_pool()
    return CONNECTIONS | (OPTIONS if QUEUE in BACKENDS else broker.setup(variant))


def producer(variant):
    if QUEUE not in BACKENDS:
        return broker.producer(variant)
    return producer_of(compare.enqueue, map_in_transaction)


def work(variant, count):
    if QUEUE not in BACKENDS:
        return broker.run_worker(query_and_clean_up, count)
    settings.COUNT_JOB = count
    return call_command(*command.split(), verbosity=0)
