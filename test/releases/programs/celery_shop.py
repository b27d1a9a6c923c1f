"""Sends a Celery task for each order on the command line, and runs a worker. See ../README.md."""

import os
import sys

import jobq.celery  # noqa: F401 (registers the jobq:// URL scheme)
from celery import Celery

closed = os.environ["WAREHOUSE"] == "closed"
app = Celery("shop")
app.conf.update(
    broker_url=f"jobq:///{os.environ['PGDATABASE']}",
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    worker_prefetch_multiplier=1,
    worker_redirect_stdouts=False,
)


@app.task(bind=True, name="ship")
def ship(self, order):
    if closed and order == "retrying":
        raise self.retry(countdown=0, queue="celery_later")
    if closed and order == "failed":
        raise RuntimeError("the warehouse is closed")
    print("effect:", order, "ship")


for name in sys.argv[1:]:
    ship.apply_async([name], queue="celery_later" if name == "waiting" else "celery")

queues = "celery" if closed else "celery,celery_later"
options = ["--concurrency=1", "--without-mingle", "--without-gossip", "--without-heartbeat"]
app.worker_main(["--quiet", "worker", "--queues", queues, *options])
