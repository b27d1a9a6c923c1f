"""What a program loads. import-linter checks the layers themselves, by pyproject.toml."""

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


def test_a_program_that_only_enqueues_loads_no_worker(queue):
    said = subprocess.check_output([sys.executable, "-c", PROGRAM, queue], text=True, timeout=100)
    before, after = (line.split() for line in said.splitlines())
    assert not {"jobq._worker", "jobq.__main__", "jobq.testing"}.intersection(before)
    assert "jobq._worker" in after
