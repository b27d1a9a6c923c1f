"""Producers and workers that go on while the server is updated: update_load.py JOBS_PER_SECOND. Called by test/t/071_extension_update.pl.

On SIGTERM the producers stop, and the workers when the queue is empty. Then it prints what the clients were answered. Any error but a
lost connection goes to stderr. A loaded machine may not reach the rate, so only the output shows it.
"""

import multiprocessing
import signal
import sys
import time

import psycopg2

PRODUCERS, WORKERS, BATCH = 4, 4, 10
FORK = multiprocessing.get_context("fork")
GONE = ("57P01", "57P02", "57P03")  # the server stops or starts


class Client:
    def __init__(self, counts, stop):
        self.counts, self.stop = counts, stop
        self.lost = 0
        self.connect()

    def connect(self):
        limit = time.monotonic() + 60
        while True:
            try:
                self.conn = psycopg2.connect(connect_timeout=10)
                self.conn.autocommit = True
                return
            except psycopg2.OperationalError:
                if time.monotonic() > limit:
                    raise
                time.sleep(0.02)

    def execute(self, sql, *params):
        """The rows; None: the connection was lost, and nobody knows what the statement has done."""
        try:
            cur = self.conn.cursor()
            cur.execute(sql, params)
            return cur.fetchall()
        except psycopg2.Error as e:
            if not (self.conn.closed or e.pgcode is None or e.pgcode in GONE):
                raise
            self.lost += 1
            self.connect()
            return None

    def add(self, name, n):
        with self.counts[name].get_lock():
            self.counts[name].value += n

    def end(self):
        self.add("lost", self.lost)
        with self.counts["most"].get_lock():
            self.counts["most"].value = max(self.counts["most"].value, self.lost)


def producer(counts, stop, pause):
    client = Client(counts, stop)
    while not stop.is_set():
        began = time.monotonic()
        rows = client.execute(
            "SELECT jobq.enqueue('load', to_jsonb(n)) FROM generate_series(1, %s) n", BATCH
        )
        client.add("enqueued" if rows else "unsure", BATCH)
        time.sleep(max(0, began + pause - time.monotonic()))
    client.end()


def worker(counts, stop):
    client = Client(counts, stop)
    while True:
        rows = client.execute(
            "SELECT count(*) FILTER (WHERE jobq.complete(job_id, token)) FROM jobq.dequeue('load', 50, '3 s', wait => '200 ms')"
        )
        if rows:
            client.add("completed", rows[0][0])
        if (
            rows
            and rows[0][0] == 0
            and stop.is_set()
            and client.execute(
                "SELECT ready + delayed + active FROM jobq.queues WHERE queue = 'load'"
            )
            == [(0,)]
        ):
            break
    client.end()


def main():
    counts = {
        name: FORK.Value("l", 0) for name in ("enqueued", "completed", "unsure", "lost", "most")
    }
    stop = FORK.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    pause = PRODUCERS * BATCH / float(sys.argv[1])
    began = time.monotonic()
    clients = [FORK.Process(target=producer, args=(counts, stop, pause)) for _ in range(PRODUCERS)]
    clients += [FORK.Process(target=worker, args=(counts, stop)) for _ in range(WORKERS)]
    for p in clients:
        p.start()
    for p in clients[:PRODUCERS]:
        p.join()
    seconds = time.monotonic() - began
    for p in clients[PRODUCERS:]:
        p.join()
    c = {name: v.value for name, v in counts.items()}
    print(
        "clients: %d, connections lost: %d, at most %d each" % (len(clients), c["lost"], c["most"])
    )
    print(
        "enqueued per second, with the restart: %d of %s" % (c["enqueued"] / seconds, sys.argv[1])
    )
    print(
        "enqueued: %d\ncompleted: %d\nnot known: %d" % (c["enqueued"], c["completed"], c["unsure"])
    )


main()
