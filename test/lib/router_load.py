"""Producers and workers of ordered groups, through routers: router_load.py QUEUE CONNECTION... Called by the tests of routers.

Each connection string is a router; the clients are shared out among them. On SIGTERM the producers stop, and the workers when all jobs are
done. Then it prints what happened. A client that does not know the outcome of a call repeats it.

What must hold: the jobs of a group run in the order in which they were enqueued, none is lost, and none runs again after its completion
was answered.
"""

import collections
import contextlib
import signal
import sys
import threading
import time

import psycopg2

import reconnecting

PRODUCERS, WORKERS, GROUPS = 4, 8, 40
QUEUE = sys.argv[1]
stop = threading.Event()
lock = threading.Lock()
clients, wrong = [], []
enqueued, sent, done = (
    collections.Counter(),
    collections.Counter(),
    collections.Counter(),
)  # the last number of each group
longest = 0


class Client(reconnecting.Client):
    def __init__(self, router):
        super().__init__(router)
        clients.append(self)

    def call(self, sql, *params, again=True):
        """The rows. After an error, tries again; or returns None."""
        global longest
        began = time.monotonic()
        while True:
            with contextlib.suppress(psycopg2.Error):
                if (rows := self.execute(sql, *params)) is not None:
                    longest = max(longest, time.monotonic() - began)
                    return rows
            if not again:
                return None
            time.sleep(0.1)


def produce(router, n):
    client = Client(router)
    while not stop.is_set():
        for group in range(n, GROUPS, PRODUCERS):
            i = enqueued[group] + 1
            key = "%d.%d" % (group, i)
            client.call(
                "SELECT jobq.enqueue(%s, %s::text::jsonb, group_key => %s, unique_key => %s, unique_for => '1 hour')",
                QUEUE,
                str(i),
                "g%d" % group,
                key,
            )
            enqueued[group] = i
        time.sleep(0.1)


def begin(group, i):
    """A worker has got this job."""
    with lock:
        if i <= done[group]:
            wrong.append("job %d of group %d ran again after it was completed" % (i, group))
        if i > sent[group] + 1:
            wrong.append("job %d of group %d began before job %d" % (i, group, sent[group] + 1))


def work(router):
    client = Client(router)
    while not stop.is_set() or any(done[g] < enqueued[g] for g in range(GROUPS)):
        jobs = client.call(
            "SELECT job_id, token, payload::text::int, substr(group_key, 2)::int FROM jobq.dequeue(%s, 20, '5 s', wait => '1 s')",
            QUEUE,
            again=False,
        )
        if not jobs:
            continue
        for _, _, i, group in jobs:
            begin(group, i)
        with lock:
            for _, _, i, group in jobs:
                sent[group] = max(sent[group], i)
        answers = client.call(
            "SELECT status FROM jobq.complete_many(%s::bigint[], %s::bigint[])",
            [j[0] for j in jobs],
            [j[1] for j in jobs],
        )
        with lock:
            for (_, _, i, group), (status,) in zip(jobs, answers):
                if status in ("ok", "already"):
                    done[group] = max(done[group], i)


def main():
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    routers = sys.argv[2:]
    threads = [
        threading.Thread(target=produce, args=(routers[n % len(routers)], n), daemon=True)
        for n in range(PRODUCERS)
    ]
    threads += [
        threading.Thread(target=work, args=(routers[n % len(routers)],), daemon=True)
        for n in range(WORKERS)
    ]
    for t in threads:
        t.start()
    end = None
    while any(t.is_alive() for t in threads):
        time.sleep(0.1)
        if stop.is_set():
            end = end or time.monotonic() + 300
            if time.monotonic() > end:
                wrong.append("not all jobs were done within five minutes")
                break
    errors = sum((client.errors.copy() for client in clients), collections.Counter())
    print("enqueued: %d" % sum(enqueued.values()))
    print("done: %d" % sum(done.values()))
    print("errors: %d" % sum(errors.values()))
    print("longest call: %.1f s" % longest)
    print("wrong: %d" % len(wrong))
    for line in wrong[:10]:
        print(line)
    for error, n in errors.most_common(10):
        print("%d times %s" % (n, error), file=sys.stderr)


main()
