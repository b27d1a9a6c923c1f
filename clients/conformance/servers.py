"""Test servers and databases. Each server is run by server.sh, and stops when we exit."""

import contextlib
import os
import queue
import subprocess
import threading
import time

import psycopg2
import psycopg2.extras

HERE = os.path.dirname(os.path.abspath(__file__))

# Returns true once no other session is left. PgBouncer may still be opening one.
TERMINATE_OTHERS = """SELECT count(pg_terminate_backend(pid)) = 0 FROM pg_stat_activity
    WHERE datname = current_database() AND backend_type = 'client backend'
        AND pid <> pg_backend_pid()"""
# Only the role that reported a worker can remove it.
FORGET_WORKER = "SET LOCAL ROLE app; SELECT jobq.report_worker('%s', '{}', stopped => true)"
RESET = """DEALLOCATE ALL; RESET ALL; SELECT pg_advisory_unlock_all();
    SELECT jobq.unschedule(name) FROM jobq_internal.schedule;
    SELECT jobq.test_reset();
    SELECT jobq.alter_queue(name, reset => '{dead_letter_queue}') FROM jobq_internal.queue;
    SELECT jobq.drop_queue(name, force => true) FROM jobq_internal.queue"""


class Server:
    """A PostgreSQL server with jobq, and a PgBouncer in front of it."""

    def __init__(self, built=None, slow_disk=False, pool_size=8):
        env = dict(os.environ, JOBQ_POOL_SIZE=str(pool_size))
        if built:
            env["JOBQ_BUILT"] = built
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
        self.port, self.pooler_port, self.password, self.built = answer[1:]
        self.stopped = set()
        self.spare_databases = queue.SimpleQueue()

    def tell(self, command):
        """Stops or starts the server or the pooler, and waits for the command to finish."""
        which = "pooler " if command.startswith("pooler") else ""
        (self.stopped.discard if command.endswith("start") else self.stopped.add)(which + "start")
        self.send(command)

    def send(self, command):
        self.process.stdin.write(command + "\n")
        self.process.stdin.flush()
        if self.process.stdout.readline() != "done\n":
            raise RuntimeError("server command failed: " + command)

    def has_small_disk(self):
        """Returns whether full_disk() is available. It requires slow_disk and root."""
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
        """Returns the lines in the PostgreSQL and PgBouncer logs that report a crash."""
        self.process.stdin.write("crashes\n")
        self.process.stdin.flush()
        return list(iter(self.process.stdout.readline, "done\n"))

    def reuse_database(self, name):
        """Returns a database that was recycled, or else a new one with this name."""
        try:
            return self.spare_databases.get_nowait()
        except queue.Empty:
            return Database(self, name)

    def restore(self):
        """Restarts the server and the pooler if a scenario left them stopped."""
        for command in sorted(self.stopped, reverse=True):
            self.tell(command)

    def url(self, database, port):
        """Returns the connection URL for a worker library, which uses an unprivileged role."""
        return "postgresql://app:%s@127.0.0.1:%s/%s" % (self.password, port, database)

    def connect(self, database):
        """Opens a superuser connection that bypasses PgBouncer."""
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
    """A shared server for most scenarios, and a pool of private ones for those that stop theirs."""

    def __init__(self, private):
        self.shared = Server()
        self.idle = []
        self.all = [self.shared]
        self.changed = threading.Condition()
        self.allowed = private

    def take(self, private):
        """Returns the shared server or, if private is true, reserves a server until release()."""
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
    """A scenario's database, and the connection that runs its `sql` steps."""

    def __init__(self, server, name):
        self.server, self.name, self.connection = server, name, None
        # Without fsync, copying the files costs less than writing each page to the WAL.
        self.as_admin("CREATE DATABASE %s TEMPLATE scenario STRATEGY FILE_COPY" % name)
        # jobq.test_clock() requires this setting.
        self.as_admin("ALTER DATABASE %s SET jobq.test = on" % name)
        self.run("SELECT jobq.adopt()")

    def as_admin(self, statement):
        connection = self.server.connect("postgres")
        try:
            connection.cursor().execute(statement)
        finally:
            connection.close()

    def run(self, statement):
        """Runs a statement and returns its rows, or an empty list if it has no result set."""
        if self.connection is None or self.connection.closed:
            self.connection, self.prepared = self.server.connect(self.name), {}
        cursor = self.connection.cursor()
        # Many queries are polled, and the views take far longer to plan than to read.
        if statement.startswith("SELECT") and ";" not in statement:
            if statement not in self.prepared:
                cursor.execute(f"PREPARE query_{len(self.prepared)} AS {statement}")
                self.prepared[statement] = len(self.prepared)
            statement = f"EXECUTE query_{self.prepared[statement]}"
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else []

    def records(self, query):
        """Like run(), but returns each row as a dict."""
        with self.connection.cursor(cursor_factory=psycopg2.extras.RealDictCursor) as cursor:
            cursor.execute(query)
            return cursor.fetchall()

    def poll(self, query, seconds):
        """Repeats the query until it returns true, tolerating connection errors.

        Returns None on success, or the last result or error message on timeout.
        """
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

    def recycle(self):
        """Empties the database for reuse_database(), once its workers are dead.

        This is much cheaper than a new database, but doesn't undo changes to the catalog.
        """
        # The server would remember a time in the future, such as that of its last stall.
        if self.run("SELECT jobq.clock() > clock_timestamp()")[0][0]:
            self.drop()
            return
        if self.poll(TERMINATE_OTHERS, 60) is not None:
            raise RuntimeError("could not terminate the sessions in " + self.name)
        for (name,) in self.run("SELECT worker FROM jobq.workers WHERE library IS NOT NULL"):
            self.run(FORGET_WORKER % name)
        self.run(RESET)
        self.prepared = {}
        self.server.spare_databases.put(self)

    def drop(self):
        self.close()
        self.as_admin("DROP DATABASE IF EXISTS %s WITH (FORCE)" % self.name)
