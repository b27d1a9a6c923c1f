"""Measures how fast one worker drains a backlog of realistic jobs.

Rates range from tens to tens of thousands of jobs per second, so the backlog grows in rounds until
draining it takes long enough. The earlier rounds are the warm-up. The whole drain is timed, because
some jobs finish in bursts: parents, for example, may all wait until the last child has run.
"""

import json
import os
import random
import signal
import time

import psycopg
from peers import Peer
from process import Failed, Fleet

from servers import REDIS, addresses

SECONDS = float(os.environ["SECS"])
SLOTS = {"local": 20, "cloud": 50}
IDLE_SLOTS = 2  # with few slots, any delay in refilling one shows in the throughput
BATCH = 500
MAX_GROWTH = 15  # maximum factor by which the backlog grows between rounds
# Run River for longer, to amortize its delay of up to 250 ms in recording completions.
LONGER = {"river": 2.5}
ENQUEUE_ONLY = ("web", "gather", "web-order")  # these time the producer, without a worker

# Queries that count each queue's completed jobs, or its unfinished jobs if it keeps no history.
COMPLETED = {
    "jobq": """SELECT coalesce(sum(value), 0) FROM jobq.metric_values()
        WHERE name = 'jobq_queue_completed_total' AND queue <> 'children'""",
    "river": "SELECT count(*) FROM river_job WHERE state = 'completed'",
    "django-tasks-db": """SELECT count(*) FROM django_tasks_database_dbtaskresult
        WHERE status = 'SUCCESSFUL'""",
}
UNFINISHED = {
    "bullmq": ["LLEN bull:q:wait", "LLEN bull:q:active", "ZCARD bull:q:failed"],
    "celery": ["LLEN celery", "HLEN unacked"],
    "dramatiq": ["HLEN dramatiq:default.msgs"],
    "arq": ["ZCARD arq:queue"],
    "saq": ["ZCARD saq:default:incomplete"],
}


def large_payload():
    """Returns about 25 kB of JSON, with enough random text to compress like real data."""
    token = random.Random(0).randbytes
    rows = [
        {"id": i, "name": f"customer {i}", "token": token(7).hex(), "tags": ["a", "b"]}
        for i in range(335)
    ]
    return json.dumps({"rows": rows}, separators=(",", ":"))


def unfinished(fleet, db):
    """Returns the number of jobs whose completion the server has not recorded."""
    queue = fleet.peer.queue
    if queue in UNFINISHED:
        return sum(REDIS.execute_command(*command.split()) for command in UNFINISHED[queue])
    if queue == "taskiq":
        [group] = REDIS.xinfo_groups("taskiq")
        return group["lag"] + group["pending"]
    if queue == "pgqueuer":
        return db.execute("SELECT count(*) FROM pgqueuer").fetchone()[0]
    return fleet.added - db.execute(COMPLETED[queue]).fetchone()[0]


def add(fleet, jobs):
    fleet.add(jobs)
    fleet.until(lambda: not fleet.busy, 60)


def time_drain(fleet, db, jobs):
    """Builds a backlog while the worker is stopped, and returns the seconds needed to drain it."""
    [worker] = fleet.workers
    worker.signal(signal.SIGSTOP)
    for first in range(0, jobs, BATCH):
        add(fleet, min(BATCH, jobs - first))
    fleet.peer.analyze()
    if not unfinished(fleet, db):
        raise Failed("cannot find the backlog on the server")
    start = time.monotonic()
    worker.signal(signal.SIGCONT)
    # Polling would slow the server down, so wait until all handlers have run before we start.
    fleet.until(lambda: fleet.done >= fleet.added, 60)
    while unfinished(fleet, db):
        time.sleep(0.01)
    return time.monotonic() - start


def time_calls(fleet, jobs):
    """Returns the seconds that the producer needs. Without a queue, it runs the jobs itself."""
    start = time.monotonic()
    add(fleet, jobs)
    return time.monotonic() - start


def measure(peer: Peer, setting: str, workload: str, duration: float) -> dict[str, float]:
    slots = IDLE_SLOTS if workload == "idle" else SLOTS[setting]
    environment = {"PEERS_WORKLOAD": workload, "PEERS_SLOTS": str(slots)}
    if workload == "payload":
        environment["PEERS_PAYLOAD"] = large_payload()
    peer.prepare(slow=setting == "cloud", **environment)
    with psycopg.connect(dbname="compare", autocommit=True) as db, Fleet(peer) as fleet:
        db.execute("CREATE TABLE rows (n int)")
        drains = peer.has_worker and workload not in ENQUEUE_ONLY
        if drains:
            fleet.start("produce", **environment)
        fleet.start("work" if drains else "produce", **environment, **addresses(setting))
        fleet.wait_until_ready()

        def run(jobs):
            return time_drain(fleet, db, jobs) if drains else time_calls(fleet, jobs)

        run(slots)  # opens the connections
        jobs = 2 * slots
        target = duration * LONGER.get(peer.queue, 1)
        while (seconds := run(jobs)) < 0.75 * target:
            jobs = round(jobs * min(MAX_GROWTH, 1.2 * target / seconds))
    return {"rate": jobs / seconds, "backlog": jobs}


def part(setting: str, workload: str, peer: Peer) -> None:
    peer.keep(f"{setting} {workload}", **measure(peer, setting, workload, SECONDS))
