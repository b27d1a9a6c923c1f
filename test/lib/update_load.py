"""The producers and workers of test/t/071_extension_update.pl: update_load.py JOBS_PER_SECOND.

Most jobs go to plain SQL workers. The rest go to the Python library, and each of those runs a child
job in the queue "handled".

On SIGTERM the producers stop, and then the workers as soon as the queues are empty. The script then
prints what the clients have counted. Any error goes to stderr, except for a lost connection or one
that asks for the update.
"""

import logging
import multiprocessing
import signal
import sys
import threading
import time

import jobq
import psycopg2

import reconnecting

PRODUCERS, WORKERS, BATCH = 4, 4, 10
FORK = multiprocessing.get_context("fork")
UNFINISHED = "SELECT sum(ready + delayed + active + suspended) FROM jobq.queues"
# Each batch has one workflow, the slowest kind of job. Limit their backlog on a slow machine.
WORKFLOW_SLOTS = FORK.Semaphore(200)


class Client(reconnecting.Client):
    def __init__(self, counts):
        super().__init__(application_name="load")
        self.counts = counts

    def execute(self, sql, *params):
        while True:
            try:
                return super().execute(sql, *params)
            except psycopg2.Error as error:
                if "run ALTER EXTENSION jobq UPDATE" not in str(error):
                    raise
                time.sleep(0.1)

    def add(self, name, n):
        with self.counts[name].get_lock():
            self.counts[name].value += n

    def end(self):
        self.add("lost", self.lost)
        with self.counts["most"].get_lock():
            self.counts["most"].value = max(self.counts["most"].value, self.lost)


def producer(counts, stop, pause):
    client = Client(counts)
    while not stop.is_set():
        if not WORKFLOW_SLOTS.acquire(timeout=0.1):
            continue
        began = time.monotonic()
        rows = client.execute(
            "SELECT jobq.enqueue(queue, to_jsonb(n), queue) FROM generate_series(1, %s) n,"
            " CAST(CASE n WHEN 1 THEN 'library' ELSE 'load' END AS text) queue",
            BATCH,
        )
        client.add("enqueued" if rows else "unsure", BATCH)
        time.sleep(max(0, began + pause - time.monotonic()))
    client.end()


def worker(counts, stop):
    client = Client(counts)
    while True:
        rows = client.execute(
            "SELECT count(*) FILTER (WHERE jobq.complete(job_id, token))"
            " FROM jobq.dequeue('load', 50, '3 s', wait => '200 ms')"
        )
        if rows == [(0,)] and stop.is_set() and client.execute(UNFINISHED) == [(0,)]:
            break
    client.end()


@jobq.job(queue="handled")
def handled(n): ...


@jobq.job(queue="library", name="library")
def workflow(n, job):
    assert job.run("child", handled, job.step("double", lambda: 2 * n))["payload"] == 2 * n
    WORKFLOW_SLOTS.release()


def library_worker(stop):
    logging.getLogger("jobq").addHandler(logging.NullHandler())
    instance = jobq.Worker("", jobs=[workflow], queues={"library": 4})
    threading.Thread(target=lambda: (stop.wait(), instance.stop()), daemon=True).start()
    instance.run()


def main():
    counts = {name: FORK.Value("l", 0) for name in ("enqueued", "unsure", "lost", "most")}
    stop_producers, stop_workers = FORK.Event(), FORK.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop_producers.set())
    pause = PRODUCERS * BATCH / float(sys.argv[1])
    producers = [
        FORK.Process(target=producer, args=(counts, stop_producers, pause))
        for _ in range(PRODUCERS)
    ]
    workers = [FORK.Process(target=worker, args=(counts, stop_workers)) for _ in range(WORKERS)]
    stop_library = FORK.Event()
    library = FORK.Process(target=library_worker, args=(stop_library,))
    for p in [*producers, *workers, library]:
        p.start()
    for p in producers:
        p.join()
    stop_workers.set()
    for p in workers:
        p.join()
    stop_library.set()
    library.join()
    c = {name: v.value for name, v in counts.items()}
    print(
        f"clients: {PRODUCERS + WORKERS}, connections lost: {c['lost']}, at most {c['most']} each"
    )
    print(f"enqueued: {c['enqueued']}\nnot known: {c['unsure']}")


main()
