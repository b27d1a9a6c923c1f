"""Runs the programs, and fills a database with an old release."""

import os
import re
import subprocess
import sys
from contextlib import contextmanager

from cluster import HERE, TIMEOUT, wait_for

LANGUAGES = ["node", "python", "go"]
FRAMEWORKS = ["celery", "django"]

# The signals that each workflow receives on the old release. The last three orders are named after
# the child job that they are left waiting for.
ORDERS = {
    "unpaid": [],
    "paid": ["paid"],
    "kept": ["address"],
    "dead": ["paid", "address"],
    "item": [],
    "lid": [],
    "label": [],
}
EFFECTS = ["reserve", "import", "item", "box", "lid", "label", "ship"]
PLACES = ["handler", "step"]  # where a job that is left retrying has saved its checkpoint
TASKS = ["completed", "waiting", "retrying", "failed"]


@contextmanager
def running(cluster, program, warehouse, orders=(), build=None, log=None):
    """Run a program with a build's libraries, by default the cluster's, and shut it down on exit.

    Yields a list, to which the side effects that the program printed are added after it exits.
    """
    build = (build or cluster.build).path
    command = {
        "node": ["node", build / "workflow.mjs"],
        "python": [sys.executable, HERE / "programs/workflow.py"],
        "go": [build / "workflow"],
        "celery": [os.environ["CELERY_PYTHON"], HERE / "programs/celery_shop.py"],
        "django": [sys.executable, HERE / "programs/django_shop.py"],
    }[program]
    environment = cluster.environment() | {
        "DATABASE_URL": f"postgresql:///{cluster.database}",
        "PYTHONPATH": f"{build}/source/clients/python/src:{HERE}/programs",
        "PYTHONUNBUFFERED": "1",
        "WAREHOUSE": warehouse,
    }
    effects = []
    process = subprocess.Popen(
        [*command, *orders], env=environment, stdout=subprocess.PIPE, stderr=log, text=True
    )
    try:
        yield effects
    finally:
        process.terminate()
        try:
            effects += re.findall("effect: (.*)", process.communicate(timeout=TIMEOUT)[0])
        finally:
            process.kill()


def count_states(cluster, queue):
    """Count the jobs in each state, including those that wait in the queue's "_later" twin."""
    query = "SELECT state, count(*) FROM jobq.jobs WHERE queue IN (%s, %s) GROUP BY 1"
    return dict(cluster.sql(query, queue, f"{queue}_later"))


def send_signal(cluster, language, order, name):
    cluster.sql(
        """SELECT jobq.signal(job_id, %s, to_jsonb(%s::text)) FROM jobq.jobs
        WHERE queue = %s AND payload = to_jsonb(%s::text)""",
        *(name, f"{order} {name}", language, order),
    )


def start_workflows(cluster, language):
    """Leave a workflow in each position of ORDERS, and return the side effects so far."""

    def waits():
        query = "SELECT name, count(*) FROM jobq.signals WHERE queue = %s AND status = 'waiting'"
        return dict(cluster.sql(query + " GROUP BY 1", language))

    copies = [f"copy in {place}" for place in PLACES]
    with running(cluster, language, "closed", [*ORDERS, *copies]) as effects:
        wait_for(lambda: count_states(cluster, f"{language}_copy"), {"delayed": len(copies)})
        wait_for(waits, {"paid": 4, "stock": 3})
        for order, signals in ORDERS.items():
            for name in signals:
                send_signal(cluster, language, order, name)
        wait_for(waits, {"paid": 2, "address": 1, "stock": 3})
        states = {"suspended": 9, "dead": 1, "completed": 21}
        wait_for(lambda: count_states(cluster, language), states)
    return effects


def retry_now(cluster, queue):
    """Wake the queue's delayed and dead jobs."""
    cluster.sql(
        """SELECT jobq.run_now(array_agg(job_id)) FROM jobq.jobs
        WHERE queue = %s AND state IN ('delayed', 'dead')""",
        queue,
    )


