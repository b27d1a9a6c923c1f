"""Tests which modules load at runtime. import-linter enforces the layering (see pyproject.toml)."""

from __future__ import annotations

import subprocess
import sys

PROGRAM = """
import sys
import jobq, psycopg

@jobq.job_many(queue=sys.argv[1], size=2, wait=1)
def mail(payloads): ...

with psycopg.connect() as db:
    jobq.get_job(db, mail.enqueue(db, 1))
print(*sys.modules)
from jobq import Worker
print(*sys.modules)
"""

LIKE_WINDOWS = """
import select, sys, psycopg

del select.poll, select.POLLIN, select.POLLOUT
sys.modules["fcntl"] = sys.modules["resource"] = None
import jobq, jobq.testing

@jobq.job(queue=sys.argv[1])
def mail(payload, job):
    job.log("sent")

with psycopg.connect(autocommit=True) as db:
    job_id = mail.enqueue(db, 1)
    jobq.testing.run_all(db, [mail])
assert [line.line for line in jobq.follow("", job_id)] == ["sent"]
sys.platform = "win32"
jobq.Worker(jobs=[mail]).run()
"""


def test_enqueueing_does_not_import_the_worker(queue):
    said = subprocess.check_output([sys.executable, "-c", PROGRAM, queue], text=True, timeout=100)
    before, after = (line.split() for line in said.splitlines())
    assert not {"jobq._worker", "jobq.__main__", "jobq.testing"}.intersection(before)
    assert "jobq._worker" in after


def test_everything_but_the_worker_runs_without_unix_modules(queue):
    command = [sys.executable, "-c", LIKE_WINDOWS, queue]
    program = subprocess.run(command, capture_output=True, text=True, timeout=100)
    assert "RuntimeError: jobq workers do not run on Windows" in program.stderr
