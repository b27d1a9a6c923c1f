"""The table of scenarios: for each kind of problem, how to cause it and how to fix it."""

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Any

from steps import (
    Step,
    become_standby,
    clock,
    commit,
    configure,
    connect_outbox,
    count_of,
    create_outbox,
    enqueue,
    handlers,
    id_of,
    in_shop,
    leave_open,
    own_fix,
    restart,
    start,
    stop,
    stop_producing,
    switch_to_copy,
    until,
)


@dataclass
class Scenario:
    kind: str
    severity: str
    variant: str = ""
    _: KW_ONLY

    # What happens, in this order.
    before: Sequence[Step] = ()  # runs on an empty queue, so it can move the clock safely
    load: Sequence[Step] = (enqueue("work", 20), start("old"))  # a job waits about 2 s
    cause: Sequence[Step] = ()
    meanwhile: Sequence[Step] = ()  # after the first hold; the row must outlast a second one
    fix: Sequence[Step] = ()  # defaults to the row's own

    # What every poll must show.
    key: str | None = None  # a constant, or a subquery in parentheses
    where: str = "true"  # a condition on the row
    without: Sequence[str] = ()  # kinds that must not be reported beside it
    fix_only_while: str | None = None  # the state in which the affected job has a fix

    # The first hold lasts until the affected jobs have been seen in these states.
    states: Sequence[str] = ()
    busy: bool = True  # false if the cause keeps the backlog's jobs from starting
    polls: int = 40  # at least; use more to catch a moment, such as that between two jobs

    clears_within: int = 15  # seconds after the fix
    also_clears: Sequence[str] = ()

    @property
    def name(self) -> str:
        return "-".join([self.kind, *self.variant.split()])


# Kinds whose cause cannot be held beside workers, and the tests that cover them.
TESTED_ELSEWHERE = {
    # Needs a second build, since the library refuses the SQL objects of a release candidate.
    "pending_update": "test/t/071_extension_update.pl",
}

WAITING = ("delayed", "ready")
RETRYING = ("delayed", "ready", "active")
CAPACITY = {"backlog", "concurrency", "rate_limit", "no_worker"}

PAUSE = ["SELECT jobq.pause_queue('q')"]
RESUME = "SELECT jobq.resume_queue('q')"
MEND = handlers("succeed")
IN_GROUP = "group_key => 'g'"
LARGE = "payload => to_jsonb(repeat('x', 2000))"
PROMOTE = "SELECT pg_promote()"
FILL_SLOTS = [enqueue("hang", 2), until(f"{count_of('hang', 'active')} = 2")]
FAILING_GROUP = [enqueue("flaky", 1, IN_GROUP), enqueue("quick", 3, IN_GROUP)]
UPGRADE = [start("new", thumbs=True), stop("old")]
RELEASED = until("EXISTS (SELECT FROM jobq.jobs WHERE name = 'thumb' AND state = 'delayed')")
THUMBS_LISTED = """(SELECT count(job_id) FROM jobq._list_jobs(
    'q', name => 'thumb', problem => 'no_handler'))"""

# The queue "db" has an in-database handler. Like "work", each job enqueues its successor.
HANDLE = """CREATE FUNCTION handle(jsonb) RETURNS void LANGUAGE sql
    AS $$SELECT jobq.enqueue('db'), pg_sleep(0.5)$$"""
IN_DATABASE = f"""{HANDLE};
    SELECT jobq.create_queue('db', max_attempts => 1000, backoff => 'fixed', backoff_base => '1 s');
    SELECT jobq.set_handler('db', 'handle'), jobq.enqueue_many('db', '[1, 2, 3, 4, 5]')"""
COMMANDS = """
    CREATE FUNCTION command() RETURNS void LANGUAGE sql
        AS $$SELECT jobq.enqueue_sql('SELECT command()'), pg_sleep(0.5)$$;
    SELECT jobq.enqueue_sql('SELECT command()') FROM generate_series(1, 5)"""
MORE_EXECUTORS = [configure("jobq.max_executors", 12), restart]


def alter_queue(settings: str) -> str:
    return f"SELECT jobq.alter_queue('q', {settings})"


def schedule(cron: str, job: str, options: str = "") -> str:
    arguments = f"'s', '{cron}', 'q', job_name => '{job}'" + (options and f", {options}")
    return f"SELECT jobq.schedule({arguments})"


