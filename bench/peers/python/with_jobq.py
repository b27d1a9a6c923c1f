"""jobq through its Python library, with default options."""

import contextlib
import os

import jobq
import psycopg

URL = os.environ["PEERS_URL"]
version = "this checkout"


def setup(variant):
    with psycopg.connect(URL) as db:
        db.execute("CREATE EXTENSION jobq")
        db.execute("SELECT jobq.create_queue('q')")
    return {}


class Producer:
    def __init__(self, db):
        self.db = db
        self.job = jobq.job(queue="q", name="compare")(lambda job: None)

    def one(self, job):
        self.job.enqueue(self.db, job)

    def many(self, jobs):
        options = {}
        if "group" in jobs[0]:
            options["group_keys"] = [job["group"] for job in jobs]
        self.job.enqueue_many(self.db, jobs, **options)


@contextlib.contextmanager
def producer(variant):
    with psycopg.connect(URL, autocommit=True) as db:
        yield Producer(db)


def work(variant, run):
    @jobq.job(queue="q")
    async def compare(job: dict):
        run(job)

    jobq.Worker(URL, jobs=[compare]).run()
