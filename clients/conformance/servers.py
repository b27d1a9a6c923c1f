"""The servers of the scenarios. server.sh runs each one, and ends when this process does."""

import contextlib
import os
import subprocess
import threading
import time

import psycopg2

HERE = os.path.dirname(os.path.abspath(__file__))


class Server:
    """A PostgreSQL server with jobq, and a PgBouncer in front of it."""

    def __init__(self, built=None, slow_disk=False):
        env = dict(os.environ, JOBQ_BUILT=built) if built else None
        self.process = subprocess.Popen(
            ["bash", os.path.join(HERE, "server.sh"), *(["--slow-disk"] if slow_disk else [])],
            env=env,
            text=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        answer = self.process.stdout.readline().split()
        if answer[:1] != ["up"]:
            raise SystemExit("the server did not start")
        self.port, self.pooler_port, self.password, self.built, routers = answer[1:]
        self.has_routers = routers == "1"
        self.stopped = set()

    def tell(self, command):
        """Stops or starts the server or the pooler, and returns when that is done."""
        which = "pooler " if command.startswith("pooler") else ""
        (self.stopped.discard if command.endswith("start") else self.stopped.add)(which + "start")
        self.send(command)

    def send(self, command):
        self.process.stdin.write(command + "\n")
        self.process.stdin.flush()
        if self.process.stdout.readline() != "done\n":
            raise RuntimeError("the server could not do this: " + command)

    def has_small_disk(self):
        """Returns whether full_disk() is available, which takes slow_disk and root."""
        with contextlib.closing(self.connect("postgres")) as connection:
            cursor = connection.cursor()
            cursor.execute("SELECT FROM pg_tablespace WHERE spcname = 'small'")
            return cursor.rowcount > 0

    @contextlib.contextmanager
    def full_disk(self):
        """Keeps the scenarios' tables and indexes from growing. The WAL is on another disk."""
        self.send("disk fill")
        try:
            yield
        finally:
            self.send("disk free")

    def crashes(self):
        """What the logs of the server and of PgBouncer say about crashes."""
        self.process.stdin.write("crashes\n")
        self.process.stdin.flush()
        return list(iter(self.process.stdout.readline, "done\n"))

    def restore(self):
        """Starts what a scenario has stopped."""
        for command in sorted(self.stopped, reverse=True):
            self.tell(command)

    def url(self, database, port):
        """The address for a worker library, which connects as an ordinary role."""
        return "postgresql://app:%s@127.0.0.1:%s/%s" % (self.password, port, database)

    def connect(self, database):
        """A direct connection of the superuser."""
        connection = psycopg2.connect(
            host="127.0.0.1",
            port=self.port,
            user="postgres",
            dbname=database,
            password=self.password,
            connect_timeout=60,
            options="-c statement_timeout=60s",
        )
        connection.autocommit = True
        return connection

    def close(self):
        self.process.stdin.close()
        self.process.wait()


class Servers:
    """One server for all scenarios that leave it alone, and some for those that stop it."""

    def __init__(self, private):
        self.shared = Server()
        self.idle = []
        self.all = [self.shared]
        self.changed = threading.Condition()
        self.allowed = private

    def take(self, private):
        """Returns the shared server, or one that no other scenario uses until release()."""
        if not private:
            return self.shared
        with self.changed:
            while not self.idle and not self.allowed:
                self.changed.wait()
            if self.idle:
                return self.idle.pop()
            self.allowed -= 1
        server = Server(self.shared.built)
        self.all.append(server)
        return server

    def release(self, server):
        if server is not self.shared:
            with self.changed:
                self.idle.append(server)
                self.changed.notify()

    def close(self):
        for server in reversed(self.all):
            server.close()


class Database:
    """The database of one scenario, with the connection that its `sql` lines use."""

    def __init__(self, server, name, way):
        self.server, self.name, self.connection = server, name, None
        self.for_programs = name  # the database that the programs connect to
        self.copy("scenario", name)
        # Then test_clock() works.
        self.as_admin("ALTER DATABASE %s SET jobq.test = on" % name)
        self.run("SELECT jobq.adopt()")
        if way == "router":
            self.make_router()

    def copy(self, template, name):
        # Without fsync, copying the files costs less than writing each page to the WAL.
        self.as_admin("CREATE DATABASE %s TEMPLATE %s STRATEGY FILE_COPY" % (name, template))

    def make_router(self):
        """Makes a router whose only shard is the database of the scenario."""
        self.for_programs = self.name + "_router"
        self.copy("router", self.for_programs)
        self.as_admin(
            """SELECT jobq_router.set_shards(ARRAY[concat('host=',
			current_setting('unix_socket_directories'), ' port=', current_setting('port'),
			' dbname=%s')])"""
            % self.name,
            self.for_programs,
        )

    def as_admin(self, statement, database="postgres"):
        connection = self.server.connect(database)
        try:
            connection.cursor().execute(statement)
        finally:
            connection.close()

    def run(self, statement):
        """Returns the rows, or an empty list if the statement has none."""
        if self.connection is None or self.connection.closed:
            self.connection = self.server.connect(self.name)
        cursor = self.connection.cursor()
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else []

    def poll(self, query, seconds):
        """Asks until the first value is true. The server may be away meanwhile. Returns the last
        answer if the time is over, and None if the query came true."""
        end = time.monotonic() + seconds
        pause = 0.01
        while True:
            try:
                answer = self.run(query)
                if answer and answer[0][0] is True:
                    return None
            except psycopg2.OperationalError as error:
                answer = str(error).strip()
            if time.monotonic() > end:
                return answer
            time.sleep(pause)
            pause = min(pause * 1.5, 0.1)

    def close(self):
        if self.connection is not None:
            self.connection.close()

    def drop(self):
        self.close()
        for name in {self.for_programs, self.name}:
            self.as_admin("DROP DATABASE IF EXISTS %s WITH (FORCE)" % name)
