"""Checks that the fault soak's oracle detects violations. selftest.py also runs these cases."""

from collections import defaultdict

from faults_oracle import FaultOracle, FaultState
from groups_selftest import GroupFake
from journal import Journals
from selftest import WALL

CASES = []


def case(*rules):
    def wrap(f):
        CASES.append((f.__name__, set(rules), f))
        return f

    return wrap


class FaultFake(GroupFake):
    def __init__(self, directory):
        super().__init__(directory)
        groups = self.state
        self.state = s = FaultState()
        s.__dict__.update({k: v for k, v in groups.__dict__.items() if k in FaultState().__dict__})
        queues = ("plain", "limited", "inside", "sql")
        s.keep |= set(queues)
        s.max_attempts.update(dict.fromkeys(queues, 3))
        s.lease.update(dict.fromkeys(queues, 2.0))
        s.inside, s.concurrency = {"inside"}, {"limited": 2}
        s.commands = {"sql"}
        s.ticks = [(10, 1), (11, 1), (12, 1)]
        self.group = defaultdict(type(None))

    def add(self, queue="plain", **opt):
        return self.enqueue("u%d" % (self.ids + 1), queue, **opt)

    def bound(self, status="inserted", job=None, uk=None, af=None):
        """Records an enqueue with a unique key or dependencies."""
        if status == "inserted":
            self.ids += 1
            job = self.ids
        u = "u%d%s" % (job, "" if status == "inserted" else " again at %f" % self.now)
        if status == "inserted":
            self.u[job], self.queue[job] = u, "plain"
        self.call(
            "p",
            "enqueue",
            dict(q="plain", u=u, p=None, d=None, ma=None, nm=None, to=None, uk=uk, af=af),
            [job, status],
        )
        return job

    def restart(self, away=0.1, **fields):
        t = self.tick()
        down = self.tick()
        self.now += away
        up = self.tick()
        self.event("crash", t=t, down=down, up=up, t1=self.tick(), **fields)

    def taken_and_gone(self):
        x = self.begin("p6")
        job = self.add(client="p6", x=x)
        self.end("p6", x, "c")
        self.state.markers.discard("p6.%d" % x)
        self.act("complete", job, self.take(job), True)

    def claim_after_lost_completion(self, first, token, second, fate):
        """Completes `first` in a transaction that a failover loses, and then claims `second` in one
        that has the given fate.
        """
        x = self.begin("w6")
        self.act("complete", first, token, True, client="w6", x=x)
        self.end("w6", x, "c")
        self.state.markers.discard("w6.%d" % x)
        x = self.begin("w6")
        self.take(second, client="w6", x=x)
        self.end("w6", x, fate, "commit" if fate == "c" else "rollback")

    def fail_over(self, branch, last=lambda: None):
        """Records a failover that loses the effects of branch(), and possibly those of last()."""
        self.now += 1
        lo = self.tick()
        last()
        self.now += 0.01
        hi = self.tick()
        branch()
        t = self.tick()
        down = self.tick()
        self.event("crash", t=t, down=down, t1=self.tick(), loss=0)
        self.event("fork", lo=lo, hi=hi, down=down)

    def taken_and_read_late(self, job, attempt=1, failures=None, **restart):
        """Simulates a worker that stalls during a dequeue. By the time it reads the response, the
        server has restarted and another worker has claimed the job.
        """
        call = self.call("w5", "dequeue", dict(q="plain", n=1, l=2.0, w=0, b=1), answer=False)
        self.tokens += 1
        row = [
            job,
            self.tokens,
            attempt,
            3,
            1000,
            None,
            self.u[job],
            WALL + self.now + 2,
            None,
            None,
        ]
        self.restart(**restart)
        token = self.take(job, attempt=attempt)
        self.now += 1
        self.journal("w5").write("ret", c=call, r=[row])
        self.done(job, token, attempt, failures=failures)

    def last_attempt(self, job):
        """Lets the job's first two leases expire, and returns the token of its final attempt."""
        for attempt in (1, 2):
            self.take(job, attempt=attempt)
            self.now += 2.1
        return self.take(job, attempt=3)

    def handled(self, state="c", rows=1, queue="inside", **opt):
        job = self.add(queue, **opt)
        if state == "c":
            self.kept(job, 1, worker="executor")
        else:
            self.state.dead.append(
                dict(
                    id=job,
                    attempt=3,
                    max_attempts=3,
                    queue=queue,
                    u=self.u[job],
                    reason="max_attempts",
                    failures="no",
                    died=self.now,
                )
            )
        (self.state.handled if queue == "inside" else self.state.command_writes)[job] = rows
        return job

    def start_command(self, job, alone=True):
        self.state.command_starts.append((job, self.tick(), alone))

    def scheduled(self, completed=True, rows=1, alone=True):
        """Records a run of the command schedule."""
        self.ids += 1
        self.start_command(self.ids, alone)
        self.state.run_writes[self.ids] = rows
        if completed:
            self.state.completed_runs.add(self.ids)

    def check(self):
        for j in self.journals.values():
            j.close()
        oracle = FaultOracle(Journals(self.directory), self.state)
        return oracle, oracle.check()


