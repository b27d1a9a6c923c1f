"""Helpers that several test modules share."""

import os
import subprocess

ANONYMOUS_HEADERS = {"Jobq-Token": "none"}


def add_dead_jobs(web, jobs, error, name=None, queue="mail"):
    """Adds dead jobs with this error."""
    web.sql("SELECT jobq.enqueue(%s, name => %s) FROM generate_series(1, %s)", queue, name, jobs)
    dequeued = "FROM jobq.dequeue(%s, 1000, lease => '1 hour')"
    while web.sql(f"SELECT jobq.fail(job_id, token, %s, retry => false) {dequeued}", error, queue):
        pass


def restart_server():
    subprocess.run(
        [
            "pg_ctl",
            "-D",
            os.environ["JOBQ_DATA"],
            "-l",
            os.environ["JOBQ_LOG"],
            "-w",
            "-m",
            "fast",
            "restart",
        ],
        check=True,
        stdout=subprocess.DEVNULL,
    )
