"""The calls that aged.sh measures."""

import inspect
import itertools
import json
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import jobq
from pages import read_blocks

SMALL, BUSY = "email", "busy"


@dataclass
class Call:
    source: str
    label: str
    small: bool  # whether the call touches only the small queue or a few jobs
    run: Callable  # takes a connection
    setup: str | None = None  # SQL to run first, which is not measured


def query(sql, **values):
    return lambda db: db.execute(sql, values or None).fetchall()


def dashboard(jobs, queues):
    """Yields a request for each statement. jobs maps a state to a job in the small queue."""
    statements = {}
    for file, plans in ("read.sql", "force_generic_plan"), ("change.sql", "auto"):
        text = Path("tools/web", file).read_text()
        # These are jobq-web's session settings.
        settings = "jit = off", "jobq_web.payloads = shown", f"plan_cache_mode = {plans}"
        setup = "".join(f"SET LOCAL {setting};" for setting in settings)
        for name, sql in re.findall(r"^--- (\w+) .*\n((?:(?!---).*\n)*)", text, re.M):
            statements[name] = sql.replace("%", "%%").replace("$1", "%(body)s"), setup

    def failures(queues, **filters):
        period = {"since": 0, "until": 2**32, "step": 900}
        return "failures", {**filters, "cursors": dict.fromkeys(queues), **period}

    def about(queue):
        yield failures([queue])
        yield failures([queue], error_text="nobody")
        yield failures([queue], bulk=True)
        yield "list_jobs", {"queue": queue, "state": "all", "has_fields": {"order": "0"}}
        yield "list_jobs", {"queue": queue, "state": "dead", "bulk": True}
        for state in "all ready delayed suspended pending active dead finished cancelled".split():
            yield "list_jobs", {"queue": queue, "state": state}
        yield "list_jobs", {"queue": queue, "state": "all", "has_text": "nobody"}
        yield "flow explain_queue workers events errors", {"queue": queue}
        yield "groups biggest_groups schedules", {"queue": queue}
        yield "groups", {"queue": queue, "state": "blocked"}
        yield "job_stats", {"queue": queue, "per": "name", "period": 3600}
        yield "pause_queue resume_queue redrive enqueue", {"queue": queue}

    small = [
        *about(SMALL),
        ("job explain_job timeline children job_log graph", {"job_id": jobs["suspended"]}),
        ("explain_job graph", {"job_id": jobs["pending"]}),
        ("job explain_job timeline rerun", {"job_id": jobs["completed"]}),
        ("waits run_now cancel delete_jobs", {"job_ids": [jobs["suspended"], jobs["delayed"]]}),
        ("alter_job signal", {"job_id": jobs["suspended"], "priority": 1, "name": "approval"}),
        ("retry_jobs", {"job_ids": [jobs["dead"], jobs["delayed"]], "states": ["dead", "delayed"]}),
        ("close_batch", {"batch": jobs["pending"]}),
        ("pause_group resume_group unblock_group", {"queue": SMALL, "group_key": "order-7"}),
        ("alter_group", {"queue": SMALL, "group_key": "order-7", "weight": 2}),
        ("alter_queue", {"queue": SMALL, "concurrency": 5}),
        ("purge_queue", {"queue": SMALL, "states": ["dead", "completed"]}),
        ("end_leases", {"queue": SMALL, "worker": "email-worker"}),
        ("schedules schedule_runs", {"name": "nightly"}),
        ("run_schedule pause_schedule resume_schedule", {"name": "nightly"}),
    ]
    large = [
        *about(BUSY),
        failures(queues),
        ("me queues flow problems schedules workers events errors groups start_handlers", {}),
        ("groups", {"state": "blocked"}),
        ("groups", {"begins": "nobody"}),
        ("job_stats", {"per": "name", "period": 3600}),
        ("schedules", {"contains": "nobody"}),
        ("search", {"word": "nobody"}),
        ("drain_worker undrain_worker", {"worker": "busy-worker"}),
    ]
    missing = set(statements) - {name for names, _ in small + large for name in names.split()}
    assert not missing, f"add requests for {missing}"
    for request in small + large:
        body = json.dumps(request[1])
        for name in request[0].split():
            sql, setup = statements[name]
            yield Call(
                "dashboard", f"{name} {body}", request in small, query(sql, body=body), setup
            )


