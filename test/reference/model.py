"""An executable version of doc/internals/specification.md.

Each Model method that is named after a SQL function takes the same arguments and returns the same
result. If the function must fail, the method raises Refused before changing any state. Where the
specification allows several outcomes, the method receives the server's choice and validates it with
require().

Times and intervals are in minutes. IDs and tokens are symbolic names such as ":j1" and ":t1".
"""

import pickle
from collections import Counter, defaultdict
from dataclasses import dataclass, field, replace
from math import inf

WAITING = "pending", "suspended", "delayed", "ready"
FINAL = "completed", "cancelled", "expired"


class Refused(Exception):
    """The call must fail. The argument is the SQLSTATE, if clients depend on a specific one."""


class Difference(AssertionError):
    """The server violated the specification."""


def require(condition, rule, message):
    if not condition:
        raise Difference(f"rule {rule}: {message}")


def refuse_if(condition, sqlstate=None):
    if condition:
        raise Refused(sqlstate)


@dataclass
class Queue:
    max_attempts: int = 25
    lease: float = 0.5
    timeout: float | None = None
    backoff: str = "exponential_jitter"
    backoff_base: float = 1 / 60
    backoff_cap: float | None = None
    keep_completed: float = 24 * 60  # first_calls() raises this to outlast a run
    events: list | None = None
    keep_dead: float = inf
    dead_letter_queue: str | None = None
    on_retry: str = "hold"
    on_dead: str = "block"
    on_crash: str = "auto"
    concurrency: int | None = None
    group_concurrency: int | None = None
    rate_limit: int | None = None
    rate_interval: float = 1 / 60
    group_rate_limit: int | None = None
    group_rate_interval: float = 1 / 60

    @property
    def burst_time(self):
        """Returns how much unused rate-limit time can accrue with the default burst (rule 14)."""
        if not self.rate_limit:
            return 0
        burst = max(1, self.rate_limit * 20 // round(self.rate_interval * 60_000))
        return (burst - 1) * self.rate_interval / self.rate_limit


@dataclass
class Gate:
    """The pause, cool-down and limit state of a queue or group."""

    paused: bool = False
    cools_until: float = 0
    concurrency: int | None = None  # a parallel group's override of the queue's setting
    rate_closed_until: float = 0
    rate_open_from: float = 0  # can exceed rate_closed_until if a charge is uncertain
    overdrawn: bool = False  # the most recently started job cost more than 1

    def use_rate(self, time, now, saved):
        """Charges `time` to the rate limit, first using burst credit accrued since a cool-down."""
        since = max(now - saved, self.cools_until)
        self.rate_closed_until = min(now, max(since, self.rate_closed_until)) + time
        self.rate_open_from = min(now, max(since, self.rate_open_from)) + time


@dataclass(frozen=True)
class Content:
    """The job attributes that a producer supplies. A setting of None uses the queue's value."""

    payload: object = None
    name: str | None = None
    priority: int = 1000
    group_key: str | None = None
    max_attempts: int | None = None
    timeout: float | None = None
    group_lease: float | None = None
    cost: int = 1


@dataclass
class Signal:
    name: str
    payload: object
    unique_key: str | None
    at: float
    read: bool = False


@dataclass
class Wait:
    deadline: float
    any_of: list | None = None
    answer: tuple | None = None


@dataclass
class Job:
    id: str
    queue: str
    content: Content
    created: float
    key: str | None = None
    origin: str | None = None  # in a dead-letter queue, the ID of the original dead job
    phase: str = "waiting"  # or active, dead, or one of FINAL
    deleted: bool = False
    pending: bool = False
    suspended: bool = False
    outdated: bool = False  # superseded or cancelled, so it must not start again
    told_to_stop: bool = False
    not_before: float = 0
    expires: float = inf
    died: float = inf
    error: str | None = None  # the error that fail() reported for the last run
    rejected: bool = False  # fail() ruled out a retry of the last run
    used_attempts: int = 0
    crashes: int = 0  # consecutive crashes
    late_token: str | None = None  # an expired token that can still finish the job (rule 4)
    crash_was_failure: bool = False
    completed_by: str | None = None
    result: object = None
    progress: object = None
    progress_at_crash: object = None  # restored by a late complete()
    place: int | None = None  # sequence number in its FIFO group
    was_dequeued: bool = False
    handler: dict = field(default_factory=dict)  # while it is active, its handler's limits
    kept_attempts: int | None = None  # the handler's limit from a run that didn't complete
    first_turn: bool = True  # the job has been ready ever since it was enqueued
    # Dependencies and workflows.
    open: set = field(default_factory=set)  # unresolved dependencies
    batch_open: bool = False
    after_dead: str = "wait"
    doomed: bool = False  # a dependency finished unsuccessfully, and after_dead is "cancel"
    deaths: set = field(default_factory=set)  # dependencies that were resolved as dead
    named: set = field(default_factory=set)  # the jobs listed for it in jobq.dependencies
    had_dependencies: bool = False
    is_callback: bool = False
    members: list = field(default_factory=list)  # batch members and children
    steps: dict = field(default_factory=dict)
    waits: dict = field(default_factory=dict)
    signals: list = field(default_factory=list)
    wanted_signals: tuple = ()
    suspended_in: str | None = None  # the name of the latest wait that suspended it
    awaited: set | None = None  # while suspended in await(), the unfinished jobs
    awaits: list = field(default_factory=list)  # the job_ids argument of each await() call
    parent: str | None = None  # set for a child job, even once its parent has forgotten it
    round: int = 1
    signal_keys: list = field(default_factory=list)  # (name, key) consumed by earlier rounds
    starts: Counter = field(default_factory=Counter)  # by (step name, token)
    last_wait: str | None = None  # the wait that every run must reach

    @property
    def group(self):
        return self.content.group_key and (self.queue, self.content.group_key)

    @property
    def takes_content(self):
        """Whether a replacing enqueue can update this job in place (rule 10)."""
        return self.phase == "waiting" and not self.was_dequeued

    @property
    def has_done_work(self):
        """Whether the job dies, rather than expires, when its TTL elapses (rule 5)."""
        return bool(self.steps) or self.round > 1

    @property
    def end(self):
        """The job's outcome, or None if unfinished. Later deletion doesn't change it (rule 20)."""
        if self.deleted and self.phase == "waiting":
            return "deleted"
        return None if self.phase in ("waiting", "active") else self.phase


@dataclass
class Lease:
    token: str
    jobs: list  # IDs of the unfinished jobs, in order
    group: tuple | None
    worker: str
    started: float
    until: float
    deadline: float
    suspicion: int  # the first job's crash count when the lease began
    extended_late: bool = False
    has_completed: bool = False
    claim_id: int | None = None


@dataclass
class Reservation:
    job: str
    start: float
    end: float
    name: str | None


class Model:
    def __init__(self):
        self.now = 0
        self.queues = {}
        self.gates = defaultdict(Gate)  # by (queue, group_key or None)
        self.jobs = {}
        self.leases = {}
        self.reservations = defaultdict(list)  # by (queue, key)
        self.schedules = {}
        self.failing = set()  # jobs whose latest run used an attempt by failing
        self.rolled_back_starts = defaultdict(int)  # consecutive rolled-back claims, by job
        self.cancelled_parents = []  # jobs whose cancellation has yet to cascade to members
        self.last_id = self.last_place = 0
        self.begin()

    def copy(self):
        return pickle.loads(pickle.dumps(self))

    # States

    def state(self, job):
        if job.deleted:
            return None
        if job.phase != "waiting":
            return job.phase
        if job.pending:
            return "pending"
        if job.suspended:
            return "suspended"
        return "delayed" if job.not_before > self.now else "ready"

    def is_overdue(self, job):
        """Returns whether the job has expired but the scheduler hasn't processed it (rule 2)."""
        return job is not None and job.phase == "waiting" and job.expires <= self.now

    def having(self, *states):
        phases = {"waiting", *states}  # a cheap filter that avoids most state() calls
        return [
            job for job in self.jobs.values() if job.phase in phases and self.state(job) in states
        ]

    def setting(self, job, name):
        """Returns the job's own setting, or else its handler's or its queue's (rule 6)."""
        kept = job.kept_attempts if name == "max_attempts" else None
        own = getattr(job.content, name, None)
        return own or job.handler.get(name) or kept or getattr(self.queues[job.queue], name)

    def is_ordered(self, job):
        return job.group and not self.setting(job, "group_concurrency")

    def line(self, group):
        """Returns the jobs that have joined a FIFO group, in order."""
        jobs = [job for job in self.jobs.values() if job.place and job.group == group]
        return sorted(jobs, key=lambda job: job.place)

    def blocks(self, job):
        return job.phase == "dead" and job.place is not None

    def with_key(self, queue, key):
        live = self.having(*WAITING, "active", "dead") if key else []
        return [job for job in live if (job.queue, job.key) == (queue, key)]

    def holder(self, queue, key):
        """Returns the job that owns a unique key, or None (rule 8)."""
        return next((job for job in self.with_key(queue, key) if not job.outdated), None)

    def leaving(self, queue, key):
        jobs = self.with_key(queue, key)
        return next((job for job in jobs if job.outdated and job.phase == "active"), None)

    def is_busy(self, queue, key):
        holder = self.holder(queue, key)
        return holder is not None and (holder.phase != "dead" or self.blocks(holder))

    def reservation(self, queue, key):
        """Returns the key's current unique_for reservation, or None (rule 11)."""
        return next((r for r in self.reservations[queue, key] if r.start <= self.now < r.end), None)

    def must_be_pending(self, job):
        """Returns whether the job must wait for other jobs or an open batch (rules 9 and 18)."""
        old = self.leaving(job.queue, job.key)
        behind_old = old and not (self.is_ordered(job) and old.group == job.group)
        return bool(job.open or job.batch_open or behind_old)

    def waits_for(self, job_ids, target):
        """Returns whether target is among job_ids or their transitive dependencies (rule 18)."""
        jobs = [self.jobs[i] for i in job_ids]
        return target in job_ids or any(
            self.waits_for(job.open | (job.awaited or set()), target) for job in jobs if not job.end
        )

    # State transitions

    def touch(self, job):
        """Marks a job as changed. Until commit, dequeue may skip it and its group (rule 2)."""
        first = self.line(job.group)[:1] == [job]
        if first or (job.group and not self.is_ordered(job) and job.id not in self.changed):
            self.changed.add(job.group)
        self.changed.add(job.id)
        job.late_token = None

    def let_wait(self, job, until):
        self.touch(job)
        job.phase, job.not_before = "waiting", until
        job.suspended, job.wanted_signals, job.awaited = False, (), None
        job.pending = self.must_be_pending(job)
        job.first_turn &= self.state(job) == "ready"

    def ask_for_place(self, job):
        """Records the order in which jobs become ready, which sets their group order (rule 12)."""
        if self.state(job) == "ready":
            self.arrivals = [i for i in self.arrivals if i != job.id] + [job.id]

    def tell_dependents(self, job):
        """Propagates a finished job's outcome to the jobs that are waiting for it (rule 18)."""
        for other in self.jobs.values():
            if job.id in (other.awaited or ()):
                other.awaited.discard(job.id)
                other.deaths |= {job.id} if job.end == "dead" else set()
            if job.id in other.open:
                self.count_end(other, job)

    def count_end(self, job, dependency):
        if dependency.end == "completed" or (dependency.end and job.after_dead != "wait"):
            job.open.discard(dependency.id)
            job.doomed |= job.after_dead == "cancel" and dependency.end != "completed"
            job.deaths |= {dependency.id} if dependency.end == "dead" else set()

    def finish(self, job, phase):
        self.touch(job)
        job.phase, job.place, job.outdated = phase, None, False
        self.tell_dependents(job)
        if phase == "cancelled":
            self.cancelled_parents.append(job.id)  # rule 19

    def remove(self, job):
        self.touch(job)
        job.deleted, job.place = True, None
        self.tell_dependents(job)
        # Rule 20: only a dependent that can still run keeps a deleted job's result.
        needed = {i for each in self.having(*WAITING, "active", "dead") for i in each.named}
        for i in ({job.id} | job.named) - needed:
            if self.jobs[i].deleted:
                self.jobs[i].result = None

    def outdate(self, job):
        self.touch(job)
        job.outdated = True
        if job.phase == "dead":
            job.place = None

    def die(self, job):
        """Marks a job dead, and adds a copy to the dead-letter queue if any (rules 7 and 12)."""
        self.touch(job)
        job.phase, job.died = "dead", self.now
        job.progress_at_crash, job.starts, job.last_wait = None, Counter(), None
        if self.setting(job, "on_dead") == "skip":
            job.place = None
        self.tell_dependents(job)
        if queue := self.setting(job, "dead_letter_queue"):
            content = Content(job.content.payload, job.content.name, job.content.priority)
            report = self.make_job(queue, content, origin=job.id, first_turn=False)
            self.let_wait(report, self.now)

    def expire(self, job):
        """Ends a waiting job whose TTL has elapsed. A started workflow dies instead (rule 5)."""
        if job.has_done_work:
            job.error = None
            self.die(job)
            self.outdate(job)
        else:
            self.finish(job, "expired")

    def backoff(self, job, n):
        """Returns the retry delay after the nth failure (rule 6)."""
        queue = self.queues[job.queue]
        factor = {"fixed": 1, "linear": n, "exponential": 2 ** (n - 1)}[queue.backoff]
        return min(queue.backoff_base * factor, queue.backoff_cap or max(10, queue.backoff_base))

    def failure(self, job, retry_in=None, retry=True):
        """Counts a failed attempt, and either schedules a retry or marks the job dead (rule 5)."""
        job.used_attempts += 1
        job.progress = None
        self.failing.add(job.id)
        if retry_in is None:
            retry_in = self.backoff(job, job.used_attempts)
        if not retry or job.used_attempts >= self.setting(job, "max_attempts"):
            self.die(job)
        elif job.expires <= self.now + retry_in:
            self.die(job)
            self.outdate(job)
        else:
            self.let_wait(job, self.now + retry_in)
            if self.setting(job, "on_retry") == "pass":
                job.place = None
                self.ask_for_place(job)

    def crash(self, job, by_rollbacks=False):
        """Counts a crash and applies the on_crash policy (rules 5 and 17)."""
        job.crashes, job.error, job.rejected = job.crashes + 1, None, False
        job.progress, job.progress_at_crash = None, job.progress
        on_crash = self.setting(job, "on_crash")
        job.crash_was_failure = on_crash == "fail" or (
            on_crash == "auto" and self.setting(job, "max_attempts") == 1
        )
        if job.crash_was_failure:
            self.failure(job)
        elif job.crashes >= 5:
            self.die(job)
        else:
            self.let_wait(job, self.now + (self.backoff(job, job.crashes) if by_rollbacks else 0))

    def leave_lease(self, job, lease):
        lease.jobs.remove(job.id)
        if not lease.jobs:
            del self.leases[lease.token]

    def stop(self, job, lease, crashed=False, has_run=True):
        """Removes an uncompleted job from its lease. Returns False if that cancels the job.

        Any later jobs in the same group lease are released (rule 16).
        """
        behind = [self.jobs[i] for i in lease.jobs[1:]] if lease.group else []
        if has_run and not crashed:
            self.failing.discard(job.id)
        if has_run and not job.content.max_attempts:
            job.kept_attempts = job.handler.get("max_attempts", job.kept_attempts)  # rule 6
        for each in [job, *behind]:
            each.handler = {}
            self.leave_lease(each, lease)
            if each.outdated:
                self.finish(each, "cancelled")
            elif each is not job:
                each.crashes += crashed
                self.let_wait(each, self.now)
        return job.phase == "active"

    def lose(self, lease, timed_out=False):
        """Reclaims a lease whose worker has not reported an outcome (rules 4, 15 and 16)."""
        alone = len(lease.jobs) == 1
        while lease.jobs:
            job = self.jobs[lease.jobs[0]]
            if not self.stop(job, lease, crashed=not timed_out):
                continue
            if timed_out:
                job.crashes, job.error, job.rejected = 0, None, False
                self.failure(job)
                continue
            self.crash(job)
            if (alone or not lease.group) and (job.place or not self.is_ordered(job)):
                job.late_token = lease.token

    # Transactions and time

    def begin(self):
        self.changed = set()  # jobs and groups modified in this transaction
        self.arrivals = []
        self.starts = []

    def undo(self, later):
        """Copies the effects that survive a rollback from `later` into this state (rule 2)."""
        self.now, self.last_id = later.now, later.last_id
        self.rolled_back_starts = later.rolled_back_starts
        for job_id in set(later.starts[len(self.starts) :]) & set(self.jobs):
            self.rolled_back_starts[job_id] += 1
        for name, gate in later.gates.items():
            mine = self.gates[name]
            mine.rate_open_from = max(mine.rate_open_from, gate.rate_open_from)

    def next_effect(self, job):
        """Returns the transition that is due because of dependencies or elapsed time, or None."""
        if self.state(job) not in WAITING:
            return None
        if job.doomed and not job.open and not job.batch_open:
            return "cancel"
        if job.pending and not self.must_be_pending(job):
            return "resolve"
        if job.suspended and (job.awaited == set() or job.not_before <= self.now):
            return "wake"
        return "expire" if job.expires <= self.now else None

    def apply_effect(self, job, effect):
        if effect == "cancel":
            self.finish(job, "cancelled")
        elif effect == "expire":
            self.expire(job)
        else:
            self.let_wait(job, job.not_before if effect == "resolve" else self.now)

    def settle(self, seen):
        """Applies all commit-time and scheduler work, except for assigning group positions.

        seen maps jobs to their states on the server. It resolves two ambiguities: whether a job
        expired or was cancelled when both were due, and whether an old dead job has been purged
        yet.
        """
        for job_id in self.starts:
            self.rolled_back_starts.pop(job_id, None)
        crashed = [self.jobs[i] for i, count in self.rolled_back_starts.items() if count >= 3]
        behind = {job.id for job in crashed if job.place and self.line(job.group)[0] is not job}
        for job in crashed:
            del self.rolled_back_starts[job.id]
            if job.id in behind:  # rule 16
                job.crashes += job.crashes < 2
            elif self.state(job) == "ready":
                job.first_turn = False
                self.crash(job, by_rollbacks=True)
        for lease in [lease for lease in self.leases.values() if lease.until <= self.now]:
            alive = lease.extended_late and not (lease.group and lease.has_completed)
            self.lose(lease, timed_out=lease.until == lease.deadline and alive)
        for job in self.having(*WAITING):
            if job.expires <= self.now and seen.get(job.id) in ("expired", "dead"):
                self.expire(job)
        while self.settle_one():
            pass
        for job in self.overdue_dead_jobs():
            if job.id not in seen:
                self.remove(job)

    def overdue_dead_jobs(self):
        dead = [job for job in self.having("dead") if not self.blocks(job)]
        return [job for job in dead if job.died + self.setting(job, "keep_dead") <= self.now]

    def settle_one(self):
        if self.cancelled_parents:  # rule 19
            for job_id in self.jobs[self.cancelled_parents.pop()].members:
                if self.jobs[job_id].end:
                    self.cancelled_parents.append(job_id)
                else:
                    self.cancel(job_id)
            return True
        due = [(job, effect) for job in self.having(*WAITING) if (effect := self.next_effect(job))]
        if due:
            self.apply_effect(*min(due, key=lambda pair: pair[1] == "expire"))
        return bool(due)

    def give_places(self, order):
        """Appends ready jobs to their groups in the server's order, and checks it (rule 12)."""
        jobs = [job for job in self.having("ready") if self.is_ordered(job) and not job.place]
        for job in sorted(jobs, key=lambda job: order.get(job.id) or inf):
            job.place = self.last_place = self.last_place + 1
        for group in {job.group for job in jobs}:
            new = {job.id: job.place for job in jobs if job.group == group}
            called = [i for i in self.arrivals if i in new]
            require(called == sorted(called, key=new.get), 12, f"expected group order {called}")

    def adopt(self):
        """Releases all leases and invalidates their tokens, as after a restore (rule 2)."""
        for lease in list(self.leases.values()):
            while lease.jobs:
                self.release(lease.jobs[0], lease.token)
        for job in self.jobs.values():
            job.late_token = None

    # Queues, groups and schedules

    def create_queue(self, queue, reset=(), **settings):
        settings |= {setting: getattr(Queue, setting) for setting in reset}
        is_new = queue not in self.queues
        self.queues[queue] = replace(self.queues.get(queue, Queue()), **settings)
        if "group_concurrency" in settings:  # rule 2
            self.changed.update(job.group for job in self.jobs.values() if job.group)
        return is_new

    def alter_queue(self, queue, **settings):
        self.create_queue(queue, **settings)

    def change_gate(self, queue, group_key):
        self.changed.add((queue, group_key))
        return self.gates[queue, group_key]

    def alter_group(self, queue, group_key, concurrency):
        refuse_if(not self.queues[queue].group_concurrency)
        self.change_gate(queue, group_key).concurrency = concurrency

    def pause_group(self, queue, group_key=None):
        self.change_gate(queue, group_key).paused = True

    def resume_group(self, queue, group_key=None):
        gate = self.change_gate(queue, group_key)
        gate.paused, gate.cools_until = False, 0
        if gate.overdrawn:
            gate.rate_closed_until = 0  # resuming clears any outstanding debt (rule 14)

    pause_queue, resume_queue = pause_group, resume_group

    def cool_down(self, queue, delay, group_key=None):
        gate = self.change_gate(queue, group_key)
        gate.cools_until = max(gate.cools_until, self.now + delay)

    def schedule(self, name, cron, queue, enabled, overlap, missed="last", **content):
        refuse_if(overlap == "skip" and missed == "all")  # rule 8
        self.schedules[name] = queue, f"schedule {name}" if overlap == "skip" else None, content

    def run_schedule(self, name):
        refuse_if(name not in self.schedules)
        queue, key, content = self.schedules[name]
        return self.enqueue(queue, unique_key=key, on_conflict="error", **content)

    # Producers

    def make_job(self, queue, content, **more):
        self.last_id += 1
        job = Job(f":j{self.last_id}", queue, content, self.now, **more)
        # Keep the jobs sorted by ID, the order in which calls process them. The second transaction
        # can commit lower IDs after higher ones.
        self.jobs = dict(sorted([*self.jobs.items(), (job.id, job)], key=lambda j: int(j[0][2:])))
        self.changed.add(job.id)
        return job

    def enqueue(
        self,
        queue,
        delay=0,
        run_at=None,
        expires_in=inf,
        unique_key=None,
        on_conflict="keep",
        unique_for=None,
        max_delay=inf,
        after=(),
        after_dead="wait",
        batch=None,
        batch_open=False,
        **content,
    ):
        """Adds a job, applying unique keys (rules 8 to 11) and dependencies (rule 18)."""
        content, callback = Content(**content), self.jobs.get(batch)
        holder, reservation = self.holder(queue, unique_key), self.reservation(queue, unique_key)
        overdue, holder = (holder, None) if self.is_overdue(holder) else (None, holder)
        other = self.original(queue, unique_key)
        refuse_if(on_conflict == "replace" and (after or batch or batch_open))
        refuse_if(callback and (self.state(callback) != "pending" or self.waits_for(after, batch)))
        refuse_if(callback and (not callback.is_callback or self.is_overdue(callback)))
        refuse_if(self.is_for_another_name(queue, unique_key, content.name), "22023")
        if on_conflict != "replace" and other:
            refuse_if(on_conflict == "error", "42710")
            refuse_if(on_conflict == "keep" and callback and other not in callback.members)
            return other if on_conflict == "keep" else None

        if unique_for and reservation and self.now + expires_in <= reservation.end:  # rule 11
            refuse_if(not (holder and holder.id == reservation.job and holder.takes_content))

        if overdue:
            self.expire(overdue)
        job = holder and self.take_key(holder, content, max_delay)
        if not job:
            job = self.make_job(queue, content, key=unique_key, after_dead=after_dead)
            job.open, job.named, job.batch_open = set(after), set(after), batch_open
            job.had_dependencies = bool(after or batch_open)
            job.is_callback = batch_open or any(self.jobs[i].end != "completed" for i in after)
            for job_id in after:
                self.count_end(job, self.jobs[job_id])
        if callback:
            callback.members.append(job.id)
            callback.open.add(job.id)
            callback.named.add(job.id)

        due = min(self.now + delay if run_at is None else run_at, job.created + max_delay)
        if unique_for:
            due = max(due, self.reserve(job, reservation, unique_for))
        job.expires = self.now + expires_in
        was_pending = job.pending
        self.let_wait(job, due)
        if after or was_pending:
            job.pending, job.first_turn = True, False  # re-evaluated by commit time
        if self.state(job) != "ready":
            job.place = None
        self.ask_for_place(job)
        return job.id

    def original(self, queue, key):
        """Returns the ID of the job that a new job with this key would duplicate (rule 8)."""
        holder, reservation = self.holder(queue, key), self.reservation(queue, key)
        if self.is_busy(queue, key) and not self.is_overdue(holder):
            return holder.id
        return reservation and reservation.job

    def is_for_another_name(self, queue, key, name):
        """Returns whether the key is busy or reserved for a job with a different name (rule 8)."""
        holder, reservation = self.holder(queue, key), self.reservation(queue, key)
        if self.is_busy(queue, key) and not self.is_overdue(holder):
            other = holder.content.name
        else:
            other = reservation and reservation.name
        return bool(name and other and name != other)

    def take_key(self, holder, content, max_delay):
        """Updates the key's owner in place and returns it, or else frees the key (rule 10)."""
        if holder.phase != "waiting":
            return self.outdate(holder)
        if not holder.takes_content:
            return self.finish(holder, "cancelled")
        self.touch(holder)
        overdue = holder.created + max_delay <= self.now and self.state(holder) == "ready"
        if not overdue or holder.content.group_key != content.group_key:
            holder.place = None
        holder.first_turn &= holder.content.group_key == content.group_key
        holder.content, holder.used_attempts, holder.crashes = content, 0, 0
        return holder

    def reserve(self, job, running, length):
        """Reserves the job's unique key, and returns the reservation's start time (rule 11)."""
        name = job.content.name
        if running and running.job != job.id:
            both = [running, Reservation(job.id, running.end, running.end + length, name)]
            self.reservations[job.queue, job.key] = both
            return running.end
        end = max(self.now + length, running.end if running else 0)
        self.reservations[job.queue, job.key] = [Reservation(job.id, self.now, end, name)]
        return self.now

    def open_batch(self, on_conflict="error", **arguments):
        return self.enqueue(on_conflict=on_conflict, batch_open=True, **arguments)

    def close_batch(self, batch):
        job = self.jobs[batch]
        refuse_if(job.deleted)
        was_open, job.batch_open = job.batch_open and not job.end, False
        return was_open

    def rerun(self, job_id, **new):
        """Enqueues a copy of a finished job (rule 1)."""
        job = self.jobs[job_id]
        refuse_if(self.state(job) not in FINAL or job.had_dependencies)
        content = vars(job.content) | new
        return self.enqueue(job.queue, unique_key=job.key, on_conflict="error", **content)

    def find_job(self, queue, unique_key):
        """Returns the ID of the job that holds or has reserved the key (rules 8 and 11)."""
        job = self.holder(queue, unique_key) or self.leaving(queue, unique_key)
        reservation = self.reservation(queue, unique_key)
        return job.id if job else reservation and reservation.job

    def signal(self, job_id, name, payload, unique_key=None):
        """Stores a signal, and wakes the job if it is waiting for that signal (rule 21)."""
        job = self.jobs[job_id]
        if job.deleted or job.phase in FINAL or (self.is_overdue(job) and not job.has_done_work):
            return "not_found"
        seen = job.signal_keys + [(s.name, s.unique_key) for s in job.signals]
        if unique_key and (name, unique_key) in seen:
            return "duplicate"
        job.signals.append(Signal(name, payload, unique_key, self.now))
        if name not in job.wanted_signals:
            return "kept"
        self.let_wait(job, self.now)
        self.ask_for_place(job)
        return "woken"

    # Claiming jobs

    def gates_of(self, job):
        """Returns the job's queue and group gates, each with the rate-limit time to charge."""
        queue = self.queues[job.queue]
        rates = [((job.queue, None), queue.rate_limit, queue.rate_interval)]
        if job.group:
            rates.append((job.group, queue.group_rate_limit, queue.group_rate_interval))
        return [
            (self.gates[name], job.content.cost * interval / limit if limit else 0)
            for name, limit, interval in rates
        ]

    def obstacle(self, job, worker=None, lease=None):
        """Returns (rule, reason) if the job cannot start, or None if it can.

        lease is the existing lease that the job would join, if any.
        """
        queue = self.queues[job.queue]
        if self.state(job) != "ready" or job.expires <= self.now:
            return 1, "state"
        for gate, _ in self.gates_of(job):
            if gate.paused:
                return 14, "pause"
            if gate.cools_until > self.now:
                return 14, "cool-down"
            if gate.rate_closed_until > self.now:
                return 14, "rate"
        active = sum(other.queue == job.queue for other in self.having("active"))
        if active >= (queue.concurrency or inf):
            return 14, "concurrency"
        others = [each for each in self.leases.values() if each is not lease]
        of_group = sum(each.group == job.group for each in others)
        if self.is_ordered(job):
            ahead = len(lease.jobs) if lease else 0
            if of_group or self.line(job.group)[ahead : ahead + 1] != [job]:
                return 13, "order"
        elif job.group:
            if of_group >= (self.gates[job.group].concurrency or queue.group_concurrency):
                return 14, "group concurrency"
        held = [each.suspicion for each in others if each.worker == worker and each.suspicion >= 2]
        if job.crashes >= 2 and held and (max(*held, job.crashes) > 2 or len(held) >= 32):
            return 17, "suspects"
        return None

    def startable(self, queue, worker=None):
        """Returns the jobs that are certainly eligible to be dequeued."""
        ready = [job for job in self.having("ready") if job.queue == queue]
        # A suspect that exceeds the worker's suspect quota can block the jobs behind it.
        held_up = [job for job in ready if self.obstacle(job, worker) == (17, "suspects")]
        return [
            job
            for job in ready
            if not self.obstacle(job, worker)
            and not {job.id, job.group} & self.changed
            and all(gate.rate_open_from <= self.now for gate, _ in self.gates_of(job))
            and not (held_up and (job.crashes >= 2 or job.group in self.groups_of_suspects()))
        ]

    def groups_of_suspects(self):
        return {job.group for job in self.having("ready") if job.crashes >= 2} - {None}

    def dequeue(self, rows, queue, worker, max_jobs=1, lease=None, group_batch=1, handlers=None):
        """Checks the rows that the server has returned, and starts their jobs."""
        startable = self.startable(queue, worker)
        require(rows or not startable, 24, f"dequeue missed {[job.id for job in startable]}")
        require(len(rows) <= max_jobs, 14, "dequeue returned more than max_jobs jobs")
        started = {row["job_id"] for row in rows}
        passed = [job for job in startable if job.id not in started and not job.group]
        # Exempt suspects, because this call may have used up the worker's suspect quota.
        passed = [job for job in passed if job.crashes < 2]
        for row in rows:
            job = self.jobs[row["job_id"]]
            require(job.queue == queue, 1, f"{job.id} belongs to another queue")
            for other in passed:
                urgency = job.content.priority - other.content.priority
                older = other.first_turn and job.first_turn and other.created < job.created
                overtakes = urgency > 0 or (urgency == 0 and older)
                require(job.group or not overtakes, 10, f"{job.id} started ahead of {other.id}")
            job.handler = self.choose_handler(job, handlers or {})
            self.start(job, row, worker, lease, group_batch)

    def choose_handler(self, job, handlers):
        """Returns the limits of the handler that a library would choose (rule 6)."""
        patterns = [p for p in handlers if p.endswith("*") and job.queue.startswith(p[:-1])]
        patterns = [] if job.origin else sorted(patterns, key=len, reverse=True)
        for queue in job.queue, *patterns:
            for name in job.content.name or "", "*":
                if name in handlers.get(queue, ()):
                    return handlers[queue][name]
        own = list(handlers.get(job.queue, {}).values())
        return own[0] if job.origin and len(own) == 1 else {}

    def start(self, job, row, worker, length, group_batch):
        lease = self.leases.get(row["token"])
        rule, why = self.obstacle(job, worker, lease) or (None, None)
        require(not why, rule, f"{job.id} started despite being blocked by: {why}")
        require(row["payload"] == job.content.payload, 10, f"{job.id} has the wrong payload")
        require(row["steps"] == job.steps, 20, f"{job.id} must have the steps {job.steps}")
        require(row["round"] == job.round, 25, f"{job.id} must be in round {job.round}")
        left = max(self.setting(job, "max_attempts") - job.used_attempts - 1, 0)
        require(
            row["max_attempts"] - row["attempt"] == left,
            5,
            f"{job.id} should have {left} retries left",
        )
        deadline = self.now + (self.setting(job, "timeout") or inf)
        if not lease:
            length = length or (job.group and job.content.group_lease) or self.setting(job, "lease")
            until = min(self.now + length, deadline)
            lease = Lease(
                row["token"], [], job.group, worker, self.now, until, deadline, job.crashes
            )
            self.leases[lease.token] = lease
        elif job.group:
            require(max(lease.suspicion, job.crashes) < 2, 17, "a suspect shares a lease")
            require(len(lease.jobs) < group_batch, 13, "the lease exceeds group_batch")
        require(lease.group == job.group, 13, "a lease contains jobs from two groups")
        require(lease.deadline == deadline, 15, "jobs in one lease have different timeouts")
        lease.jobs.append(job.id)
        job.phase, job.late_token, job.told_to_stop, job.first_turn = "active", None, False, False
        job.was_dequeued = True
        self.starts.append(job.id)
        if job.group and not self.is_ordered(job):
            self.changed.add(job.group)  # rule 2
        for gate, time in self.gates_of(job):
            saved = self.queues[job.queue].burst_time if gate is self.gates[job.queue, None] else 0
            gate.use_rate(time, self.now, saved)
            gate.overdrawn = job.content.cost > 1

    # Workers

    def held(self, job_id, token, in_order=False):
        """Validates the token, and returns the job and its lease (rules 3 and 16)."""
        lease = self.leases.get(token)
        refuse_if(not lease or job_id not in lease.jobs, "JQ001")
        refuse_if(in_order and lease.group and lease.jobs[0] != job_id, "JQ002")
        return self.jobs[job_id], lease

    def complete(self, job_id, token, result=None):
        job = self.jobs[job_id]
        if job.completed_by == token:
            return False
        continues = False
        if job.late_token != token:
            job, lease = self.held(job_id, token, in_order=True)
            self.leave_lease(job, lease)
            lease.has_completed = True
            continues = self.is_ordered(job) and job.group not in self.changed
        else:
            job.progress = job.progress_at_crash  # rule 5
        job.completed_by, job.result = token, result
        self.finish(job, "completed")
        if continues:
            self.changed.discard(job.group)  # rule 2
        return True

    def fail(self, job_id, token, error=None, retry_in=None, retry=True):
        job = self.jobs[job_id]
        if job.late_token == token:  # rule 4
            job.late_token = None
            job.used_attempts -= job.crash_was_failure
        elif not self.stop(*self.held(job_id, token, in_order=True)):
            return "cancelled"
        job.error, job.rejected = error, not retry
        if job.phase != "dead":
            job.crashes = 0
            self.failure(job, retry_in, retry)
        return "blocked" if self.blocks(job) else "dead" if job.phase == "dead" else "retry"

    def release(self, job_id, token, delay=0, reason=None):
        job, lease = self.held(job_id, token, in_order=True)
        if not self.stop(job, lease, has_run=delay > 0):
            return "cancelled"
        job.crashes = 0 if delay else job.crashes
        self.let_wait(job, self.now + delay)
        return "ok"

    def _undo_claim(self, claim_id):
        """Releases every job of a claim whose response was lost ("Jobs that don't start")."""
        for lease in [each for each in self.leases.values() if each.claim_id == claim_id]:
            while lease.jobs:
                self.release(lease.jobs[0], lease.token)
        return True

    def extend(self, job_id, token, lease):
        job, held = self.held(job_id, token)
        held.until = min(max(held.until, self.now + lease), held.deadline)
        held.extended_late |= self.now >= (held.started + held.deadline) / 2
        return "cancel" if job.told_to_stop else "ok"

    def assert_lease(self, job_id, token, **_):
        self.held(job_id, token)

    log = assert_lease

    def progress(self, job_id, token, value):
        job, _ = self.held(job_id, token)
        job.progress = value

    def step(self, job_id, token, name, result, on_conflict="keep"):
        """Saves a step result. A new step resets attempts and crashes (rules 5, 17 and 20)."""
        job, _ = self.held(job_id, token)
        if name not in job.steps:
            job.used_attempts, job.crashes, job.last_wait = 0, 0, None
        elif on_conflict != "replace":
            refuse_if(on_conflict == "error", "42710")
            return False
        elif job.steps[name] != result:
            job.crashes, job.last_wait = 0, None
            if job.suspended_in in job.waits and job.waits[job.suspended_in].any_of:
                self.deliver(job, job.suspended_in)  # rule 21
        job.steps[name] = result
        return True

    def _start_step(self, job_id, token, name, starts, max_attempts):
        """Records how often this run has started a step, unless that is too often (rule 26)."""
        job, _ = self.held(job_id, token)
        total = starts + sum(n for (s, t), n in job.starts.items() if s == name and t != token)
        if starts > job.starts[name, token]:
            if job.told_to_stop:
                return "cancel"
            if total > max_attempts:
                return "none"
        job.starts[name, token] = starts
        return "ok" if total < max_attempts else "last"

    def leads_to_live_job(self, job_id):
        job = self.jobs[job_id]
        return not job.end or any(map(self.leads_to_live_job, job.members))

    def continue_as_new(self, job_id, token, payload=None, delay=0):
        """Releases the job into its next round (rule 25)."""
        job, lease = self.held(job_id, token, in_order=True)
        members = list(filter(self.leads_to_live_job, job.members))
        if not self.stop(job, lease):
            return "cancelled"
        job.round += 1
        job.content = job.content if payload is None else replace(job.content, payload=payload)
        job.steps, job.starts, job.waits, job.awaits = {}, Counter(), {}, []
        job.used_attempts, job.crashes = 0, 0
        job.progress = job.error = job.last_wait = None
        keys = [(s.name, s.unique_key) for s in job.signals if s.read and s.unique_key]
        job.signal_keys = (job.signal_keys + keys)[-1000:]
        job.signals = [s for s in job.signals if not s.read]
        job.members, job.named, job.deaths = members, set(members), set()
        self.let_wait(job, self.now + delay)
        if self.setting(job, "on_retry") == "pass":
            job.place = None
            self.ask_for_place(job)
        return "continued"

    def spawn(self, job_id, token, step, jobs):
        """Enqueues child jobs once per step, checking their unique keys (rule 8)."""
        job, _ = self.held(job_id, token)
        earlier = job.steps.get(step.removeprefix("jobq.children:"))
        if earlier and isinstance(earlier, list) and set(earlier) <= set(job.members):  # rule 20
            self.step(job_id, token, step, earlier)
        if step not in job.steps:
            for child in jobs:
                refuse_if(child.get("on_conflict") in ("skip", "replace"))
                other = self.original(child.get("queue", job.queue), child.get("unique_key"))
                is_owner = other and self.is_busy(
                    child.get("queue", job.queue), child["unique_key"]
                )
                is_sibling = other in job.members or (
                    is_owner and self.jobs[other].parent == job.id
                )
                refuse_if(other and not is_sibling)
            older = set(self.jobs)
            job_ids = [self.enqueue(**{"queue": job.queue} | child) for child in jobs]
            job.members += [i for i in dict.fromkeys(job_ids) if i not in older]
            job.named |= set(job_ids) - older
            for i in set(job_ids) - older:
                self.jobs[i].parent = job.id
            self.step(job_id, token, step, job_ids)
        return job.steps[step]

    def put_aside(self, job, lease, wait, until, signals=(), awaited=None):
        if not self.stop(job, lease):
            return "cancelled"
        self.let_wait(job, until)
        job.last_wait = wait
        # Filter again, because stop() may have cancelled some of the awaited jobs (rule 16).
        awaited = awaited and {i for i in awaited if not self.jobs[i].end}
        job.suspended, job.wanted_signals, job.awaited, job.crashes = True, signals, awaited, 0
        if self.setting(job, "on_retry") == "pass":
            job.place = None
        return "suspended"

    def suspend(self, job_id, token, name, timeout=inf, any_of=None):
        """Returns a matching signal or a timeout, or else suspends the job (rule 21)."""
        job, lease = self.held(job_id, token, in_order=True)
        wait = job.waits.setdefault(name, Wait(self.now + timeout))
        wait.any_of = any_of
        self.deliver(job, name)
        if not wait.answer and wait.deadline <= self.now:
            wait.answer = "timeout", None
        if wait.answer:
            return wait.answer
        job.suspended_in = name
        return self.put_aside(job, lease, f'wait "{name}"', wait.deadline, any_of or [name]), None

    def deliver(self, job, name):
        """Answers an open wait with the oldest matching signal, if there is one (rule 21)."""
        wait = job.waits[name]
        for s in job.signals:
            matches = s.name in (wait.any_of or [name]) and s.at <= wait.deadline
            if matches and not wait.answer and not s.read:
                payload = {"name": s.name, "payload": s.payload} if wait.any_of else s.payload
                wait.answer, s.read = ("signal", payload), True

    def await_(self, job_id, token, job_ids):
        """Returns the jobs' outcomes, or suspends until they finish (rules 13, 18 and 20)."""
        job, lease = self.held(job_id, token, in_order=True)
        refuse_if(self.is_ordered(job) and self.setting(job, "on_retry") != "pass")
        refuse_if(self.waits_for(job_ids, job_id))
        job.awaits.append(job_ids)
        awaited = {i for i in job_ids if not self.jobs[i].end}
        job.named |= set(job_ids)
        if awaited or job.told_to_stop:
            job.deaths = set()
            return [(self.put_aside(job, lease, "job", inf, awaited=awaited), None, None)]
        return [("ended", self.jobs[i].end, self.jobs[i].result) for i in job_ids]

    # Administrators

    def cancel(self, job_id):
        job = self.jobs[job_id]
        if job.deleted:
            return "not_found"
        self.cancelled_parents.append(job_id)  # rule 19
        if job.phase == "waiting":
            self.finish(job, "cancelled")
            return "cancelled"
        if job.phase not in FINAL:
            self.outdate(job)
            job.told_to_stop = True
        return "active" if job.phase == "active" else "finished"

    def alter_job(self, job_id, run_at=None, **values):
        job = self.jobs[job_id]
        refuse_if(self.state(job) not in (*WAITING, "dead"))
        refuse_if(run_at is not None and (job.phase == "dead" or run_at >= job.expires))
        self.touch(job)
        job.content = replace(job.content, **values)
        if run_at is not None:
            before, job.first_turn = self.state(job), False
            if job.suspended:
                self.drop_dependencies(job)
            self.let_wait(job, run_at)
            job.pending |= before == "pending"  # re-evaluated by commit time
            if run_at > self.now:
                job.place = None
            elif before != "ready":
                self.ask_for_place(job)

    def drop_dependencies(self, job):
        """Stops waiting for other jobs, at an administrator's request (rule 20)."""
        if job.pending or job.awaited is not None:
            job.open, job.batch_open, job.doomed, job.deaths = set(), False, False, set()

    def run_now(self, job_ids):
        statuses = {i: self.state_for_status(self.jobs[i]) for i in job_ids}
        jobs = [job for job in self.having("pending", "suspended", "delayed") if job.id in job_ids]
        for job in jobs:
            status = "replayed" if job.suspended else "ok"
            self.drop_dependencies(job)
            self.let_wait(job, self.now)
            statuses[job.id] = "pending" if job.pending else status
            self.ask_for_place(job)
        for job in [job for job in self.jobs.values() if statuses.get(job.id) == "dead"]:
            statuses[job.id] = "ok" if self.redrive(job.queue, [job.id]) else "key_taken"
        return [(i, statuses[i]) for i in job_ids]

    def state_for_status(self, job):
        return "not_found" if job.deleted else "finished" if job.phase in FINAL else self.state(job)

    def delete_jobs(self, job_ids):
        jobs = [job for job in self.having(*WAITING, *FINAL, "dead") if job.id in job_ids]
        statuses = {i: self.state_for_status(self.jobs[i]) for i in job_ids}
        for job in jobs:
            statuses[job.id] = "ok"
            if job.phase in ("waiting", "dead"):  # rule 11
                key = job.queue, job.key
                self.reservations[key] = [r for r in self.reservations[key] if r.job != job.id]
            self.remove(job)
        return [(i, statuses[i]) for i in job_ids]

    def purge_queue(self, queue, states):
        states = [*states, *FINAL] if "completed" in states else states
        return len(self.delete_jobs([job.id for job in self.having(*states) if job.queue == queue]))

    def is_old(self, job):
        return job.died < self.now - 30 * 24 * 60

    def redrive(self, queue, job_ids=None, keep_steps=True, error_kind=None, max_jobs=inf):
        """Requeues dead jobs, and returns how many it requeued (rules 7 and 20)."""
        count = 0
        for job in self.having("dead"):
            if job.queue != queue or (job.outdated if job_ids is None else job.id not in job_ids):
                continue
            if job_ids is None and self.is_old(job):
                continue
            if error_kind not in (None, job.error) or count >= max_jobs:
                continue
            if job.outdated and self.is_busy(queue, job.key):
                continue
            if job.outdated and (holder := self.holder(queue, job.key)):
                self.outdate(holder)
            if not keep_steps:
                job.steps, job.waits, job.awaits = {}, {}, []
                job.signals = [signal for signal in job.signals if not signal.read]
                self.discard_children(job)
            job.outdated, job.used_attempts, job.crashes, job.expires = False, 0, 0, inf
            job.is_callback, job.deaths, job.kept_attempts = False, set(), None
            self.let_wait(job, self.now)
            if job_ids == [job.id]:
                self.ask_for_place(job)
            count += 1
        return count

    def discard_children(self, job):
        """Forgets the children of a job that starts over, and outdates the dead ones (rule 20)."""
        for child in [self.jobs[i] for i in job.members if self.jobs[i].parent == job.id]:
            if self.state(child) == "dead" and not child.outdated and child.group is None:
                self.outdate(child)
            if not self.leads_to_live_job(child.id):
                job.members.remove(child.id)
                job.named.discard(child.id)

    def unblock_group(self, queue, group_key, head="retry"):
        line = self.line((queue, group_key))
        refuse_if(not line or not self.blocks(line[0]))
        if head == "retry":
            self.redrive(queue, [line[0].id])
        else:
            self.touch(line[0])
            line[0].place = None

    def end_leases(self, worker, queue="*"):
        leases = [lease for lease in self.leases.values() if lease.worker == worker]
        leases = [lease for lease in leases if queue in ("*", self.jobs[lease.jobs[0]].queue)]
        count = sum(len(lease.jobs) for lease in leases)
        for lease in leases:
            self.lose(lease)
        return count
