"""The fault soak's oracle. It applies groups_oracle.py across restarts and failovers, and adds:

branch      a failover loses exactly those commits that the standby had not received
unique      at most one live job has a given unique key
dependency  a job starts only after all its dependencies have finished
limit       the queue's concurrency limit is never exceeded
inside      an in-database handler's writes commit once if its job completes, and otherwise never
schedule    each scheduled time produces exactly one job
command     a command's writes commit once if its job completes, and otherwise never
overlap     a scheduled command never starts while another of its runs is in progress
once        a command with max_attempts => 1 never starts twice
"""

import bisect
from collections import Counter, defaultdict
from itertools import pairwise

from groups_oracle import ENDING, GroupOracle, GroupState
from journal import INF
from oracle import ENDS, MAX_CRASHES, TOLERANCE, Job

# After a server restart, existing leases stay valid for this many seconds or for their original
# duration, whichever is shorter.
GRACE = 30.0
DEATHS = ("dead", "blocked", "cancelled")


class FaultState(GroupState):
    def __init__(self):
        super().__init__()
        self.inside = set()  # queues with in-database handlers
        self.handled = Counter()  # job id -> rows that its handler wrote
        self.concurrency = {}  # queue -> concurrency limit
        self.ticks = []  # (scheduled second, number of jobs), in time order
        self.commands = set()  # queues of one-off commands
        self.command_writes = Counter()  # job id -> rows that its one-off command wrote
        self.run_writes = Counter()  # job id -> rows that this run of the command schedule wrote
        self.completed_runs = set()  # job ids of the command schedule's completed runs
        self.command_starts = []  # (job id, time, whether no other run was in progress)


