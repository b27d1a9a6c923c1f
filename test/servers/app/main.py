"""Runs the sharding page's Python code, which is in page.py. ../app.py describes the commands."""

import asyncio
import os
import sys
from concurrent.futures import ThreadPoolExecutor

import page


def pay(account, cents):
    if os.environ.get("COORDINATOR_URL"):
        pool = page.pool_for_tenant(int(account))
    else:
        pool = page.pool_for_key(account)
    return page.record_payment(pool, int(account), int(cents))


def state(job_id):
    job = page.look_up_job(int(job_id))
    return job.state if job else "unknown"


def respond(tag, command, *args):
    try:
        response = f"{tag} ok {COMMANDS[command](*args)}\n"
    except Exception as error:
        response = f"{tag} error {str(error)!r}\n"
    os.write(sys.stdout.fileno(), response.encode())


COMMANDS = {"pay": pay, "state": state}

if sys.argv[1] == "worker":
    asyncio.run(page.run_workers())
else:
    with ThreadPoolExecutor(100) as threads:
        for line in sys.stdin:
            threads.submit(respond, *line.split())
