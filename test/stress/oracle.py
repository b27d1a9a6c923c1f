"""The test oracle, which compares the clients' journals with the final database state.

Oracle(journals, state).check() returns a list of violations. The oracle relies only on jobq's
guarantees, not on its implementation. Each guarantee is a named rule, and selftest.py has a
fabricated run that violates it.

All clients run on one machine and timestamp their records with its monotonic clock. We convert the
server's lease_expires_at to that clock. A call took effect at some point between t0 (just before it
was sent) and end (when its transaction's outcome was known).

A server crash may undo asynchronous commits, such as an extend or a transaction that only dequeued
jobs for their first attempt. Such a delivery has the status "maybe" if the server crashed within
LOSS seconds.
"""

import bisect
from collections import defaultdict
from itertools import pairwise

from journal import INF

LOSS = 3.0  # seconds; the guarantee is 3 * wal_writer_delay, but allow for slow machines
TOLERANCE = 0.02  # allowed skew between the wall and monotonic clocks, in seconds
SHORTEST_LEASE = 1.5  # shortest default lease of any test queue, in seconds

ENDS = ("complete", "fail", "release")
LOST = ("lease_expired", "crashed")  # dead-letter reasons that don't involve a fail() call
MAX_CRASHES = 5
MAX_CRASHES_BEHIND = 2  # behind another job in a group lease, without an attempt (rules 16, 17)


def died_without_call(row):
    """Whether a dead job's last attempt crashed or timed out, instead of calling fail()."""
    if row["reason"] == "max_attempts" and isinstance(row["failures"], list):
        return any((f["error"] or "").startswith("timed out after") for f in row["failures"][-1:])
    return row["reason"] in LOST


class State:
    """The final database state, as read by stress.py or fabricated by the self-test."""

    def __init__(self):
        self.live = {}  # job id -> dict(queue, u)
        # Each row is a dict with id, token, state, attempt, max_attempts, queue, u, name, worker,
        # result, progress and failures.
        self.history = []
        self.dead = []  # dict(id, attempt, max_attempts, queue, u, reason, failures)
        self.effects = []  # (job, token, xact)
        self.taken = set()  # (job, token) rows that dequeues wrote to stress.taken
        self.markers = set()
        self.keep = set()  # queues with history
        self.max_attempts = {}  # queue -> default max_attempts
        self.route = {}  # queue -> its dead letter queue
        self.purged = set()  # queues that are purged
        self.redriven = {}  # job id -> when it was redriven from the dead letters


class Violation:
    def __init__(self, rule, text, job=None):
        self.rule, self.text, self.job = rule, text, job

    def __str__(self):
        return "%s: %s%s" % (self.rule, "" if self.job is None else "%r: " % self.job, self.text)


class Delivery:
    """One job returned by a dequeue call."""

    __slots__ = (
        "call",
        "id",
        "token",
        "attempt",
        "max_attempts",
        "priority",
        "name",
        "u",
        "until",
        "deadline",
        "group",
        "status",
    )

    def __init__(self, call, row, wall):
        self.call = call
        (
            self.id,
            self.token,
            self.attempt,
            self.max_attempts,
            self.priority,
            self.name,
            self.u,
            until,
            deadline,
        ) = row[:9]
        self.group = row[9] if len(row) > 9 else None
        self.until = until - wall
        self.deadline = INF if deadline is None else deadline - wall
        self.status = None  # c = durably committed, m = maybe committed, r = rolled back


class Act:
    """The effect of one call on one job."""

    __slots__ = ("call", "kind", "job", "token", "outcome", "value", "result")

    def __init__(self, call, kind, job, token, outcome, value=None, result=None):
        self.call, self.kind, self.job, self.token = call, kind, job, token
        # One of "yes" (accepted), "already" (previously completed), "yes?" (either of those), "no"
        # (stale token), "order" (out of group order), "unknown", or "void" (another error).
        self.outcome = outcome
        self.value, self.result = value, result

    @property
    def sure(self):
        return self.outcome in ("yes", "yes?") and self.call.fate == "c"

    @property
    def possible(self):
        return self.outcome in ("yes", "yes?", "unknown") and self.call.fate != "r"


class Job:
    def __init__(self, u):
        self.u = u
        self.id = None
        self.queue = None
        self.enqueue = None  # the enqueue Call, or None for a job created by dead-letter routing
        self.rank = 0  # the job's index within the enqueue call
        self.group = None  # group key
        self.deliveries, self.acts, self.cancels, self.deletes, self.moves = [], [], [], [], []
        self.undone = []  # the cancels, deletes and moves that were rolled back
        self.history, self.dead, self.live, self.met = [], [], False, False

    def __repr__(self):
        return "job %s (%s)" % (self.id, self.u)

    @property
    def seen(self):
        return bool(self.deliveries or self.history or self.dead or self.live or self.met)


