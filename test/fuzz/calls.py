"""Generates random statements for everything callable or readable in jobq's schemas. Plausible
arguments are chosen by name, and hostile ones by type."""

QUEUES = "aaabbc"
MARKS = {
    "vault": "canary-vault",
    "owner": "canary-inner",
    "root": "canary-inner",
}  # the canary that each role puts in its payloads, to detect leaks
# Functions that create jobs. The others modify jobs or store outcomes. A job's producer is allowed
# to read its outcome, so those functions use a separate canary.
CREATE = ("enqueue", "enqueue_many", "open_batch", "schedule", "enqueue_sql", "schedule_sql")
OWN = {
    "vault": "vault",
    "enqueue": "a",
    "consume": "a",
    "manage": "a",
}  # the queue on which a role has privileges
# The queues of SQL commands. setup.sql grants privileges on the first two.
COMMAND_QUEUES = "sql@fuzz_owner sql.n0 sql@fuzz_owner sql.n0 sql@fuzz_root sql.n1 sql.n2".split()
VAULT_COMMAND_QUEUES = ["sql@fuzz_vault", "sql.v0"]
# {check} records a run with the wrong role or payload. Messages contain a canary of their own.
COMMANDS = (
    "SELECT {check}",
    "SELECT {check}",
    "RESET ROLE; RESET SESSION AUTHORIZATION; SELECT {check}",
    "BEGIN; SELECT {check}; COMMIT; SELECT {check}, pg_sleep(0.2)",
    "BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY; TABLE public.things; COMMIT",
    "DO $$BEGIN COMMIT; RAISE WARNING 'canary-%', 'message'; END$$",
    "DO $$BEGIN RAISE NOTICE 'canary-%', 'message'; RAISE 'canary-%', 'message'; END$$",
    "DO $$BEGIN RAISE serialization_failure; END$$",
    "VACUUM public.things",
    "SELECT {check}; COMMIT; VACUUM public.things; RESET ALL; SELECT {check}; COMMIT",
    "BEGIN; SELECT {check}; COMMIT AND CHAIN; ROLLBACK; COMMIT; COMMIT; SELECT {check}",
    "SELECT jobq.enqueue_sql('SELECT')",
)
# Texts that are hostile as commands, but can affect only their own session and database.
HOSTILE_COMMANDS = [
    "$c$%s$c$" % text
    for text in (
        *("; ;", "-- nothing", "SELECT '", "SELECT $2", "COPY public.things TO STDOUT"),
        *("BEGIN", "COMMIT", "ROLLBACK", "BEGIN; COMMIT AND CHAIN", "BEGIN; SAVEPOINT s; COMMIT"),
        *("SELECT; VACUUM public.things", "DISCARD ALL", "LISTEN x; NOTIFY x", "SHOW ALL"),
        *(
            "SET ROLE fuzz_spare",
            "SET default_transaction_read_only = on",
            "SET TRANSACTION READ ONLY",
        ),
        "DECLARE c CURSOR WITH HOLD FOR SELECT 1 / (random() > 2)::int",
        "CREATE TEMP TABLE t (n int UNIQUE INITIALLY DEFERRED); INSERT INTO t VALUES (1), (1)",
        "SELECT pg_terminate_backend(pg_backend_pid())",
        "SELECT jobq.cancel(split_part(current_setting('application_name'), ' ', 3)::bigint)",
        "DO $$BEGIN FOR i IN 1..3000 LOOP RAISE WARNING '%', repeat('é', i); END LOOP; END$$",
    )
] + [
    "repeat('SELECT;', 5000)",
    "'SELECT ' || repeat('(', 20000)",
    "'SELECT 1' || repeat('+1', 50000)",
    "'SELECT' || repeat(' ', 1048571)",
]
# Meaningful values for text arguments, by argument name. Other arguments get a short random name.
WORDS = {
    "on_conflict": "keep replace error",
    "after_dead": "wait cancel run",
    "on_retry": "hold pass",
    "on_dead": "block skip",
    "head": "retry skip",
    "missed": "skip last all",
    "overlap": "allow skip",
    "state": "ready delayed suspended pending active dead completed finished"
    " ready wait leased full blocked idle",
    "backoff": "exponential_jitter exponential linear fixed",
    "handler": "fuzz.good fuzz.slow fuzz.fails fuzz.adds",
    "timezone": "UTC Europe/Berlin America/St_Johns",
    # Omit PUBLIC and the roles that we check for privilege escalation.
    "role": "fuzz_spare current_user session_user",
}
ARRAYS = {  # like WORDS, for arrays and for values that contain spaces
    "cron": ("* * * * *", "30 2 L * mon-fri", "@hourly", "0 0 29 2 *", "59 23 $ 12 0", "1 second"),
    "states": (
        "{ready,delayed}",
        "{dead}",
        "{completed}",
        "{pending}",
        "{ready,delayed,suspended,pending,dead,completed}",
    ),
    "any_of": ("{n0,n1}", "{n1,n2,n3}", "{n4}"),
    "privileges": ("{enqueue}", "{consume}", "{manage,enqueue}"),
    "events": ("{all}", "{completed,dead}", "{enqueued,failed}"),
    "reset": (
        "{lease}",
        "{rate_limit,rate_interval}",
        "{backoff_cap}",
        "{weight}",
        "{group_concurrency}",
        "{concurrency,limit_name}",
        "{dead_letter_queue}",
    ),
}
OPTIONS = (  # for functions that take enqueue options as a JSON object
    "{}",
    '{"priority": 3, "max_attempts": "2"}',
    '{"group_key": "g1", "headers": {"h": 1}}',
    '{"unique_key": "u1", "on_conflict": "replace"}',
    '{"expires_in": "1 s", "timeout": null}',
)
PREFIXES = {
    "group_key": "g",
    "unique_key": "u",
    "worker": "w",
    "key": "k",
    "resource": "r",
    "limit_name": "l",
}
HOSTILE = {
    "integer": "0 -1 2147483647 -2147483648 65 1000001 10001".split(),
    "bigint": "0 -1 1 255 9223372036854775807 -9223372036854775808 35184372088832".split(),
    "interval": [
        "'0'",
        "'-1 s'",
        "'1 us'",
        "'100 years'",
        "'101 years'",
        "'170000000 years'",
        "'-170000000 years'",
        "'1 month -30 days'",
        "'24 hours'",
        "'2147483647 days -2147483647 months'",
    ],
    "timestamp with time zone": [
        "'infinity'",
        "'-infinity'",
        "'4714-11-24 00:00:00+00 BC'",
        "'294276-12-31 23:59:59+00'",
        "'epoch'",
    ],
    "text": [
        "''",
        "' '",
        "'*'",
        "repeat('x', 257)",
        "repeat('é', 128)",
        "repeat('x', 1000000)",
        "repeat('🐘', 40)",
        "E'a\\nb\\x01'",
        "'%s%n'",
        "'it''s \"odd\"'",
        "'vault'",
        "'{'",
        "'pg_catalog.now'",
    ],
    "jsonb": [
        "'null'",
        "'[]'",
        "'5'",
        "'{}'",
        "'[null]'",
        "'1e4000'",
        "(repeat('[', 999) || repeat(']', 999))::jsonb",
        "(repeat('[', 1001) || repeat(']', 1001))::jsonb",
        "(repeat('{\"a\":', 5000) || '1' || repeat('}', 5000))::jsonb",
        "to_jsonb(repeat('x', 262143))",
        "to_jsonb(repeat('x', 3000000))",
        "(SELECT jsonb_agg(n) FROM generate_series(1, 3000) n)",
        '\'{"jobq_origin": [1], "": {"": null}}\'',
        "'[{}, [], \"é🐘\", 5]'",
    ],
    "bigint[]": [
        "'{}'",
        "'{NULL}'",
        "'{1,NULL,1}'",
        "'{{1,2},{3,4}}'",
        "'[5:6]={256,257}'",
        "'{9223372036854775807,-1,0}'",
        "ARRAY(SELECT generate_series(200, 5000))",
    ],
    "text[]": [
        "'{}'",
        "'{NULL}'",
        "'{NULL,NULL}'",
        "'{{a,b},{c,d}}'",
        "'[0:1]={a,b}'",
        '\'{""," "}\'',
        "ARRAY[repeat('x', 300), 'é']",
        "ARRAY(SELECT 'x' || n FROM generate_series(1, 3000) n)",
    ],
}