def set_handler(concurrency: int) -> str:
    return f"SELECT jobq.set_handler('db', 'handle', '*', {concurrency}, on_conflict => 'replace')"


def claim(count: int, lease: str) -> str:
    """Lease jobs one by one to a worker that disappears, and list them in the table "claimed"."""
    return f"""CREATE TABLE claimed AS SELECT d.* FROM generate_series(1, {count}) n,
        jobq.dequeue('q', least(n, 1), '{lease}', 'gone') d"""


def await_other(first: str, second: str) -> str:
    """Make one of the two claimed jobs wait for the other. The arguments are min and max."""
    return f"""SELECT a.status FROM (SELECT {second}(job_id) AS id FROM claimed) other,
        (SELECT * FROM claimed WHERE job_id = (SELECT {first}(job_id) FROM claimed)) c,
        jobq.await(c.job_id, c.token, ARRAY[other.id]) a"""


def no_handler(severity: str, variant: str, **fields: Any) -> Scenario:
    defaults = {"key": "thumb", "fix": UPGRADE, "clears_within": 35}
    rivals = {"without": ["partial_handler"], "also_clears": ["partial_handler"]}
    return Scenario("no_handler", severity, variant, **defaults | rivals | fields)


def partial_handler(variant: str, seconds: float) -> Scenario:
    return Scenario(
        "partial_handler", "notice", variant, key="thumb", states=RETRYING, without=["no_handler"],
        cause=[enqueue("thumb", 6, seconds=seconds), RELEASED, start("new", 1, thumbs=True)],
        fix=[stop("old")], clears_within=35, also_clears=["no_handler"],
    )  # fmt: skip


def group_retrying(severity: str, variant: str, **fields: Any) -> Scenario:
    defaults = {"key": "g", "cause": FAILING_GROUP, "states": RETRYING, "fix": [MEND]}
    return Scenario("group_retrying", severity, variant, **defaults | fields)


def capacity(kind: str, variant: str, **fields: Any) -> Scenario:
    severity = "warning" if kind == "backlog" else "notice"
    others = sorted(CAPACITY - {kind})
    return Scenario(kind, severity, variant, without=others, polls=400, **fields)


