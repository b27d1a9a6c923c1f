"""Demo worker that hashes files.

A job's payload is {"path": "/a/file"}, and its result is the file's SHA-256. Connection settings
come from PGHOST, PGDATABASE and so on.

    PYTHONPATH=clients/python/src python3 worker.py NAME
"""

import subprocess
import sys
import time
from pathlib import Path

import jobq


@jobq.job(queue="demo", name="hash")
def hash_file(payload, job):
    # One job hangs on its first attempt. It records the worker's name so the demo can kill it.
    if "hang" in payload and not Path(payload["hang"]).exists():
        Path(payload["hang"]).write_text(sys.argv[1])
        time.sleep(3600)
    # Simulate failures for the first fail_first attempts.
    if job.attempt <= payload.get("fail_first", 0):
        raise RuntimeError(f"attempt {job.attempt} failed on purpose")
    with open(payload["path"], "rb") as file:
        return subprocess.run(
            ["sha256sum"], stdin=file, capture_output=True, check=True, text=True
        ).stdout.split()[0]


jobq.Worker(jobs=[hash_file], queues={"demo": 4}, name=sys.argv[1]).run_until_signal()
