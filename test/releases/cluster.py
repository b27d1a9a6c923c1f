"""The builds that run.sh has prepared, and temporary PostgreSQL clusters that run on them."""

import os
import subprocess
import tempfile
import time
from pathlib import Path

import psycopg

HERE = Path(__file__).parent
TMP = Path(os.environ["JOBQ_TMP"])
TIMEOUT = 60 * int(os.environ.get("JOBQ_TIMEOUT_SCALE", "1"))


class Build:
    """A directory with PostgreSQL and jobq in bin, the tree in source, and the built programs."""

    def __init__(self, name, version):
        self.path = TMP / name
        self.version = version


CURRENT = Build("current", os.environ["CURRENT_VERSION"])
RELEASES = [Build(name, name.split("@")[0]) for name in os.environ["RELEASES"].split()]


def wait_for(probe, expected):
    """Call probe until it returns the expected value, and show the difference if it never does."""
    deadline = time.monotonic() + TIMEOUT
    while (actual := probe()) != expected and time.monotonic() < deadline:
        time.sleep(0.05)
    assert actual == expected


class Cluster:
    """A cluster, either new or a copy of a stopped one. As a context manager, it stops on exit.

    Statements and programs use the database named by the `database` attribute, unless told
    otherwise.
    """

    def __init__(self, build, original=None):
        self.build = build
        self.path = Path(tempfile.mkdtemp(dir=TMP, prefix="c"))
        self.data = self.path / "data"
        self.log = self.path / "server.log"
        self.database = "shop"
        self.run("chown", os.environ["JOBQ_OS_USER"], self.path)
        if original:
            self.run("cp", "-a", original.data, self.data)
        else:
            self.shell("jobq_initdb", self.data, "-A", "trust", "--no-sync")
            self.configure(listen_addresses="", shared_preload_libraries="jobq", fsync="off")
            self.configure(wal_level="logical", wal_retrieve_retry_interval="1s")
            self.configure(max_worker_processes=16)
        self.configure(unix_socket_directories=self.path)

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.stop()

    def environment(self):
        # The outbox subscription names no host, so the server's own PGHOST makes each copy of a
        # cluster connect to itself.
        return os.environ | {
            "JOBQ_BIN": str((self.build.path / "bin").resolve()),
            "PGHOST": str(self.path),
            "PGUSER": "postgres",
            "PGDATABASE": self.database,
        }

    def run(self, *command):
        """Run a command, which must succeed, and return its output."""
        result = subprocess.run(
            command, env=self.environment(), capture_output=True, text=True, timeout=TIMEOUT
        )
        assert result.returncode == 0, result.stderr
        return result.stdout

    def shell(self, *command):
        """Call one of the functions that run.sh exports."""
        self.run("bash", "-c", '"$@"', "bash", *command)

    def client(self, program, *arguments):
        return self.run(self.build.path / "bin" / program, *arguments)

    def configure(self, **settings):
        self.shell("jobq_configure", self.data, *(f"{k}={v}" for k, v in settings.items()))

    def start(self, build=None):
        self.build = build or self.build
        self.shell("jobq_launch", self.data, self.log)

    def stop(self):
        if (self.data / "postmaster.pid").exists():
            self.shell("as_pg", self.build.path / "bin/pg_ctl", "-D", self.data, "-w", "stop")

    def connect(self, database=None):
        return psycopg.connect(
            host=str(self.path),
            user="postgres",
            dbname=database or self.database,
            options=f"-c statement_timeout={TIMEOUT}s",
            autocommit=True,
        )

    def sql(self, statement, *parameters, database=None, role=None):
        """Run a statement in a new session, and return its rows."""
        with self.connect(database) as db:
            if role:
                db.execute(f"SET ROLE {role}")
            cursor = db.execute(statement, parameters or None)
            return cursor.fetchall() if cursor.description else []

    def column(self, statement, *parameters, **options):
        """Like sql(), but return only the first column."""
        return [row[0] for row in self.sql(statement, *parameters, **options)]

    def run_file(self, path, database=None):
        self.client("psql", "-Xq", "-vON_ERROR_STOP=1", "-f", path, database or self.database)

    def create_database(self, name, extension=True):
        self.sql(f"CREATE DATABASE {name}", database="postgres")
        if extension:
            self.sql("CREATE EXTENSION jobq", database=name)

    def update(self):
        self.sql("ALTER EXTENSION jobq UPDATE")