def library(jobs):
    """Yields the Python library's management calls. Iterators are read up to 1,000 items."""

    def call(function, *arguments, **options):
        def run(db):
            result = function(db, *arguments, **options)
            if inspect.isgenerator(result):
                list(itertools.islice(result, 1000))

        shown = [*map(repr, arguments), *(f"{k}={v!r}" for k, v in options.items())]
        small = arguments not in [(), (BUSY,)]
        return Call("library", f"{function.__name__}({', '.join(shown)})", small, run)

    for queue in SMALL, BUSY:
        yield call(jobq.get_queue, queue)
        yield call(jobq.count_jobs, queue)
        yield call(jobq.create_queue, queue, max_attempts=3)
        yield call(jobq.pause_queue, queue)
        yield call(jobq.resume_queue, queue)
        yield call(jobq.list_jobs, queue)
        yield call(jobq.list_jobs_page, queue, state="completed")
        yield call(jobq.list_schedules, queue)
        yield call(jobq.retry_dead_jobs, queue, max_jobs=1000)
    for job_id in jobs.values():
        yield call(jobq.get_job, job_id)
        yield call(jobq.explain_job, job_id)
        yield call(jobq.cancel, job_id)
        yield call(jobq.delete_jobs, [job_id])
    yield call(jobq.list_queues)
    yield call(jobq.list_schedules)
    yield call(jobq.find_job, SMALL, "receipt-7")
    yield call(jobq.alter_job, jobs["ready"], priority=3)
    yield call(jobq.retry, jobs["dead"])
    yield call(jobq.rerun, jobs["completed"])
    yield call(jobq.signal, jobs["suspended"], "approval")
    yield call(jobq.pause_group, SMALL, "order-7")
    yield call(jobq.resume_group, SMALL, "order-7")
    yield call(jobq.unblock_group, SMALL, "order-7")
    yield call(jobq.unschedule, "nightly")
    for state in "ready delayed suspended pending dead completed".split():
        yield call(jobq.purge_queue, SMALL, states=[state])
    yield call(jobq.drop_queue, SMALL, force=True)


def guides(jobs):
    """Yields the operations guides' queries, with the small queue in place of the one they name."""
    other_servers = {"managed-postgresql", "sharding"}
    for page in sorted(Path("doc/operations").glob("*.md")):
        for block in read_blocks(page):
            if block.language != "sql" or block.hidden or page.stem in other_servers:
                continue
            for statement in re.split(r";|\\g.*", re.sub("--.*", "", block.code)):
                sql = " ".join(statement.split())
                sql = re.sub("'(mail|webhooks|billing|orders|images|reports)'", repr(SMALL), sql)
                sql = re.sub(r"((?:grant|revoke)_queue\('\w+'), '\w+'", r"\1, 'public'", sql)
                sql, names_job = re.subn(r"\((\$1|4711)\)", f"({jobs['ready']})", sql)
                if sql.startswith(("SELECT", "TABLE", "WITH")):
                    small = repr(SMALL) in sql or bool(names_job)
                    superuser = "RESET ROLE" if "pg_file_settings" in sql else None
                    yield Call("guide", sql, small, query(sql), setup=superuser)


def views(jobs):
    """Yields other queries that an administrator is likely to type."""
    ids = tuple(range(1000, 1020))
    by_ids = f"SELECT * FROM jobq.jobs WHERE queue = '{BUSY}' AND job_id IN {ids}"
    small = [
        f"SELECT * FROM jobq.{view} WHERE queue = '{SMALL}'"
        for view in "jobs dead_letters groups biggest_groups steps signals dependencies queues"
        " schedules schedule_runs workers handlers grants failures".split()
    ]
    small += [f"SELECT * FROM jobq.jobs WHERE queue = '{SMALL}' AND state = '{s}'" for s in jobs]
    small += [
        f"SELECT count(*) FROM jobq.jobs WHERE queue IN ('{SMALL}', 'other')",
        f"SELECT * FROM jobq.jobs WHERE queue = '{SMALL}' ORDER BY job_id DESC LIMIT 10",
        f"SELECT * FROM jobq.jobs WHERE job_id = {jobs['completed']}",
        f"{by_ids} AND state = 'completed'",
        f"SELECT jobq.rename_queue('{SMALL}', 'other')",
        f"SELECT jobq.alter_queue('{SMALL}', keep_completed => '1 hour', keep_dead => '1 day')",
    ]
    large = [
        "SELECT jobq.metrics()",
        "SELECT error_kind, job_state, count(*) FROM jobq.failures GROUP BY 1, 2",
        "SELECT count(*) FROM jobq.jobs WHERE state = 'active'",
        f"SELECT state, count(*) FROM jobq.jobs WHERE queue = '{BUSY}' GROUP BY 1",
        f"SELECT * FROM jobq.jobs WHERE queue = '{BUSY}' AND state = 'dead' LIMIT 10",
        f"SELECT * FROM jobq.jobs WHERE queue = '{BUSY}' AND job_id = {jobs['ready'] + 10000}",
        by_ids,
    ]
    for sql in small + large:
        yield Call("SQL", sql, sql in small, query(sql))


def all_calls(db):
    """Returns every call, with job IDs from this connection's database."""
    sql = "SELECT state, min(job_id) FROM jobq.jobs WHERE queue = %s GROUP BY 1 ORDER BY 1"
    jobs = dict(db.execute(sql, [SMALL]).fetchall())
    queues = [name for (name,) in db.execute("SELECT queue FROM jobq.queues")]
    return [*dashboard(jobs, queues), *library(jobs), *guides(jobs), *views(jobs)]
