"""Compares jobq's views and diagnostic functions with the model (rules 22 and 23)."""

from collections import Counter, namedtuple
from math import inf

from model import FINAL, WAITING, Difference, require

COUNTED = *WAITING, "active", "dead"
COUNTS_OF_VIEW = f"SELECT queue, {', '.join(COUNTED)} FROM jobq.queues"
METRICS = ", ".join(f"sum(value) FILTER (WHERE name = 'jobq_queue_{state}')" for state in COUNTED)
COUNTS_OF_METRICS = f"""
    SELECT queue, {METRICS} FROM jobq.metric_values() WHERE queue IS NOT NULL GROUP BY queue"""
COLUMNS = {
    **{name: name for name in "job_id queue state payload name priority group_key".split()},
    "crashes": "coalesce(crashes, 0)",
    "outdated": "outdated",
    "round": "round",
    "result": "result",
    "progress": "progress",
    "group_seq": "group_seq",
    "origin": "(headers -> 'jobq_origin' -> 'job_id')::bigint",
    "due_in": "CASE WHEN isfinite(run_at) THEN date_part('epoch', run_at - jobq.clock()) / 60 END",
}
Row = namedtuple("Row", COLUMNS)
SELECT = f"SELECT {', '.join(COLUMNS.values())}"

# Maps each reason from Model.obstacle() to the explain_job() kinds that can report it.
REASONS = {
    "pause": {"queue_paused", "group_paused"},
    "cool-down": {"cool_down", "group_cool_down"},
    "rate": {"rate_limit", "group_waits"},
    "concurrency": {"concurrency"},
    "order": {"group_order", "group_leased", "group_blocked", "group_waits"},
    "group concurrency": {"group_full"},
}

# Fixes that require a human decision.
DECISIONS = "cancel", "purge_queue", "alter_queue", "adopt", "run_now", "close_batch", "signal"


def read_jobs(server, job_ids=None):
    """Returns jobs by ID: all of jobq.jobs, or only job_ids, which is much faster."""
    if job_ids is None:
        rows = server.query(f"{SELECT} FROM jobq.jobs ORDER BY 1")
    else:
        rows = server.query(f"{SELECT} FROM unnest($1::bigint[]) id, jobq.job(id)", job_ids)
    return {row[0]: Row(*row) for row in rows}


def same(what, shown, expected, rule=22):
    if shown != expected:
        raise Difference(f"rule {rule}: {what} is {shown}, expected {expected}")


def check_job(model, job, row, source):
    state = model.state(job)
    if job.deleted and job.end == "completed" and source == "job()" and row and row.payload is None:
        # A dependency's result remains available after the job is deleted (rule 20).
        return same(f"the result of the deleted {job.id}", row.result, job.result, rule=20)
    same(f"in {source}, the state of {job.id}", row and row.state, state, rule=1)
    if state is None:
        return
    content = job.content
    same(
        f"in {source}, the content of {job.id}",
        (row.queue, row.payload, row.name, row.priority, row.group_key),
        (job.queue, content.payload, content.name, content.priority, content.group_key),
        rule=1,
    )
    same(f"in {source}, the outdated flag of {job.id}", row.outdated, job.outdated, rule=8)
    same(f"in {source}, the round of {job.id}", row.round, job.round, rule=25)
    same(f"in {source}, the result of {job.id}", row.result, job.result, rule=1)
    same(f"in {source}, the progress of {job.id}", row.progress, job.progress, rule=5)
    if state in WAITING:
        same(f"in {source}, the crash count of {job.id}", row.crashes, job.crashes, rule=17)
    if state in ("delayed", "suspended") and job.not_before < inf:
        shown, expected = 5 * round((row.due_in or 0) / 5), round(job.not_before - model.now)
        same(f"in {source}, the delay of {job.id} in minutes", shown, expected, rule=6)


def check_jobs(server, model, rows, job_ids, source="job()"):
    """Runs the checks that follow every step. rows holds the server's jobs by symbolic name."""
    same("the set of unknown jobs", set(rows) - set(model.jobs), set(), rule=1)
    for job_id in job_ids:
        check_job(model, model.jobs[job_id], rows.get(job_id), source)
    waiting = [job for job in model.having(*WAITING) if model.is_ordered(job)]
    for group in {job.group for job in waiting}:
        shown = [job.id for job in waiting if job.group == group and rows[job.id].group_seq]
        line = [job.id for job in model.line(group) if job.phase == "waiting"]
        same(f"the order of {group}", sorted(shown, key=lambda i: rows[i].group_seq), line, rule=12)
    check_counts(server, model, "jobq.queues", COUNTS_OF_VIEW)


def check_counts(server, model, source, query):
    counts = Counter((job.queue, model.state(job)) for job in model.jobs.values())
    for queue, *shown in server.query(query):
        for state, count in zip(COUNTED, shown):
            same(f"in {source}, the {state} count of {queue}", count, counts[queue, state])


def check_everything(server, model):
    """Runs the checks that are too slow to run after every step."""
    rows = {server.named(i): row for i, row in read_jobs(server).items()}
    check_jobs(server, model, rows, model.jobs, "jobq.jobs")
    check_counts(server, model, "metric_values()", COUNTS_OF_METRICS)
    same(
        "the list of tables that cannot be restored",
        server.query(server.find_violations),
        [],
        rule=2,
    )
    check_functions(server, model)
    check_groups(server, model)
    check_members(server, model)
    check_dependencies(server, model)
    check_reasons(server, model)
    check_problems(server, model)
    blocked = server.query("SELECT head_job_id FROM jobq.groups WHERE blocked_reason ~ 'dead job'")
    expected = {(job.id,) for job in model.jobs.values() if model.blocks(job)}
    same("the set of jobs that block groups", set(server.named(blocked)), expected, rule=13)


