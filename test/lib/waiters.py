"""Starts sessions that wait on overlapping queue lists, for test/t/016_many_waiters.pl.

    waiters.py NUMBER

Prints how often the sessions wake up while the queues are empty. Then enqueues jobs one at a time,
and fails unless all of them complete. Every queue has a session waiting for it.
"""

import random
import re
import select
import sys
import time

import psycopg2

QUEUES, LISTS, JOBS = 40, 50, 500
IDLE = 5  # seconds
rng = random.Random(7)


class WaitingSession:
    """One in two waits in dequeue_any(), the others in CALL wait() without a transaction."""

    def __init__(self, queues, calls):
        self.queues, self.calls = queues, calls
        self.conn = psycopg2.connect(async_=True)
        while (state := self.conn.poll()) != psycopg2.extensions.POLL_OK:
            fd = [self.conn.fileno()]
            select.select(
                fd if state == psycopg2.extensions.POLL_READ else [],
                fd if state == psycopg2.extensions.POLL_WRITE else [],
                [],
            )
        self.cur = self.conn.cursor()
        self.wait()

    def execute(self, what, sql, *params):
        self.doing = what
        self.cur.execute(sql, params)

    def wait(self):
        if self.calls:
            self.execute("wait", "CALL jobq.wait(%s, '10 min')", self.queues)
        else:
            self.take("'10 min'")

    def take(self, wait="'0'"):
        self.execute(
            "take",
            "SELECT job_id, token FROM jobq.dequeue_any(%s, wait => " + wait + ")",
            self.queues,
        )

    def answered(self):
        """The server has sent something. Returns how many jobs are completed."""
        if self.conn.poll() != psycopg2.extensions.POLL_OK:
            return 0
        rows = self.cur.fetchall()
        if self.doing == "wait":
            self.take()
        elif self.doing == "take" and rows:
            self.execute("complete", "SELECT jobq.complete(%s, %s)", *rows[0])
        else:
            done = self.doing == "complete"
            self.wait()
            return int(done)
        return 0


def wake_ups(pids):
    total = 0
    for pid in pids:
        with open("/proc/%d/status" % pid) as f:
            total += int(re.search(r"^voluntary_ctxt_switches:\s*(\d+)", f.read(), re.M)[1])
    return total


def main():
    producer = psycopg2.connect()
    producer.autocommit = True
    cur = producer.cursor()
    lists = [
        [
            "q%d" % (n + 1)
            for n in sorted({i % QUEUES, *rng.sample(range(QUEUES), rng.randrange(1, 8))})
        ]
        for i in range(LISTS)
    ]
    waiters = {}
    epoll = select.epoll()
    for n in range(int(sys.argv[1])):
        w = WaitingSession(lists[n % LISTS], n % 2)
        waiters[w.conn.fileno()] = w
        epoll.register(w.conn.fileno(), select.EPOLLIN)
    limit = time.monotonic() + 150
    while True:
        cur.execute(
            "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND wait_event_type = 'Extension'"
        )
        if cur.fetchone()[0] == len(waiters):
            break
        if time.monotonic() > limit:
            sys.exit("not all sessions wait")
        time.sleep(0.1)
    cur.execute(
        "SELECT pid FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"
    )
    pids = [row[0] for row in cur.fetchall()]
    before = wake_ups(pids)
    time.sleep(IDLE)
    print("idle: %d" % (wake_ups(pids) - before))

    enqueued = completed = 0
    limit = time.monotonic() + 150
    while completed < JOBS and time.monotonic() < limit:
        if enqueued < JOBS:
            cur.execute("SELECT jobq.enqueue(%s)", ("q%d" % rng.randint(1, QUEUES),))
            enqueued += 1
        for fd, _ in epoll.poll(0.002):
            completed += waiters[fd].answered()
    print("%d of %d jobs are completed" % (completed, JOBS))
    if completed < JOBS:
        cur.execute("SELECT queue, ready, active FROM jobq.queues WHERE ready + active > 0")
        print("left: %s" % cur.fetchall())
    sys.exit(completed < JOBS)


main()