def good(f):
    # A lease survives a restart and expires later.
    a, b = f.add(), f.add()
    t, u = f.take(a), f.take(b)
    f.restart(away=3, loss=0)
    f.done(a, t)
    f.now += 2
    v = f.take(b, client="w2", attempt=2)
    f.act("complete", b, u, error="JQ001")
    f.done(b, v, 2, client="w2")
    # adopt() invalidates a copied database's leases without charging an attempt.
    a = f.add()
    t = f.take(a)
    f.restart(loss=0, adopted=1)
    u = f.take(a, client="w2")
    f.act("complete", a, t, error="JQ001")
    f.done(a, u, client="w2")
    a = f.add()
    t = f.take(a)
    f.call("admin", "cancel", dict(j=a), "active")
    f.restart(loss=0, adopted=1)
    f.kept(a, t, "x", 0)
    # Failing over to a lagging standby undoes everything that it had not received.
    a, b, g = f.add(), f.add(), f.put(1)[0]
    t = f.take(a)

    def branch():
        f.act("complete", a, t, True)
        f.act("complete", b, f.take(b), True)
        f.act("complete", g, f.take(g), True)
        new = f.add()
        f.act("complete", new, f.take(new), True)
        f.put_gone()

    f.put_gone = lambda: f.end("p7", f.begin("p7"), "c") or f.state.markers.discard("p7.1")
    f.fail_over(branch)
    f.done(a, t)
    f.done(b, f.take(b))
    f.done(g, f.take(g))
    # An enqueue acknowledged right at the cutoff is lost, along with the job's completion.
    f.fail_over(lambda: None, f.taken_and_gone)
    # A dequeue blocks past the cutoff and sees a completion that is later lost.
    a, b = f.put(2)
    t = f.take(a)
    calls = []

    def after_the_cut():
        f.act("complete", a, t, True)
        f.journal("w7").write(
            "ret",
            c=calls[0],
            r=[[b, t + 1, 1, 3, 1000, None, f.u[b], WALL + f.now + 2, None, f.group[b]]],
        )
        f.tokens += 1

    f.fail_over(
        after_the_cut,
        lambda: calls.append(
            f.call("w7", "dequeue", dict(q="hold", n=1, l=2.0, w=1, b=1), answer=False)
        ),
    )
    f.done(a, t)
    f.done(b, f.take(b))
    # Right at the cutoff, a claim that rolls back sees a completion that is later lost.
    a, b = f.put(2)
    t = f.take(a)
    f.fail_over(lambda: None, lambda: f.claim_after_lost_completion(a, t, b, "r"))
    f.done(a, t)
    f.done(b, f.take(b))
    # Only the next attempt number reveals that a dequeue and fail() reached the standby.
    a = f.add()
    f.act("release", a, f.take(a), "ok", d=0)
    f.fail_over(lambda: None, lambda: f.act("fail", a, f.take(a), "retry", err="x"))
    f.done(a, f.take(a, attempt=2), 2, failures=["x"])
    # Three rolled-back claims count as a crash, even if one's outcome is unknown to the client.
    f.now += 5
    a = f.add()
    for fate in "rur":
        x = f.begin("w8")
        f.take(a, client="w8", x=x)
        f.end("w8", x, fate)
    f.done(a, f.take(a, attempt=2), 2, failures=["claim rolled back 3 times in a row"])
    f.fail_over(lambda: None)
    # A worker stalls in an open transaction and sends COMMIT after the server has restarted.
    a = f.add()
    x = f.begin("w9")
    f.take(a, client="w9", x=x)
    f.restart(loss=0)
    t = f.take(a)
    f.end("w9", x, "u")
    f.done(a, t)
    # A late worker completes and fails grouped jobs after another worker's claim has rolled back.
    a, b = f.put(2)
    t = f.take([a, b])
    f.now += 3
    x = f.begin("w8")
    f.take([a, b], client="w8", attempt=[2, 1], x=x)
    f.end("w8", x, "r", "rollback")
    f.done(a, t)
    f.act("fail", b, t, "retry", err="late")
    f.now += 0.1
    f.done(b, f.take(b, attempt=2), 2, failures=["late"])
    # A crash undoes a dequeue and the progress update that followed it.
    (a,) = f.put(1)
    f.act("progress", a, f.take(a), v={"p": 1})
    f.restart()
    f.done(a, f.take(a, client="w2"), client="w2")
    # A crash undoes only the progress update.
    a = f.add()
    t = f.take(a)
    f.act("progress", a, t, v={"p": 1})
    f.restart()
    f.done(a, t)
    # A crash undoes only the second progress update.
    a = f.add()
    t = f.take(a)
    f.act("progress", a, t, v={"p": 1})
    f.act("progress", a, t, v={"p": 2})
    f.restart()
    f.complete(a, t, progress={"p": 1})
    # After adopt(), a late completion is rejected even though the job is still waiting.
    f.now += 5
    a = f.add()
    t = f.take(a)
    f.now += 3
    f.restart(loss=0, adopted=1)
    f.act("complete", a, t, error="JQ001")
    f.done(a, f.take(a, client="w2", attempt=2), 2, client="w2")
    # adopt() or a crash invalidates a lease before the worker has read the dequeue's response.
    a = f.add()
    f.act("fail", a, f.take(a), "retry", err="x")
    f.taken_and_read_late(a, 2, "x", loss=0, adopted=1)
    f.taken_and_read_late(f.add())
    # A unique key can be reused once its job has finished.
    a = f.bound(uk="k")
    f.bound("duplicate", a, uk="k")
    f.done(a, f.take(a))
    b = f.bound(uk="k")
    f.done(b, f.take(b))
    # A job starts after its dependency has completed.
    a = f.add()
    b = f.bound(af=[a])
    f.done(a, f.take(a))
    f.done(b, f.take(b))
    # A job starts once its dependency is dead from lease expiry, before the late completion.
    a = f.add()
    b = f.bound(af=[a])
    t = f.last_attempt(a)
    f.now += 2.1
    f.done(b, f.take(b))
    f.done(a, t, 3, failures=[dict(attempt=3, error="lease expired")])
    # With a concurrency limit of two, a third job starts when a slot frees up.
    a, b, c = (f.add("limited") for _ in range(3))
    t, u = f.take(a), f.take(b)
    f.done(a, t)
    v = f.take(c)
    f.done(b, u)
    f.done(c, v)
    # Releasing a grouped job also releases the other jobs in its lease.
    a, b = f.put(2, queue="limited")
    t = f.take([a, b])
    f.act("release", a, t, "ok")
    c, d = f.add("limited"), f.add("limited")
    f.done([c, d], f.take([c, d]))
    f.done([a, b], f.take([a, b]))
    # In-database handlers leave writes only for completed jobs.
    f.handled()
    f.handled("dead", 0)
    # So do commands, however often they start.
    f.handled("dead", 0, "sql")
    a = f.handled(queue="sql")
    f.start_command(a)
    f.start_command(a)
    f.scheduled()
    f.scheduled(completed=False, rows=0)
    # A command with a single attempt starts again if a failover has lost its claim.
    a = f.handled(queue="sql", ma=1)
    f.fail_over(lambda: f.start_command(a))
    f.start_command(a)
    # An enqueue may fail while the disk is full.
    f.event("disk")
    f.call(
        "p",
        "enqueue",
        dict(q="plain", u="full", p=None, d=None, ma=None, nm=None, to=None),
        error="53100",
        message="No space left on device",
    )


