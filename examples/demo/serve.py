"""Runs the dashboard and the demo application (application.py) until interrupted.

Used by serve.sh and compose.yaml. The PG* environment variables must specify a superuser connection
to a server with jobq, and jobq-web must be on the PATH. The application uses a database and a role
named demo, which are created if necessary. Logs go to stderr.
"""

import os
import secrets
import socket
import subprocess
import sys
import tempfile

import application
import psycopg
from psycopg import sql

PORT = 8642


def create_database(password):
    with psycopg.connect(autocommit=True) as admin:
        if not admin.execute("SELECT 1 FROM pg_roles WHERE rolname = 'demo'").fetchone():
            admin.execute("CREATE ROLE demo LOGIN")
        admin.execute(sql.SQL("ALTER ROLE demo PASSWORD {}").format(password))
        if not admin.execute("SELECT 1 FROM pg_database WHERE datname = 'demo'").fetchone():
            admin.execute("CREATE DATABASE demo OWNER demo")


def free_port():
    """Returns the dashboard's default port, or any free port if the default is in use."""
    try:
        probe = socket.create_server(("127.0.0.1", PORT))
    except OSError:
        probe = socket.create_server(("127.0.0.1", 0))
    with probe:
        return probe.getsockname()[1]


def start_dashboard(db, passfile):
    """Starts jobq-web, and returns the process and its sign-in link."""
    server = psycopg.conninfo.make_conninfo(
        host=db.info.host, port=db.info.port, dbname="demo", user="demo", passfile=passfile
    )
    command = ["jobq-web", "--connect", server, "--port", str(free_port()), "--print-link"]
    dashboard = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    return dashboard, dashboard.stdout.readline().strip() or sys.exit("could not start jobq-web")


def main():
    password = secrets.token_urlsafe(12)
    create_database(password)
    os.environ.update(PGUSER="demo", PGDATABASE="demo", PGPASSWORD=password)
    # Use a password file, because other users can read jobq-web's command line.
    with psycopg.connect(autocommit=True) as db, tempfile.NamedTemporaryFile("w") as passfile:
        print(f"*:*:demo:demo:{password}", file=passfile, flush=True)
        db.execute("CREATE EXTENSION IF NOT EXISTS jobq")
        application.start(db)
        dashboard, link = start_dashboard(db, passfile.name)
        print(
            f"\nOpen this link to sign in. Press Ctrl-C to stop the demo.\n\n    {link}\n\n"
            "The link can be used once and expires in ten minutes.\n"
            f"After that, sign in as demo with the password {password}",
            flush=True,
        )
        sys.exit(f"jobq-web exited with status {dashboard.wait()}")


if __name__ == "__main__":
    main()
