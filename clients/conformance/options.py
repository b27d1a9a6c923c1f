"""Checks that a library passes every option of a call to the server unchanged.

The SQL function's arguments decide which options a call has, so a new argument fails the check
until it has an example here. No example equals its default, and no two are alike.
"""

import datetime
import itertools
import json


def ms(number):
    return datetime.timedelta(milliseconds=number)


# This offset differs from UTC, and from the time zones that the scenarios set.
ZONE = datetime.timezone(-datetime.timedelta(hours=9, minutes=30))
TOMORROW = datetime.datetime.now(ZONE).replace(microsecond=250_000) + datetime.timedelta(days=1)
DAY = 86_400_000

# The payloads are 0, 1 and 2, and each job's values are at that index.
PER_JOB = {
    "cost": [0, 5, 6],
    "group_key": ['größe, "a" \\', None, "NULL"],
    "unique_key": ["{u'0}", "u1", None],
    "headers": [{"trace": "4f1a", "none": None}, None, {"list": [1.5, "\\"]}],
}
JOB = {
    "priority": -7,
    "max_attempts": 9,
    "timeout": ms(61_250.5),
    "expires_in": ms(40 * DAY + 125),
    "group_lease": ms(62_375),
    "unique_for": ms(2 * DAY + 625),
    **PER_JOB,
}
DEBOUNCED = {"delay": ms(3 * DAY), "on_conflict": "replace", "max_delay": ms(3_700_875)}
SCHEDULE = {"timezone": "Asia/Kolkata", "jitter": ms(750), "on_conflict": "error"}

# A definition can have defaults for these options. A call's own options must override them.
DEFAULTS = {
    "priority": 1,
    "max_attempts": 2,
    "timeout": ms(3000),
    "expires_in": ms(4 * DAY),
    "delay": ms(5000),
    "unique_for": ms(6000),
    "on_conflict": "keep",
    "max_delay": ms(7000),
    "cost": [8, 8, 8],
    "group_key": ["g", "g", "g"],
    "unique_key": ["a", "b", "c"],
}

QUEUE = {
    "max_attempts": 3,
    "lease": ms(31_250),
    "timeout": ms(61_250.5),
    "on_crash": "fail",
    "backoff": "linear",
    "backoff_base": ms(250),
    "backoff_cap": ms(63_500),
    "concurrency": 4,
    "rate_limit": 50,
    "rate_interval": ms(1500),
    "rate_burst": 6,
    "group_rate_limit": 7,
    "group_rate_interval": ms(1750),
    "max_payload_bytes": 8000,
    "keep_completed": ms(2 * DAY + 125),
    "keep_dead": ms(40 * DAY + 375),
    "dead_letter_queue": "other",
    "events": ["completed", "dead"],
    "alert_dead": 9,
    "alert_dead_interval": ms(64_625),
}
# Some settings exclude each other, and two Booleans can only be told apart if they differ.
QUEUES = [
    {**QUEUE, "group_lease": ms(62_375), "on_retry": "pass", "on_dead": "skip", "notify": True},
    {**QUEUE, "isolate_above": 10, "aging": True},
    {"group_concurrency": 11, "limit_name": "shared", "rate_limit": 12, "keep_payload": False},
]

STORED_JOBS = """
    SELECT j.payload, j.name, j.priority, j.max_attempts, j.timeout, j.cost, j.group_key,
        CASE WHEN j.headers ? 'jobq_tags' THEN nullif(j.headers - 'jobq_tags', '{}')
            ELSE j.headers END AS headers,
        j.group_lease, j.unique_key, j.batch::text, v.run_at, v.run_at - j.created AS delay,
        j.expires - j.created AS expires_in,
        (SELECT until - j.created FROM jobq_internal.unique_window WHERE job_id = j.id)
            AS unique_for,
        ARRAY(SELECT on_job::text FROM jobq_internal.dependency WHERE job_id = j.id ORDER BY on_job)
            AS after,
        CASE j.after_dead WHEN 'c' THEN 'cancel' WHEN 'r' THEN 'run' END AS after_dead
    FROM jobq.jobs v JOIN jobq_internal.job j ON j.id = v.job_id
    WHERE v.queue = '%s' ORDER BY j.id"""


# The outbox takes the time more than once per job, so relative times are only close.
STORED_IN_OUTBOX = """
    SELECT payload, headers, o.*, o.run_at - enqueued_at AS delay,
        (options ->> 'expires_at')::timestamptz - enqueued_at AS expires_in
    FROM jobq.outbox, jsonb_to_record(options) o (name text, priority int, max_attempts int,
        timeout interval, cost int, group_key text, group_lease interval, unique_key text,
        unique_for interval, run_at timestamptz, after text[], after_dead text, on_conflict text,
        max_delay interval)
    WHERE queue = '%s' ORDER BY id DESC"""


