"""Runs the dashboard and the application of application.py until it is stopped.

serve.sh and compose.yaml both run this program. The PG variables must name a superuser of a server
with jobq, and jobq-web must be in the PATH. The program works in the database demo, as the role
demo, and creates both unless they exist. Its log is on stderr.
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
    """Returns the usual port of the dashboard, or another one if that is in use."""
    try:
        probe = socket.create_server(("127.0.0.1", PORT))
    except OSError:
        probe = socket.create_server(("127.0.0.1", 0))
    with probe:
        return probe.getsockname()[1]


def start_dashboard(db, passfile):
    """Returns the process of jobq-web, and the link that it has printed."""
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
    # Other users could read a password in the command line of jobq-web.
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