class FaultOracle(GroupOracle):
    def check(self):
        # If we filled the disk, any statement may fail with 53100. Otherwise that's a violation.
        if self.j.events_of("disk"):
            self.j.events = [(client, e) for client, e in self.j.events if e.get("s") != "53100"]
        self.gone = set()  # IDs of jobs lost in a failover
        self.gone_tokens = set()
        self.forgotten = []  # dequeues that may have been rolled back before a standby was cut off
        for fork in self.j.events_of("fork"):
            self.forget(fork)
        self.duplicates = []  # enqueue calls that returned "duplicate"
        for c in self.j.calls:
            if c.function == "enqueue" and "uk" in c.args and c.answered:
                c.result, status = c.result
                if status == "duplicate":
                    c.function = "duplicate"
                    self.duplicates.append(c)
        super().check()
        self.check_unique()
        self.check_dependencies()
        self.check_limits()
        self.check_ticks()
        self.check_commands()
        return self.violations

    def is_expected(self, c):
        return c.error == "53100" and bool(self.j.events_of("disk")) or super().is_expected(c)

    # -- failover to a lagging standby ---------------------------------------

    def forget(self, fork):
        """Drops the transactions that committed after the standby was disconnected.

        Heartbeat rows bracket the cutoff. fork["lo"] is when the last replicated heartbeat was
        sent, so commits acknowledged before then survived. fork["hi"] is when the first lost
        heartbeat was acknowledged, so commits sent after then are lost. For commits in between, we
        check the marker rows.
        """
        lost, doubtful = set(), []
        for x in self.j.xacts:
            sent = x.t0 if x.fin is None else x.fin
            if x.t0 >= fork["down"] or x.t1 <= fork["lo"]:
                continue
            if (
                sent >= fork["hi"]
                or x.marker
                and x.fate in "cu"
                and x.key not in self.state.markers
            ):
                lost.add(x)
            elif x.fate == "r" and any(fork["lo"] < c.t1 < INF for c in x.calls):
                lost.add(x)  # it left nothing behind, and may have seen commits that were lost
            elif x.fate == "c" and not x.marker:
                x.fate = "u"
                doubtful += x.calls
        ids = {i for x in lost for c in x.calls for i in self.ids_of(c)}
        # A dequeue that returned a lost job ran after the cutoff, no matter when it was sent.
        lost.update(
            x
            for x in self.j.xacts
            if x not in lost
            and x.t0 < fork["down"]
            and any(
                c.function in ("dequeue", "complete_and_dequeue")
                and c.answered
                and any(row[0] in ids for row in c.result)
                for c in x.calls
            )
        )
        for x in lost:
            if x.key in self.state.markers:
                self.bad(
                    "branch",
                    "%s committed %.3f s after replication stopped, but survived the failover"
                    % (x.key, (x.fin or x.t0) - fork["hi"]),
                )
            for c in x.calls:
                if c.function in ("dequeue", "complete_and_dequeue") and c.answered:
                    self.gone_tokens.update(row[1] for row in c.result)
                if c.function in ("dequeue", "complete_and_dequeue") and c.t0 < fork["hi"]:
                    self.forgotten.append(c)
        self.gone |= ids
        self.j.xacts = [x for x in self.j.xacts if x not in lost]
        self.j.calls = [c for x in self.j.xacts for c in x.calls]
        # A dequeue may have blocked until after the cutoff, and seen changes that were then lost.
        # We only know that it survived if a surviving call used one of its tokens.
        used = {
            token
            for c in self.j.calls
            if c.answered and c.fate == "c"
            for token in c.args.get("ts") or [c.args.get("t")]
        }
        for c in doubtful:
            if (
                c.function in ("dequeue", "complete_and_dequeue")
                and c.answered
                and not used & {row[1] for row in c.result}
            ):
                c.answered, c.result, c.error = False, None, "lost"

    def collect_deliveries(self):
        """Also counts lost claims, which may be among three rollbacks that add up to a crash."""
        super().collect_deliveries()
        for c in self.forgotten:
            bisect.insort(self.undone[c.args["q"]], c.t0)

    @staticmethod
    def ids_of(c):
        if not c.answered or c.function not in ("enqueue", "enqueue_many"):
            return ()
        if "uk" in c.args:
            return (c.result[0],) if c.result[1] == "inserted" else ()
        return [row[0] for row in c.result] if c.function == "enqueue_many" else (c.result,)

    def job_of(self, job_id, u, queue, where):
        if job_id not in self.gone:
            return super().job_of(job_id, u, queue, where)
        if where in ("history", "dead", "job"):
            self.bad(
                "branch",
                "%s contains job %s (%s), which was never replicated; was its ID reused?"
                % (where, job_id, u),
            )
        return Job(u)

    def check_tokens(self):
        super().check_tokens()
        for token in self.gone_tokens & set(self.by_token):
            self.bad(
                "token_twice", "token %d was issued both before and after the failover" % token
            )

    # -- restarts ------------------------------------------------------------

    def lease_end(self, token, at):
        """Adds the restart grace period to leases that were valid when the server went down."""
        end = super().lease_end(token, at)
        d = self.by_token[token][0]
        for e in self.starts:
            if e.get("adopted") and d.call.t0 < e["t1"] and at > e["t"]:
                return min(end, e["t"])  # adopt() invalidates all leases
            # The server went down between t and down, and came back between up and t1. After a kill
            # -9, we only know t and t1.
            if d.call.t1 < e["t"] and e.get("down", e["t1"]) < min(end, at):
                end = max(
                    end, min(e.get("up", e["t"]) + min(d.until - d.call.t1, GRACE), d.deadline)
                )
        return end

    def check_events(self):
        self.starts = sorted(self.j.events_of("crash"), key=lambda e: e["t"])
        super().check_events()

    def adopted(self, d, before=INF):
        """Returns whether adopt() may have invalidated d's lease, which charges no attempt."""
        return any(
            e.get("adopted") and d.call.t0 < e["t1"] and before > e["t"] for e in self.starts
        )

    def untouched(self, job, d, call):
        return not self.adopted(d, call.t1) and super().untouched(job, d, call)

    def check_acts(self, job):
        """Also checks that adopt() invalidates all earlier tokens, even for late completion."""
        super().check_acts(job)
        for a in job.acts:
            given = [d.call.t1 for d in job.deliveries if d.token == a.token]
            if (
                a.sure
                and a.outcome == "yes"
                and given
                and any(
                    e.get("adopted") and given[0] < e["t"] and e["t1"] < a.call.t0
                    for e in self.starts
                )
            ):
                self.bad("stale_accepted", "%r was accepted after adopt()" % a.call, job)

    def may_not_count(self, d):
        return self.adopted(d) or super().may_not_count(d)

    def check_handover(self, job, prev, d):
        low, high = super().check_handover(job, prev, d)
        return (0 if self.adopted(prev, d.call.t1) else low), high

    # -- in-database handlers and commands -------------------------------------

    def check_end(self, job):
        is_command = job.queue in self.state.commands
        if job.queue not in self.state.inside and not is_command:
            return super().check_end(job)
        rows = len(job.history) + len(job.dead) + job.live
        written = (self.state.command_writes if is_command else self.state.handled)[job.id]
        if rows > 1:
            self.bad(
                "twice",
                "stored more than once (history rows: %d, dead rows: %d, live: %s)"
                % (len(job.history), len(job.dead), job.live),
                job,
            )
        elif job.live:
            self.bad("unfinished", "still unfinished after the queue was drained", job)
        elif not rows and not any(not c.answered or c.result for c in job.deletes):
            self.bad("lost", "enqueued by %r, but missing from the database" % job.enqueue, job)
        completed = any(h["state"] == "c" for h in job.history)
        self.counts["one-off commands completed" if is_command else "handled"] += completed
        if written != completed and (rows or written > 1):
            self.bad(
                "command" if is_command else "inside",
                "committed %d rows, but the job is %s"
                % (written, "completed" if completed else "not completed"),
                job,
            )

    def check_commands(self):
        """Checks the commands' starts, and the writes that check_end() has no job for."""
        s = self.state
        self.counts["commands started"] = len(s.command_starts)
        self.counts["scheduled commands completed"] = len(s.completed_runs)
        for run in s.completed_runs | set(s.run_writes):
            written, expected = s.run_writes[run], int(run in s.completed_runs)
            if written != expected:
                self.bad(
                    "command",
                    "scheduled job %d committed %d rows, expected %d" % (run, written, expected),
                )
        for job_id in s.command_writes:
            job = self.by_id.get(job_id)
            if job is None or job.enqueue is None or job.enqueue.fate == "r":
                self.bad("command", "job %d committed a row, but was never enqueued" % job_id, job)
        starts, forks = Counter(), self.j.events_of("fork")
        for job_id, at, alone in s.command_starts:
            if not alone:
                self.bad("overlap", "job %d started during another run of its schedule" % job_id)
            # A lagging standby knows nothing of a start after it was cut off.
            starts[job_id] += not any(f["lo"] - TOLERANCE < at < f["down"] for f in forks)
        for job_id, n in starts.items():
            job = self.by_id.get(job_id)
            # run_now() redrives a job that has died in the meantime.
            if job and job.enqueue and job.enqueue.args["ma"] == 1:
                if n > 1 + sum(c.function == "run_now" for c in job.moves):
                    self.bad("once", "started %d times, but max_attempts is 1" % n, job)

    def check_ticks(self):
        for (before, _), (second, jobs) in zip([(None, 0)] + self.state.ticks, self.state.ticks):
            if jobs != 1:
                self.bad(
                    "schedule",
                    "the run scheduled for second %d created %d jobs, expected 1" % (second, jobs),
                )
            if before is not None and second != before + 1:
                self.bad(
                    "schedule",
                    "%d scheduled runs are missing after second %d" % (second - before - 1, before),
                )
        self.counts["jobs of the schedule"] = len(self.state.ticks)

    # -- keys, dependencies, limits ----------------------------------------------

    def first_end(self, job):
        """Returns the earliest time at which the job may have finished."""
        times = [
            a.call.t0
            for a in job.acts
            if a.possible
            and (
                a.kind == "complete"
                or a.kind == "fail"
                and (a.value in DEATHS or not a.call.answered)
            )
        ]
        times += [c.t0 for c in job.cancels + job.deletes if not c.answered or c.result]
        times += [row["died"] - TOLERANCE for row in job.dead]
        times += [c.t0 for c in self.revivals.get(job.id, ())]  # it was dead until redriven
        for h in job.history:
            if h["attempt"] >= min(h["max_attempts"], MAX_CRASHES) and any(
                f["attempt"] == h["attempt"] for f in h["failures"] or []
            ):
                # The last attempt's lease expired, so the job may already have been dead when its
                # worker completed it.
                times += [
                    self.lease_end(d.token, INF) - TOLERANCE
                    for d in job.deliveries
                    if d.token == h["token"]
                ]
        return min(times, default=INF)

    def check_unique(self):
        jobs = defaultdict(list)
        for job in self.by_u.values():
            c = job.enqueue
            if c is not None and c.args.get("uk") and c.fate == "c" and job.id is not None:
                jobs[job.queue, c.args["uk"]].append(job)
        for same in jobs.values():
            same.sort(key=lambda j: j.enqueue.t0)
            for a, b in pairwise(same):
                if a.enqueue.end < b.enqueue.t0 and b.enqueue.t1 < self.first_end(a):
                    self.bad(
                        "unique",
                        "%r inserted a job with the same unique key before this job finished"
                        % b.enqueue,
                        a,
                    )
        for c in self.duplicates:
            job = self.by_id.get(c.result)
            if job is None or job.enqueue is None or job.enqueue.args.get("uk") != c.args["uk"]:
                if c.result not in self.gone:
                    self.bad(
                        "unique",
                        "%r reported a duplicate of job %s, which does not have that unique key"
                        % (c, c.result),
                        job,
                    )
                continue
            self.counts["duplicates"] += 1
            ends = [a.call.end for a in job.acts if a.kind == "complete" and a.sure]
            if ends and min(ends) < c.t0:
                self.bad(
                    "unique",
                    "%r reported a duplicate of this job, which had already completed" % c,
                    job,
                )

    def check_dependencies(self):
        for job in self.by_u.values():
            if (
                job.enqueue is None
                or not job.enqueue.args.get("af")
                or any(c.function == "run_now" for c in job.moves)
            ):
                continue
            first = min((d.call.t1 for d in job.deliveries), default=INF)
            for other in job.enqueue.args["af"]:
                o = self.by_id.get(other)
                if o is None or o.enqueue is None or o.enqueue.fate != "c" or first == INF:
                    continue
                self.counts["dependencies"] += 1
                if first < self.first_end(o):
                    self.bad("dependency", "started before its dependency %r had finished" % o, job)

    def check_limits(self):
        events = defaultdict(list)
        for job in self.by_id.values():
            if job.queue not in self.state.concurrency:
                continue
            for d in job.deliveries:
                if d.status != "c" or d.group is not None and d.call.args.get("live"):
                    continue
                # Releasing a grouped job also releases the other jobs in its lease.
                ends = [
                    a.call.t0
                    for a in self.token_acts[d.token]
                    if a.possible
                    and (
                        a.job == job.id
                        and a.kind in ENDS
                        or d.group is not None
                        and a.kind in ENDING
                    )
                ] + [c.t0 for c in job.cancels + job.deletes if c.t0 > d.call.t0]
                end = min(ends + [self.lease_end(d.token, INF) - TOLERANCE])
                if end > d.call.end:
                    events[job.queue] += [(d.call.end, 1, job), (end, -1, job)]
        for queue, moments in events.items():
            running = 0
            for _, change, job in sorted(moments, key=lambda m: m[:2]):
                running += change
                self.counts["most at once"] = max(running, self.counts["most at once"])
                if running > self.state.concurrency[queue]:
                    self.bad(
                        "limit",
                        "%d jobs ran concurrently in queue %s, exceeding its limit"
                        % (running, queue),
                        job,
                    )
