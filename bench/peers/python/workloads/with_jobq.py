"""jobq with default options. The handlers run in threads, like those of the other Python queues."""

import jobq
from with_jobq import producer, setup, version  # noqa: F401

from .common import BASIC, SLOTS, URL, WORKLOAD, insert, open_pool, pool


@jobq.job(queue="children")
def child(n: int):
    return n


def progress(data, job):
    for i in range(3):
        job.log(f"part {i}")
        job.progress(i)
    return {"n": data["n"]}


def steps(data, job):
    for i in range(3):
        job.step(f"s{i}", lambda i=i: i)


def children(data, job):
    return job.run_many("parts", child, list(range(10)))


HANDLERS = {"progress": progress, "steps": steps, "children": children}


def work(variant, count):
    def plain(data: dict, job: jobq.Job):
        result = BASIC[WORKLOAD](data) if WORKLOAD in BASIC else HANDLERS[WORKLOAD](data, job)
        count(data)
        return result

    def transactional(data: dict, job: jobq.Job, tx):
        insert(data, tx)
        count(data)

    open_pool()
    if WORKLOAD == "transaction":
        jobs = [jobq.job(queue="q", name="compare", tx=pool.connection)(transactional)]
    else:
        jobs = [jobq.job(queue="q", name="compare")(plain)]
    queues = {"q": SLOTS}
    if WORKLOAD == "children":
        jobs.append(child)
        queues["children"] = SLOTS
    jobq.Worker(URL, jobs=jobs, queues=queues).run()