class Oracle:
    def __init__(self, journals, state):
        self.j, self.state = journals, state
        self.wall = journals.wall or 0
        self.violations = []
        self.by_u, self.by_id, self.routed = {}, {}, defaultdict(list)
        self.by_token = defaultdict(list)  # token -> deliveries
        self.token_acts = defaultdict(list)  # token -> acts
        self.extends = defaultdict(list)  # token -> extend acts that may have taken effect
        self.counts = defaultdict(int)

    def bad(self, rule, text, job=None):
        self.violations.append(Violation(rule, text, job))

    def check(self):
        for x, text in self.j.settle(self.state.markers):
            self.bad("durability", "%s %s" % (x.key, text))
        # Compute the windows in which asynchronous commits may have been lost. The server was
        # killed at t and was back at t1. A clean shutdown flushes all WAL, so it has loss=0.
        self.crashes = [
            (e["t"] - e.get("loss", LOSS), e.get("t1", e["t"] + 60))
            for e in self.j.events_of("crash")
        ]
        self.collect_enqueues()
        self.collect_deliveries()
        self.collect_rows()
        self.collect_acts()
        self.check_events()
        self.check_errors()
        self.check_tokens()
        self.check_pauses()
        for job in list(self.by_id.values()) + [j for j in self.by_u.values() if j.id is None]:
            self.check_job(job)
        self.check_effects()
        self.check_purges()
        return self.violations

    # -- collecting ------------------------------------------------------

    def collect_enqueues(self):
        for c in self.j.calls:
            if c.function not in ("enqueue", "enqueue_many"):
                continue
            us = c.args["us"] if c.function == "enqueue_many" else [c.args["u"]]
            ids = [None] * len(us)
            if c.answered:
                ids = [c.result] if c.function == "enqueue" else [r[0] for r in c.result]
                if len(ids) != len(us) or any(i is None for i in ids):
                    self.bad(
                        "answer",
                        "%r returned invalid IDs (%d IDs for %d jobs)" % (c, len(ids), len(us)),
                    )
                if c.function == "enqueue_many" and any(r[1] != "inserted" for r in c.result):
                    self.bad("answer", "%r returned a status other than 'inserted'" % c)
            groups = c.args.get("gs") or [c.args.get("g")] * len(us)
            for rank, (u, i, group) in enumerate(zip(us, ids, groups)):
                job = self.by_u[u] = Job(u)
                job.enqueue, job.queue, job.id, job.rank, job.group = c, c.args["q"], i, rank, group
                if i is not None:
                    if i in self.by_id:
                        self.bad("id_twice", "has the same ID as %r" % self.by_id[i], job)
                    self.by_id[i] = job

    def job_of(self, job_id, u, queue, where):
        """Returns the Job for a row.

        Also registers IDs that the producer never received, and jobs created by dead-letter
        routing.
        """
        job = self.by_id.get(job_id)
        if job is not None:
            if job.u != u:
                self.bad(
                    "payload", "%s has the wrong payload, which belongs to %s" % (where, u), job
                )
            elif job.queue != queue:
                self.bad("payload", "%s has the wrong queue: %s" % (where, queue), job)
            return job
        origin = self.by_u.get(u)
        if origin is not None and self.state.route.get(origin.queue) == queue:
            job = Job(u)
            self.routed[u].append(job)
        elif origin is not None and origin.id is None:
            job = origin
        else:
            job = Job(u)
            self.bad("ghost", "%s contains job %s, which was never enqueued" % (where, job_id), job)
        job.id, job.queue = job_id, queue
        self.by_id[job_id] = job
        return job

    def maybe_lost(self, call):
        # Use the call's whole interval, since a stalled client may read the response long after the
        # server crashed.
        return any(lo <= call.end and call.t0 <= hi for lo, hi in self.crashes)

    def waits_for_disk(self, c):
        """Returns whether the call definitely forced a synchronous commit, by doing more than claim
        jobs for their first attempt.
        """
        if c.function == "complete_and_dequeue":
            # If another call had already completed the job, this was effectively a plain dequeue.
            if not any(
                e is not c and e.fate != "r" and e.t0 < c.t1
                for e in self.completes[c.args["j"], c.args["t"]]
            ):
                return True
        elif c.function != "dequeue":
            return True
        return bool(c.args.get("noted")) or c.answered and any(row[2] > 1 for row in c.result)

    def collect_deliveries(self):
        self.blind = defaultdict(list)  # queue -> send times of dequeues that got no response
        self.undone = defaultdict(
            list
        )  # queue -> send times of rolled-back dequeues whose jobs are unknown
        self.completes = defaultdict(list)  # (job id, token) -> calls that tried to complete it
        for c in self.j.calls:
            if c.function in ("complete", "complete_and_dequeue"):
                self.completes[c.args["j"], c.args["t"]].append(c)
            elif c.function == "complete_many":
                for pair in zip(c.args["js"], c.args["ts"]):
                    self.completes[pair].append(c)
        for c in self.j.calls:
            if c.function not in ("dequeue", "complete_and_dequeue"):
                continue
            if not c.answered:
                where = (
                    self.blind if c.error in (None, "lost") and c.xact.fate != "r" else self.undone
                )
                where[c.args["q"]].append(c.t0)
                continue
            n = c.args["n"]
            if len(c.result) > n:
                self.bad(
                    "answer", "%r returned %d jobs, but max_jobs was %d" % (c, len(c.result), n)
                )
            durable = c.xact.marker or any(
                self.waits_for_disk(k) for k in c.xact.calls if k.undone is None
            )
            seen = set()
            for row in c.result:
                d = Delivery(c, row, self.wall)
                d.status = {"c": "c", "u": "m", "p": "m", "r": "r"}[c.fate]
                if d.status == "c" and not durable and self.maybe_lost(c):
                    d.status = "m"
                if d.id in seen:
                    self.bad("two_holders", "%r returned job %d twice" % (c, d.id))
                seen.add(d.id)
                job = self.job_of(d.id, d.u, c.args["q"], repr(c))
                job.deliveries.append(d)
                self.by_token[d.token].append(d)
                self.counts["delivered"] += 1
                if (
                    d.status == "c"
                    and c.args.get("noted")
                    and (d.id, d.token) not in self.state.taken
                ):
                    self.bad(
                        "durability",
                        "%r committed, but a row written in the same transaction is missing" % c,
                        job,
                    )
        for times in list(self.blind.values()) + list(self.undone.values()):
            times.sort()
        for job in self.by_id.values():
            job.deliveries.sort(key=lambda d: d.token)

    def collect_rows(self):
        for row in self.state.history:
            self.job_of(row["id"], row["u"], row["queue"], "history").history.append(row)
        for row in self.state.dead:
            self.job_of(row["id"], row["u"], row["queue"], "dead").dead.append(row)
        for job_id, row in self.state.live.items():
            self.job_of(job_id, row["u"], row["queue"], "job").live = True
        for client, e in self.j.events:
            if e["k"] == "met":
                for job_id, u, queue in e["jobs"]:
                    self.job_of(job_id, u, queue, client).met = True

    ACCEPTED = {
        "complete": {"ok": "yes", "already": "already"},
        "fail": {"ok": "yes", "retry": "yes", "dead": "yes", "cancelled": "yes"},
        "release": {"ok": "yes", "cancelled": "yes"},
        "extend": {"ok": "yes", "cancel": "yes"},
    }

    def collect_acts(self):
        for c in self.j.calls:
            a, function = c.args, c.function
            if function.endswith("_many") and function != "enqueue_many":
                self.collect_many(c, function[: -len("_many")])
            elif function in (
                "complete",
                "fail",
                "release",
                "extend",
                "progress",
                "assert_lease",
                "complete_and_dequeue",
            ):
                kind, outcome, value = function, None, c.result
                if not c.answered:
                    outcome = {
                        "JQ001": "no",
                        "JQ002": "order",
                        None: "unknown",
                        "lost": "unknown",
                    }.get(c.error, "void")
                elif function == "complete":
                    outcome = "yes" if value else "already"
                elif function == "complete_and_dequeue":
                    outcome = "yes?"
                elif function in self.ACCEPTED:
                    outcome = self.ACCEPTED[function].get(value)
                    if outcome is None:
                        self.bad("answer", "%r returned unexpected status %r" % (c, value))
                        continue
                else:
                    outcome = "yes"
                if function == "complete_and_dequeue":
                    kind = "complete"
                self.add_act(Act(c, kind, a["j"], a["t"], outcome, value, a.get("res")))
            elif function in ("cancel", "delete_jobs", "run_now", "alter_job"):
                for job_id in a.get("js", [a.get("j")]):
                    job = self.by_id.get(job_id)
                    if job is not None and not (c.error and c.error != "lost"):
                        where = {"cancel": job.cancels, "delete_jobs": job.deletes}.get(
                            function, job.moves
                        )
                        (job.undone if c.fate == "r" else where).append(c)

    def collect_many(self, c, function):
        pairs = list(zip(c.args["js"], c.args["ts"]))
        results = c.args.get("res") or [None] * len(pairs)
        if not c.answered:
            outcome = "unknown" if c.error in (None, "lost") else "void"
            for (job, token), result in zip(pairs, results):
                self.add_act(Act(c, function, job, token, outcome, None, result))
            return
        answers = dict(c.result)
        if sorted(answers) != sorted(c.args["js"]) or len(c.result) != len(pairs):
            self.bad("answer", "%r returned job IDs that do not match its arguments" % c)
        for (job, token), result in zip(pairs, results):
            value = answers.get(job)
            outcome = self.ACCEPTED[function].get(
                value, "no" if value in ("lost", "already") else None
            )
            if outcome is None:
                self.bad("answer", "%r returned unexpected status %r for job %s" % (c, value, job))
                continue
            self.add_act(Act(c, function, job, token, outcome, value, result))

    def add_act(self, act):
        self.counts["%s %s" % (act.kind, act.outcome)] += 1
        self.token_acts[act.token].append(act)
        if act.kind == "extend" and act.possible:
            self.extends[act.token].append(act)
        job = self.by_id.get(act.job)
        if job is not None:
            job.acts.append(act)
        elif act.sure:
            self.bad(
                "stale_accepted",
                "%r was accepted for unknown job %s" % (act.call, act.job),
            )

    # -- whole-run rules ------------------------------------------------

    EVENTS = {
        "wrong": "wrong",
        "odd": "error",
        "stuck": "liveness",
        "commit_refused": "error",
        "client_died": "liveness",
        "undrained": "liveness",
        "overdue": "liveness",
        "gauge": "gauge",
        "server_log": "server_log",
    }

    def check_events(self):
        for client, e in self.j.events:
            if e["k"] in self.EVENTS:
                if e["k"] == "commit_refused" and e.get("s") in ("57014", "40001"):
                    continue
                self.bad(self.EVENTS[e["k"]], "%s: %s" % (client, e.get("e")))
            elif e["k"] == "verify":
                for row in e["rows"]:
                    self.bad("verify", "%s: %s" % (e["when"], row))

    def check_errors(self):
        """Reports unexpected errors, with one violation per SQLSTATE and function."""
        kinds = defaultdict(list)
        for c in self.j.calls:
            if (
                c.error in (None, "lost", "40001")
                or c.error == "JQ001"
                and ("j" in c.args and "t" in c.args)
            ):
                continue
            if c.error == "57014" and "user request" in (c.message or ""):
                continue
            if c.function == "alter_job" and c.error in ("42704", "55000") or self.is_expected(c):
                continue
            kinds[c.error, c.function].append(c)
        for (state, function), calls in sorted(kinds.items()):
            rule = "hang" if state == "57014" else "deadlock" if state == "40P01" else "error"
            self.bad(
                rule,
                "%s failed %d times, first in %r: %s"
                % (function, len(calls), calls[0], calls[0].message),
                self.by_id.get(calls[0].args.get("j")),
            )

    def is_expected(self, call):
        """Returns whether the call's error is legitimate. Subclasses override this."""
        return False

    def check_tokens(self):
        for token, deliveries in self.by_token.items():
            if len({id(d.call) for d in deliveries}) > 1:
                self.bad(
                    "token_twice",
                    "token %d was returned by multiple calls: %s"
                    % (token, sorted({repr(d.call) for d in deliveries})),
                    self.by_id.get(deliveries[0].id),
                )
        # A dequeue that started after another had returned must get higher tokens.
        calls = {id(ds[0].call): ds[0].call for ds in self.by_token.values()}
        calls = [(c, [r[1] for r in c.result]) for c in calls.values()]
        ended = sorted(((c.t1, max(ts), c) for c, ts in calls), key=lambda e: e[0])
        times, best, highest = [], [], (0, None)
        for t1, token, c in ended:
            highest = max(highest, (token, c), key=lambda e: e[0])
            times.append(t1)
            best.append(highest)
        for c, tokens in calls:
            i = bisect.bisect_left(times, c.t0)
            if i and best[i - 1][0] > min(tokens):
                self.bad(
                    "token_order",
                    "%r returned token %d after %r had returned the higher token %d"
                    % (c, min(tokens), best[i - 1][1], best[i - 1][0]),
                )

    def check_pauses(self):
        """Checks that a dequeue returns no jobs if its queue was paused for the whole call."""
        marks = defaultdict(list)
        for c in self.j.calls:
            if c.function in ("pause", "resume"):
                marks[c.args["q"]].append(c)
        for queue, calls in marks.items():
            calls.sort(key=lambda c: c.t0)
            windows = [
                (p.t1, n.t0)
                for p, n in pairwise(calls)
                if p.function == "pause" and p.answered and n.t0 > p.t1
            ]
            starts = [w[0] for w in windows]
            for c in self.j.calls:
                if (
                    c.function in ("dequeue", "complete_and_dequeue")
                    and c.args["q"] == queue
                    and c.answered
                    and c.result
                ):
                    i = bisect.bisect_left(starts, c.t0) - 1
                    if i >= 0 and c.t1 < windows[i][1]:
                        self.bad(
                            "paused",
                            "%r claimed %d jobs while queue %s was paused"
                            % (c, len(c.result), queue),
                        )

    # -- per-job rules ---------------------------------------------------

    def check_job(self, job):
        fate = "c" if job.enqueue is None else job.enqueue.fate
        if fate == "r":
            if job.seen:
                self.bad("ghost", "exists even though %r was rolled back" % job.enqueue, job)
            self.counts["rolled back"] += 1
            return
        if fate != "c" and not job.seen:
            self.counts["unknown, not there"] += 1
            return
        self.counts["jobs"] += 1
        self.check_fields(job)
        self.check_deliveries(job)
        self.check_acts(job)
        self.check_end(job)

    def check_fields(self, job):
        if job.enqueue is None:
            return
        a = job.enqueue.args
        limit = a["ma"] or self.state.max_attempts[job.queue]
        for d in job.deliveries:
            # Any earlier attempt may have crashed, and each crash raises max_attempts by one.
            if not limit <= d.max_attempts <= (limit + d.attempt - 1 if limit > 1 else 1):
                self.bad(
                    "payload",
                    "%r returned max_attempts %s, expected %s" % (d.call, d.max_attempts, limit),
                    job,
                )
            if d.name != a["nm"]:
                self.bad(
                    "payload", "%r returned name %r, expected %r" % (d.call, d.name, a["nm"]), job
                )
            if not job.moves and d.priority != (1000 if a["p"] is None else a["p"]):
                self.bad(
                    "payload",
                    "%r returned priority %s, expected %s" % (d.call, d.priority, a["p"]),
                    job,
                )
            if d.until > d.deadline + TOLERANCE:
                self.bad(
                    "deadline", "%r granted a lease that expires after its deadline" % d.call, job
                )
            if d.call.xact is job.enqueue.xact:
                self.bad(
                    "own_job", "%r claimed a job enqueued in the same transaction" % d.call, job
                )
        if a["d"] and not job.moves and job.deliveries:
            first = min(job.deliveries, key=lambda d: d.call.t1)
            self.check_due(job, job.enqueue.t0 + a["d"], first, "enqueue")

    def check_due(self, job, due, d, what):
        if d.call.t1 < due - TOLERANCE:
            self.bad(
                "early",
                "%r claimed the job %.3f s before the delay set by %s had elapsed"
                % (d.call, due - d.call.t1, what),
                job,
            )

    def lease_end(self, token, at):
        """Returns the lease's earliest possible expiry, given the extensions sent before `at`."""
        rows = self.by_token[token]
        end = min(d.until for d in rows)
        deadline = min(d.deadline for d in rows)
        for act in sorted(self.extends.get(token, ()), key=lambda a: a.call.t0):
            if act.call.t0 >= at:
                continue
            length = act.call.args.get("l")
            new = min(act.call.t0 + (SHORTEST_LEASE if length is None else length), deadline)
            # We can't always rely on an extension. extend() returns "ok" without changing a lease
            # that another transaction has locked, and a crash may undo the change.
            certain = (
                act.sure
                and act.call.end < end
                and not self.maybe_lost(act.call)
                and not any(
                    self.overlaps(a.call, act.call) for a in self.token_acts[token] if a is not act
                )
                and not any(
                    self.overlaps(c, act.call) for d in rows for c in self.by_id[d.id].cancels
                )
            )
            end = new if certain else min(end, new)
        return end

    @staticmethod
    def overlaps(a, b):
        return a is not b and a.t0 <= b.end and b.t0 <= a.end

    @staticmethod
    def between(times, lo, hi):
        return bisect.bisect_right(times, hi) - bisect.bisect_left(times, lo - 2)

    def acts_on(self, job, token, kinds):
        return [a for a in job.acts if a.token == token and a.kind in kinds]

    def check_deliveries(self, job):
        seen, prev, rolled, maybe, life = set(), None, [], 0, None
        for d in job.deliveries:
            if d.token in seen:
                self.bad("token_twice", "delivered twice with token %d" % d.token, job)
            seen.add(d.token)
            if not 1 <= d.attempt <= d.max_attempts:
                self.bad(
                    "attempts",
                    "%r returned attempt %d, outside the range 1 to %d"
                    % (d.call, d.attempt, d.max_attempts),
                    job,
                )
            lo, hi, since = 1, 1, job.enqueue.t0 if job.enqueue else 0
            if prev:
                low, high = self.check_handover(job, prev, d)
                lo, hi, since = prev.attempt + low, prev.attempt + high, prev.call.t0
            again = self.revived(job, prev, d)
            if again is not None and again != life:
                lo, hi, since, prev, rolled, maybe, life = (
                    1,
                    1,
                    again,
                    None,
                    [],
                    0,
                    again,
                )  # a redrive resets the attempt count
            blind = self.between(self.blind.get(job.queue, ()), since, d.call.t1)
            undone = self.between(self.undone.get(job.queue, ()), since, d.call.t1)
            hi += maybe + blind + (len(rolled) + blind + undone) // 3
            if d.attempt < lo and prev and self.reborn(job, prev, d):
                lo = 1  # redriven, and the first new attempt was never journaled
            if not lo <= d.attempt <= hi:
                self.bad(
                    "attempts",
                    "%r returned attempt %d, expected %d to %d" % (d.call, d.attempt, lo, hi),
                    job,
                )
            if prev and not self.reborn(job, prev, d):
                self.check_attempts_left(job, prev, d)
            if d.status == "c":
                # The server counts a rollback only after releasing the job, so the next dequeue may
                # get in first.
                prev, rolled, maybe = d, [r for r in rolled if r.call.end >= d.call.t0], 0
            elif d.status == "r":
                rolled.append(d)
            else:
                maybe += 1
        self.check_open_xacts(job)

    def check_attempts_left(self, job, prev, d):
        """Checks how many attempts were consumed between two deliveries.

        A failure consumes an attempt, but a crash doesn't. An extended lease with a deadline may
        also have consumed one by timing out.
        """
        used = (prev.max_attempts - prev.attempt) - (d.max_attempts - d.attempt)
        least = any(
            a.sure and a.call.end < d.call.t0 for a in self.acts_on(job, prev.token, ("fail",))
        )
        most = sum(
            any(a.possible for a in self.acts_on(job, e.token, ("fail",)))
            or (e.deadline < INF and e.token in self.extends)
            for e in job.deliveries
            if prev.token <= e.token < d.token
        )
        # After a failover, the journal may contain a fail() without the matching dequeue.
        if self.between(self.blind.get(job.queue, ()), prev.call.t0, d.call.t1):
            failed = {a.token for a in job.acts if a.kind == "fail" and a.possible}
            unheard = failed - {e.token for e in job.deliveries}
            most += sum(prev.token < token < d.token for token in unheard)
        if not least <= used <= most:
            self.bad(
                "attempts",
                "%r shows %d attempts consumed since the previous delivery, expected %d to %d"
                % (d.call, used, least, most),
                job,
            )

    def revived(self, job, prev, d):
        """Returns when the job was redriven between these two deliveries, or None if it wasn't."""
        again = self.state.redriven.get(job.id, INF)
        return again if d.call.t1 > again and (prev is None or prev.call.t1 < again) else None

    def reborn(self, job, prev, d):
        """Returns whether the job may have been redriven since the previous delivery."""
        return False

    def last_revival(self, job):
        return self.state.redriven.get(job.id, -INF)

    def check_handover(self, job, prev, d):
        """Checks that prev's lease was released or had expired before delivery d.

        Returns the minimum and maximum number of attempts charged for prev.
        """
        ends = [
            a
            for a in self.acts_on(job, prev.token, ("fail", "release"))
            if a.possible and a.call.t0 < d.call.t1
        ]
        sure = [a for a in ends if a.sure]
        for a in sure:
            delay = a.call.args.get("ri") if a.kind == "fail" else a.call.args.get("d")
            if delay and not any(m.end > a.call.t0 for m in job.moves):
                self.check_due(job, a.call.t0 + delay, d, repr(a.call))
        early = d.call.t1 < self.lease_end(prev.token, d.call.t1) - TOLERANCE
        if early and not any(a.call.t0 < d.call.t1 for a in ends):
            self.bad(
                "two_holders",
                "%r claimed the job %.3f s before the lease from %r (token %d) expired"
                % (
                    d.call,
                    self.lease_end(prev.token, d.call.t1) - d.call.t1,
                    prev.call,
                    prev.token,
                ),
                job,
            )
        if sure:
            return (1, 1) if sure[0].kind == "fail" else (0, 0)
        return (0, 1) if ends else (1, 1)

    def check_open_xacts(self, job):
        """Checks that an uncommitted claim excludes other workers, even if it later rolls back."""
        for r in job.deliveries:
            if r.status != "r":
                continue
            free = r.call.undone if r.call.undone is not None else r.call.xact.fin
            if free is None:
                continue
            for d in job.deliveries:
                if d.call.xact is not r.call.xact and d.call.t0 > r.call.t1 and d.call.t1 < free:
                    self.bad(
                        "two_holders",
                        "%r claimed the job while %r held an uncommitted claim" % (d.call, r.call),
                        job,
                    )

    def check_acts(self, job):
        delivered = {d.token: d for d in job.deliveries}
        sure_deliveries = [d for d in job.deliveries if d.status == "c"]
        for a in job.acts:
            d = delivered.get(a.token)
            if a.sure:
                if d is None:
                    self.bad(
                        "stale_accepted",
                        "%r was accepted with token %s, which was never issued for this job"
                        % (a.call, a.token),
                        job,
                    )
                    continue
                if d.status == "r":
                    self.bad(
                        "stale_accepted",
                        "%r was accepted with token %s, whose claim was rolled back"
                        % (a.call, a.token),
                        job,
                    )
                for later in sure_deliveries:
                    if later.token > a.token and (
                        a.kind == "complete" or later.call.end < a.call.t0
                    ):
                        self.bad(
                            "stale_accepted",
                            "%r was accepted with token %s, although %r issued the newer token %s"
                            % (a.call, a.token, later.call, later.token),
                            job,
                        )
                        break
                for e in self.acts_on(job, a.token, ENDS):
                    if (
                        e is not a
                        and e.sure
                        and e.outcome == "yes"
                        and a.outcome != "yes?"
                        and e.call.end < a.call.t0
                    ):
                        self.bad(
                            "stale_accepted",
                            "%r was accepted after %r had released the lease" % (a.call, e.call),
                            job,
                        )
            elif a.outcome == "no" and d is not None:
                self.check_refusal(job, a, d)
            elif a.outcome == "already":
                if not any(
                    e.call.t0 < a.call.t1 and (e.possible or e.call.xact is a.call.xact)
                    for e in self.acts_on(job, a.token, ("complete",))
                    if e is not a
                ):
                    self.bad(
                        "false_already",
                        "%r wrongly reported the job as already completed" % a.call,
                        job,
                    )

    def check_refusal(self, job, a, d):
        """Checks that the server didn't reject a token that was still valid."""
        done = [
            e
            for e in self.acts_on(job, a.token, ("complete",))
            if e.sure and e.call.end < a.call.t0
        ]
        if a.kind == "complete" and done and any(h["state"] == "c" for h in job.history):
            self.bad(
                "false_refusal",
                "%r was rejected, but should have reported that %r had already completed the job"
                % (a.call, done[0].call),
                job,
            )
        inside = d.call.xact is a.call.xact and (d.call.undone is None or d.call.undone > a.call.t1)
        if not inside and (d.status != "c" or d.call.end > a.call.t0):
            return
        if any(
            e.call.t0 < a.call.t1
            and e.outcome not in ("no", "void")
            and (e.call.fate != "r" or e.call.xact is a.call.xact)
            for e in self.acts_on(job, a.token, ENDS)
            if e is not a
        ):
            return
        if job.cancels or job.deletes or job.queue in self.state.purged:
            return
        end = self.lease_end(a.token, a.call.t0)
        if a.call.t1 < end - TOLERANCE:
            self.bad(
                "false_refusal",
                "%r was rejected %.3f s before its lease expired" % (a.call, end - a.call.t1),
                job,
            )
        elif (
            a.kind in ("complete", "fail")
            and d.status == "c"
            and self.untouched(job, d, a.call)
            and not self.may_have_timed_out(d, a.call)
        ):
            self.bad(
                "false_refusal",
                "%r was rejected after lease expiry, although the job had not been claimed again"
                % a.call,
                job,
            )

    def may_have_timed_out(self, d, call):
        """Returns whether the job may have timed out, rather than crashed, before the call.

        The token remains usable only after a crash (rule 4). Expiry counts as a timeout only if the
        lease was extended during the second half of the timeout period (rule 15).
        """
        half = (d.call.t0 + d.deadline) / 2
        return call.t1 > d.deadline - TOLERANCE and any(
            e.call.t1 > half - TOLERANCE and e.call.t0 < call.t1
            for e in self.extends.get(d.token, ())
        )

    def untouched(self, job, d, call):
        """Returns whether the job was definitely not claimed or changed between d and the call."""
        return (
            not any(e.token > d.token and e.call.t0 < call.t1 for e in job.deliveries)
            and not job.moves
            and not any(c.t0 < call.t1 and c.end > call.t0 for c in job.undone)  # rule 4
            and self.last_revival(job) < d.call.t0
            and not any(
                self.between(times.get(job.queue, ()), d.call.t0, call.t1)
                for times in (self.blind, self.undone)
            )
        )

    CANCEL_ASKED = ("cancelled", "active")

    def check_end(self, job):
        rows = len(job.history) + len(job.dead)
        completes = [a for a in job.acts if a.kind == "complete"]
        sure = [a for a in completes if a.sure]
        possible = [a for a in completes if a.possible]
        again = self.last_revival(job)
        deaths = [
            a
            for a in job.acts
            if a.kind == "fail" and a.sure and a.value in ("dead", "blocked") and a.call.t0 > again
        ]
        asked = [c for c in job.cancels if not c.answered or c.result in self.CANCEL_ASKED]
        deleted = [c for c in job.deletes if not c.answered or c.result]
        routed = self.routed.get(job.u, []) if job.enqueue is not None else []

        # The job must have finished exactly once.
        if job.live:
            self.bad("unfinished", "still unfinished after the queue was drained", job)
        if rows + job.live > 1:
            self.bad(
                "twice",
                "stored more than once (history rows: %d, dead rows: %d, live: %s)"
                % (len(job.history), len(job.dead), job.live),
                job,
            )
        if len([a for a in sure if a.outcome == "yes"]) > 1 or len({a.token for a in sure}) > 1:
            self.bad(
                "double_end",
                "completed more than once, by %s" % ", ".join(repr(a.call) for a in sure),
                job,
            )
        if sure and deaths:
            self.bad(
                "double_end",
                "completed by %r, but also marked dead by %r" % (sure[0].call, deaths[0].call),
                job,
            )
        if len(routed) > 1 and job.id not in self.state.redriven:
            self.bad(
                "twice",
                "reported %d times in dead-letter queue %s" % (len(routed), routed[0].queue),
                job,
            )
        # A job that is dead after lease expiry can still complete late, but its history then
        # includes that failure.
        if routed and any(not h["failures"] for h in job.history):
            self.bad(
                "double_end",
                "never failed, but dead-letter job %s was created for it" % routed[0].id,
                job,
            )
        if job.dead and job.queue in self.state.route and not routed:
            self.bad(
                "lost",
                "dead, but not reported in dead-letter queue %s" % self.state.route[job.queue],
                job,
            )
        self.counts["routed"] += len(routed)

        # The job must not be lost.
        if not rows and not job.live:
            unkept = job.queue not in self.state.keep
            if deleted or unkept and (sure or any(c.answered for c in asked)):
                pass
            elif unkept and (possible or asked):
                self.counts["maybe finished"] += 1
            elif job.queue in self.state.purged:
                self.counts["purged"] += 1
                return
            else:
                self.bad(
                    "lost",
                    "%s, but missing from the database"
                    % (
                        "enqueued by %r" % job.enqueue
                        if job.enqueue
                        else "created as a dead letter"
                    ),
                    job,
                )
            if (
                job.queue in self.state.purged
                and not sure
                and not any(c.answered for c in asked + deleted)
            ):
                self.counts["perhaps purged"] += 1
        self.counts[
            "completed"
            if any(h["state"] == "c" for h in job.history) or (not rows and sure)
            else "cancelled"
            if job.history or (not rows and asked)
            else "dead"
            if job.dead
            else "deleted"
            if deleted
            else "other"
        ] += 1

        # The final state must match the responses that clients received.
        for h in job.history:
            self.check_history(job, h, sure, possible, asked, deaths)
        for row in job.dead:
            if sure:
                self.bad(
                    "wrong_end",
                    "completed by %r, but recorded as dead (%s)" % (sure[0].call, row["reason"]),
                    job,
                )
            self.check_failures(job, row)
            if died_without_call(row) and deaths:
                self.bad(
                    "wrong_end",
                    "marked dead by %r, but recorded as a crash or timeout (reason %s)"
                    % (deaths[0].call, row["reason"]),
                    job,
                )
            own_crashes = MAX_CRASHES - (0 if job.group is None else MAX_CRASHES_BEHIND)
            if row["reason"] == "crashed" and row["attempt"] < own_crashes:
                self.bad(
                    "wrong_end",
                    "marked dead for repeated crashes after only %d attempts" % row["attempt"],
                    job,
                )
            if row["reason"] == "claim_rolled_back":
                tries = [d for d in job.deliveries if d.status != "c"]
                since = job.enqueue.t0 if job.enqueue else 0
                if (
                    len(tries)
                    + sum(
                        self.between(times.get(job.queue, ()), since, INF)
                        for times in (self.blind, self.undone)
                    )
                    < 3
                ):
                    self.bad(
                        "wrong_end",
                        "marked dead after only %d rolled-back claims" % len(tries),
                        job,
                    )
            if (
                row["reason"] in ("max_attempts", "rejected")
                and not died_without_call(row)
                and not any(a.kind == "fail" and a.possible for a in job.acts)
            ):
                self.bad(
                    "wrong_end",
                    "dead with reason %s, but no fail() call was accepted" % row["reason"],
                    job,
                )
        if deaths and not (job.dead or deleted):
            self.bad(
                "wrong_end",
                "%r reported the job as dead, but it has no dead_letter row" % deaths[0].call,
                job,
            )
        self.check_after(job, sure, deaths)

    def check_progress(self, job, h, completion):
        """Checks that the history has the last progress value stored before completion."""
        said = [
            a.call
            for a in self.acts_on(job, h["token"], ("progress",))
            if a.sure and a.call.end < completion.t0
        ]
        if not said:
            return
        last = max(said, key=lambda c: c.t0)
        if h["progress"] == last.args["v"]:
            return
        # Progress updates commit asynchronously, so a crash can restore an earlier value.
        if not last.xact.marker and self.maybe_lost(last):
            stored = [a.call.args["v"] for a in job.acts if a.kind == "progress" and a.possible]
            if h["progress"] in (None, *stored):
                return
        # Dead jobs don't retain their progress, so it may be missing after a late completion.
        if h["progress"] is not None or not any(
            f.get("attempt") == h["attempt"] for f in h["failures"] or []
        ):
            self.bad(
                "history",
                "recorded progress is %r, expected %r" % (h["progress"], last.args["v"]),
                job,
            )

    def check_history(self, job, h, sure, possible, asked, deaths):
        if h["state"] == "c":
            makers = [a for a in possible if a.token == h["token"]]
            if not makers:
                self.bad(
                    "wrong_end",
                    "recorded as completed with token %s, but no such call was accepted"
                    % h["token"],
                    job,
                )
            if sure and h["token"] != sure[0].token:
                self.bad(
                    "wrong_end",
                    "recorded as completed with token %s, but %r was accepted with another token"
                    % (h["token"], sure[0].call),
                    job,
                )
            if makers and h["result"] not in [a.result for a in makers]:
                self.bad(
                    "history",
                    "recorded result is %r, expected %r" % (h["result"], makers[0].result),
                    job,
                )
            if len(makers) == 1:
                self.check_progress(job, h, makers[0].call)
        elif h["state"] == "x":
            if sure:
                self.bad(
                    "wrong_end", "completed by %r, but recorded as cancelled" % sure[0].call, job
                )
            if not asked:
                self.bad("wrong_end", "cancelled without a cancellation request", job)
        else:
            self.bad("wrong_end", "unexpected final state %r" % h["state"], job)
        if deaths:
            self.bad(
                "wrong_end",
                "%r reported the job as dead, but its history row has state %r"
                % (deaths[0].call, h["state"]),
                job,
            )
        for d in job.deliveries:
            if d.token == h["token"]:
                if h["attempt"] != d.attempt and not (
                    h["state"] == "x" and h["attempt"] == d.attempt - 1 and self.may_not_count(d)
                ):
                    self.bad(
                        "history",
                        "recorded attempt is %d, expected %d" % (h["attempt"], d.attempt),
                        job,
                    )
                if d.call.client != h["worker"]:
                    self.bad(
                        "history",
                        "recorded worker is %r, expected %s" % (h["worker"], d.call.client),
                        job,
                    )
        self.check_failures(job, h)

    def may_not_count(self, d):
        """Returns whether d may not count as an attempt, as happens when a grouped job is canceled
        while waiting behind other jobs in its lease.
        """
        return d.group is not None

    def check_failures(self, job, row):
        text = str(row["failures"])
        for a in job.acts:
            error = a.call.args.get("err")
            if (
                a.kind == "fail"
                and a.sure
                and a.value != "cancelled"
                and error
                and error not in text
            ):
                self.bad("history", "error %r is missing from the recorded failures" % error, job)

    def check_after(self, job, sure, deaths):
        """Checks that the job isn't delivered after it finished or was canceled or deleted."""
        over = [(a.call.end, a.call) for a in sure + deaths]
        over += [
            (c.end, c)
            for c in job.cancels
            if c.answered and c.result in self.CANCEL_ASKED and c.fate == "c"
        ]
        over += [
            (c.end, c)
            for c in job.deletes
            if c.answered and c.result == len(c.args["js"]) and c.fate == "c"
        ]
        if not over:
            return
        end, call = min(over, key=lambda e: e[0])
        for d in job.deliveries:
            if d.call.t0 > end:
                self.bad(
                    "after_end",
                    "%r claimed the job after %r had finished or removed it" % (d.call, call),
                    job,
                )

    # -- effects and purges ----------------------------------------------

    def check_effects(self):
        there = defaultdict(list)
        for job_id, token, key in self.state.effects:
            there[job_id].append((token, key))
        expected = defaultdict(list)
        for x in self.j.xacts:
            if x.marker and x.fate == "c":
                for c in x.calls:
                    if c.function == "complete" and c.result is True and c.fate == "c":
                        expected[c.args["j"]].append((c.args["t"], x.key))
        for job_id in set(there) | set(expected):
            job = self.by_id.get(job_id)
            if sorted(there[job_id]) != sorted(expected[job_id]):
                self.bad(
                    "effect",
                    "committed side effects are %s, expected %s"
                    % (there[job_id], expected[job_id]),
                    job,
                )
            if len(there[job_id]) > 1:
                self.bad(
                    "effect",
                    "side effect was committed %d times: %s" % (len(there[job_id]), there[job_id]),
                    job,
                )
            for h in job.history if job else ():
                for token, key in there[job_id]:
                    if h["state"] != "c" or h["token"] != token:
                        self.bad(
                            "effect",
                            "side effect has token %s (%s), but history has state %s and token %s"
                            % (token, key, h["state"], h["token"]),
                            job,
                        )
        self.counts["effects"] = len(self.state.effects)

    def check_purges(self):
        calls = [c for c in self.j.calls if c.function == "purge" and c.fate != "r"]
        told = sum(c.result for c in calls if c.answered)
        unknown = any(not c.answered for c in calls)
        gone, perhaps = self.counts["purged"], self.counts["perhaps purged"]
        if gone > told and not unknown:
            self.bad(
                "lost",
                "%d jobs are missing from purged queues, but purge_queue() deleted only %d"
                % (gone, told),
            )
        if told > gone + perhaps:
            self.bad(
                "answer",
                "purge_queue() reported %d deleted jobs, expected %d to %d"
                % (told, gone, gone + perhaps),
            )
        named = [j for c in self.j.calls if c.function == "run_dead" for j in c.result or ()]
        self.counts["redriven by run_now"] = len(named)
        if len(set(named) & set(self.state.redriven)) != len(named):
            self.bad("answer", "run_now() redrove the same job twice, or a job that was not dead")
        told = len(named) + sum(c.result or 0 for c in self.j.calls if c.function == "redrive")
        if told != len(self.state.redriven):
            self.bad(
                "answer",
                "redrive() and run_now() reported %d redriven jobs in total, expected %d"
                % (told, len(self.state.redriven)),
            )


