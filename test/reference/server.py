"""Runs the state machine's calls on a real server, and records them as a psql script."""

import json
import os
import re
import subprocess
import time

import psycopg2

from model import Refused, require

INTERVALS = (
    "delay timeout lease expires_in unique_for max_delay retry_in group_lease backoff_base "
    "backoff_cap keep_dead keep_completed rate_interval group_rate_interval"
).split()
JSON = "payload payloads result value lines jobs".split()
NAME = re.compile(r":[jt]\d+")

# On the server, queues, groups, workers and schedules get hostile names to test quoting. All but
# queue names also contain a newline, which queue names don't allow.
HOSTILE = "'); \" \\q :x \u202e\u00e4\\"
LONG_NAMES = {name: f"{name}{HOSTILE}" for name in ("q", "other")}
LONG_NAMES |= {name: f"{name}\n{HOSTILE}" for name in "ghvws"}
SHORT_NAMES = {long: short for short, long in LONG_NAMES.items()}

# SQLSTATEs that a function may use to reject a call. Any other error is a mismatch.
REFUSALS = "JQ001 JQ002 0A000 22023 42704 42710 55000 55006".split()

# The columns to select from functions that return rows.
DELIVERY = "job_id, token, payload, attempt, max_attempts, steps, round"
COLUMNS = {
    "enqueue_many": "job_id",
    "suspend": "status, payload",
    "await": "status, state, result",
    **dict.fromkeys(["dequeue", "dequeue_any", "_dequeue_any", "complete_and_dequeue"], DELIVERY),
    **dict.fromkeys(["complete_many", "fail_many", "release_many", "extend_many"], "status"),
    **dict.fromkeys(["run_now", "delete_jobs"], "job_id, status"),
}

# The client libraries' claim has no default arguments, and returns its jobs as JSON, in which a
# job without steps has null.
CLAIM_ARGUMENTS = (
    "max_jobs lease worker wait group_batch groups max_each max_bytes group_batch_each".split()
)
CLAIM_COLUMNS = f"{DELIVERY}, last_wait"
CLAIM_ROWS = """(SELECT (j ->> 0)::bigint, (j ->> 1)::bigint, j -> 3, j -> 4, j -> 5,
        coalesce(nullif(j -> 11, 'null'), '{{}}'), j -> 16, rtrim(j ->> 17, ' 0123456789')
    FROM jsonb_array_elements({}::jsonb - 0) j) AS jobs ({})"""

# This query reads internal tables, but only to decide when to compare. It ignores two kinds of
# rechecks that the scheduler keeps repeating: those that wait for a transaction (recheck_xid), and,
# while the second transaction is open ($2), those for groups that it may have locked.
SCHEDULER_IS_IDLE = """
    SELECT NOT EXISTS (SELECT FROM jobq_internal.delayed WHERE visible_at < (SELECT jobq.clock() + '1 min')
            AND (group_id NOT IN (0, job_id)
                AND (recheck_xid IS NOT NULL OR $2 AND coalesce(leases, 0) = 0)) IS NOT TRUE)
        AND NOT EXISTS (SELECT FROM jobq_internal.unresolved)
        AND EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE backend_type = 'jobq scheduler'
            AND wait_event_type = 'Extension' AND state_change > $1)"""

# The C code writes rows without evaluating CHECK constraints, but a restore does evaluate them.
# This query generates another query, which lists the tables that contain violating rows.
FIND_VIOLATIONS = """
    SELECT string_agg(format('SELECT %L FROM %1$s WHERE NOT %s', conrelid::regclass,
        pg_get_expr(conbin, conrelid)), ' UNION ')
    FROM pg_constraint WHERE contype = 'c' AND connamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])"""


def replaced(value, names):
    """Recursively substitutes values using the `names` mapping."""
    if isinstance(value, list | tuple):
        return type(value)(replaced(item, names) for item in value)
    if isinstance(value, dict):
        return {key: replaced(item, names) for key, item in value.items()}
    return names.get(value, value)


def quoted(text):
    escaped = text.encode("unicode_escape").decode().replace("\\x", "\\u00").replace("'", "''")
    return f"E'{escaped}'" if "\\" in escaped else f"'{escaped}'"


def in_minutes(handlers):
    return {
        name: {k: f"{v} min" if k in INTERVALS else v for k, v in limits.items()}
        for name, limits in handlers.items()
    }


