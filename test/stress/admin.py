"""Admin clients that cancel, delete, alter and expedite random jobs, and pause and purge queues."""

import time

from client import DROP, KEEP, LIMIT, PURGE, Client, Refused, Stop

GONE = ("42704", "55000")  # raised by alter_job for an active, finished or deleted job


class Admin(Client):
    role = "admin"

    def run(self):
        self.paused = None
        super().run()

    def connect(self):
        super().connect()
        # The previous admin session may have been killed while a queue was paused.
        for queue in (KEEP, DROP, LIMIT):
            try:
                self.resume(queue)
            except Exception as e:  # we'll retry on the next connection
                self.journal.write("note", e=str(e))

    def pick(self, n):
        """Returns the IDs of up to n live jobs, starting at a random point in the job table."""
        lo, hi = self.execute("SELECT min(id), max(id) FROM jobq_internal.job")[0]
        if lo is None:
            return []
        return self.meet("j.id >= %s ORDER BY j.id LIMIT %s", (self.rng.randint(lo, hi), n))

    def meet(self, which, params):
        """Returns the matching job IDs. Journals the jobs, since no other client may see them."""
        rows = self.execute(
            """SELECT j.id, j.payload->>'u', q.name FROM jobq_internal.job j JOIN jobq_internal.queue q ON q.id = j.queue_id
			WHERE """
            + which,
            params,
        )
        self.journal.write("met", jobs=[list(r) for r in rows])
        return [r[0] for r in rows]

    def cancel_leases(self):
        """Cancels all jobs in a few old leases, so that abandoned jobs all finish at expiry."""
        for job in self.meet(
            """j.id IN (SELECT unnest(job_ids) FROM (SELECT job_ids FROM jobq_internal.lease ORDER BY token OFFSET %s LIMIT 5) l)
				ORDER BY j.id""",
            (self.rng.randint(0, 3),),
        ):
            self.cancel(job)

    def step(self):
        r, x = self.rng, self.rng.random()
        time.sleep(r.choice((0.005, 0.02, 0.05)))
        jobs = self.pick(r.choice((1, 1, 3)))
        if not jobs:
            return
        try:
            if x < 0.03:
                self.cancel_leases()
            elif x < 0.45:
                self.in_xact_or_not(self.cancel, jobs[0])
            elif x < 0.60:
                self.run_now(jobs)
            elif x < 0.72:
                self.alter_job(
                    jobs[0], r.choice((None, 0.0, 0.2, 1.0)), r.choice((0, 1, 1000, 2000))
                )
            elif x < 0.80:
                self.in_xact_or_not(self.delete_jobs, jobs[:1])
            elif x < 0.85:
                queue = r.choice((KEEP, DROP, LIMIT))
                self.pause(queue)
                time.sleep(r.choice((0.02, 0.15)))
                self.resume(queue)
            elif x < 0.87:
                self.purge(PURGE)
            elif x < 0.90:
                self.execute(
                    "SELECT jobq.alter_queue(%s, lease => %s)",
                    (r.choice((KEEP, DROP)), r.choice(("1500 ms", "2 s", "3 s"))),
                )
            elif x < 0.95:
                self.execute("SELECT * FROM jobq.job(%s)", (jobs[0],))
            else:
                self.execute("SELECT * FROM jobq.jobs WHERE job_id = %s", (jobs[0],))
        except Refused as e:
            self.rollback_if_open()
            if e.state not in GONE and not e.cancelled:
                self.journal.write("odd", s=e.state, e=str(e))

    def in_xact_or_not(self, function, arg):
        x = self.rng.random()
        if x < 0.7:
            return function(arg)
        self.begin()
        function(arg)
        time.sleep(self.rng.choice((0, 0.05)))
        if x < 0.85:
            self.commit()
        else:
            self.rollback()


class Redriver(Client):
    """Redrives dead jobs, alternating run_now and redrive. Instances compete for the same rows."""

    role = "redriver"

    def step(self):
        self.call(
            "run_dead",
            dict(q=KEEP),
            """SELECT job_id FROM jobq.run_now(ARRAY(SELECT job_id FROM jobq.dead_letters
			WHERE queue = %s AND NOT outdated ORDER BY job_id LIMIT 3)) WHERE status = 'ok'""",
            (KEEP,),
            lambda rows: [r[0] for r in rows],
        )
        n = self.call("redrive", dict(q=KEEP), "SELECT jobq.redrive(%s, max_jobs => 3)", (KEEP,))
        if n == 0:
            raise Stop()
