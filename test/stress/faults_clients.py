"""Clients for the fault soak. They extend groups_clients.py with ungrouped jobs, limits, unique
keys, dependencies, in-database handlers and SQL commands. One worker in four uses the pooler.
"""

import json
import os

from client import sec
from groups_clients import (
    BY_WEIGHT,
    GROUP_QUEUES,
    GroupAdmin,
    GroupDrainer,
    GroupProducer,
    GroupWorker,
)
from servers import POOLER, POOLER_PORT

# Queues used in addition to GROUP_QUEUES; see faults.py for their settings.
PLAIN, LIMITED, UNIQUE, CHAIN, INSIDE, TICKS = (
    "f_plain",
    "f_limited",
    "f_unique",
    "f_chain",
    "f_inside",
    "f_ticks",
)
WORKED = GROUP_QUEUES + (PLAIN, LIMITED, UNIQUE, CHAIN)  # queues served by external workers
KEYS = 12  # number of distinct unique keys

# The queues that enqueue_sql() and schedule_sql() create.
ONE_OFF, SCHEDULED = "sql@postgres", "sql.f_command"
# Each of these has a different way to reach the transaction that completes its job.
COMMANDS = (
    "SELECT stress.command()",
    "DO 'BEGIN PERFORM stress.command(); END'",
    "SET work_mem = '1MB'; SELECT stress.command(); SELECT pg_sleep(0.1), $1",
    "BEGIN; SELECT stress.command(); COMMIT",
    "VACUUM (TRUNCATE off) stress.ran; SET work_mem = '1MB'; SELECT stress.command(); COMMIT",
    "SELECT pg_sleep(0.1); COMMIT; SELECT stress.command()",
)


class FaultProducer(GroupProducer):
    def run(self):
        self.recent = []  # recently returned job IDs, whether or not they were committed
        super().run()

    def some(self, queue=None):
        r, x = self.rng, self.rng.random()
        if queue is not None or x > 0.55:
            return super().some(queue)
        delay = r.choice((0.1, 0.5, 2.0)) if r.random() < 0.1 else None
        if x < 0.15:
            for _ in range(n := r.choice((1, 1, 3))):
                self.recent.append(
                    self.enqueue(
                        PLAIN,
                        self.u(),
                        delay=delay,
                        priority=r.choice((None, None, -5, 10, 2000)),
                        max_attempts=r.choice((None, None, None, 1, 6)),
                    )
                )
            return n
        if x < 0.25:
            self.enqueue(LIMITED, self.u(), delay=delay)
        elif x < 0.35:
            self.enqueue_bound(UNIQUE, self.u(), unique="key %d" % r.randrange(KEYS))
        elif x < 0.43:
            after = (
                sorted(set(r.choice(self.recent) for _ in range(r.choice((1, 1, 2, 5)))))
                if self.recent
                else None
            )
            self.recent.append(self.enqueue_bound(CHAIN, self.u(), after=after)[0])
        elif x < 0.5:
            self.enqueue(INSIDE, self.u(), self.key(INSIDE) if r.random() < 0.3 else None, delay)
        else:
            self.enqueue_sql(r.choice(COMMANDS), self.u(), delay, r.choice((None, None, 1, 3)))
        del self.recent[:-20]
        return 1

    def enqueue_sql(self, command, u, delay, max_attempts):
        return self.call(
            "enqueue",
            dict(q=ONE_OFF, u=u, p=None, d=delay, ma=max_attempts, nm=None, to=None),
            "SELECT jobq.enqueue_sql(%s, %s, delay => %s, max_attempts => %s)",
            (command, json.dumps({"u": u}), sec(delay), max_attempts),
        )

    def enqueue_bound(self, queue, u, unique=None, after=None):
        """Enqueues a job with a unique key or dependencies, and returns [job ID, status].

        For a duplicate, the ID identifies the existing job.
        """
        args = dict(q=queue, u=u, p=None, d=None, ma=None, nm=None, to=None, uk=unique, af=after)
        return self.call(
            "enqueue",
            args,
            """SELECT job_id, status FROM jobq.enqueue_many(%s, %s, unique_keys => %s::text[],
			after => %s::bigint[], after_dead => 'run')""",
            (queue, json.dumps([{"u": u}]), None if unique is None else [unique], after),
            lambda rows: list(rows[0]),
        )


class FaultWorker(GroupWorker):
    def address(self):
        return (
            dict(
                host=os.environ["PGHOST"].split(",")[0],
                port=POOLER_PORT,
                target_session_attrs="any",
            )
            if POOLER and self.index % 4 == 2
            else {}
        )

    def queue(self):
        return self.rng.choice(BY_WEIGHT + WORKED[len(GROUP_QUEUES) :] * 3)


class FaultDrainer(GroupDrainer):
    queues = WORKED


class FaultAdmin(GroupAdmin):
    def meet(self, which, params):
        # Skip jobs created by the schedules or pg_cron, because their enqueues aren't journaled.
        skipped = "q.name NOT IN ('%s', '%s', 'cron')" % (TICKS, SCHEDULED)
        return super().meet(skipped + " AND " + which, params)
