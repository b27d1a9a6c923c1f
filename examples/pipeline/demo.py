"""Runs the mock model and the pipeline in one process, with simulated tenants and reviewers.

The demo runs until interrupted. With --seconds, it exits after that time and reports how much of
the token budget the pipeline used.
"""

import argparse
import itertools
import os
import pathlib
import threading
import time

import jobq
import model
import pipeline
import psycopg

# Documents that each tenant keeps in flight. Without fair scheduling, acme would starve the others.
TENANTS = {"acme": 8, "globex": 2, "initech": 2}
MANUAL = sorted(pathlib.Path(__file__).resolve().parents[2].glob("doc/guides/*.md"))
REVIEW_SECONDS = 15  # gives a visitor time to review a summary before the demo does
WARM_UP = 5  # seconds to skip before measuring, to exclude the initial burst

UNREAD = """
SELECT count(*) FROM jobq.jobs j
WHERE queue = 'documents' AND group_key = %s AND state IN ('ready', 'active', 'suspended')
    AND NOT EXISTS (SELECT FROM jobq.signals s WHERE s.job_id = j.job_id)"""
IN_REVIEW = """
SELECT job_id FROM jobq.signals s JOIN jobq.jobs j USING (job_id, queue)
WHERE queue = 'documents' AND s.name = 'approved' AND s.status = 'waiting'
    AND j.group_key = ANY (%s) AND s.at < now() - %s * interval '1 s'"""


def act_once(db, documents):
    for tenant, wanted in TENANTS.items():
        (unread,) = db.execute(UNREAD, [tenant]).fetchone()
        for file in itertools.islice(documents, max(wanted - unread, 0)):
            text = pipeline.Text(tenant, file.name, file.read_text(encoding="utf-8"))
            pipeline.process.enqueue(db, text)
    for (job,) in db.execute(IN_REVIEW, [list(TENANTS), REVIEW_SECONDS]).fetchall():
        jobq.signal(db, job, "rejected" if job % 5 == 0 else "approved")


def play_users(url, files):
    documents = itertools.cycle(files)
    while True:
        try:
            with psycopg.connect(url, autocommit=True) as db:
                while True:
                    act_once(db, documents)
                    time.sleep(1)
        except psycopg.OperationalError:  # the server may be restarting
            time.sleep(1)


def measure(service, seconds, worker):
    time.sleep(WARM_UP)
    began, before = time.monotonic(), service.usage["tokens"]
    time.sleep(seconds)
    tokens, budget = service.usage["tokens"] - before, (time.monotonic() - began) * service.rate
    print(f"tokens: {tokens} of {budget:.0f} ({tokens / budget:.1%})")
    print(f"calls: {service.usage['calls']}, rejected with 429: {service.usage['refused']}")
    print(f"peak concurrent calls: {service.usage['most_at_once']}", flush=True)
    worker.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "files", nargs="*", type=pathlib.Path, help="text files (default: jobq's manual)"
    )
    parser.add_argument("--dsn", default=os.environ.get("DATABASE_URL", ""), help="database URL")
    parser.add_argument(
        "--port", type=int, default=8090, help="web UI port, or 0 for any free port"
    )
    parser.add_argument("--seconds", type=float, help="measure for this many seconds, then exit")
    options = parser.parse_args()

    service = model.Model(0, pipeline.TOKENS_PER_MINUTE).start()
    os.environ["MODEL_URL"] = service.url
    worker, web = pipeline.start(options.dsn, options.port)
    print(
        f"Open http://127.0.0.1:{web.server_port}/ in a browser. The model is at {service.url}",
        flush=True,
    )
    files = options.files or MANUAL
    threading.Thread(target=play_users, args=(options.dsn, files), daemon=True).start()
    if options.seconds:
        threading.Thread(
            target=measure, args=(service, options.seconds, worker), daemon=True
        ).start()
    worker.run_until_signal()


if __name__ == "__main__":
    main()
