"""Test harness that runs jobq-web against a scratch database with jobq installed."""

import http.client
import json
import os
import socket
import subprocess
import tempfile
from pathlib import Path

import psycopg
from browser import until

PROGRAM = Path(__file__).parent.parent / "jobq-web"


def make_template(admin):
    """Creates a template database. Cloning it is three times as fast as CREATE EXTENSION."""
    admin.execute("CREATE DATABASE with_jobq")
    with psycopg.connect(dbname="with_jobq") as connection:
        connection.execute("CREATE EXTENSION jobq")


class DashboardServer:
    def __init__(self, name):
        self.database = name[:60]
        with psycopg.connect("", autocommit=True) as admin:
            admin.execute(f'CREATE DATABASE "{self.database}" TEMPLATE with_jobq')
        self.reconnect()
        self.sql("SELECT jobq.adopt()")
        self.process = None
        self.output = None
        self.start()

    def reconnect(self):
        self.connection = psycopg.connect(dbname=self.database, autocommit=True)

    def set_for_database(self, name, value):
        """Changes a setting for all future connections to the database, and reconnects."""
        self.sql(f'ALTER DATABASE "{self.database}" SET {name} = {value}')
        self.connection.close()
        self.reconnect()

    def start(self, *arguments, **variables):
        """Starts or restarts jobq-web with the given arguments and environment variables."""
        self.stop()
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            self.port = probe.getsockname()[1]
        self.url = f"http://127.0.0.1:{self.port}/"
        # Plant credentials in the environment, to check that jobq-web ignores them.
        environment = dict(os.environ, PGUSER="postgres", PGPASSWORD="secret", **variables)
        # Use append mode, because log() moves the file offset, which jobq-web shares.
        self.output = tempfile.TemporaryFile("a+")
        self.process = subprocess.Popen(
            [
                PROGRAM,
                "--port",
                str(self.port),
                "--connect",
                f"host={os.environ['PGHOST']} dbname={self.database}",
                *arguments,
            ],
            env=environment,
            stdout=self.output,
            stderr=self.output,
        )
        until(lambda: "jobq-web: http" in self.log(), "jobq-web did not start")

    def stop(self):
        if self.process:
            self.process.terminate()
            code = self.process.wait(20)
            assert code == 0, f"jobq-web exited with status {code}:\n{self.log()}"
            self.process = None

    def close(self):
        try:
            self.stop()
        finally:
            self.connection.close()
            with psycopg.connect("", autocommit=True) as admin:
                admin.execute(f'DROP DATABASE "{self.database}" WITH (FORCE)')

    def log(self):
        self.output.seek(0)
        return self.output.read()

    def sql(self, statement, *values):
        """Runs a statement as a superuser and returns its rows."""
        cursor = self.connection.execute(statement, values or None)
        return cursor.fetchall() if cursor.description else None

    def set_clock(self, time):
        """Moves jobq's clock to a future time, from which it keeps running. Requires jobq.test."""
        self.sql("SELECT jobq.test_clock(%s - clock_timestamp())", time)

    def queue(self, name, settings="", manage="ops", enqueue="app"):
        self.sql(f"SELECT jobq.create_queue(%s {settings})", name)
        if manage:
            self.sql("SELECT jobq.grant_queue(%s, %s, '{manage}')", name, manage)
        if enqueue:
            self.sql("SELECT jobq.grant_queue(%s, %s, '{enqueue}')", name, enqueue)

    def request(self, path, body=None, headers=None, method=None):
        """Sends a request and returns the response's status, headers and body."""
        client = http.client.HTTPConnection("127.0.0.1", self.port, timeout=30)
        method = method or ("GET" if body is None else "POST")
        client.request(method, path, body, headers or {})
        response = client.getresponse()
        text = response.read().decode()
        client.close()
        if response.getheader("Content-Type") == "application/json":
            text = json.loads(text)
        return response.status, response.headers, text

    def sign_in(self, role, password="secret"):
        """Signs in, and returns the headers that authenticate later requests."""
        status, headers, reply = self.request(
            "/api/sign-in", f"{role}\n{password}", {"Jobq-Token": "none"}
        )
        assert status == 200, reply
        return {"Cookie": headers["Set-Cookie"].split(";")[0], "Jobq-Token": reply["token"]}

    def call(self, name, values, session):
        status, _, reply = self.request("/api/" + name, json.dumps(values), session)
        return status, reply
