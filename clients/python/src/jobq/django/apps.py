"""The app config, which sets up queues and schedules in `migrate`, and resets them in tests."""

from typing import Any

from django.apps import AppConfig
from django.conf import settings
from django.core import checks, mail
from django.core.management import CommandError
from django.db import DatabaseError, connections, transaction
from django.db.backends.base.creation import TEST_DATABASE_PREFIX
from django.db.models.signals import post_migrate

from .._client.queues import create_queue
from .._db import drivers
from .._db.queue_settings import ensure_queue
from . import _schedules
from ._backend import Backend, backends_for_database


class JobqConfig(AppConfig):
    name = "jobq.django"
    label = "jobq"
    verbose_name = "jobq"

    def ready(self) -> None:
        post_migrate.connect(_after_migrate, sender=self)
        checks.register(_schedules.check)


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
    if not backends:
        return
    if not has_extension(connection):
        _check_outbox(connection, backends)
        return
    # flush also sends post_migrate, but without a plan. Only flush may delete jobs.
    if "plan" in details:
        for backend in backends:
            _create_queues(connection, backend)
        if not _is_test_database(connection):
            _schedules.apply(connection, backends)
    elif _query_bool(connection, "current_setting('jobq.test')::boolean"):
        reset(connection)


def _is_test_database(connection: Any) -> bool:
    """Whether a test runner has created the database.

    Its name alone could be a staging database's, and `jobq.test` is on for development, too.
    """
    name, test_name = connection.settings_dict["NAME"], connection.settings_dict["TEST"]["NAME"]
    is_testing = hasattr(mail, "outbox")  # set by Django's setup_test_environment()
    return is_testing and (name == test_name or name.startswith(TEST_DATABASE_PREFIX))


def _check_outbox(connection: Any, backends: list[Backend]) -> None:
    for backend in backends:
        if backend.schedules and _has_function(connection, "enqueue_many"):
            raise CommandError(
                f"TASKS[{backend.alias!r}] has schedules, but its database only has an outbox. Move"
                " them to the backend whose 'database' option is the jobq server."
            )


def _create_queues(connection: Any, backend: Backend) -> None:
    """Creates the backend's queues. Existing queues only get the options specified in TASKS."""
    if not _query_bool(
        connection, "has_function_privilege('jobq.create_queue'::regproc, 'EXECUTE')"
    ):
        return  # an administrator must create the queues
    for name in sorted(backend.queues):
        if not drivers.run_plan(connection, ensure_queue(name, **backend.new_queue_options)):
            create_queue(connection, name, **backend.queue_options)
