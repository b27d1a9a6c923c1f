"""Python version of life.js, with one job per call. Usage: life.py PAYLOAD_FILE CALLS."""

import json
import os
import pathlib
import sys
import threading
import time

import jobq
import psycopg

payload = json.loads(pathlib.Path(sys.argv[1]).read_text())


@jobq.job(queue="q")
async def mail(payload: dict):
    pass


def produce():
    with psycopg.connect(autocommit=True, prepare_threshold=None) as db:
        for _ in range(int(sys.argv[2])):
            mail.enqueue(db, payload)
            time.sleep(0.05)
            while db.execute("SELECT FROM jobq_internal.job LIMIT 1").rowcount > 0:
                time.sleep(0.05)
    os._exit(0)


threading.Thread(target=produce).start()
jobq.Worker("postgresql://", jobs=[mail]).run()
