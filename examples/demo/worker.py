"""Demo worker that hashes files, using only jobq's SQL functions.

A job's payload is {"path": "/a/file"}, and its result is the file's SHA-256. Connection settings
come from PGHOST, PGDATABASE and so on.

    python3 worker.py NAME
"""

import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import psycopg
from psycopg.types.json import Jsonb

NAME = sys.argv[1]
DEQUEUE = "SELECT job_id, token, attempt, payload FROM jobq.dequeue('demo', worker => %s, wait => '200 ms')"


def hash_file(payload, attempt):
    # One job hangs on its first attempt. It records the worker's name so the demo can kill it.
    if "hang" in payload and not Path(payload["hang"]).exists():
        Path(payload["hang"]).write_text(NAME)
        time.sleep(3600)
    # Simulate failures for the first fail_first attempts.
    if attempt <= payload.get("fail_first", 0):
        raise RuntimeError(f"attempt {attempt} failed on purpose")
    with open(payload["path"], "rb") as file:
        return subprocess.run(
            ["sha256sum"], stdin=file, capture_output=True, check=True, text=True
        ).stdout.split()[0]


stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())

with psycopg.connect(autocommit=True) as db:
    while not stopping.is_set():
        for job_id, token, attempt, payload in db.execute(DEQUEUE, [NAME]):
            # The _many functions report a lost lease as a status, instead of raising an error.
            try:
                result = hash_file(payload, attempt)
            except Exception as error:
                db.execute("SELECT jobq.fail_many(%s, %s, %s)", ([job_id], [token], str(error)))
            else:
                db.execute(
                    "SELECT jobq.complete_many(%s, %s, %s)", ([job_id], [token], Jsonb([result]))
                )