def wake_workflows(cluster, language):
    """Give the jobs of start_workflows() all that they are waiting for."""
    for order, sent in ORDERS.items():
        for name in {"paid", "address"} - set(sent):
            send_signal(cluster, language, order, name)
    query = "SELECT jobq.signal(job_id, name) FROM jobq.signals WHERE queue = %s AND name = 'stock'"
    assert cluster.column(query, language) == ["woken"] * 3
    retry_now(cluster, language)
    retry_now(cluster, f"{language}_copy")


def workflows_have_ended(cluster, language):
    states = count_states(cluster, language) | count_states(cluster, f"{language}_copy")
    return states.keys() <= {"completed", "dead"}


def check_workflows(cluster, language, effects, first_build):
    """Check the results of the jobs that first_build has started, and all of their side effects."""
    expected = [f"{order} {effect}" for order in ORDERS for effect in EFFECTS]
    expected += [f"{place} {row}" for place in PLACES for row in range(4)]
    assert sorted(effects) == sorted(expected)
    assert count_states(cluster, language) == {"completed": 5 * len(ORDERS)}  # four children each
    query = "SELECT payload, result FROM jobq.jobs WHERE queue = %s AND name = 'fulfill'"
    assert dict(cluster.sql(query, language)) == {
        order: [f"{order} {name}" for name in [*EFFECTS, "paid", "address"]] for order in ORDERS
    }

    fields = {"tables": {"users": {"size": 2}}}
    if first_build.version in ("1.0.0-rc1", "1.0.0-rc2"):  # they didn't mark unset fields
        fields = {"tables": {"users": {"note": "", "size": 2}}, "hurry": False}
    result = {"node": [5, "ab"], "python": [fields, fields], "go": "copied"}[language]
    query = "SELECT result FROM jobq.jobs WHERE queue = %s"
    assert cluster.column(query, f"{language}_copy") == [result] * len(PLACES)


def start_tasks(cluster, framework):
    """Leave a task in each state of TASKS, and return the side effects so far."""
    states = {
        # Celery's retry() completes the job and enqueues a new one.
        "celery": {"completed": 2, "ready": 2, "dead": 1},
        "django": {"completed": 1, "ready": 1, "delayed": 1, "dead": 1},
    }
    with running(cluster, framework, "closed", TASKS) as effects:
        wait_for(lambda: count_states(cluster, framework), states[framework])
    return effects


def install_outbox(cluster):
    cluster.run_file(cluster.build.path / "source/tools/jobq-outbox.sql", "sender")


def send_through_outbox(cluster, queue, payload):
    cluster.sql("SELECT jobq.enqueue(%s, to_jsonb(%s::text))", queue, payload, database="sender")


def outbox_rows(cluster):
    """Return whether each received row was accepted, in the order in which they were sent."""
    return cluster.column("SELECT error IS NULL FROM jobq.outbox ORDER BY id DESC")


def outbox_errors(cluster):
    return cluster.column("SELECT apply_error_count FROM pg_stat_subscription_stats")[0]


def start_outbox(cluster):
    """Subscribe to an outbox in a second database, and receive one good and one refused row."""
    cluster.create_database("sender", extension=False)
    install_outbox(cluster)
    cluster.sql("SELECT jobq.receive_outbox('dbname=sender user=postgres', 'sender')")
    cluster.sql("SELECT jobq.publish_outbox()", database="sender")
    send_through_outbox(cluster, "received", "received")
    send_through_outbox(cluster, "missing", "refused")
    wait_for(lambda: outbox_rows(cluster), [True, False])


def fill(cluster):
    """Create and fill the database, and return each program's side effects."""
    cluster.create_database(cluster.database)
    cluster.sql("CREATE ROLE app; CREATE ROLE sender; CREATE ROLE stranger")
    cluster.run_file(HERE / "privileges.sql")
    cluster.run_file(HERE / "fill.sql")
    start_outbox(cluster)
    effects = {language: start_workflows(cluster, language) for language in LANGUAGES}
    return effects | {framework: start_tasks(cluster, framework) for framework in FRAMEWORKS}
