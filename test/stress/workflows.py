"""Runs workflows while killing workers, crashing the server and failing over to a synchronous
standby. Each workflow has five steps, three signal waits and two child jobs.

Each step writes an application row in the transaction that stores the step. Senders send each job
three signals, two of them with the same name, either before or after the job starts waiting. Some
signals are resent with the same key. At the end, we check that each row was written once, each
child was enqueued and completed once, each timely signal satisfied one wait, and no jobs remain.

The children run in parallel groups, and half of them also have a cost-based rate limit. No group
may exceed its concurrency limit, or leave a slot free while a job is waiting and a worker is idle.
The total cost in any interval must not exceed the rate plus the burst plus one job.

    --jobs 10000 --seconds 600    number of workflows, and time limit for fault injection
    --workers 12 --senders 2 --seed S
"""

import argparse
import contextlib
import json
import multiprocessing
import os
import random
import signal
import sys
import time

import psycopg2

from reconnecting import Client
from servers import Servers

STEPS = ("reserve", "charge", "pack", "ship", "mail")
WAITS = {"charge": "paid", "pack": "paid", "mail": "arrived"}  # step -> signal to wait for first
CHILD_QUEUES = ("tenants", "model")  # each workflow spawns one child per queue before "ship"
CHILDREN = len(CHILD_QUEUES)
QUEUES = ("flow", "flow", *CHILD_QUEUES)  # assigned to workers round-robin
TENANTS = "aaaaaabbcd"  # group keys for the children, repeated for weight
CONCURRENCY = 3  # per tenant
RATE, BURST, MAX_COST = 100, 20, 9  # for the "model" queue; RATE is per second
IDLE = 10  # seconds that a job may stay ready despite a free slot and an idle worker
SHORT = 10  # every Nth job uses a very short timeout, so that some signals arrive late
LIMIT = 300  # after fault injection, give up if no job finishes for this many seconds
OPTIONS = "-c statement_timeout=30s -c client_min_messages=error"


def alone(*statements):
    """Runs statements in a new session, in autocommit mode."""
    with contextlib.closing(psycopg2.connect()) as conn:
        conn.autocommit = True
        for sql in statements:
            conn.cursor().execute(sql)


class LeaseLost(Exception):
    """The worker must abandon the job, because it has lost its lease or its connection."""


def child_of(job, n):
    rng = random.Random("%d/%d" % (job, n))
    return {
        "payload": [job, n],
        "queue": CHILD_QUEUES[n],
        "group_key": rng.choice(TENANTS),
        "priority": rng.randrange(3),
        "cost": rng.randint(1, MAX_COST),
    }


def work(client, job, token, payload, steps):
    """Resumes a workflow after its last completed step. Returns False if the job suspends."""

    def call(*statements):
        try:
            rows = client.transaction(*statements)
        except psycopg2.Error as e:
            if e.pgcode == "JQ001":
                raise LeaseLost() from e
            raise
        if rows is None:
            raise LeaseLost()
        return rows

    if isinstance(payload, list):  # a child job, whose payload is [parent ID, index]
        time.sleep(0.05)  # simulate work
        call(
            ("INSERT INTO child VALUES (%s, %s, %s)", job, *payload),
            ("SELECT jobq.complete(%s, %s, %s)", job, token, json.dumps(payload)),
        )
        return True
    came = {}
    for step in STEPS:
        if step == "ship":
            # Two transactions, so that a worker can die between them.
            children = json.dumps([child_of(job, n) for n in range(CHILDREN)])
            ((ids,),) = call(("SELECT jobq.spawn(%s, %s, 'children', %s)", job, token, children))
            ends = call(
                ("SELECT status, result FROM jobq.await(%s, %s, %s::bigint[])", job, token, ids)
            )
            if ends[0][0] == "suspended":
                return False
            came["children"] = [result for _, result in ends]
        name = WAITS.get(step)
        if name:
            timeout = "20 ms" if job % SHORT == 0 and name == "arrived" else "1 hour"
            any_of = [name, "withdrawn"] if job % 4 < 2 or step == "pack" else None
            status, sent = call(
                (
                    "SELECT status, payload FROM jobq.suspend(%s, %s, %s, %s, any_of => %s)",
                    job,
                    token,
                    step if any_of else name,
                    timeout,
                    any_of,
                )
            )[0]
            if status == "suspended":
                return False
            came.setdefault(name, []).append(sent["payload"] if any_of and sent else sent)
        if step not in steps:
            call(
                ("INSERT INTO effect VALUES (%s, %s)", job, step),
                ("SELECT jobq.step(%s, %s, %s)", job, token, step),
            )
    call(("SELECT jobq.complete(%s, %s, %s)", job, token, json.dumps(came)))
    return True


