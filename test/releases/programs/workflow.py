"""Enqueues the orders named on the command line, and runs a worker. See ../README.md."""

import os
import sys

import jobq
import psycopg
import pydantic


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


class Options(pydantic.BaseModel, extra="forbid"):
    note: str = ""
    size: int = 1


class Copy(pydantic.BaseModel, extra="forbid"):
    place: str
    tables: dict[str, Options]
    hurry: bool = False


@jobq.job(queue="python_copy")
def copy(request: Copy, job: jobq.Job):
    def copy_rows():
        for row in range(job.checkpoint or 0, 4):
            if row == 2 and os.environ["WAREHOUSE"] == "closed":
                raise jobq.RetryIn("1 day")
            effect(request.place, str(row))
            job.save_checkpoint(row + 1)

    saved = job.step("values", lambda: request, returns=Copy)
    if request.place == "step":
        job.step("rows", copy_rows)
    else:
        copy_rows()
    return [each.model_dump(exclude={"place"}, exclude_unset=True) for each in (request, saved)]


url = os.environ["DATABASE_URL"]
with psycopg.connect(url) as db:
    for name in sys.argv[1:]:
        if name.startswith("copy in "):
            copy.enqueue(db, Copy(place=name[8:], tables={"users": Options(size=2)}))
        else:
            fulfill.enqueue(db, name)

jobq.Worker(url, jobs=[make, fulfill, copy]).run_until_signal()