def literal(name, value, now):
    if name in JSON:
        return quoted(json.dumps(replaced(value, LONG_NAMES)))
    if name == "handlers":
        return quoted(json.dumps({LONG_NAMES.get(q, q): in_minutes(h) for q, h in value.items()}))
    if name in INTERVALS:
        return f"'{value} min'"
    if name == "run_at":
        return f"jobq.clock() + '{round(value - now)} min'"
    if isinstance(value, list):
        return f"ARRAY[{', '.join(literal('', v, now) for v in value)}]" if value else "'{}'"
    if isinstance(value, str) and not NAME.match(value):
        return quoted(LONG_NAMES.get(value, value))
    return "NULL" if value is None else str(value).lower()


class Session:
    def __init__(self, database):
        connection = psycopg2.connect(dbname=database)
        connection.autocommit = True
        self.cursor = connection.cursor()
        self.prepared = {}

    def execute(self, statement, *values):
        self.cursor.execute(statement, values or None)
        return self.cursor.fetchall() if self.cursor.description else None

    def query(self, statement, *values):
        """Runs a prepared statement, because planning the views costs more than reading them."""
        if statement not in self.prepared:
            self.execute(f"PREPARE s{len(self.prepared)} AS {statement}")
            self.prepared[statement] = f"EXECUTE s{len(self.prepared)}"
        execute = self.prepared[statement]
        return self.execute(f"{execute} %s", values) if values else self.execute(execute)


