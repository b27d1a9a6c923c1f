"""Sets up a database owned by the non-superuser `shop`, and starts Celery worker processes."""

import contextlib
import os
import pathlib
import signal
import subprocess
import sys
import time

import psycopg
import pytest

HERE = pathlib.Path(__file__).parent
LIMIT = 60 * int(os.environ.get("JOBQ_TIMEOUT_SCALE", "1"))  # seconds


def sql(statement, *values, to="dbname=shop user=shop"):
    with psycopg.connect(to, autocommit=True) as db:
        cursor = db.execute(statement, values or None)
        return cursor.fetchall() if cursor.description is not None else None


def as_superuser(statement, database="shop"):
    return sql(statement, to=f"dbname={database} user=postgres")


def until(condition):
    end = time.monotonic() + LIMIT
    while not (value := condition()):
        assert time.monotonic() < end, "timed out waiting for the condition"
        time.sleep(0.03)
    return value


def pytest_configure(config):
    config.addinivalue_line("markers", "versions: also runs with the oldest supported Celery")


def pytest_sessionstart(session):
    """Creates the database, and builds the `shop` module from the examples in the manual."""
    as_superuser("CREATE ROLE shop LOGIN", "postgres")
    as_superuser("CREATE DATABASE shop OWNER shop", "postgres")
    sql("CREATE EXTENSION jobq; CREATE TABLE orders (address text)")
    sql("CREATE TABLE marks (id serial, mark text)")
    blocks = ["bash", "test/lib/blocks.sh", "doc/frameworks/celery.md", "suite=celery", "after=\\n"]
    code = subprocess.check_output(blocks, cwd=HERE.parents[3], text=True)
    directory = pathlib.Path(os.environ["JOBQ_TMP"]) / "application"
    directory.mkdir()
    (directory / "shop.py").write_text(code.replace("@db.example.org", "@"))
    sys.path.append(str(directory))
    os.environ["PYTHONPATH"] += f":{directory}:{HERE}"
    os.environ["PGUSER"] = "shop"
    # Treat SIGTERM like Ctrl-C, so that fixture teardown still runs and kills the workers.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


@pytest.fixture(scope="session")
def start(tmp_path_factory):
    """Starts Celery commands, and kills them and their children when the session ends."""
    directory = tmp_path_factory.mktemp("processes")
    started = []

    def start(*arguments, app="tasks", **environment):
        process = subprocess.Popen(
            [sys.executable, "-m", "celery", "--quiet", "-A", app, *arguments],
            cwd=directory,
            env=os.environ | environment,
            start_new_session=True,
        )
        started.append(process)
        return process

    yield start
    for process in started:
        kill(process)


def kill(process):
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


@pytest.fixture(autouse=True)
def verify():
    yield
    assert as_superuser("SELECT * FROM jobq.verify()") == []