# Claims jobs, and records two timestamps that bracket when the rate limiter admitted each job.
CLAIM = """
WITH taken AS (SELECT * FROM jobq.dequeue(%s, 4, '3 s', wait => '1 s')),
  noted AS (INSERT INTO start SELECT %s, payload, statement_timestamp(), clock_timestamp() FROM taken)
SELECT job_id, token, payload, steps FROM taken
"""
NOTE_LEASES = """
INSERT INTO leases SELECT count(*) FROM jobq.jobs WHERE queue = %s AND state = 'active' GROUP BY group_key
"""
NOTE_UNSERVED = """
INSERT INTO unserved SELECT min(job_id) FILTER (WHERE state = 'ready'), date_trunc('second', now())
FROM jobq.jobs WHERE queue = 'tenants' AND state IN ('ready', 'active')
GROUP BY group_key HAVING count(*) FILTER (WHERE state = 'active') < %s AND bool_or(state = 'ready')
"""


def worker(queue):
    client = Client(options=OPTIONS)
    while True:
        jobs = client.transaction((CLAIM, queue, queue))
        if jobs and queue in CHILD_QUEUES:
            client.transaction((NOTE_LEASES, queue))
        elif jobs == [] and queue == "tenants":
            client.transaction((NOTE_UNSERVED, CONCURRENCY))
        for job, token, payload, steps in jobs or []:
            try:
                work(client, job, token, payload, steps or {})
            except LeaseLost:
                pass


def above_rate(starts):
    """Returns the intervals that exceed the rate limit. Each start is (earliest, latest, cost)."""
    starts = sorted(starts)
    found = []
    for first, (begin, end, _) in enumerate(starts):
        total = 0
        for _, latest, cost in starts[first:]:
            total, end = total + cost, max(end, latest)
            if total > RATE * (end - begin) + BURST + MAX_COST:
                found.append((begin, end, total))
                break
    return found


def sender(jobs, seed, answers, seconds):
    """Sends all signals in random order, spread over `seconds`. Retries if a response is lost."""
    client, rng = Client(options=OPTIONS), random.Random(seed)
    todo = [(job, name) for job in jobs for name in WAITS.values()]
    rng.shuffle(todo)
    # Guarantee one late signal, however slow the workers are, by sending it last and only after its
    # job has completed.
    late = [(job, "arrived") for job in jobs if job % SHORT == 0][:1]
    todo.sort(key=lambda entry: entry in late)
    began = time.monotonic()
    with open(answers, "w") as out:
        for n, (job, name) in enumerate(todo):
            time.sleep(max(0, began + seconds * n / len(todo) - time.monotonic()))
            unfinished = ("SELECT 1 FROM jobq_internal.job WHERE id = %s", job)
            while (job, name) in late and client.transaction(unfinished) != []:
                time.sleep(0.1)
            send = ("SELECT jobq.signal(%s, %s, %s, %s)", job, name, json.dumps(n), str(n))
            said = []
            while not said or rng.random() < 0.2:
                said += client.transaction(send) or []
            out.write(json.dumps([job, name, n, [answer for (answer,) in said]]) + "\n")
            out.flush()


