"""Enqueues the orders named on the command line, and runs a worker. See ../README.md."""

import os
import sys

import jobq
import psycopg


def effect(order: str, name: str):
    sys.stdout.write(f"effect: {order} {name}\n")
    return f"{order} {name}"


@jobq.job(queue="python")
def make(part: dict, job: jobq.Job):
    if part["order"] == part["name"]:
        job.suspend("stock", timeout="1 day")
    return effect(part["order"], part["name"])


@jobq.job(queue="python")
def fulfill(order: str, job: jobq.Job):
    def part(name):
        return {"order": order, "name": name}

    reservation = job.step("reserve", lambda: effect(order, "reserve"))
    if job.checkpoint is None:
        job.save_checkpoint(effect(order, "import"))
    job.suspend("pause", timeout="10 ms")
    item = job.run("item", make, part("item"))
    boxes = job.run_many("boxes", make, [part("box"), part("lid")])
    label = job.step("label", lambda: job.run("print", make, part("label")))
    payment = job.suspend("paid", timeout="1 day")
    address = job.suspend("address", timeout="1 day")
    if os.environ["WAREHOUSE"] == "closed":
        raise jobq.Discard("the warehouse is closed")
    shipment = job.step("ship", lambda: effect(order, "ship"))
    return [reservation, job.checkpoint, item, *boxes, label, shipment, payment, address]


url = os.environ["DATABASE_URL"]
with psycopg.connect(url) as db:
    for name in sys.argv[1:]:
        fulfill.enqueue(db, name)

jobq.Worker(url, jobs=[make, fulfill]).run_until_signal()
