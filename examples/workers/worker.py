"""Processes jobs from a queue until SIGTERM. Usage: worker.py QUEUE.

Connection settings come from PGHOST, PGDATABASE and so on.
"""

import signal
import sys

import psycopg
from psycopg.types.json import Jsonb

stopping = False


def stop(*_):
    global stopping
    stopping = True


def handle(conn, payload):
    """Runs the job. Its writes commit with the job's completion, so they apply exactly once."""
    conn.execute("INSERT INTO mail_sent (address) VALUES (%s)", (payload["to"],))
    return {"sent": payload["to"]}


def run(conn, job_id, token, payload):
    try:
        with conn.transaction():
            result = handle(conn, payload)
            conn.execute("SELECT jobq.complete(%s, %s, %s)", (job_id, token, Jsonb(result)))
    except Exception as e:
        if conn.broken:
            raise
        # The transaction was rolled back, so record the failure. If the lease was lost (SQLSTATE
        # JQ001), the status is "lost".
        status = conn.execute(
            "SELECT status FROM jobq.fail_many(%s, %s, %s)", ([job_id], [token], repr(e))
        ).fetchone()[0]
        print(f"job {job_id}: {status}: {e!r}", file=sys.stderr)


def main(queue):
    signal.signal(signal.SIGTERM, stop)
    # Commit each call immediately, and disable prepared statements for connection poolers.
    with psycopg.connect(autocommit=True, prepare_threshold=None) as conn:
        while not stopping:
            job = conn.execute(
                "SELECT job_id, token, payload FROM jobq.dequeue(%s, worker => 'python')", (queue,)
            ).fetchone()
            if job:
                run(conn, *job)
            else:
                conn.execute("CALL jobq.wait(ARRAY[%s], '2 s')", (queue,))


main(sys.argv[1])
