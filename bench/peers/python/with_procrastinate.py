"""Procrastinate. Tuned as its pages on concurrency, pool size and finished jobs advise."""

import contextlib
import importlib.metadata
import os

import procrastinate

SETTINGS = {
    "tuned": {"worker": {"concurrency": 30, "delete_jobs": "always"}, "pool": {"max_size": 31}},
}
SETTINGS["groups"] = SETTINGS["tuned"]
version = importlib.metadata.version("procrastinate")


def make_app(variant):
    return procrastinate.App(
        connector=procrastinate.PsycopgConnector(
            conninfo=os.environ["PEERS_URL"], **SETTINGS[variant]["pool"]
        )
    )


def setup(variant):
    with make_app(variant).open() as app:
        app.schema_manager.apply_schema()
    return SETTINGS[variant]


class Producer:
    def __init__(self, app):
        self.app = app

    def one(self, job):
        self.app.configure_task("compare").defer(job=job)

    def many(self, jobs):
        if "group" not in jobs[0]:
            self.app.configure_task("compare").batch_defer(*({"job": job} for job in jobs))
            return
        # batch_defer() gives every job the same lock, so build the batch by hand with per-job
        # locks.
        self.app.job_manager.batch_defer_jobs(
            [
                self.app.configure_task("compare", lock=job["group"]).make_new_job(job=job)
                for job in jobs
            ]
        )


@contextlib.contextmanager
def producer(variant):
    with make_app(variant).open() as app:
        yield Producer(app)


def work(variant, run):
    app = make_app(variant)

    @app.task(name="compare")
    async def compare(job):
        run(job)

    with app.open():
        app.run_worker(**SETTINGS[variant]["worker"])
