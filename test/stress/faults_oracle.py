"""The fault soak's oracle. It applies groups_oracle.py across restarts and failovers, and adds:

branch			what a standby had not received is missing after its promotion, all of it, and nothing else
unique			of the jobs with one unique key, one lives at a time
dependency		a job starts when all that it waits for have ended
limit			no more jobs run at the same time than the queue allows
inside			what a handler wrote is there once if its job completed, and not at all if it did not
schedule		each time has one job
"""

import bisect
from collections import Counter, defaultdict
from itertools import pairwise

from groups_oracle import ENDING, GroupOracle, GroupState
from journal import INF
from oracle import ENDS, MAX_CRASHES, TOLERANCE, Job

GRACE = 30.0  # seconds: a lease from before a start does not end earlier after it, nor before its own length
DEATHS = ("dead", "blocked", "cancelled")


class FaultState(GroupState):
    def __init__(self):
        super().__init__()
        self.inside = set()  # queues whose jobs run in the database
        self.handled = Counter()  # job id -> rows that its handler wrote
        self.concurrency = {}  # queue -> how many of its jobs may run at the same time
        self.ticks = []  # (second, jobs) of the schedule, in order


class FaultOracle(GroupOracle):
    def check(self):
        # A full disk is an answer, to whatever was asked. Where there is none, nobody gets it.
        if self.j.events_of("disk"):
            self.j.events = [(client, e) for client, e in self.j.events if e.get("s") != "53100"]
        self.gone = set()  # ids of jobs that a failover took away
        self.gone_tokens = set()
        self.forgotten = []  # dequeues that may have been rolled back before a standby was cut off
        for fork in self.j.events_of("fork"):
            self.forget(fork)
        self.duplicates = []  # (call, id of the job that had the key)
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
        return self.violations

    def is_expected(self, c):
        return c.error == "53100" and bool(self.j.events_of("disk")) or super().is_expected(c)

    # -- failover to a standby that lagged -----------------------------------

    def forget(self, fork):
        """Takes from the journals what was committed after the standby had been cut off.

        Rows that were written all the time say where that was. A commit that was answered before the last of them that the standby has was
        sent is there; one that was sent after the first that it has not was answered is gone. In between, markers decide."""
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
            elif x.fate == "c" and not x.marker:
                x.fate = "u"
                doubtful += x.calls
        ids = {i for x in lost for c in x.calls for i in self.ids_of(c)}
        # A worker that got one of these jobs did so later, whenever it asked.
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
                    "%s was committed %.3f s after the standby was cut off, and its marker row is there"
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
        # A dequeue may have waited until after the cut, and seen what is gone. Only the use of its tokens shows that it is there.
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
        """A claim that is forgotten can still be one of three that the server has counted as a crash."""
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
                "%s shows job %s (%s), which the standby had not received, or its id was given twice"
                % (where, job_id, u),
            )
        return Job(u)

    def check_tokens(self):
        super().check_tokens()
        for token in self.gone_tokens & set(self.by_token):
            self.bad(
                "token_twice", "token %d was given before the failover, and again after it" % token
            )

    # -- restarts ------------------------------------------------------------

    def lease_end(self, token, at):
        """A lease that lived when the server went away lives on for a while after it has come back."""
        end = super().lease_end(token, at)
        d = self.by_token[token][0]
        for e in self.starts:
            if e.get("adopted") and d.call.t0 < e["t1"] and at > e["t"]:
                return min(end, e["t"])  # adopt() ends all leases
            # It went away between t and down, and came back between up and t1. A process that is killed says less.
            if d.call.t1 < e["t"] and e.get("down", e["t1"]) < min(end, at):
                end = max(
                    end, min(e.get("up", e["t"]) + min(d.until - d.call.t1, GRACE), d.deadline)
                )
        return end

    def check_events(self):
        self.starts = sorted(self.j.events_of("crash"), key=lambda e: e["t"])
        super().check_events()

    def adopted(self, d, before=INF):
        """Whether adopt() may have ended the lease of this delivery. It counts no attempt."""
        return any(
            e.get("adopted") and d.call.t0 < e["t1"] and before > e["t"] for e in self.starts
        )

    def untouched(self, job, d, call):
        return not self.adopted(d, call.t1) and super().untouched(job, d, call)

    def check_acts(self, job):
        """After adopt(), no token of the original is good, not even for a late worker."""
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

    # -- jobs in the database --------------------------------------------------

    def check_end(self, job):
        if job.queue not in self.state.inside:
            return super().check_end(job)
        rows = len(job.history) + len(job.dead) + job.live
        written = self.state.handled[job.id]
        if rows > 1:
            self.bad(
                "twice",
                "%d rows in history, %d dead, %s live"
                % (len(job.history), len(job.dead), job.live),
                job,
            )
        elif job.live:
            self.bad("unfinished", "still there after the queue was drained", job)
        elif not rows and not any(not c.answered or c.result for c in job.deletes):
            self.bad("lost", "enqueued by %r, and gone" % job.enqueue, job)
        completed = any(h["state"] == "c" for h in job.history)
        self.counts["handled"] += completed
        if written != completed and (rows or written > 1):
            self.bad(
                "inside",
                "its handler wrote %d rows, and it is %s"
                % (written, "completed" if completed else "not completed"),
                job,
            )

    def check_ticks(self):
        for (before, _), (second, jobs) in zip([(None, 0)] + self.state.ticks, self.state.ticks):
            if jobs != 1:
                self.bad("schedule", "second %d has %d jobs" % (second, jobs))
            if before is not None and second != before + 1:
                self.bad(
                    "schedule", "no job for the %d seconds after %d" % (second - before - 1, before)
                )
        self.counts["jobs of the schedule"] = len(self.state.ticks)

    # -- keys, dependencies, limits ----------------------------------------------

    def first_end(self, job):
        """The earliest moment at which the job may have ended."""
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
        times += [c.t0 for c in self.revivals.get(job.id, ())]  # it was dead before that
        for h in job.history:
            if h["attempt"] >= min(h["max_attempts"], MAX_CRASHES) and any(
                f["attempt"] == h["attempt"] for f in h["failures"] or []
            ):
                # The lease of its last attempt expired. So it may have been dead when its worker completed it.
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
                        "unique", "%r made another job with its key while it lived" % b.enqueue, a
                    )
        for c in self.duplicates:
            job = self.by_id.get(c.result)
            if job is None or job.enqueue is None or job.enqueue.args.get("uk") != c.args["uk"]:
                if c.result not in self.gone:
                    self.bad(
                        "unique",
                        "%r says that job %s has the key, which it has not" % (c, c.result),
                        job,
                    )
                continue
            self.counts["duplicates"] += 1
            ends = [a.call.end for a in job.acts if a.kind == "complete" and a.sure]
            if ends and min(ends) < c.t0:
                self.bad("unique", "%r says that it has the key, but it was complete" % c, job)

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
                    self.bad("dependency", "it started before %r had ended" % o, job)

    def check_limits(self):
        events = defaultdict(list)
        for job in self.by_id.values():
            if job.queue not in self.state.concurrency:
                continue
            for d in job.deliveries:
                if d.status != "c" or d.group is not None and d.call.args.get("live"):
                    continue
                # Releasing a job of a group releases the others of its lease.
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
                    self.bad("limit", "%d jobs of %s run at the same time" % (running, queue), job)