class Server:
    """The test database, on the server that run.sh started."""

    def __init__(self):
        self.database = "reference"
        self.walks = 0
        self.patience = 20  # maximum scheduler lag in seconds
        self.create_database()
        self.session.execute("CREATE EXTENSION jobq")
        [(self.find_violations,)] = self.query(FIND_VIOLATIONS)

    def create_database(self):
        admin = Session("postgres")
        admin.execute(f"DROP DATABASE IF EXISTS {self.database} WITH (FORCE)")
        admin.execute(f"CREATE DATABASE {self.database}")
        self.connect()

    def connect(self):
        self.session = self.first = Session(self.database)
        self.second = Session(self.database)

    def reset(self):
        self.session = self.first
        try:
            self.second.execute("ROLLBACK")
            self.first.execute("ROLLBACK")
        except psycopg2.Error:  # The previous walk crashed the server.
            self.eventually(self.connect, psycopg2.OperationalError, seconds=60)
        self.first.execute("SELECT jobq.test_reset()")
        for (queue,) in self.query("SELECT queue FROM jobq.queues ORDER BY 1 DESC"):
            self.first.execute("SELECT jobq.drop_queue(%s, true)", LONG_NAMES[queue])
        self.walks += 1
        if self.walks % 20 == 0:
            self.first.execute("VACUUM")
        self.values, self.names, self.script = {}, dict(SHORT_NAMES), []
        self.clock_changed = "-infinity"
        self.minutes = 0

    def query(self, statement, *values):
        rows = self.session.query(statement, *replaced(values, LONG_NAMES))
        return [tuple(SHORT_NAMES.get(v, v) if type(v) is str else v for v in row) for row in rows]

    def eventually(self, check, failure=AssertionError, seconds=None):
        """Retries check() until it stops raising `failure`, and returns its result."""
        began = time.monotonic()
        while True:
            try:
                return check()
            except failure:
                waited = time.monotonic() - began
                if waited > (seconds or self.patience):
                    raise
                time.sleep(0.0005 + waited / 4)

    def commit(self):
        """Commits, saving the transaction ID for check_nothing_deferred()."""
        self.session.execute(
            "SELECT set_config('reference.xid', pg_current_xact_id_if_assigned()::text, false);"
            " COMMIT"
        )

    def check_nothing_deferred(self):
        """Checks that the last commit deferred no work to the scheduler.

        Walks never reach the per-commit limits, so only a lock conflict could justify deferring. We
        filter by xmin because the scheduler also inserts these rows when it runs into the commit's
        locks.
        """
        left = self.query(
            "SELECT job_id FROM jobq_internal.unresolved"
            " WHERE xmin::text = current_setting('reference.xid', true)"
        )
        require(not left, 2, f"the commit deferred {self.named(left)} to the scheduler")

    def check_idle(self):
        second_is_open = bool(self.second.cursor.connection.info.transaction_status)
        idle = self.query(SCHEDULER_IS_IDLE, self.clock_changed, second_is_open)[0][0]
        require(idle, 24, "the scheduler did not become idle")

    def write(self, line):
        self.script.append(line if self.session is self.first else f"/* session 2 */ {line}")

    def run(self, statement):
        self.write(f"{statement};")
        return self.session.execute(NAME.sub(lambda m: str(self.values[m[0]]), statement))

    def bind(self, name, value):
        require(value not in self.names, 1, f"{name} reuses the value of {self.names.get(value)}")
        self.values[name], self.names[value] = value, name

    def named(self, value):
        """Translates the IDs, tokens and hostile names in a result into the model's names."""
        return replaced(value, self.names)

    def call(self, function, arguments, now, expected=None):
        """Calls a function and translates its result, binding new IDs to the expected names."""
        listed = [f"{k} => {literal(k, v, now)}" for k, v in arguments.items()]
        if function == "_dequeue_any":
            listed += [f"{k} => NULL" for k in CLAIM_ARGUMENTS if k not in arguments]
            listed.append("protocol => 1")
        source, columns = f"jobq.{function}({', '.join(listed)})", COLUMNS.get(function)
        if function == "_dequeue_any":
            source = " ".join(CLAIM_ROWS.split()).format(source, CLAIM_COLUMNS)
        if isinstance(expected, Refused):
            self.session.execute("SAVEPOINT refusal")
        selected = CLAIM_COLUMNS if function == "_dequeue_any" else columns
        try:
            rows = self.run(f"SELECT {selected} FROM {source}" if columns else f"SELECT {source}")
        except psycopg2.Error as error:
            self.script[-1] += f" -- {error.pgcode}"
            if not isinstance(expected, Refused) or error.pgcode not in REFUSALS:
                raise
            self.session.execute("ROLLBACK TO refusal")
            return Refused(error.pgcode)

        if columns == DELIVERY:
            return self.deliveries(rows, source)
        if function in ("run_now", "delete_jobs"):
            return self.named(rows)
        if function in ("suspend", "await"):
            return rows[0] if function == "suspend" else rows
        answer = [row[0] for row in rows] if columns else rows[0][0]
        if function in ("enqueue_many", "spawn") and isinstance(expected, list):
            array = "(array_agg(job_id))" if columns else "spawn"
            self.keep([f"{array}[{n + 1}]" for n in range(len(answer))], expected, answer, source)
        else:
            self.keep([function], [expected], [answer], source)
        return None if answer == "" else self.named(answer)

    def run_fix(self, fix, function, expected):
        """Runs a fix suggested by problems(), and binds any new job ID to the expected name."""
        answer = self.run(fix.removesuffix(";"))[0][0]
        self.keep([function], [expected], [answer], fix.removeprefix("SELECT ").removesuffix(";"))

    def keep(self, expressions, names, values, source):
        """Binds any new names, and rewrites the script's last line to set them in psql too."""
        targets = []
        for expression, name, value in zip(expressions, names, values):
            if isinstance(name, str) and NAME.match(name) and name not in self.values and value:
                self.bind(name, value)
                targets.append(f"{expression} AS {name[1:]}")
        if targets:
            self.script.pop()
            self.write(f"SELECT {', '.join(targets)} FROM {source} \\gset")

    def deliveries(self, rows, source):
        tokens = [row[1] for row in rows]
        old = [value for name, value in self.values.items() if name.startswith(":t")]
        require(all(token > max(old, default=0) for token in tokens), 3, "tokens did not increase")
        names = [f":t{len(old) + 1 + sorted(set(tokens)).index(token)}" for token in tokens]
        self.keep([f"(array_agg(token))[{n + 1}]" for n in range(len(rows))], names, tokens, source)
        self.script.append(
            f"-- starts: {' '.join(str(self.named(row[0])) for row in rows) or None}"
        )
        return [dict(zip(CLAIM_COLUMNS.split(", "), self.named(row))) for row in rows]

    def move_clock(self, minutes):
        self.minutes += minutes
        self.clock_changed = self.query("SELECT clock_timestamp()")[0][0]
        self.run(f"SELECT jobq.test_clock('{self.minutes} min')")

    def crash(self):
        """Crashes and restarts the server. Flushes WAL first, as test/t covers lost commits."""
        self.first.execute("SELECT pg_logical_emit_message(true, '', '')")
        self.write("-- The server crashes and restarts.")
        data = os.environ["PGDATA"]
        command = [
            "pg_ctl",
            "restart",
            "--silent",
            "--mode=immediate",
            f"--log={data}/../server.log",
        ]
        subprocess.run(command, check=True)
        self.connect()
        self.move_clock(0)

    def restore(self):
        self.write("-- The database is dumped, dropped and restored.")
        dump = subprocess.check_output(["pg_dump", self.database])
        self.create_database()
        command = ["psql", "-Xq", "-v", "ON_ERROR_STOP=1", self.database]
        restored = subprocess.run(command, input=dump, capture_output=True)
        if restored.returncode != 0:
            self.create_database()  # for the next walk
            self.session.execute("CREATE EXTENSION jobq")
        require(restored.returncode == 0, 2, f"the restore failed: {restored.stderr.decode()}")
        self.move_clock(0)
        self.run("SELECT jobq.adopt()")