def check_functions(server, model):
    jobs = model.having(*COUNTED, *FINAL)
    query = f"""{SELECT} FROM unnest($1::text[]) s, unnest($2::text[]) q,
        jobq.list_jobs(q, s, max_jobs => 1000) WHERE state = s OR s = 'finished'"""
    listed = server.query(query, [*COUNTED, "finished"], list(model.queues))
    rows = {server.named(row[0]): Row(*row) for row in listed}
    same("the row count from list_jobs()", len(listed), len(rows))
    for job in jobs:
        check_job(model, job, rows.get(job.id), "list_jobs()")
    for job in {model.state(job): job for job in jobs}.values():
        [(state, _)] = server.first.execute("CALL jobq.wait_job(%s, '0')", server.values[job.id])
        same(f"in wait_job(), the state of {job.id}", state, model.state(job))


def check_groups(server, model):
    """Checks that _list_groups() lists each group under its current state."""
    query = """SELECT group_key, s, state FROM unnest('{ready,wait,leased,full,blocked}'::text[]) s,
        jobq._list_groups($1, state => s)"""
    in_groups = [job for job in model.having("ready", "active") if job.group and job.queue == "q"]
    if in_groups:
        listed = {key for key, asked, state in server.query(query, "q") if asked == state}
        missing = {job.content.group_key for job in in_groups} - listed
        same("the set of groups that _list_groups() leaves out", missing, set())


def check_events(server, model, events):
    """Checks that each job's latest event, given in `events`, agrees with its state."""
    named_alike = "active", "dead", *FINAL
    for job in model.having(*COUNTED, *FINAL):
        event, state = events.get(job.id), model.state(job)
        if event in named_alike or (event and state in named_alike):
            same(f"the last event of {job.id}", event, state)


def check_members(server, model):
    for job in model.having(*COUNTED):
        if job.members:
            query = "SELECT job_id, state, result FROM jobq.members($1)"
            shown = server.named(server.query(query, server.values[job.id]))
            members = [model.jobs[i] for i in job.members]
            expected = {(each.id, each.end or "waiting", each.result) for each in members}
            same(f"members() of {job.id}", set(shown), expected, rule=20)


def check_dependencies(server, model):
    expected = set()
    for job in model.having(*WAITING, "active"):
        for other in (model.jobs[i] for i in job.named):
            state = "dead" if other.id in job.deaths else other.end or "waiting"
            waits = other.id in job.open | (job.awaited or set())
            result = other.result if state == "completed" else None
            expected.add((job.id, other.id, state, waits, result))
        if job.batch_open:
            expected.add((job.id, job.id, "open", True, None))
    query = "SELECT job_id, on_job, state, waits, result FROM jobq.dependencies"
    shown = server.named(server.query(query))
    same("the content of jobq.dependencies", Counter(shown), Counter(expected), rule=20)


def check_reasons(server, model):
    obstacles = {found[1]: job for job in model.having("ready") if (found := model.obstacle(job))}
    for why, job in obstacles.items():
        rows = server.query("SELECT kind FROM jobq.explain_job($1)", server.values[job.id])
        kinds = {kind for (kind,) in rows}
        # A job can be blocked for several reasons, so accept any of them.
        named = kinds & set().union(*REASONS.values())
        require(named, 23, f"explain_job({job.id}) returned {kinds}, expected a {why} reason")


def read_problems(server):
    query = "SELECT kind, queue, key, fix, fix_function, fix_arguments FROM jobq.problems()"
    return server.named(server.query(query))


def needs_decision(model, function, arguments):
    """Returns whether problems() must print this fix commented out (rule 23)."""
    if function in ("redrive", "unblock_group"):
        jobs = [model.jobs[i] for i in arguments.get("job_ids", [])]
        if "group_key" in arguments:
            jobs = model.line((arguments["queue"], arguments["group_key"]))[:1]
        if any(job.rejected or model.is_old(job) for job in jobs):
            return True
        passed = any(model.is_ordered(job) and not model.blocks(job) for job in jobs)
        return passed or bool(model.queues[arguments["queue"]].dead_letter_queue)
    return function in DECISIONS or arguments.get("worker") == ""


def check_problems(server, model):
    problems = read_problems(server)
    shown = {(kind, queue, key) for kind, queue, key, *_ in problems}
    expected = set()
    for job in model.having("ready", "dead"):
        if model.blocks(job):
            expected.add(("group_blocked", *job.group))
        elif job.phase != "dead" and model.gates[job.queue, None].paused:
            expected.add(("queue_paused", job.queue, None))
    for job in model.jobs.values():
        is_live = job.phase in ("waiting", "active") and not job.deleted
        if is_live and job.id in model.failing and job.used_attempts >= 3:
            expected.add(("retrying_jobs", job.queue, None))
    same("the set of missing problems", expected - shown, set(), rule=23)
    about_deaths = "dead_jobs", "dead_schedule", "group_blocked"
    reported = {queue for kind, queue, _ in shown if kind in about_deaths}
    unseen = {job.queue for job in model.having("dead") if not job.outdated} - reported
    same("the set of queues with unreported dead jobs", unseen, set(), rule=23)
    for kind, _, _, fix, function, arguments in problems:
        # The model doesn't track heartbeats or run times, so it can't tell if a lease is healthy.
        if function and (function != "end_leases" or not arguments["worker"]):
            comment = needs_decision(model, function, arguments)
            same(f"whether {fix} is commented out", fix.startswith("-- "), comment, 23)
        if function == "redrive":
            outdated = [i for i in arguments.get("job_ids", ()) if model.jobs[i].outdated]
            require(not outdated, 23, f"the fix for {kind} redrives the outdated jobs {outdated}")
