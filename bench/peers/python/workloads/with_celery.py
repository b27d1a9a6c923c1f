"""Celery on Redis, without results, and with the prefetch that "Optimizing" advises for short tasks.

Tasks are acknowledged after they have run, so that they survive a crash as in the other queues.
The thread pool was faster here than the prefork and solo pools.
"""

import os

import celery

from .common import BASIC, SLOTS, WORKLOAD, open_pool, producer_of

SETTINGS = {
    "worker_pool": "threads",
    "worker_prefetch_multiplier": 128,
    "task_acks_late": True,
    "task_ignore_result": True,
}
OPTIONS = ["--without-gossip", "--without-mingle", "--without-heartbeat"]
version = celery.__version__
app = celery.Celery(broker=os.environ["PEERS_REDIS"])
app.conf.update(SETTINGS, worker_concurrency=SLOTS, worker_redirect_stdouts=False)


def setup(variant):
    return SETTINGS


def producer(variant):
    return producer_of(lambda data: app.send_task("compare", [data], argsrepr="..."))


def run_worker(handler, count):
    @app.task(name="compare")
    def compare(data):
        handler(data)
        count(data)

    app.worker_main(["--quiet", "worker", *OPTIONS])


def work(variant, count):
    open_pool()
    run_worker(BASIC[WORKLOAD], count)