def story(oracle, job, limit=60):
    """Returns a chronological listing of everything the journals say about a job."""
    lines = []
    calls = set()
    if job.enqueue is not None:
        calls.add(job.enqueue)
    calls.update(d.call for d in job.deliveries)
    calls.update(a.call for a in job.acts)
    for c in job.cancels + job.deletes + job.moves:
        calls.add(c)
    for c in calls:
        args = {
            k: v for k, v in c.args.items() if k not in ("us", "js", "ts", "res") and v is not None
        }
        answer = c.result
        for d in job.deliveries:
            if d.call is c:
                answer = (
                    "attempt %d of %d, token %d, until %.3f, deadline %.3f (%d jobs in all)"
                    % (d.attempt, d.max_attempts, d.token, d.until, d.deadline, len(c.result))
                )
        if c.function.endswith("_many") and c.answered:
            answer = next((r for a in job.acts if a.call is c for r in [a.value]), None)
            args["t"] = next((a.token for a in job.acts if a.call is c), None)
        if not c.answered:
            answer = "error %s %s" % (c.error, c.message or "")
        lines.append(
            (
                c.t0,
                "%12.4f %12.4f  %-14s #%-5d %-20s %s -> %s  [%s%s, end %.4f]"
                % (
                    c.t0,
                    c.t1,
                    c.client,
                    c.n,
                    c.function,
                    args,
                    answer,
                    c.fate,
                    ", in %s" % c.xact.how if c.xact.how != "auto" else "",
                    c.end,
                ),
            )
        )
    lines.sort()
    rows = ["history: %s" % {k: v for k, v in h.items() if k != "failures"} for h in job.history]
    rows += ["failures: %s" % h["failures"] for h in job.history + job.dead]
    rows += ["dead: %s" % {k: v for k, v in r.items() if k != "failures"} for r in job.dead]
    rows += ["live"] if job.live else []
    crashes = [" %s" % e for e in oracle.j.events_of("crash")]
    return (
        [line[1] for line in lines[:limit]]
        + ["..."] * (len(lines) > limit)
        + rows
        + (["crashes:"] + crashes if crashes else [])
    )
