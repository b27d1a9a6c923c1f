"""The app config, which creates queues after `migrate` and empties them after `flush` in tests."""

from typing import Any

from django.apps import AppConfig
from django.conf import settings
from django.db import DatabaseError, connections, transaction
from django.db.models.signals import post_migrate

from .._client.queues import create_queue
from .._db import drivers
from .._db.queue_settings import ensure_queue
from ._backend import Backend, backends_for_database


class JobqConfig(AppConfig):
    name = "jobq.django"
    label = "jobq"
    verbose_name = "jobq"

    def ready(self) -> None:
        post_migrate.connect(_after_migrate, sender=self)


def _query_bool(connection: Any, condition: str) -> bool:
    with connection.cursor() as cursor:
        cursor.execute(f"SELECT {condition}")
        return bool(cursor.fetchone()[0])


def _has_function(connection: Any, name: str) -> bool:
    # Unlike to_regproc(), this needs no privilege on the schema.
    return _query_bool(
        connection,
        "EXISTS (SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace"
        f" WHERE n.nspname = 'jobq' AND p.proname = '{name}')",
    )


def has_extension(connection: Any) -> bool:
    return _has_function(connection, "create_queue")


def create_extension(connection: Any) -> None:
    """Creates the extension if a backend uses this database, unless it has jobq or an outbox."""
    if not backends_for_database(connection.alias) or _has_function(connection, "enqueue_many"):
        return
    try:
        with transaction.atomic(connection.alias), connection.cursor() as cursor:
            cursor.execute("CREATE EXTENSION jobq")
    except DatabaseError as error:
        raise type(error)(
            f"{error}\nMake sure that jobq is installed on the server and listed in"
            " shared_preload_libraries. If this role cannot create extensions, ask the database"
            " owner or a superuser to run CREATE EXTENSION jobq, and then migrate again. On managed"
            " PostgreSQL, install jobq-outbox.sql instead."
        ) from error


def reset(connection: Any) -> None:
    """Deletes all jobs and resets jobq's clock. Fails unless this is a test database."""
    with connection.cursor() as cursor:
        cursor.execute("SELECT jobq.test_reset()")


def _after_migrate(using: str, **details: Any) -> None:
    connection = connections[using]
    backends = backends_for_database(using)
    # Test runners can disable migrations by replacing this setting with a dict-like object.
    modules = settings.MIGRATION_MODULES
    if "jobq" in modules and modules["jobq"] is None:
        create_extension(connection)
    if not backends or not has_extension(connection):
        return
    # flush also sends post_migrate, but without a plan. Only flush may delete jobs.
    if "plan" in details:
        for backend in backends:
            _create_queues(connection, backend)
    elif _query_bool(connection, "current_setting('jobq.test')::boolean"):
        reset(connection)


def _create_queues(connection: Any, backend: Backend) -> None:
    """Creates the backend's queues. Existing queues only get the options specified in TASKS."""
    if not _query_bool(
        connection, "has_function_privilege('jobq.create_queue'::regproc, 'EXECUTE')"
    ):
        return  # an administrator must create the queues
    for name in sorted(backend.queues):
        if not drivers.run_plan(connection, ensure_queue(name, **backend.new_queue_options)):
            create_queue(connection, name, **backend.queue_options)