def encode(options, native):
    """Encodes durations and times for the adapter: as strings, or to become native values."""

    def value_of(value):
        if isinstance(value, datetime.timedelta):
            return {"ms": value / ms(1)} if native else "%s ms" % (value / ms(1))
        return {"time": value.isoformat()} if native else value.isoformat()

    return json.loads(json.dumps(options, default=value_of))


def only(options, names):
    return {name: value for name, value in options.items() if name in names}


def of_job(options, payload):
    """Returns the options of the job with this payload."""
    return {name: value[payload] if name in PER_JOB else value for name, value in options.items()}


def compare(what, wanted, stored):
    wrong = [
        "%s is %r, but should be %r" % (name, stored[name], value)
        for name, value in wanted.items()
        if stored[name] != value
    ]
    if wrong:
        raise RuntimeError("\n".join([what + ":", *wrong]))


class OptionCheck:
    """Makes calls through one adapter. Its methods raise RuntimeError if a check fails.

    `send` sends a command and returns the result. `lacks` lists options that the library doesn't
    have. `limit` is the time to wait for child jobs, in seconds.
    """

    def __init__(self, database, send, lacks, limit):
        self.database, self.send, self.lacks, self.limit = database, send, set(lacks), limit
        self.numbers = itertools.count()

    def run(self, call):
        self.create_queue("other")
        checks = {"create_queue": self.check_queues, "alter_job": self.check_alter_job}
        checks.get(call, self.check_jobs)(call)

    def value(self, query):
        return self.database.run(query)[0][0]

    def create_queue(self, name):
        self.database.run("SELECT jobq.create_queue('%s', on_conflict => 'keep')" % name)
        self.database.run("SELECT jobq.grant_queue('%s', 'app', '{enqueue,manage}')" % name)

    def supported(self, function, examples, others):
        """Drops the options that the function lacks, and fails if an argument has no example.

        `others` lists the arguments that need none.
        """
        query = "SELECT proargnames[:pronargs] FROM pg_proc WHERE oid = 'jobq.%s'::regproc"
        singular = {name + "s": name for name in PER_JOB}
        names = {singular.get(name, name) for name in self.value(query % function)}
        names -= others | self.lacks
        if missing := names.difference(*examples):
            raise RuntimeError("options.py has no example for %s of %s()" % (missing, function))
        return [only(example, names) for example in examples]

    def after_and_batch(self):
        after = [self.value("SELECT jobq.enqueue('other')::text") for _ in range(2)]
        return after, self.value("SELECT jobq.open_batch('other')::text")

    def job_examples(self, call):
        if call == "schedule":
            examples = [
                {**JOB, **SCHEDULE, "missed": "all", "enabled": False},
                {**JOB, **SCHEDULE, "missed": "last", "overlap": "skip", "priority": 0},
            ]
            return self.supported(call, examples, {"queue", "payload", "name", "cron", "job_name"})
        after, batch = self.after_and_batch()
        examples = [
            {**JOB, "delay": ms(3_600_750), "after": after, "after_dead": "cancel"},
            {**JOB, "run_at": TOMORROW, "after": after[:1], "after_dead": "run", "batch": batch},
            {**JOB, "run_at": TOMORROW, "priority": 0, "headers": [{"same": 1}] * 3},
        ]
        others = {"queue", "payload", "payloads", "name"}
        if call in ("run", "run_many"):
            others |= {"after", "after_dead", "batch", "on_conflict", "max_delay"}
            return self.supported("enqueue", examples, others)
        if call == "open_batch":
            return self.supported(call, examples, others | {"on_conflict", "max_delay"})
        return self.supported(call, [*examples, {**JOB, **DEBOUNCED}], others)

    def check_jobs(self, call):
        """Passes each example as options, as options that override defaults, and as defaults."""
        for example in self.job_examples(call):
            options = example
            if call == "run_many":
                # The options apply to all children, so a unique key would leave only one.
                options = only(example, example.keys() - {"unique_key", "unique_for"})
                options.update({name: options[name][:1] * 3 for name in only(options, PER_JOB)})
            defaults = only(example, DEFAULTS)
            if call == "schedule":
                del defaults["on_conflict"]  # as a default, it would be about the unique key
            overridden = only(DEFAULTS, only(defaults, options))
            if "run_at" in options:
                overridden["delay"] = DEFAULTS["delay"]
            self.check_call(call, {}, options, native=False)
            self.check_call(call, overridden, options, native=True)
            self.check_call(call, defaults, only(options, options.keys() - defaults), native=True)
        self.check_call(call, defaults, {}, native=False)

    def check_call(self, call, defaults, options, native):
        queue = "%s_%d" % (call, next(self.numbers))
        self.create_queue(queue)
        payloads = [0, 1, 2] if call.endswith("_many") else [0]
        given = of_job(options, 0)
        if call == "enqueue_many":
            plural = {name: name + "s" for name in ("cost", "group_key", "unique_key")}
            given = {plural.get(name, name): value for name, value in options.items()}
        self.make_jobs(call, queue, payloads, encode(defaults, native), encode(given, native))

        what = "%s with defaults %s and options %s" % (call, list(defaults), list(options))
        self.check_stored(what, queue, payloads, {**defaults, **options})

    def check_stored(self, what, queue, payloads, wanted):
        wanted.pop("on_conflict", None)  # not stored, but max_delay fails without 'replace'
        if "run_at" in wanted:
            wanted.pop("delay", None)
        if "max_delay" in wanted:
            wanted["delay"] = wanted.pop("max_delay")
        if queue.startswith("schedule"):
            query = "SELECT *, state = 'active' AS enabled FROM jobq.schedules WHERE name = '%s'"
            (schedule,) = self.database.records(query % queue)
            compare(what, {"cron": "0 0 29 2 *", **of_job(wanted, 0)}, schedule)
            self.database.run("SELECT jobq.run_schedule('%s')" % queue)
            wanted = only(wanted, JOB.keys() - {"headers"})  # the schedule adds its own headers
        jobs = self.database.records(STORED_JOBS % queue)
        compare(what, {"payloads": payloads}, {"payloads": [job["payload"] for job in jobs]})
        for job in jobs:
            own = {"name": "do", **of_job(wanted, job["payload"])}
            for key, dependent in ("group_key", "group_lease"), ("unique_key", "unique_for"):
                if own.get(key) is None:
                    own.pop(dependent, None)
            compare("%s, job %d" % (what, job["payload"]), own, job)

    def make_jobs(self, call, queue, payloads, defaults, options):
        members = {"queue": queue, "defaults": defaults, "options": options}
        if call == "enqueue":
            self.send(call, {**members, "payload": 0})
        elif call == "enqueue_many":
            self.send(call, {**members, "payloads": payloads})
        elif call == "open_batch":
            self.send("batch", {**members, "payload": 0, "members": []})
        elif call == "schedule":
            self.send(call, {**members, "payload": 0, "cron": "0 0 29 2 *", "schedule_name": queue})
        else:
            action = ["step", queue, payloads if call == "run_many" else 0, options, defaults]
            parent = self.send("enqueue", {"queue": "parents", "payload": [{call: action}]})
            waits = "SELECT state NOT IN ('ready', 'active') FROM jobq.job(%s)" % parent
            self.database.poll(waits, self.limit)

    def check_alter_job(self, call):
        examples = [
            {"payload": [1], "priority": -7, "run_at": TOMORROW, "max_attempts": 9},
            {"run_at": TOMORROW + ms(1500)},
            {"priority": 0},
        ]
        for native in False, True:
            queue = "%s_%d" % (call, next(self.numbers))
            self.create_queue(queue)
            job, wanted = self.value("SELECT jobq.enqueue('%s')::text" % queue), {}
            for changes in self.supported(call, examples, {"job_id"}):
                self.send("client", {"call": call, "job": job, "options": encode(changes, native)})
                wanted.update(changes)
                compare(call, wanted, self.database.records(STORED_JOBS % queue)[0])

    def check_queues(self, call):
        self.database.run("GRANT EXECUTE ON FUNCTION jobq.create_queue TO app")
        examples = self.supported(call, QUEUES, {"queue", "on_conflict", "reset"})
        for settings, native in itertools.product(examples, (False, True)):
            queue = "queue_%d" % next(self.numbers)
            self.send("client", {"call": call, "queue": queue, "options": encode(settings, native)})
            query = "SELECT * FROM jobq.queues WHERE queue = '%s'" % queue
            compare(call, settings, self.database.records(query)[0])


class OutboxOptionCheck(OptionCheck):
    """Like OptionCheck, but for a database that has an outbox instead of the extension."""

    def create_queue(self, name):
        pass  # queues exist only on the jobq server

    def after_and_batch(self):
        return [self.value("SELECT jobq.enqueue('other')::text") for _ in range(2)], None

    def supported(self, function, examples, others):
        return super().supported(function, examples, others | {"batch"})

    def check_stored(self, what, queue, payloads, wanted):
        if "run_at" in wanted:
            wanted.pop("delay", None)
        rows = self.database.records(STORED_IN_OUTBOX % queue)
        compare(what, {"payloads": payloads}, {"payloads": [row["payload"] for row in rows]})
        for row in rows:
            own = {"name": "do", **of_job(wanted, row["payload"])}
            for name in only(own, ("delay", "expires_in")):
                if row[name] and abs(row[name] - own[name]) < ms(60_000):
                    row[name] = own[name]
            compare("%s, job %d" % (what, row["payload"]), own, row)