class Run:
    def __init__(self, args):
        self.args = args
        self.rng = random.Random(args.seed)
        self.servers = Servers(args.disks.split(","), os.environ["PGHOST"], args.log, args.journal)
        self.client = Client(options=OPTIONS)
        self.broken = []  # exit codes of workers that died unexpectedly; see stderr for why
        self.harm = {
            "workers killed": 0,
            "workers stopped": 0,
            "sessions terminated": 0,
            "crashes": 0,
            "failovers": 0,
        }

    def sql(self, statement, *params):
        rows = None
        while rows is None:
            rows = self.client.transaction((statement,) + params)
        return rows

    def start(self, target, *args):
        p = multiprocessing.get_context("fork").Process(target=target, args=args, daemon=True)
        p.start()
        return p

    def start_worker(self, n):
        return self.start(worker, QUEUES[n % len(QUEUES)])

    def wait_for_standby(self, condition, *params):
        limit = time.monotonic() + LIMIT
        while not self.sql("SELECT 1 FROM pg_stat_replication WHERE " + condition, *params):
            if time.monotonic() > limit:
                raise RuntimeError("the standby does not reach " + condition)
            time.sleep(0.1)

    def fail_over(self):
        """Makes the standby synchronous, then crashes the primary and promotes the standby."""
        alone("ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()")
        self.wait_for_standby("sync_state = 'sync'")
        # Commits only wait for the standby once the checkpointer has reloaded the setting. Make
        # sure that it has, and that all earlier commits have been replicated.
        alone("CHECKPOINT")
        self.wait_for_standby(
            "flush_lsn >= %s", self.sql("SELECT pg_current_wal_flush_lsn()")[0][0]
        )
        self.servers.stop(self.servers.primary, "immediate")
        self.servers.promote()
        self.harm["failovers"] += 1

    def crash(self):
        self.servers.stop(self.servers.primary, "immediate")
        self.servers.start(self.servers.primary)
        self.harm["crashes"] += 1

    def replace_broken(self, workers):
        for n, p in enumerate(workers):
            if not p.is_alive():
                self.broken.append(p.exitcode)
                workers[n] = self.start_worker(n)

    def harm_once(self, workers):
        n = self.rng.randrange(len(workers))
        kind = self.rng.random()
        if kind < 0.8:
            workers[n].kill()
            workers[n].join()
            workers[n] = self.start_worker(n)
            self.harm["workers killed"] += 1
        elif kind < 0.9:
            # Freeze the worker until its lease expires. It must not repeat a step when it resumes.
            os.kill(workers[n].pid, signal.SIGSTOP)
            time.sleep(3.5)
            os.kill(workers[n].pid, signal.SIGCONT)
            self.harm["workers stopped"] += 1
        else:
            self.sql(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"
                " ORDER BY random() LIMIT 3"
            )
            self.harm["sessions terminated"] += 3

    def left(self):
        return self.sql("SELECT count(*) FROM jobq_internal.job")[0][0]

    def run(self):
        a = self.args
        self.sql(
            "SET LOCAL statement_timeout = 0; CREATE EXTENSION jobq; CREATE TABLE effect (job_id bigint, step text);"
            " CREATE TABLE child (job_id bigint, parent bigint, n int);"
            " CREATE TABLE start (queue text, payload jsonb, earliest timestamptz, latest timestamptz);"
            " CREATE TABLE leases (of_one_group int); CREATE TABLE unserved (job_id bigint, second timestamptz);"
            " SELECT jobq.create_queue(q, max_attempts => 1000, backoff => 'fixed', backoff_base => '0')"
            " FROM unnest('{flow,tenants,model}'::text[]) q;"
            " SELECT jobq.alter_queue(q, group_concurrency => %s) FROM unnest('{tenants,model}'::text[]) q;"
            " SELECT jobq.alter_queue('model', rate_limit => %s, rate_burst => %s)",
            CONCURRENCY,
            RATE,
            BURST,
        )
        jobs = [
            r[0]
            for r in self.sql(
                "SELECT job_id FROM jobq.enqueue_many('flow', (SELECT jsonb_agg(n) FROM generate_series(1, %s) n))",
                a.jobs,
            )
        ]
        workers = [self.start_worker(n) for n in range(a.workers)]
        answers = [os.path.join(a.journal, "answers%d" % n) for n in range(a.senders)]
        senders = [
            self.start(
                sender, jobs[n :: a.senders], "%s/%d" % (a.seed, n), answers[n], a.seconds * 0.9
            )
            for n in range(a.senders)
        ]
        began = time.monotonic()
        while (time.monotonic() < began + a.seconds and self.left() > 0) or (
            self.harm["failovers"] == 0 and time.monotonic() < began + a.seconds + LIMIT
        ):
            self.servers.tend()
            self.replace_broken(workers)
            self.harm_once(workers)
            if (
                self.servers.standby
                and self.harm["failovers"] == 0
                and (time.monotonic() > began + a.seconds / 3 or self.left() < a.jobs * 0.7)
            ):
                self.fail_over()
            # Crash once right after the failover, and then once a minute.
            if self.harm["failovers"] and self.harm["crashes"] <= (time.monotonic() - began) // 60:
                self.crash()
            time.sleep(self.rng.uniform(0, 1))
        fewest, limit = self.left(), time.monotonic() + LIMIT
        while time.monotonic() < limit:
            left = self.left()
            if left == 0 and not any(s.is_alive() for s in senders):
                break
            if left < fewest:
                fewest, limit = left, time.monotonic() + LIMIT
            self.replace_broken(workers)
            time.sleep(0.2)
        for p in workers + senders:
            p.kill()
            p.join()
        print(
            "%d workflows in %.0f s; %s"
            % (a.jobs, time.monotonic() - began, ", ".join("%s: %d" % h for h in self.harm.items()))
        )
        return self.judge(jobs, answers)

    def lost_places(self):
        """Overfills each group, and returns those that don't yield exactly CONCURRENCY jobs."""
        keys = sorted(set(TENANTS))
        self.sql(
            "SELECT jobq.enqueue('tenants', group_key => k) FROM unnest(%s) k",
            keys * (CONCURRENCY + 1),
        )
        # Keep polling, since the scheduler may not have reconciled the last leases yet.
        taken = []
        while rows := self.sql(
            "SELECT group_key FROM jobq.dequeue('tenants', 99, '1 h', wait => '2 s')"
        ):
            taken += [key for (key,) in rows]
        return [key for key in keys if taken.count(key) != CONCURRENCY]

    def judge(self, jobs, answers):
        passed = failed = 0

        def check(what, bad):
            nonlocal passed, failed
            passed, failed = passed + (not bad), failed + bool(bad)
            print(
                "%s - %s%s"
                % ("not ok" if bad else "ok", what, ": %s" % str(bad)[:1000] if bad else "")
            )

        results = dict(
            self.sql(
                "SELECT job_id, result FROM jobq.jobs WHERE queue = 'flow' AND state = 'completed'"
            )
        )
        signals = [json.loads(line) for f in answers for line in open(f)]
        check("no worker met an error", self.broken)
        check("every job is completed", sorted(set(jobs) - set(results)))
        check(
            "each step had its effect once",
            self.sql("SELECT job_id, step, count(*) FROM effect GROUP BY 1, 2 HAVING count(*) > 1")
            + self.sql(
                "SELECT job_id, count(*) FROM effect GROUP BY 1 HAVING count(*) <> %s", len(STEPS)
            ),
        )
        check(
            "each child ran once",
            self.sql("SELECT parent, n, count(*) FROM child GROUP BY 1, 2 HAVING count(*) > 1")
            + self.sql("SELECT count(*) FROM child HAVING count(*) <> %s", len(jobs) * CHILDREN)
            + self.sql("SELECT id FROM jobq_internal.job"),
        )
        check(
            "each parent got the results of its children",
            [
                j
                for j in jobs
                if results.get(j, {}).get("children") != [[j, n] for n in range(CHILDREN)]
            ],
        )
        ((most,),) = self.sql("SELECT max(of_one_group) FROM leases")
        check(
            "groups have reached their limit, and not exceeded it", most != CONCURRENCY and [most]
        )
        check(
            "no place stayed free beside a waiting job and an idle worker",
            self.sql(
                "SELECT job_id FROM unserved GROUP BY 1 HAVING count(DISTINCT second) > %s", IDLE
            ),
        )
        starts = self.sql(
            "SELECT date_part('epoch', earliest), date_part('epoch', latest), payload FROM start WHERE queue = 'model'"
        )
        check(
            "no interval exceeds the rate",
            above_rate((*times, child_of(*payload)["cost"]) for *times, payload in starts),
        )
        check("no group has lost a place", self.lost_places())
        check("every signal was answered", len(signals) != len(jobs) * len(WAITS) and len(signals))
        wrong, late = [], 0
        for job, name, sent, said in signals:
            # All of a job's signals came from one sender, so they arrived in this order.
            got = (results.get(job, {}).get(name) or [None]).pop(0)
            timed_out = (
                got is None and job % SHORT == 0 and name == "arrived" and said[0] != "woken"
            )
            late += timed_out
            if (got != sent and not timed_out) or {"woken", "kept"} & set(said[1:]):
                wrong.append((job, name, sent, said, got))
        check("each signal has answered one wait, in their order", wrong)
        check("some waits have timed out", late == 0 and len(jobs) >= 200 and "none")
        check("the standby has taken over", self.harm["failovers"] == 0 and "no")
        check("verify() finds nothing", self.sql("SELECT * FROM jobq.verify()"))
        print("%d passed, %d failed" % (passed, failed))
        return failed == 0


def main():
    p = argparse.ArgumentParser()
    p.add_argument("--journal", required=True)
    p.add_argument("--log", required=True)
    p.add_argument("--disks", required=True)
    p.add_argument("--workflows", action="store_true")
    p.add_argument("--jobs", type=int, default=300)
    p.add_argument("--seconds", type=float, default=20)
    p.add_argument("--workers", type=int, default=12)
    p.add_argument("--senders", type=int, default=2)
    p.add_argument("--seed", default=str(random.randrange(1 << 31)))
    args = p.parse_args()
    print("workflows: seed " + args.seed, flush=True)
    run = Run(args)
    try:
        ok = run.run()
    finally:
        run.servers.lose_standby()
    sys.exit(not ok)


if __name__ == "__main__":
    main()
