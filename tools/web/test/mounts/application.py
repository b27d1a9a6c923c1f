"""Starts a test application with its own database, and sends requests to it.

Every application has a pool of four connections and mounts the dashboard twice: at /admin/jobs, and
at /hidden with payloads hidden. Its authorize callback parses the "user" cookie as JSON, and throws
if it can't. Without that cookie, it throws its framework's usual error for a signed-out user.
Requesting /hold calls the SQL function hold() on a pooled connection.
"""

import contextlib
import http.client
import json
import os
import socket
import subprocess
from pathlib import Path
from urllib.parse import quote

import psycopg
from browser import TIMEOUT_SECONDS, until

HERE = Path(__file__).parent
TMP = Path(os.environ["JOBQ_TMP"])
NODE = ["node", HERE / "app.js"]
ASGI = [TMP / "python/python", HERE / "asgi_app.py"]
DJANGO = [TMP / "python/python", HERE / "django_app.py"]
GO = [TMP / "go-app"]
INSERT = "WITH w AS (INSERT INTO public.written VALUES ($1::jsonb))"

# The command, the database encoding, and whether the application connects through PgBouncer.
MOUNTS = {
    "express5": (NODE, "UTF8", False),
    "express4": (NODE, "LATIN1", True),
    "fetch": (NODE, "SQL_ASCII", False),
    "asgi-asyncpg": (ASGI, "UTF8", False),
    "asgi-psycopg": (ASGI, "UTF8", True),
    "asgi-psycopg-async": (ASGI, "SQL_ASCII", False),
    "asgi-sqlalchemy": (ASGI, "LATIN1", False),
    "asgi-sqlalchemy-async": (ASGI, "UTF8", False),
    "asgi-url": (ASGI, "LATIN1", False),
    "django-wsgi": (DJANGO, "UTF8", False),
    "django-asgi": (DJANGO, "LATIN1", True),
    "go-pgx": (GO, "UTF8", True),
    "go-sql": (GO, "LATIN1", False),
}


def as_user(user):
    return {"Cookie": "user=" + quote(json.dumps(user))}


WRITER = as_user({"name": "Ada", "access": "write"})
READER = as_user({"name": "Grace", "access": "read"})


def run_as_superuser(statement):
    with psycopg.connect(autocommit=True) as admin:
        admin.execute(statement)


class Application:
    def __init__(self, name, port):
        self.name, self.port = name, port
        self.origin = f"http://127.0.0.1:{port}"
        command, encoding, pooled = MOUNTS[name]
        run_as_superuser(
            f"CREATE DATABASE \"{name}\" TEMPLATE template0 LOCALE 'C' ENCODING {encoding}"
        )
        self.connection = psycopg.connect(dbname=name, autocommit=True, client_encoding="utf8")
        host = str(TMP / "pooler") if pooled else os.environ["PGHOST"]
        environment = dict(os.environ, PGHOST=host, PGDATABASE=name, PGUSER="app")
        with open(TMP / f"{name}.log", "w") as log:
            self.process = subprocess.Popen(
                [*command, name, str(port)], env=environment, stdout=log, stderr=log
            )

    def is_listening(self):
        assert self.process.poll() is None, f"the application exited:\n{self.log()}"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def log(self):
        return (TMP / f"{self.name}.log").read_text(errors="replace")

    def sql(self, statement, *values):
        """Runs a statement as a superuser, and returns its first value."""
        cursor = self.connection.execute(statement, values or None)
        row = cursor.fetchone() if cursor.description else None
        return row[0] if row else None

    def job_count(self):
        return self.sql("SELECT count(*) FROM jobq.jobs")

    def add_route(self, path, like, content, **changes):
        self.sql("DELETE FROM test_routes WHERE path = %s", path)
        self.sql(
            "INSERT INTO test_routes SELECT %s, route::jsonb || %s, %s FROM real_routes()"
            " WHERE path = %s",
            *(path, json.dumps(changes), content.encode(), like),
        )

    def add_statement(self, name, value, like="queues", before=""):
        """Adds a statement that responds with the value of a SQL expression."""
        statement = f"{before} SELECT to_json({value})::text WHERE $1::jsonb IS NOT NULL"
        self.add_route(f"api/{name}", f"api/{like}", statement)

    @contextlib.contextmanager
    def blocking_hold_calls(self):
        """Blocks calls to hold()."""
        self.sql("SELECT pg_advisory_lock(1)")
        try:
            yield
        finally:
            self.sql("SELECT pg_advisory_unlock(1)")

    def sessions(self, condition, value="count(*)"):
        return self.sql(f"""SELECT {value} FROM pg_stat_activity
            WHERE datname = current_database() AND usename = 'app' AND {condition}""")

    def wait_until_blocked(self, count):
        until(
            lambda: self.sessions("wait_event = 'advisory'") == count,
            f"expected {count} blocked sessions",
        )

    def send(self, path, body=None, headers=(), method=None):
        """Sends a request, by default with write access. Headers set to None are omitted."""
        headers = WRITER | {"Jobq-Token": "none"} | dict(headers)
        client = http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_SECONDS)
        # A server can respond and close the connection before it has read a large body.
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            client.request(
                method or ("GET" if body is None else "POST"),
                path if path.startswith("/") else f"/admin/jobs/{path}",
                json.dumps(body, ensure_ascii=False).encode() if isinstance(body, dict) else body,
                {name: value for name, value in headers.items() if value is not None},
            )
        return client

    def expect(self, status, *request):
        return receive(self.send(*request), status)


def receive(client, status=None):
    """Returns the response, with its `text` and `json`. Checks the status if one is given."""
    with contextlib.closing(client):
        response = client.getresponse()
        response.text = response.read().decode()
    if response.text and response.headers["Content-Type"] == "application/json":
        response.json = json.loads(response.text)
    assert status in (None, response.status), (response.status, response.text[:500])
    return response