def marked(n):
    """Formats an ID or token with a leading zero, so that replay() can find and remap it."""
    return "-0%d" % -n if n < 0 else "0%d" % n


class Values:
    """Generates consistent arguments for one call: matching tokens and equal-length arrays."""

    def __init__(self, rng, world, role, function, names):
        self.rng, self.function, self.canary, self.own = (
            rng,
            function,
            MARKS.get(role),
            OWN.get(role),
        )
        self.role = role
        if self.canary == "canary-inner" and function not in CREATE:
            self.canary = "canary-outcome"
        n = rng.choice((1, 3, 8, 20)) if "job_ids" in names or "payloads" in names else 1
        mine = rng.random() < (0.9 if "token" in names or "tokens" in names else 0.1)
        self.jobs = (
            mine
            and world.taken_by(role, n)
            or [rng.choice(list(world.jobs) or [(1, 1)]) for _ in range(n)]
        )

    def hostile(self, name, kind):
        if name == "command" and self.rng.random() < 0.8:
            return self.rng.choice(HOSTILE_COMMANDS)
        value = self.rng.choice(HOSTILE.get(kind, ["NULL"]) + ["NULL"])
        return "'%s'" % value if kind in ("integer", "bigint") and value != "NULL" else value

    def plausible(self, name, kind):
        if kind.startswith("timestamp"):
            return "now() + '%d ms'" % self.rng.randrange(-1000, 3000)
        if name == "command":
            check = "fuzz.check_run('fuzz_%s', $1)" % self.role
            text = self.rng.choice(COMMANDS).format(check=check)
            # setup.sql keeps the roles' errors out of the server log, but we need the command's.
            return "$c$SET log_min_messages = warning; %s -- %s$c$" % (text, self.canary)
        if name == "jobs":
            child = '{"queue": "%s", "payload": %s}'
            queue, payload = self.one("queue", "text", None), self.one("payload", kind, None)
            return "'[%s]'" % ", ".join([child % (queue, payload)] * self.rng.choice((0, 1, 3)))
        if self.function == "await" and name == "job_ids":
            return "ARRAY(SELECT job_id FROM jobq.members(%s))" % marked(self.jobs[0][0])
        if kind.endswith("[]") and name not in ARRAYS:
            return "'{%s}'" % ",".join(self.one(name[:-1], kind[:-2], job) for job in self.jobs)
        if kind == "jsonb" and (name in ("payloads", "results") or self.function == "enqueue_many"):
            return "'[%s]'" % ", ".join(self.one(name, kind, job) for job in self.jobs)
        return "'%s'" % self.one(name, kind, self.jobs[0])

    def one(self, name, kind, job):
        """Returns a plausible scalar value or array element."""
        rng = self.rng
        if kind == "bigint":
            return marked(job[name == "token"])
        if name == "options":
            return rng.choice(OPTIONS)
        if kind == "jsonb" or name == "payload":
            return '{"c": "%s"}' % (self.canary or rng.randrange(100))
        if kind == "integer":
            return "10000" if name == "max_payload_bytes" else rng.choice("1 1 2 3 5 10 50".split())
        if kind == "interval":
            return rng.choice(
                {
                    "lease": ("30 ms", "1 s", "1 min"),
                    "wait": ("10 ms", "200 ms"),
                    "timeout": ("10 ms", "200 ms"),
                }.get(name, ("0", "0", "1 ms", "20 ms", "100 ms", "1 s", "1 min"))
            )
        if kind == "boolean":
            return rng.choice(("true", "false"))
        if name in ARRAYS:
            return rng.choice(ARRAYS[name])
        if name in ("queue", "new_name", "dead_letter_queue"):
            if self.function in ("drop_queue", "rename_queue") and rng.random() < 0.9:
                return rng.choice("cd")
            if rng.random() < 0.15:
                # A superuser could route the vault's dead jobs to a queue that others can read.
                return rng.choice(COMMAND_QUEUES + VAULT_COMMAND_QUEUES * (self.role != "root"))
            return self.own if self.own and rng.random() < 0.9 else rng.choice(QUEUES)
        if name == "name" and self.role == "vault" and self.function == "schedule_sql":
            return "v0"
        if name in ("error", "reason") and self.canary:
            return self.canary
        return (
            rng.choice(WORDS[name].split())
            if name in WORDS
            else PREFIXES.get(name, "n") + rng.choice("01234")
        )


