"""The producers and workers of test/t/071_extension_update.pl: update_load.py JOBS_PER_SECOND.

On SIGTERM the producers stop, and then the workers as soon as the queue is empty. The script then
prints what the clients have counted. Any error but a lost connection goes to stderr.
"""

import multiprocessing
import signal
import sys
import time

import reconnecting

PRODUCERS, WORKERS, BATCH = 4, 4, 10
FORK = multiprocessing.get_context("fork")
UNFINISHED = "SELECT ready + delayed + active FROM jobq.queues WHERE queue = 'load'"


class Client(reconnecting.Client):
    def __init__(self, counts):
        super().__init__(application_name="load")
        self.counts = counts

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
        began = time.monotonic()
        rows = client.execute(
            "SELECT jobq.enqueue('load', to_jsonb(n)) FROM generate_series(1, %s) n", BATCH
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
    for p in producers + workers:
        p.start()
    for p in producers:
        p.join()
    stop_workers.set()
    for p in workers:
        p.join()
    c = {name: v.value for name, v in counts.items()}
    print(
        f"clients: {PRODUCERS + WORKERS}, connections lost: {c['lost']}, at most {c['most']} each"
    )
    print(f"enqueued: {c['enqueued']}\nnot known: {c['unsure']}")


main()
