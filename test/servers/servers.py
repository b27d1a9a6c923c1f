"""Starts temporary PostgreSQL servers and other processes, and makes servers crash or hang."""

import atexit
import os
import pwd
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

import psycopg

TMP = Path(os.environ["JOBQ_TMP"])
SOCKETS = TMP / "sockets"
TIMEOUT = 120 * int(os.environ.get("JOBQ_TIMEOUT_SCALE", 1))

# Arguments for subprocess that run a command as the servers' OS user.
OS_USER = pwd.getpwnam(os.environ["JOBQ_OS_USER"])
AS_SERVER = {"cwd": TMP, "user": OS_USER.pw_uid, "group": OS_USER.pw_gid}

# Run the atexit callbacks if the suite is interrupted.
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))


def start_process(name, command, **options):
    """Starts a process that logs to NAME.log, and is killed when we exit."""
    with open(TMP / f"{name}.log", "a") as log:
        process = subprocess.Popen(command, **{"stdout": log, "stderr": log, **options})
    atexit.register(process.kill)
    return process


def run_as_server(*command):
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, **AS_SERVER)


def becomes(condition):
    """Polls until condition() is true. Returns false on timeout."""
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.1)
    return True


class Server:
    """A PostgreSQL server that something else starts. Its superuser is postgres."""

    def __init__(self, name, host, port):
        self.name, self.host, self.port = name, host, port
        self.data = TMP / name

    def url(self, database, user="app"):
        return f"postgresql://{user}@localhost:{self.port}/{database}?host={quote(self.host)}"

    def connect(self, database, user="postgres"):
        return psycopg.connect(self.url(database, user), autocommit=True)

    def sql(self, database, statements, *parameters):
        """Runs statements as a superuser, and returns the last one's rows."""
        with self.connect(database) as db:
            cursor = db.execute(statements, parameters or None)
            while cursor.nextset():
                pass
            return cursor.fetchall() if cursor.description else []

    def value(self, database, query, *parameters):
        return self.sql(database, query, *parameters)[0][0]

    def postmaster(self):
        return int((self.data / "postmaster.pid").read_text().split()[0])

    def signal_all(self, number):
        """Sends a signal to all of the server's processes."""
        postmaster = self.postmaster()
        os.kill(postmaster, signal.SIGSTOP)  # so that it cannot fork another child
        children = subprocess.run(["pgrep", "-P", str(postmaster)], stdout=subprocess.PIPE)
        for pid in [*map(int, children.stdout.split()), postmaster]:
            with suppress(ProcessLookupError):
                os.kill(pid, number)


class PlainServer(Server):
    """A server that we run with pg_ctl. It listens on a socket in a private directory."""

    def __init__(self, number, **settings):
        super().__init__(f"server{number}", str(SOCKETS), 5432 + number)
        run_as_server("mkdir", "-p", "-m", "700", SOCKETS)
        run_as_server("initdb", "-N", "-A", "trust", "-U", "postgres", "-E", "UTF8", self.data)
        settings = {
            "port": self.port,
            "listen_addresses": "",
            "unix_socket_directories": SOCKETS,
            "shared_preload_libraries": "jobq",
            "max_connections": 200,
            "max_worker_processes": 30,
            "fsync": "off",
            "jit": "off",
            **settings,
        }
        with open(self.data / "postgresql.conf", "a") as conf:
            conf.writelines(f"{name} = '{value}'\n" for name, value in settings.items())
        self.start()
        self.sql("postgres", "CREATE ROLE app LOGIN")

    def start(self):
        run_as_server("pg_ctl", "-D", self.data, "-l", TMP / f"{self.name}.log", "-w", "start")

    def crash(self):
        run_as_server("pg_ctl", "-D", self.data, "-m", "immediate", "stop")

    def hang(self):
        """Freezes the server, so that its connections stay open but get no response."""
        atexit.register(self.resume)  # a frozen server could not be stopped
        self.signal_all(signal.SIGSTOP)

    def resume(self):
        self.signal_all(signal.SIGCONT)
        atexit.unregister(self.resume)