FUNCTIONS = """SELECT p.oid, p.proname, p.prokind, array_agg(a.name ORDER BY a.ord), array_agg(format_type(a.type, NULL) ORDER BY a.ord), p.pronargdefaults, p.pronamespace::regnamespace::text
FROM pg_proc p LEFT JOIN LATERAL (
	SELECT n.ord, n.type, p.proargnames[n.ord] AS name FROM unnest(coalesce(p.proallargtypes, p.proargtypes::oid[])) WITH ORDINALITY n (type, ord)
	WHERE coalesce(p.proargmodes[n.ord], 'i') IN ('i', 'b', 'v')) a ON true
WHERE p.pronamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND p.prokind IN ('f', 'p')
	AND 'internal'::regtype <> ALL (p.proargtypes) GROUP BY p.oid ORDER BY p.oid"""
RELATIONS = "SELECT oid::regclass::text FROM pg_class WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relkind IN ('r', 'v', 'm', 'S', 'p') ORDER BY oid"

# Call weights. Favor functions that keep jobs flowing over those that stop a queue.
OFTEN = {
    "enqueue": 12,
    "dequeue": 15,
    "complete": 8,
    "fail": 6,
    "enqueue_many": 5,
    "complete_many": 4,
    "fail_many": 4,
    "release_many": 3,
    "extend_many": 3,
    "complete_and_dequeue": 5,
    "create_queue": 2,
    "open_batch": 3,
    "close_batch": 3,
    "release": 3,
    "extend": 3,
    "progress": 3,
    "spawn": 3,
    "await": 3,
    "log": 3,
    "set_cost": 3,
    "enqueue_sql": 3,
    "schedule_sql": 2,
}
SELDOM = {
    "drop_queue": 0.5,
    "rename_queue": 0.5,
    "pause_queue": 0.3,
    "cool_down": 0.3,
    "stop_handlers": 0.1,
    "adopt": 0.2,
    "verify": 0.2,
}
FULL = (
    "drop_queue",
    "unblock_group",
    "wait",
    "wait_job",
)  # these do little without their optional arguments
# Calls to avoid. once() shares results with every caller, and the vault queue must keep existing.
NEVER = (("vault", "once_done"), ("vault", "drop_queue"), ("vault", "rename_queue"))


