"""Benchmark driver for web.sh. Usage: web_times.py JOBS."""

import json
import re
import statistics
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg
from web import DashboardServer, make_template

SESSIONS, LATER = 3, 3
OPEN_FOR = 30  # minimum seconds to keep each screen open
BIG = "queue-001"
BUSIEST = [
    ("biggest_groups", {"queue": BIG}),
    ("job_stats", {"queue": BIG, "per": "group", "period": 300}),
]


def screens(parent):
    """Maps each screen to (requests sent on every refresh, requests sent less often).

    The "queues" and "problems" requests are omitted, since every screen sends them.
    """
    of_job = "job", "explain_job", "timeline", "children", "job_log", "graph"
    return {
        "Overview": (
            [],
            [("flow", {}), ("job_stats", {"per": "name", "period": 3600}), ("workers", {})],
        ),
        "a queue": (
            [("list_jobs", {"queue": BIG, "state": "all"}), ("explain_queue", {"queue": BIG})],
            [
                ("flow", {"queue": BIG}),
                ("job_stats", {"queue": BIG, "per": "name", "period": 3600}),
                ("workers", {"queue": BIG}),
                *BUSIEST,
            ],
        ),
        "a workflow": ([(name, {"job_id": parent}) for name in of_job], []),
        "Failures": (
            [("failures", {"cursors": {BIG: None}, "since": 0, "until": 2**32, "step": 900})],
            [("flow", {"queue": BIG, "hours": True})],
        ),
        "Dead jobs": ([("errors", {})], []),
        "Groups": ([("groups", {})], BUSIEST),
        "Schedules": ([("schedules", {})], []),
        "Workers": ([("workers", {})], [("job_stats", {"per": "worker", "period": 300})]),
        "Events": ([("events", {})], []),
    }


def spent(headers):
    return float(re.search(r"dur=([\d.]+)", headers["Server-Timing"])[1])


def ask(web, session, name, values):
    status, headers, answer = web.request("/api/" + name, json.dumps(values), session)
    assert status == 200, (name, values, answer)
    return spent(headers), answer["rows"]


def answers(web, screens):
    """Yields the requests for every screen, including its tabs and filters."""

    def jobs(state):
        rows = web.sql("SELECT job_id FROM jobq.list_jobs(%s, %s)", BIG, state)
        return [str(job_id) for (job_id,) in rows]

    yield "queues", {}
    yield "problems", {}
    for requests, seldom in screens.values():
        yield from requests + seldom
    for state in "ready", "delayed", "active", "dead", "finished":
        yield "list_jobs", {"queue": BIG, "state": state}
    yield "list_jobs", {"queue": BIG, "state": "ready", "name": "nobody"}
    yield "list_jobs", {"queue": BIG, "state": "ready", "has": '{"order": 0}'}
    yield "list_jobs", {"queue": BIG, "state": "dead", "error_kind": "no stock: customer ?"}
    yield "waits", {"job_ids": jobs("delayed")}
    yield "explain_job", {"job_id": jobs("ready")[0]}
    yield "timeline", {"job_id": jobs("dead")[0]}
    yield "search", {"word": "customer-77"}
    yield "search", {"word": "nobody"}
    yield "errors", {"queue": BIG}
    yield "groups", {"state": "blocked"}
    yield "groups", {"begins": "customer-50"}
    yield "groups", {"begins": "nobody"}
    yield "schedule_runs", {"name": "nightly"}


def processes(web):
    """Returns the PIDs of jobq-web's backends."""
    return {*web.sql("SELECT pid FROM pg_stat_activity WHERE application_name LIKE 'jobq-web%%'")}


def sign_in(web):
    """Returns a new session, and a function that reads its backend's CPU time in milliseconds."""
    others = processes(web)
    session = web.sign_in("ops")
    ((pid,),) = processes(web) - others
    return session, lambda: int(open("/proc/%d/schedstat" % pid).read().split()[0]) / 1e6


def measure(web, name, values):
    """Prints a request's row count, and its median, worst and CPU times when cold and when warm."""
    times, work = ([], []), ([], [])
    for _ in range(SESSIONS):
        session, worked = sign_in(web)
        if name != "queues":
            ask(web, session, "queues", {})
        for later, n in (0, 1), (1, LATER):
            before = worked()
            for _ in range(n):
                took, rows = ask(web, session, name, values)
                times[later].append(took)
            work[later].append((worked() - before) / n)
        web.request("/api/sign-out", "null", session)
    print(
        ("%-68.67s%5d" + 6 * "%8.1f")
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


def open_dashboard(web, turn, requests, seldom):
    """Simulates an open dashboard screen, and returns the server load as a fraction of one core.

    Like the dashboard, we wait 200 times the response time between refreshes (at least a second),
    and 2,000 times for statistics. All screens are open at once, but their requests are serialized.
    """
    requests = [("queues", {}), ("problems", {}), *requests]
    with turn:
        session, worked = sign_in(web)
    costs = []
    due = [0] * len(seldom)
    began = before = None
    while True:
        with turn:
            costs.append(sum(ask(web, session, name, values)[0] for name, values in requests))
            for i, (name, values) in enumerate(seldom):
                if time.monotonic() > due[i]:
                    took = ask(web, session, name, values)[0]
                    # Don't cache during warm-up, so that each request is measured at least once.
                    due[i] = time.monotonic() + min(max(2 * took, 5), 120) if began else 0
        if len(costs) == 4:
            began, before = time.monotonic(), worked()
        elif began and time.monotonic() > began + OPEN_FOR:
            return (worked() - before) / 1000 / (time.monotonic() - began)
        time.sleep(max(1, min(costs[-4:]) * 0.2) if len(costs) > 3 else 1)


with psycopg.connect("", autocommit=True) as admin:
    make_template(admin)
web = DashboardServer("bench")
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
		(SELECT count(*) FROM jobq_internal.job), (SELECT count(*) FROM jobq_internal.queue), (SELECT count(*) FROM jobq_internal.job_group),
		(SELECT count(*) FROM jobq_internal.dead_letter), sum(completed_total) FROM jobq.queues""")[
            0
        ]
    )
    print(
        ("%-68s%5s" + 6 * "%8s")
        % ("milliseconds", "rows", "first", "worst", "work", "later", "worst", "work")
    )
    shown = screens(str(web.sql("TABLE parent")[0][0]))
    asked = {json.dumps(request): request for request in answers(web, shown)}.values()
    assert {name for name, _ in asked} | {"me"} == set(
        re.findall(r"^--- (\w+)", open("web/read.sql").read(), re.M)
    ), "the requests do not match the statements in read.sql"
    for name, values in asked:
        measure(web, name, values)
    turn = threading.Lock()
    with ThreadPoolExecutor(len(shown)) as pool:
        shares = pool.map(lambda screen: open_dashboard(web, turn, *screen), shown.values())
        for title, share in zip(shown, shares, strict=True):
            print("%-68s%.2f %% of a core" % ("an open dashboard: " + title, 100 * share))
finally:
    web.close()
