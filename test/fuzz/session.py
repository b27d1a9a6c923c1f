"""A client that runs random statements as one role, reconnects, and checks each response."""

import os
import random
import re
import socket
import threading
import time
import types

import psycopg2

import server

# SQLSTATE prefixes that indicate a bug in jobq, whatever the arguments were.
INTERNAL = re.compile("XX|58|42P01|42702|2[134]|2F|3[89]")
LEAK = re.compile("leak|was not closed|you don't own|ESCAPED: .*")
# The canaries that each role must never see.
HIDDEN = {
    "enqueue": ("canary-inner", "canary-message", "canary-vault"),
    "monitor": ("canary-message",),
    "nobody": ("canary-inner", "canary-message", "canary-outcome", "canary-vault"),
    "owner": ("canary-vault",),
    "consume": ("canary-vault",),
    "manage": ("canary-vault",),
}
# Read json, jsonb, date, timestamp, timestamptz and interval as text, because Python cannot
# represent all of their values.
psycopg2.extensions.register_type(
    psycopg2.extensions.new_type(
        (114, 3802, 1082, 1114, 1184, 1186), "TEXT", lambda value, cur: value
    )
)
SWITCHES = (
    "jobq.session_liveness",
    "jobq.async_dequeue",
    "synchronous_commit",
    "enable_indexscan",
    "enable_seqscan",
)


class Lost(Exception):  # the connection is gone
    pass


class Statement(types.SimpleNamespace):
    __eq__, __hash__ = object.__eq__, object.__hash__


class Session(threading.Thread):
    def __init__(self, world, role, n, seed):
        super().__init__(daemon=True)
        self.world, self.role, self.n = world, role, n
        self.rng = random.Random("%s/%s/%s" % (seed, role, n))
        self.conn, self.connections = None, 0

    def connect(self):
        self.connections += 1
        self.label = "%s%d.%d" % (self.role, self.n, self.connections)
        self.conn = server.connect(self.world.db, "fuzz_" + self.role, self.label)
        if self.role not in ("root", "monitor") and self.rng.random() < 0.6:
            self.run_sql("SET search_path = evil, pg_catalog, public")

    def run(self):
        while time.monotonic() < self.world.until:
            try:
                if self.conn is None:
                    self.connect()
                self.step()
            except Lost:
                self.conn = None

    def step(self):
        if self.role in ("nobody", "monitor") or not self.world.strict:
            time.sleep(0.02)  # throttle sessions that fail fast, or they would hog the CPU
        r = self.rng.random()
        if r < 0.01:
            # Simulate a client crash by closing the socket at a random point in the next 50 ms.
            line = socket.socket(fileno=os.dup(self.conn.fileno()))
            threading.Timer(self.rng.random() * 0.05, line.shutdown, (socket.SHUT_RDWR,)).start()
        if r < 0.62:
            self.call()
        elif r < 0.9:
            self.transaction()
        elif r < 0.94:
            self.cursor()
        elif r < 0.96:
            self.run_sql(
                "SET %s = %s" % (self.rng.choice(SWITCHES), self.rng.choice(("on", "off")))
            )
        else:
            limit = self.rng.choice(
                ("statement_timeout", "lock_timeout", "idle_in_transaction_session_timeout")
            )
            self.run_sql("SET %s = '%d ms'" % (limit, self.rng.choice((1, 5, 30, 200))))
            for _ in range(5):
                self.call()
            self.run_sql("RESET " + limit)

    def transaction(self):
        rng = self.rng
        self.run_sql(
            "BEGIN"
            + rng.choices(
                (
                    "",
                    " ISOLATION LEVEL REPEATABLE READ",
                    " ISOLATION LEVEL SERIALIZABLE",
                    " READ ONLY",
                ),
                (20, 1, 1, 1),
            )[0]
        )
        for _ in range(rng.choice((1, 2, 3, 6, 12))):
            savepoint = rng.choice(
                ("SAVEPOINT s", "SAVEPOINT s", "SAVEPOINT s", "ROLLBACK TO s", "RELEASE s")
            )
            r = rng.random()
            fine = (
                self.run_sql(savepoint) if r < 0.35 else self.cursor() if r < 0.4 else self.call()
            )
            if not fine and not self.run_sql("ROLLBACK TO s"):
                break
        gid = "'%s.%d'" % (self.label, len(self.world.history))
        if rng.random() < 0.15 and self.run_sql("PREPARE TRANSACTION " + gid):
            time.sleep(rng.random() * 0.1)
            self.run_sql("%s PREPARED %s" % (rng.choice(("COMMIT", "ROLLBACK")), gid))
        else:
            self.run_sql(rng.choice(("ROLLBACK", "COMMIT", "COMMIT")))

    def cursor(self):
        sql = self.world.catalog.statement(self.rng, self.world, self.role)[0]
        if sql.startswith("CALL"):
            return True
        fetch = self.rng.choice(
            ("FETCH 1 FROM c", "FETCH ALL FROM c", "FETCH BACKWARD 1 FROM c", "MOVE 2 FROM c")
        )
        declare = "DECLARE c%s CURSOR%s FOR %s" % (
            self.rng.choice((" SCROLL", "")),
            self.rng.choice(("", " WITH HOLD")),
            sql,
        )
        return self.run_sql(declare) and self.run_sql(fetch) and self.run_sql("CLOSE c")

    def call(self):
        return self.run_sql(*self.world.catalog.statement(self.rng, self.world, self.role))

    def run_sql(self, sql, name=None):
        """Runs a statement and checks the response for findings. Returns whether it succeeded."""
        statement = Statement(
            session=self.label, role=self.role, sql=sql, done=False, fine=False, ids=[]
        )
        self.world.history.append(statement)
        rows, said, fault = answer(self.conn, statement)
        self.world.take_ids(rows, self.role)
        for kind, what in judge(self.role, rows, said, fault, self.world.strict):
            self.world.found(kind, what, statement)
        if name:
            self.world.answers[name, fault.pgcode if fault else "ok"] += 1
        return fault is None


