#!/usr/bin/python3 -B
"""Checks that Celery leaves no backends behind while commits hang, and repeats no task.

    celery_stalls.py PYTHON     PYTHON must be able to import Celery and jobq

The last line is `N passed, N failed`.
"""

import contextlib
import os
import pathlib
import subprocess
import sys
import tempfile
import time

from play import START

from servers import Database, Server

HOLD = 70  # seconds; more than two leases
APP = """
import celery, jobq.celery
app = celery.Celery(broker={url!r})
app.conf.task_acks_late = True
@app.task
def work(): pass
"""
SESSIONS = "FROM pg_stat_activity WHERE application_name ~ '^jobq celery'"


def checks(server, database, start):
    """Yields the title and outcome of each check."""

    def all_complete(count):
        query = f"""SELECT count(*) = {count} AND bool_and(state = 'completed' AND attempt = 1)
            FROM jobq.jobs WHERE name = 'shop.work'"""
        database.poll(query, START)
        return database.run(query)[0][0]

    send = ("-c", "import shop; shop.work.delay()")
    work = ("-m", "celery", "--quiet", "-A", "shop", "worker", "-P", "threads", "--without-mingle")
    worker = start(*work)
    yield "Celery runs a task", start(*send).wait(START) == 0 and all_complete(1)

    database.run("ALTER SYSTEM SET synchronous_standby_names = absent")
    database.run("SELECT pg_reload_conf()")
    sender, waiting = start(*send), set()
    for _ in range(HOLD):
        time.sleep(1)
        waiting |= set(
            database.run(f"""SELECT pid, application_name, substr(query, 20) {SESSIONS}
                AND wait_event = 'SyncRep'""")
        )
    statements = [statement for _, *statement in waiting]
    repeated = [each for each in statements if statements.count(each) > 1]
    yield (
        f"commits hang: Celery sends no statement again {repeated or ''}",
        waiting and not repeated,
    )

    worker.terminate()
    yield "commits hang: the Celery worker stops", worker.wait(2 * START) == 0

    database.run("ALTER SYSTEM RESET synchronous_standby_names")
    database.run("SELECT pg_reload_conf()")
    start(*work)
    yield "commits hang: the Celery task runs once", sender.wait(START) == 0 and all_complete(2)
    yield "commits hang: the server does not crash under Celery", not server.crashes()


def main(python):
    with contextlib.ExitStack() as cleanup:
        directory = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="jobq-celery."))
        server = cleanup.enter_context(contextlib.closing(Server()))
        database = cleanup.enter_context(contextlib.closing(Database(server, "stalls")))
        url = f"jobq://postgres:{server.password}@127.0.0.1:{server.port}/stalls"
        pathlib.Path(directory, "shop.py").write_text(APP.format(url=url))
        path = directory + os.pathsep + os.environ["PYTHONPATH"]
        environment = os.environ | {"PYTHONPATH": path, "C_FORCE_ROOT": "1"}

        def start(*arguments):
            process = subprocess.Popen(
                [python, *arguments], cwd=directory, env=environment, stderr=subprocess.DEVNULL
            )
            cleanup.enter_context(process)
            cleanup.callback(process.kill)
            return process

        passed = []
        for title, outcome in checks(server, database, start):
            passed.append(bool(outcome))
            print("ok -" if outcome else "not ok -", title, flush=True)
    print(f"{passed.count(True)} passed, {passed.count(False)} failed")
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
