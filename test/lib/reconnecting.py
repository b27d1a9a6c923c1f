"""The client of the load programs, which goes on while servers stop, crash and fail over."""

import collections
import time

import psycopg2

GONE = ("57P01", "57P02", "57P03", "57P05", "25006")  # the server stops, starts, or is a standby
LIMIT = 300  # seconds in which a server must be back


class Client:
    """A connection that is made again whenever it is lost. The arguments are those of psycopg2."""

    def __init__(self, dsn="", **parameters):
        self.dsn, self.parameters, self.conn = dsn, parameters, None
        self.lost = 0  # connections
        self.errors = collections.Counter()  # all of them, also failures to connect

    def note(self, error):
        self.errors["%s %s" % (error.pgcode, str(error).split("\n")[0][:150])] += 1

    def connect(self):
        deadline = time.monotonic() + LIMIT
        while self.conn is None:
            try:
                self.conn = psycopg2.connect(self.dsn, connect_timeout=10, **self.parameters)
            except psycopg2.OperationalError as e:
                self.note(e)
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.05)

    def transaction(self, *statements, autocommit=False):
        """Runs statements, each with its parameters, and returns the rows of the last one.

        Returns None if the connection was lost, so that the outcome is unknown. Raises other errors.
        """
        self.connect()
        try:
            self.conn.autocommit = autocommit
            cursor = self.conn.cursor()
            for sql, *params in statements:
                cursor.execute(sql, params)
            rows = cursor.fetchall() if cursor.description else []
            self.conn.commit()
            return rows
        except psycopg2.Error as e:
            self.note(e)
            if not self.is_gone(e):
                raise
            self.conn.close()
            self.conn = None
            self.lost += 1
            return None

    def is_gone(self, error):
        """Rolls back after an error. Returns True if the connection cannot be used any more."""
        try:
            self.conn.rollback()
        except psycopg2.Error:
            return True
        return error.pgcode is None or error.pgcode in GONE

    def execute(self, sql, *params):
        """The same for one statement, without BEGIN and COMMIT."""
        return self.transaction((sql, *params), autocommit=True)