@case("lost")
def what_the_standby_had_received_is_missing(f):
    f.add()
    f.fail_over(lambda: None)


@case("durability")
def marker_from_before_the_cut_is_missing(f):
    f.end("p8", f.begin("p8"), "c")
    f.state.markers.discard("p8.1")
    f.fail_over(lambda: None)


@case("branch")
def what_the_standby_had_not_received_is_there(f):
    def branch():
        job = f.add()
        f.done(job, f.take(job))

    f.fail_over(branch)


@case("branch")
def marker_from_after_the_cut_is_there(f):
    f.fail_over(lambda: f.end("p8", f.begin("p8"), "c"))


@case("branch")
def job_id_is_given_twice_after_a_failover(f):
    f.fail_over(f.add)
    f.kept(f.ids, 1)


@case("place", "two_leases")
def claim_survives_the_completion_that_allowed_it(f):
    a, b = f.put(2)
    t = f.take(a)
    f.fail_over(lambda: None, lambda: f.claim_after_lost_completion(a, t, b, "c"))
    f.done(b, f.tokens, client="w6")
    f.now += 3
    f.done(a, f.take(a, attempt=2), 2)


@case("token_twice")
def token_is_given_twice_after_a_failover(f):
    a, b = f.add(), f.add()
    f.fail_over(lambda: f.take(a))
    f.done(b, f.take(b, token=f.tokens))
    f.done(a, f.take(a))