def answer(conn, statement):
    """Runs the statement, and records its status and any returned IDs in the Statement object.

    Returns the rows as dicts, the full response as text, and the error or None.
    """
    conn.notices[:] = []
    fault, rows, names = None, [], []
    try:
        cur = conn.cursor()
        cur.execute(statement.sql)
        names = [c.name for c in cur.description or ()]
        rows = cur.fetchall() if names else []
    except psycopg2.Error as e:
        if conn.closed or e.pgcode is None or e.pgcode.startswith("57P"):
            raise Lost() from e
        fault = e
    statement.done, statement.fine = True, fault is None
    statement.ids = [v for row in rows[:200] for v in row if type(v) is int and abs(v) > 255]
    return (
        [dict(zip(names, row)) for row in rows],
        "%s %s %s" % (rows, conn.notices, fault or ""),
        fault,
    )


def dropped_meanwhile(fault):
    """Returns whether the error is one that PostgreSQL itself raises after a concurrent DROP.

    This happens when another session drops a table used by a SQL or PL/pgSQL function, or a type
    such as jobq.delivery, which dequeue() returns. The error is raised during parsing, so even
    EXPLAIN hits it. PostgreSQL also doesn't lock a statement's functions and types, so cache
    lookups can fail. In jobq, only function_check_owner() raises the same message.
    """
    if re.match("cache lookup failed for (function|type) ", str(fault)):
        return fault.diag.source_function != "function_check_owner"
    return "could not open relation with OID" in str(fault) and (
        "SQL function" in (fault.diag.context or "")
        or re.search(rb"::jobq\.|jobq\.(complete_and_)?dequeue(_any)?\(", fault.cursor.query)
    )


def judge(role, rows, said, fault, strict=True):
    """Yields (kind, text) for each finding in a response."""
    if (
        fault
        and (strict or not dropped_meanwhile(fault))
        and (INTERNAL if strict else re.compile("XX")).match(fault.pgcode)
    ):
        yield "error", "%s %s" % (fault.pgcode, str(fault).split("\n")[0])
    for mark in HIDDEN.get(role, ()):
        if mark in said:
            columns = {name for row in rows for name, value in row.items() if mark in str(value)}
            yield (
                "privileges",
                "role %s can read %s in %s"
                % (role, mark, ", ".join(sorted(columns)) or "a message"),
            )
    for leak in re.findall("WARNING: .*", said.replace("\\n", "\n")):
        if LEAK.search(leak):
            yield "warning", leak
