"""The project with an outbox, set up with the code in doc/operations/managed-postgresql.md."""

import os
import pathlib
import shlex
import subprocess
import sys
import tempfile
from unittest import mock

import psycopg
from django.test import SimpleTestCase

HERE = pathlib.Path(__file__).parent
ROOT = HERE.parents[4]

SETTINGS = """
from shop.settings import *
MIGRATION_MODULES = {{"shop": None}}  # its migration creates queues, which an outbox cannot
{example}
DATABASES["jobs"] |= {{"HOST": "", "NAME": "{database}"}}
for backend in TASKS.values():
    backend["QUEUES"] = ["default", "billing"]
"""

ENQUEUE = """
from django.db import DatabaseError, transaction
from jobq.django import admin
from shop.tasks import confirm, misbehave

assert admin._databases() == ["jobs"]
with transaction.atomic():
    confirm.enqueue("rolled back")
    transaction.set_rollback(True)
with transaction.atomic():
    try:
        confirm.enqueue("x" * 17_000_000)
    except DatabaseError:
        confirm.enqueue("ada")
misbehave.enqueue("key")
confirm.using(backend="jobs").enqueue("grace")  # as if it had arrived through the outbox
"""


def manual(page, *conditions):
    """Returns the page's code blocks for this suite that meet blocks.sh's conditions."""
    command = ["bash", "test/lib/blocks.sh", page, "suite=django", *conditions]
    return subprocess.check_output(command, cwd=ROOT, text=True)


class Outbox(SimpleTestCase):
    def create_database(self, purpose):
        name = f"shop_{purpose}_{os.getpid()}"
        server = self.enterContext(psycopg.connect(dbname="postgres", autocommit=True))
        server.execute(f"CREATE DATABASE {name}")
        self.addCleanup(server.execute, f"DROP DATABASE {name}")
        return self.enterContext(psycopg.connect(dbname=name, autocommit=True))

    def test_project_works_with_an_outbox_in_place_of_the_extension(self):
        page = "doc/operations/managed-postgresql.md"
        example, commands = manual(page, "language=python"), manual(page, "language=sh")
        *migrations, worker = (shlex.split(line)[1:] for line in commands.splitlines())
        managed, jobs = self.create_database("managed"), self.create_database("jobs")
        managed.execute((ROOT / "tools/jobq-outbox.sql").read_text())
        directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        settings = SETTINGS.format(example=example, database=jobs.info.dbname)
        (directory / "with_outbox.py").write_text(settings)
        env = os.environ | {
            "SHOP_DATABASE": managed.info.dbname,
            "PYTHONPATH": f"{directory}:{os.environ['PYTHONPATH']}",
        }

        enqueue = ["manage.py", "shell", "--command", ENQUEUE]
        for arguments in (*migrations, enqueue, [*worker, "--until-empty"]):
            command = [sys.executable, *arguments, "--settings=with_outbox", "--verbosity=0"]
            subprocess.run(command, cwd=HERE.parent, env=env, check=True)

        query = "SELECT options ->> 'name', options ->> 'unique_key' FROM jobq.outbox"
        expected = [("shop.tasks.confirm", None), ("shop.tasks.misbehave", mock.ANY)]
        self.assertEqual(managed.execute(query + " ORDER BY id DESC").fetchall(), expected)
        results = jobs.execute("SELECT result FROM jobq.jobs").fetchall()
        self.assertEqual(results, [("confirmed to grace",)])

        schedule = {"task": "shop.tasks.hang", "cron": "@daily"}
        options = f"TASKS['default']['OPTIONS'] = {dict(schedules={'daily': schedule})}"
        (directory / "misplaced.py").write_text(settings + options)
        command = [sys.executable, "manage.py", "migrate", "--settings=misplaced"]
        failed = subprocess.run(command, cwd=HERE.parent, env=env, capture_output=True, text=True)
        self.assertIn("has schedules, but its database only has an outbox", failed.stderr)