@case("stale_accepted")
def token_of_the_lost_branch_is_accepted(f):
    a = f.add()
    tokens = []
    f.fail_over(lambda: tokens.append(f.take(a)))
    f.done(a, tokens[0])


@case("stale_accepted")
def token_of_the_original_is_accepted_after_adopt(f):
    a = f.add()
    t = f.take(a)
    f.restart(loss=0, adopted=1)
    f.done(a, t)


@case("history")
def progress_is_lost_long_before_a_crash(f):
    a = f.add()
    t = f.take(a)
    f.act("progress", a, t, v={"p": 1})
    f.now += 5
    f.restart()
    f.done(a, t)


@case("history")
def crash_brings_a_progress_that_nobody_stored(f):
    a = f.add()
    t = f.take(a)
    f.act("progress", a, t, v={"p": 1})
    f.restart()
    f.complete(a, t, progress={"p": 2})


@case("false_refusal")
def worker_is_refused_after_a_restart(f):
    a = f.add()
    t = f.take(a)
    f.restart(away=3, loss=0)
    f.act("complete", a, t, error="JQ001")
    f.now += 3
    f.done(a, f.take(a, attempt=2), 2)


@case("two_holders")
def lease_ends_with_a_restart(f):
    a = f.add()
    f.take(a)
    f.restart(away=1, loss=0)
    f.done(a, f.take(a, client="w2", attempt=2), 2, client="w2")


@case("two_leases")
def lease_of_a_group_ends_with_a_restart(f):
    (a,) = f.put(1)
    f.take(a)
    f.restart(away=1, loss=0)
    f.done(a, f.take(a, client="w2", attempt=2), 2, client="w2")


@case("after_end", "attempts", "stale_accepted", "two_holders")
def completion_is_undone_by_a_restart(f):
    a = f.add()
    f.done(a, f.take(a))
    f.restart()
    f.take(a)


@case("unique")
def two_jobs_live_with_one_key(f):
    a, b = f.bound(uk="k2"), f.bound(uk="k2")
    f.done(a, f.take(a))
    f.done(b, f.take(b))


@case("unique")
def job_that_is_complete_keeps_its_key(f):
    a = f.bound(uk="k3")
    f.done(a, f.take(a))
    f.bound("duplicate", a, uk="k3")


@case("dependency")
def job_starts_before_another_has_ended(f):
    a = f.add()
    b = f.bound(af=[a])
    f.done(b, f.take(b))
    f.done(a, f.take(a))


@case("dependency")
def job_starts_before_the_lease_of_another_has_expired(f):
    a = f.add()
    b = f.bound(af=[a])
    t = f.last_attempt(a)
    f.now += 1
    f.done(b, f.take(b))
    f.now += 1.1
    f.done(a, t, 3, failures=[dict(attempt=3, error="lease expired")])


@case("limit")
def three_jobs_run_where_two_may(f):
    jobs = [f.add("limited") for _ in range(3)]
    for job, token in [(job, f.take(job)) for job in jobs]:
        f.done(job, token)


@case("inside")
def write_of_a_handler_is_lost(f):
    f.handled(rows=0)


@case("inside")
def write_of_a_failed_handler_stays(f):
    f.handled("dead", 1)


@case("inside")
def handler_ran_twice(f):
    f.handled(rows=2)


@case("lost")
def job_of_a_handler_is_lost(f):
    f.add("inside")


@case("command")
def write_of_a_command_is_lost(f):
    f.handled(rows=0, queue="sql")


@case("command")
def write_of_a_failed_command_stays(f):
    f.handled("dead", 1, "sql")


@case("command")
def command_wrote_twice(f):
    f.handled(rows=2, queue="sql")


@case("command")
def command_wrote_without_a_job(f):
    f.state.command_writes[f.ids + 1] = 1


@case("lost")
def job_of_a_command_is_lost(f):
    f.add("sql")


@case("command")
def write_of_a_scheduled_command_is_lost(f):
    f.scheduled(rows=0)


@case("command")
def write_of_a_failed_scheduled_command_stays(f):
    f.scheduled(completed=False)


@case("command")
def scheduled_command_wrote_twice(f):
    f.scheduled(rows=2)


@case("overlap")
def run_that_failed_overlapped_another(f):
    f.scheduled()
    f.scheduled(completed=False, rows=0, alone=False)


@case("once")
def command_with_one_attempt_starts_again_after_a_crash(f):
    a = f.handled(queue="sql", ma=1)
    f.start_command(a)
    f.restart()
    f.start_command(a)


@case("schedule")
def schedule_leaves_out_a_time(f):
    f.state.ticks.append((14, 1))


@case("schedule")
def schedule_makes_two_jobs_for_a_time(f):
    f.state.ticks.append((13, 2))