# fmt: off
SCENARIOS = [
    # Jobs that workers release.
    no_handler("notice", "", cause=[enqueue("thumb")], states=WAITING),
    no_handler("critical", "old and paused", before=[enqueue("thumb", 3), clock("11 min")],
        states=WAITING, meanwhile=PAUSE, fix=[RESUME, *UPGRADE]),
    no_handler("notice", "group", states=WAITING,
        cause=[enqueue("thumb", 1, IN_GROUP), enqueue("quick", 3, IN_GROUP)]),
    no_handler("notice", "long jobs", busy=False, states=["ready"],
        cause=[enqueue("thumb", 5), RELEASED, *FILL_SLOTS, enqueue("thumb", 20)],
        where=f"jobs = 25 AND {THUMBS_LISTED} = 25",
        # The new worker runs one of the jobs, and is then too busy to reach the others.
        fix=[enqueue("thumb", 1, "priority => 1"), enqueue("hang", 2, "priority => 2"), *UPGRADE]),
    partial_handler("short jobs", 0.2),
    partial_handler("long jobs", 8),
    Scenario("partial_handler", "notice", "none released now", key="thumb", busy=False,
        load=[start("old"), enqueue("thumb"), RELEASED, *FILL_SLOTS],
        cause=[start("new", 1, thumbs=True), until(f"{count_of('thumb', 'completed')} > 0"),
            enqueue("thumb", 5)],
        without=["no_handler"], fix=[stop("old")], clears_within=35),
    Scenario("no_transaction", "notice", key="bill", cause=[enqueue("bill")], states=WAITING,
        meanwhile=PAUSE, fix=[RESUME, MEND]),
    Scenario("no_transaction", "critical", "old group", key="bill", states=WAITING,
        before=[enqueue("bill", 2, IN_GROUP), clock("11 min")], fix=[MEND], clears_within=35),

    # Failing jobs.
    group_retrying("warning", "", fix_only_while="delayed", where="""NOT EXISTS (
        SELECT FROM jobq.problems('1 s') WHERE kind = 'backlog' AND key = 'g')"""),
    group_retrying("warning", "idle queue", load=[start("old")], busy=False,
        states=["delayed", "active"], without=["backlog"]),
    group_retrying("warning", "until it snoozes", fix=[handlers("snooze")]),
    group_retrying("warning", "until it suspends", fix=[handlers("suspend")]),
    group_retrying("warning", "until it runs long", meanwhile=[handlers("hang"),
        until("EXISTS (SELECT FROM jobq_internal.lease WHERE started < now() - interval '3 s')")],
        fix=["UPDATE jobq_internal.lease SET started = started - interval '2 min'"
            " WHERE group_id IS NOT NULL"]),
    group_retrying("critical", "long backoff", cause=[], states=["delayed"],
        before=[*FAILING_GROUP, claim(1, "1 min"),
            "SELECT jobq.fail(job_id, token, 'out of stock', '1 day') FROM claimed",
            clock("11 min")],
        fix=[MEND, own_fix("group_retrying")]),
    Scenario("retrying_jobs", "warning", cause=[enqueue("flaky")], states=RETRYING,
        meanwhile=PAUSE, fix=[RESUME, MEND]),
    Scenario("retrying_jobs", "warning", "restart", cause=[enqueue("flaky")],
        meanwhile=[*PAUSE, restart], fix=[RESUME, MEND]),
    Scenario("retrying_jobs", "warning", "long backoff", cause=[enqueue("flaky")],
        meanwhile=[alter_queue("backoff_base => '1 day', backoff_cap => '1 day'"),
            until("EXISTS (SELECT FROM jobq.jobs WHERE run_at > now() + '2 hours')"),
            clock("1 hour")],
        fix=[MEND, f"SELECT jobq.run_now(ARRAY[{id_of('flaky')}])"]),
    Scenario("dead_jobs", "warning", key=id_of("broken"), where="jobs = 1", meanwhile=PAUSE,
        cause=[enqueue("broken", 1, "max_attempts => 1")],
        fix=[RESUME, MEND, own_fix("dead_jobs")]),
    Scenario("group_blocked", "critical", key="g", meanwhile=PAUSE,
        cause=[enqueue("broken", 3, f"{IN_GROUP}, max_attempts => 1")],
        fix=[RESUME, MEND, own_fix("group_blocked")]),
    Scenario("lost_leases", "warning",
        before=[enqueue("quick", 10), claim(10, "1 hour"), "SELECT jobq.end_leases('gone')"],
        meanwhile=[clock("55 min")], fix=[clock("61 min")]),

    # Capacity.
    capacity("backlog", "", fix=[stop_producing]),
    capacity("backlog", "one slot", fix=[stop_producing],
        load=[enqueue("work", 3, seconds=1.2), start("old", 1)]),
    capacity("backlog", "below the limits", fix=[stop_producing],
        before=[alter_queue("concurrency => 5, rate_limit => 1000")]),
    capacity("backlog", "slower than the rate limit", fix=[stop_producing],
        before=[alter_queue("rate_limit => 4")],
        cause=[until(f"{count_of('work', 'completed')} > 3")],
        load=[enqueue("work", 3, seconds=1.2), start("old", 1)]),
    capacity("backlog", "group", key="g", fix=[stop_producing],
        before=[enqueue("work", 20, IN_GROUP), clock("1 min")],
        load=[start("old"), until(f"{count_of('work', 'completed')} > 1")]),
    capacity("concurrency", "", before=[alter_queue("concurrency => 1")],
        fix=[own_fix("concurrency", "=> 1", "=> 9")]),
    capacity("concurrency", "no spare slot", before=[alter_queue("concurrency => 2")],
        fix=[own_fix("concurrency", "=> 2", "=> 9")]),
    capacity("rate_limit", "", before=[alter_queue("rate_limit => 1")],
        fix=[own_fix("rate_limit", "=> 1", "=> 1000")]),
    capacity("rate_limit", "with a concurrency limit",
        before=[alter_queue("rate_limit => 1, rate_interval => '3 s', concurrency => 1")],
        fix=[own_fix("rate_limit", "=> 1", "=> 1000")]),
    Scenario("no_worker", "critical", busy=False, cause=[stop("old")], fix=[start("new")]),
    Scenario("no_worker", "critical", "drained", busy=False,
        cause=[until("EXISTS (SELECT FROM jobq.workers)"), "SELECT jobq.drain_worker('old')"],
        fix=["SELECT jobq.undrain_worker('old')"]),

    # Pauses and cool-downs.
    Scenario("queue_paused", "notice", busy=False, cause=PAUSE),
    Scenario("group_paused", "notice", key="g", where="jobs = 3", meanwhile=PAUSE,
        cause=["SELECT jobq.pause_group('q', 'g')", enqueue("quick", 3, IN_GROUP)]),
    Scenario("cool_down", "notice", busy=False, cause=["SELECT jobq.cool_down('q', '1 hour')"]),
    Scenario("group_cool_down", "notice", key="g", where="jobs = 3", meanwhile=PAUSE,
        cause=["SELECT jobq.cool_down('q', '1 hour', 'g')", enqueue("quick", 3, IN_GROUP)]),

    # Stalls.
    Scenario("hung_job", "warning", key="old", meanwhile=PAUSE,
        cause=[enqueue("hang"), until(f"{count_of('hang', 'active')} = 1"),
            f"""UPDATE jobq_internal.lease SET started = started - interval '2 hours'
                WHERE {id_of('hang')} = ANY (job_ids)"""]),
    Scenario("silent_worker", "critical", key="gone", meanwhile=PAUSE,
        before=[enqueue("quick"), claim(1, "2 hours"), clock("1 hour")]),
    Scenario("locked_jobs", "critical", key="gone", meanwhile=PAUSE,
        before=[enqueue("quick"), claim(1, "1 min"),
            leave_open("BEGIN; SELECT jobq.complete(job_id, token) FROM claimed"),
            clock("1 hour")]),
    Scenario("stalled_commit", "critical",
        key="(SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep')",
        before=[configure("synchronous_commit", "local"),
            configure("synchronous_standby_names", "absent"), restart],
        cause=[leave_open(f"SET synchronous_commit = on; {enqueue('quick')}", wait=False)],
        fix=[configure("synchronous_standby_names", "")]),

    # Dependencies and signals.
    Scenario("stuck_jobs", "warning", key=id_of("hang"), meanwhile=PAUSE,
        cause=[enqueue("hang", 1, "delay => '1 day'"),
            enqueue("quick", 2, f"after => ARRAY[{id_of('hang')}]"),
            f"SELECT jobq.cancel({id_of('hang')})"]),
    Scenario("stuck_jobs", "warning", "batch", key="(SELECT min(job_id) FROM claimed)",
        where=f"job_id = {id_of('quick')} AND jsonb_array_length(fix_arguments -> 'job_ids') = 20",
        before=["SELECT jobq.open_batch('q', name => 'quick')",
            enqueue("hang", 60, f"batch => {id_of('quick')}, delay => '1 day'"),
            enqueue("broken", 20, f"batch => {id_of('quick')}"),
            f"SELECT jobq.close_batch({id_of('quick')})",
            enqueue("other", 200), claim(220, "1 min"),
            """SELECT jobq.fail(job_id, token, 'bad address', retry => false)
                FROM (TABLE claimed ORDER BY job_id) c"""],
        fix=[MEND, own_fix("stuck_jobs"), until(f"{count_of('broken', 'completed')} = 20")]),
    Scenario("dependency_cycle", "warning", key="(SELECT min(job_id) FROM claimed)",
        before=[enqueue("quick", 2), claim(2, "1 min"),
            leave_open(f"BEGIN; {await_other('min', 'max')}"), await_other("max", "min"), commit],
        meanwhile=PAUSE),
    Scenario("open_batch", "warning", key=id_of("quick"), meanwhile=PAUSE,
        cause=[MEND, "SELECT jobq.open_batch('q', name => 'quick')",
            enqueue("broken", 3, f"batch => {id_of('quick')}"),
            until(f"{count_of('broken', 'completed')} = 3")]),
    Scenario("full_inbox", "warning", key=id_of("flaky"), states=RETRYING, fix=[MEND],
        before=[enqueue("flaky"),
            f"SELECT jobq.signal({id_of('flaky')}, 'item') FROM generate_series(1, 1000)"]),

    # Schedules. Where they can, they keep firing during the hold.
    Scenario("paused_schedule", "notice", key="s",
        cause=[schedule("1 second", "quick"), "SELECT jobq.pause_schedule('s')"]),
    Scenario("broken_schedule", "critical", key="s",
        cause=[schedule("@yearly", "quick"),
            "UPDATE jobq_internal.schedule SET timezone = 'Mars', next_run = NULL"],
        meanwhile=["SELECT jobq.run_schedule('s')"],
        # Restore the zone in the fix's transaction, or the scheduler might repair it first.
        fix=[own_fix("broken_schedule", "SELECT",
            "UPDATE jobq_internal.schedule SET timezone = 'UTC'; SELECT")]),
    Scenario("unusable_schedule", "critical", key="s",
        cause=["CREATE ROLE app; SELECT jobq.grant_queue('q', 'app', '{enqueue,manage}')",
            f"SET LOCAL ROLE app; {schedule('1 second', 'quick')}",
            "SELECT jobq.revoke_queue('q', 'app', '{enqueue,manage}')"],
        fix=["SELECT jobq.grant_queue('q', 'app', '{enqueue,manage}')"]),
    Scenario("failed_schedule", "warning", key="s",
        cause=[schedule("1 second", "quick", LARGE), alter_queue("max_payload_bytes => 1024")],
        fix=[alter_queue("max_payload_bytes => 9000")]),
    Scenario("failed_schedule", "warning", "once", key="s",
        before=[schedule("@yearly", "quick", LARGE), alter_queue("max_payload_bytes => 1024"),
            clock("366 days")],
        fix=[alter_queue("max_payload_bytes => 9000"), own_fix("failed_schedule")]),
    Scenario("dead_schedule", "warning", key="s", states=["ready", "active"], meanwhile=PAUSE,
        cause=[schedule("2 seconds", "flaky", "max_attempts => 1")],
        fix=[MEND, own_fix("dead_schedule"), RESUME]),
    Scenario("late_schedule", "warning", key="s", fix=[commit],
        before=[schedule("@hourly", "quick"),
            leave_open(f"BEGIN; {schedule('@hourly', 'hang')}"), clock("62 min")]),
    Scenario("missed_schedule", "warning", key="s",
        before=[schedule("@yearly", "quick", "missed => 'skip'"), clock("800 days")]),
    Scenario("skipped_schedule", "notice", key="s", states=RETRYING, meanwhile=PAUSE,
        cause=[schedule("1 second", "flaky", "overlap => 'skip'")],
        fix=[schedule("1 second", "flaky", "overlap => 'allow'")]),

    # In-database handlers and SQL commands.
    Scenario("handlers_stopped", "critical", cause=[IN_DATABASE, "SELECT jobq.stop_handlers()"]),
    Scenario("handler_concurrency", "notice", before=MORE_EXECUTORS, cause=[IN_DATABASE],
        polls=400, fix=[set_handler(10)]),
    Scenario("no_executor", "critical", "none allowed", fix=MORE_EXECUTORS,
        before=[configure("jobq.max_executors", 0), restart], cause=[IN_DATABASE]),
    Scenario("no_executor", "critical", "all busy", fix=MORE_EXECUTORS, polls=400,
        before=[configure("jobq.max_executors", 1), restart], cause=[IN_DATABASE, set_handler(10)]),
    Scenario("unconfirmed_handler", "critical", key="public.handle(pg_catalog.jsonb)",
        cause=[IN_DATABASE, "UPDATE jobq_internal.handler SET confirmed = false"],
        fix=[set_handler(1)]),
    Scenario("unusable_handler", "critical", key="public.handle(pg_catalog.jsonb)",
        cause=[IN_DATABASE, "DROP FUNCTION handle"], fix=[HANDLE]),
    Scenario("max_commands", "warning", polls=400,
        cause=[configure("jobq.max_commands", 2), COMMANDS],
        fix=[configure("jobq.max_commands", 20)]),
    Scenario("long_command", "warning", key="s", fix=[commit],
        cause=[leave_open("BEGIN; SELECT pg_advisory_xact_lock(1)"),
            "SELECT jobq.schedule_sql('s', '3 seconds', 'SELECT pg_advisory_xact_lock(1)')"]),
    Scenario("command_warning", "warning", key="s",
        cause=["SELECT jobq.schedule_sql('s', '1 second', 'VACUUM (SKIP_LOCKED) t')",
            "CREATE TABLE t ()", leave_open("BEGIN; LOCK t")],
        fix=[commit]),

    # Outboxes.
    Scenario("outbox_stalled", "critical", key="jobq_outbox", before=[create_outbox],
        cause=["ALTER SUBSCRIPTION jobq_outbox SET (slot_name = 'lost')",
            until("NOT EXISTS (SELECT FROM pg_replication_slots WHERE active)")],
        polls=400, fix=[connect_outbox]),
    Scenario("outbox_refused", "critical", key="jobq_outbox", before=[create_outbox],
        cause=["SELECT jobq.create_queue('private')", in_shop("SELECT jobq.enqueue('private')")],
        meanwhile=["SELECT jobq.retry_outbox()", in_shop(enqueue("quick"))],
        fix=["SELECT jobq.grant_queue('private', 'shop', '{enqueue}')",
            "SELECT jobq.retry_outbox()"]),
    Scenario("outbox_incomplete", "critical", key="jobq_outbox",
        before=[create_outbox, become_standby, PROMOTE], meanwhile=[in_shop(enqueue("quick"))],
        fix=[in_shop("SELECT jobq.publish_outbox()")]),
    Scenario("outbox_incomplete", "warning", "synchronous", key="jobq_outbox",
        before=[create_outbox, become_standby, PROMOTE,
            "UPDATE jobq_internal.outbox_sender SET synchronous = true"],
        fix=[in_shop("SELECT jobq.publish_outbox()")]),

    # The server and the database.
    Scenario("disabled", "critical", busy=False, cause=[configure("jobq.enabled", "off")],
        fix=[configure("jobq.enabled", "on")]),
    Scenario("not_adopted", "critical", busy=False,
        before=[configure("jobq.test", "off"), switch_to_copy]),
    Scenario("standby", "notice", busy=False, cause=[become_standby], fix=[PROMOTE]),
    Scenario("read_only", "critical", busy=False,
        before=[configure("default_transaction_read_only", "on")],
        fix=[configure("default_transaction_read_only", "off")]),
    Scenario("max_queues", "warning", before=[configure("jobq.max_queues", 16), restart],
        cause=["SELECT jobq.create_queue('q' || n) FROM generate_series(1, 12) n"],
        fix=["SELECT jobq.drop_queue('q' || n) FROM generate_series(1, 12) n"]),

    # Storage.
    Scenario("lost_jobs", "critical", key="(TABLE lost)", meanwhile=PAUSE,
        before=[f"CREATE TABLE lost AS {enqueue('quick')}", "DELETE FROM jobq_internal.job"]),
    Scenario("damage", "critical", meanwhile=[clock("23 hours")], fix=[clock("25 hours")],
        before=[enqueue("quick"), """DO $$BEGIN
            DELETE FROM jobq_internal.ready; PERFORM jobq.cancel(id) FROM jobq_internal.job;
            EXCEPTION WHEN data_corrupted THEN END$$"""]),
    Scenario("dead_rows", "warning", key="jobq_internal.ready",
        before=["ALTER TABLE jobq_internal.ready SET (autovacuum_enabled = off)",
            "SELECT jobq.enqueue_many('q', (SELECT jsonb_agg(0) FROM generate_series(1, 51000)))",
            "SELECT jobq.purge_queue('q')"],
        fix=["ALTER TABLE jobq_internal.ready RESET (autovacuum_enabled)"]),
    Scenario("bloated_index", "notice", key="jobq_internal.job_unique_key",
        before=["""SELECT jobq.enqueue_many('q', jsonb_agg(0),
                unique_keys => array_agg(rpad(n::text, 256)))
                FROM generate_series(100001, 156000) n""",
            "SELECT jobq.purge_queue('q')", "ANALYZE jobq_internal.job"]),
    Scenario("overdue_history", "notice",
        fix=[commit, clock("122 min")],  # the scheduler tries again after a minute
        key="""(SELECT 'jobq_internal.history_' || part FROM jobq_internal.history_expiry
            ORDER BY expiry LIMIT 1)""",
        before=[alter_queue("keep_completed => '5 min'"), enqueue("quick"), claim(1, "1 min"),
            "SELECT jobq.complete(job_id, token) FROM claimed",
            leave_open("BEGIN; SELECT FROM jobq_internal.history"), clock("2 hours")]),
]
# fmt: on
