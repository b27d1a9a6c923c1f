"""Coverage of the random walks: jobq's functions, their options, and the state table."""

from fnmatch import fnmatch

# Every public function and argument must either be exercised by a walk or be listed here with a
# reason. "f" means a whole function, "f(a)" means one argument, and * is a wildcard. Non-volatile
# functions are read-only, so they don't need to be listed.
LEFT_OUT = {
    "Only reads or waits. views.py checks the functions that report state.": """
        metric* clock events explain_queue problems wait* *(wait)""",
    "Called by the harness between steps.": "adopt drop_queue test_clock test_reset",
    "Does not modify any job.": """
        fence once once_done grant_queue revoke_queue rename_queue report_worker set_shard
        pause_queue(reason) log(seq) create_queue(on_conflict) *(notify) *(alert_dead*)""",
    "Runs in a background process, whose timing a walk cannot control.": """
        *_handler *_handlers *_outbox drain_worker undrain_worker""",
    "commands.py walks through these. Their options are those of enqueue() and schedule().": """
        enqueue_sql schedule_sql alter_schedule""",
    "Prevents its transaction from committing.": "test_settle",
    "Affects only when a schedule fires, which test/fuzz/cron covers.": """
        pause_schedule resume_schedule unschedule schedule(timezone) schedule(jitter)""",
    "Chooses among eligible jobs, which the specification leaves open.": """
        *(aging) *(isolate_above) *(groups) *(weight)""",
    "Walks use only a fixed rate with a burst of 1. See sql/costs.sql and related tests.": """
        set_cost *(rate_burst) *(limit_name) alter_group(rate_*)""",
    "Affects a job's stored data, but not its state.": """
        *(headers) *(keep_payload) *(max_payload_bytes)""",
    "An alternative way to pass a value that the walks already cover.": """
        *_many(results) *_many(errors) *_many(retry_ins) *_many(retries) *_queue(group_lease)
        alter_group(lease)
        alter_group(reset) suspend(run_at) schedule(job_name)""",
    "Adds a few random seconds to a delay. Covered by sql/problems.sql.": "*(no_handler) *(no_transaction)",
    "Only splits the work across several calls.": "purge_queue(max_jobs) redrive(max_jobs)",
}

ARGUMENTS = """
    SELECT proname, name FROM pg_proc
        LEFT JOIN unnest(proargnames[:pronargs]) name ON true
    WHERE pronamespace = 'jobq'::regnamespace AND proname !~ '^_' AND provolatile = 'v'"""

# Functions in a family share their argument parsing, so covering one covers them all.
FAMILIES = (
    {"enqueue", "enqueue_many", "open_batch", "schedule"},
    {"dequeue", "dequeue_any", "complete_and_dequeue"},
    {"create_queue", "alter_queue"},
    {"release", "release_many"},
)

EVENTS = (
    "dequeue,complete,fail,end_leases,release,suspend,await,continue_as_new,signal,"
    "a wait times out,run_now,alter_job,cancel,replace,expires is past,redrive,delete_jobs,keep_dead is past"
).split(",")


def unused(server, used):
    """Returns the functions and arguments that are neither in used nor listed above."""
    patterns = " ".join(LEFT_OUT.values()).split()
    for family in FAMILIES:
        called = family & {function for function, _ in used}
        used = used | {(f, a) for f in called for other, a in used if other in family}
    return [
        f"{function}({argument})"
        for function, argument in server.query(ARGUMENTS)
        if (function, argument) not in used
        and not any(fnmatch(function, p) or fnmatch(f"{function}({argument})", p) for p in patterns)
    ]


def unreached_cells(totals):
    states = "waiting", "active", "leaving", "dead"
    return [f"{event}/{state}" for event in EVENTS for state in states if not totals[event, state]]