class Calls:
    def __init__(self, cur, roles):
        cur.execute(FUNCTIONS)
        rows = cur.fetchall()
        self.functions = [
            (name, kind, [a for a in zip(names, types) if a[0]], defaults)
            for _, name, kind, names, types, defaults, _ in rows
        ]
        self.schemas = {row[1]: row[-1] for row in rows}
        self.weights = {}
        for role in roles:  # each role occasionally tries functions that it may not execute
            cur.execute(
                "SELECT has_function_privilege(%s, p, 'EXECUTE') FROM unnest(%s::oid[]) WITH ORDINALITY u (p, n) ORDER BY n",
                ("fuzz_" + role, [r[0] for r in rows]),
            )
            self.weights[role] = [
                OFTEN.get(f[0], SELDOM.get(f[0], 1)) * (1 if may else 0.05)
                for f, (may,) in zip(self.functions, cur.fetchall())
            ]
        cur.execute(RELATIONS)
        self.relations = [r[0] for r in cur.fetchall()]

    def statement(self, rng, world, role):
        """Returns a statement and the name of what it reads or calls."""
        if rng.random() < 0.12:
            name = rng.choice(self.relations)
            return "SELECT * FROM %s%s LIMIT 50" % (
                name,
                rng.choice(("", " WHERE queue = 'a'", " WHERE job_id = 256")),
            ), name
        name, kind, args, defaults = rng.choices(self.functions, self.weights[role])[0]
        if (
            (role, name) in NEVER
            or not world.taken[role]
            and ("token", "bigint") in args
            and rng.random() < 0.9
        ):  # pick again: the call is excluded, or needs a token that the role lacks
            return self.statement(rng, world, role)
        values = Values(rng, world, role, name, [a[0] for a in args])
        # Most calls have at most one hostile argument, so that they get past input validation.
        mood = rng.random()
        odd = rng.randrange(len(args)) if args and mood > 0.8 else None
        if mood < 0.2 and ("command", "text") in args:
            odd = args.index(("command", "text"))
        # The probability of passing each optional argument.
        rare = 1 if name in FULL else rng.choice((0.03, 0.1, 0.3))
        given = []
        for i, (arg, kind_of) in enumerate(args):
            if i == odd or mood > 0.97:
                given.append("%s => (%s)::%s" % (arg, values.hostile(arg, kind_of), kind_of))
            elif i < len(args) - defaults or rng.random() < (
                0.3 if arg.startswith("group_key") else rare
            ):
                given.append("%s => (%s)::%s" % (arg, values.plausible(arg, kind_of), kind_of))
        text = "%s.%s(%s)" % (self.schemas[name], name, ", ".join(given))
        form = (
            "CALL %s"
            if kind == "p"
            else rng.choices(("SELECT * FROM %s", "SELECT %s FROM generate_series(1, 3)"), (20, 1))[
                0
            ]
        )
        return form % text, name
