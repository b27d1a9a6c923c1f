"""The measurements of web.sh: web_times.py JOBS."""

import json
import re
import statistics
import subprocess
import sys
import time

import psycopg
from browser import until
from web import Web, make_template

SESSIONS, LATER = 7, 10
BIG = "queue-001"

# What each screen asks for at each refresh, and what it asks for more seldom.
FRAME = [("problems", {}), ("queues", {})]
BUSIEST = [
    ("biggest_groups", {"queue": BIG}),
    ("job_stats", {"queue": BIG, "per": "group", "period": 300}),
]
SCREENS = {
    "Overview": (
        FRAME,
        [("flow", {}), ("job_stats", {"per": "name", "period": 3600}), ("workers", {})],
    ),
    "a queue": (
        [
            *FRAME,
            ("list_jobs", {"queue": BIG, "state": "ready"}),
            ("queue_reasons", {"queue": BIG}),
        ],
        [
            ("flow", {"queue": BIG}),
            ("job_stats", {"queue": BIG, "per": "name", "period": 3600}),
            ("workers", {"queue": BIG}),
            *BUSIEST,
        ],
    ),
    "Groups": ([*FRAME, ("groups", {})], BUSIEST),
}


def spent(headers):
    return float(re.search(r"dur=([\d.]+)", headers["Server-Timing"])[1])


def ask(web, session, name, values):
    status, headers, answer = web.request("/api/" + name, json.dumps(values), session)
    assert status == 200, (name, values, answer)
    return spent(headers), answer["rows"]


def answers(web):
    """The requests of all screens."""

    def job(state):
        return str(web.sql("SELECT job_id FROM jobq.list_jobs(%s, %s) LIMIT 1", BIG, state)[0][0])

    yield "queues", {}
    for _, seldom in SCREENS["Overview"], SCREENS["a queue"]:
        yield from seldom
    yield "job_stats", {"per": "worker", "period": 300}
    yield "problems", {}
    yield "queue_reasons", {"queue": BIG}
    for state in "ready", "delayed", "active", "dead", "finished":
        yield "list_jobs", {"queue": BIG, "state": state}
    yield "list_jobs", {"queue": BIG, "state": "ready", "name": "nobody"}
    yield "list_jobs", {"queue": BIG, "state": "ready", "has": '{"order": 0}'}
    yield "list_jobs", {"queue": BIG, "state": "dead", "error_kind": "no stock: customer ?"}
    for state in "ready", "dead":
        for name in "job", "job_reasons", "timeline", "dependencies":
            yield name, {"job_id": job(state)}
    for name in "job_reasons", "children", "job_log":
        yield name, {"job_id": str(web.sql("TABLE parent")[0][0])}
    yield "search", {"word": "customer-77"}
    yield "search", {"word": "nobody"}
    yield "errors", {}
    yield "errors", {"queue": BIG}
    yield "groups", {}
    yield "groups", {"state": "BLOCKED"}
    yield "groups", {"begins": "customer-50"}
    yield "groups", {"begins": "nobody"}
    yield "schedules", {}
    yield "schedule_runs", {"name": "nightly"}
    yield "events", {}


def processor_milliseconds(web):
    """Of the only session of jobq-web."""
    ((pid,),) = web.sql("SELECT pid FROM pg_stat_activity WHERE application_name LIKE 'jobq-web%%'")
    return int(open("/proc/%d/schedstat" % pid).read().split()[0]) / 1e6


def measure(web, name, values):
    """Prints the rows, and for first and later answers the median time, the worst one, and the processor time."""
    times, work = ([], []), ([], [])
    for _ in range(SESSIONS):
        session = web.sign_in("ops")
        for later, n in (0, 1), (1, LATER):
            before = processor_milliseconds(web)
            for _ in range(n):
                took, rows = ask(web, session, name, values)
                times[later].append(took)
            work[later].append((processor_milliseconds(web) - before) / n)
        end(web, session)
    print(
        ("%-68s%5d" + 6 * "%8.1f")
        % (
            name + " " + json.dumps(values),
            len(rows),
            *(
                x
                for i in (0, 1)
                for x in (statistics.median(times[i]), max(times[i]), statistics.median(work[i]))
            ),
        ),
        flush=True,
    )


def end(web, session):
    """Signs out, and waits until the server process has ended."""
    web.request("/api/sign-out", "null", session)
    until(
        lambda: (
            not web.sql("SELECT FROM pg_stat_activity WHERE application_name LIKE 'jobq-web%%'")
        ),
        "the session does not end",
    )


def open_dashboard(web, title, requests, seldom, seconds=60):
    """Asks as the dashboard does: again after 200 times as long as the last answers took, or a second. And for statistics after 1,000 times as long."""
    session = web.sign_in("ops")
    costs = []
    began = before = None
    due = [0] * len(seldom)
    while before is None or time.monotonic() < began + seconds:
        costs.append(sum(ask(web, session, name, values)[0] for name, values in requests))
        for i, (name, values) in enumerate(seldom):
            if time.monotonic() > due[i]:
                took = ask(web, session, name, values)[0]
                due[i] = time.monotonic() + min(max(took, 5), 120)
        if len(costs) == 4:
            began, before = time.monotonic(), processor_milliseconds(web)
        time.sleep(max(1, min(costs[-4:]) * 0.2) if len(costs) > 3 else 1)
    share = (processor_milliseconds(web) - before) / (time.monotonic() - began) / 10
    print("%-68s%.2f %% of a core" % ("an open dashboard: " + title, share), flush=True)
    end(web, session)


with psycopg.connect("", autocommit=True) as admin:
    make_template(admin)
web = Web("bench")
try:
    web.sql("CREATE ROLE ops LOGIN PASSWORD 'secret'")
    subprocess.run(
        [
            "psql",
            "-X",
            "-q",
            "-v",
            "ON_ERROR_STOP=1",
            "-v",
            "jobs=" + sys.argv[1],
            "-d",
            "bench",
            "-o",
            "/dev/null",
            "-f",
            "web.sql",
        ],
        check=True,
    )
    print(
        "%d jobs in %d queues, %d groups, %d dead letters, %d finished jobs"
        % web.sql("""SELECT
		(SELECT count(*) FROM jobq.job), (SELECT count(*) FROM jobq.queue), (SELECT count(*) FROM jobq.job_group),
		(SELECT count(*) FROM jobq.dead_letter), sum(completed_total) FROM jobq.queues""")[0]
    )
    print(
        ("%-68s%5s" + 6 * "%8s")
        % ("milliseconds", "rows", "first", "worst", "work", "later", "worst", "work")
    )
    asked = list(answers(web))
    assert {name for name, _ in asked} | {"me"} == set(
        re.findall(r"^--- (\w+)", open("web/read.sql").read(), re.M)
    ), "other statements than in read.sql"
    for name, values in asked:
        measure(web, name, values)
    for title, (requests, seldom) in SCREENS.items():
        open_dashboard(web, title, requests, seldom)
finally:
    web.close()
