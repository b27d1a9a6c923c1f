"""Generates function calls from random bytes.

Each byte decides one choice, and 0 always selects the simplest, so shrinking the bytes removes
options from the script. We use few keys, groups and names to make collisions likely. Intervals are
multiples of five minutes, so that real elapsed time is negligible.
"""

from contextlib import suppress

from model import FINAL, WAITING

FEATURES = (
    "groups parallel keys reservations dependencies batches children steps signals delays expiry "
    "timeouts crashes priorities limits rates pauses dead_letter_queue administration settings "
    "schedules variants rounds"
).split()
BYTES = 24  # random bytes per call
MOST_JOBS = 10  # limit on live jobs, so that each one gets enough activity

MAKERS = []  # (feature, generator function) pairs, repeated according to their weight


class Impossible(Exception):
    """No job is in a suitable state for the call."""


def call(feature, weight):
    def register(maker):
        MAKERS.extend([(feature, maker)] * weight)
        return maker

    return register


def given(**arguments):
    return {name: value for name, value in arguments.items() if value is not None}


class Dice:
    def __init__(self, data, run):
        # Reuse the bytes if a call needs more choices than there are bytes.
        self.bytes = iter(data + data[::-1] * 3)
        self.run, self.model = run, run.model

    def pick(self, *values):
        return values[next(self.bytes) % len(values)]

    def maybe(self, feature, percent, *values):
        """Returns one of the values with this probability if the feature is on, or else None."""
        byte = next(self.bytes)
        if (feature and feature not in self.run.features) or byte < 256 * (1 - percent / 100):
            return None
        return values[byte % len(values)]

    def among(self, job_ids):
        """Picks a job by its tag, so that the choice is stable when shrinking removes calls."""
        byte = next(self.bytes)
        if not job_ids:
            raise Impossible
        return min(job_ids, key=lambda job_id: self.run.tags.get(job_id, 0) ^ byte)

    def job(self, *states, strictly=False):
        """Picks a job in one of these states or, unless strictly is set, sometimes in another."""
        others = self.maybe(None, 16, WAITING, ["active"], ["dead"], [*FINAL, None])
        jobs = self.model.having(*(states if strictly else others or states))
        return self.among([job.id for job in jobs if job.id in self.run.server.values])

    def known_jobs(self):
        states = *WAITING, "active", "dead", *(self.maybe(None, 30, FINAL) or ())
        return sorted({self.job(*states, strictly=True) for _ in range(self.pick(1, 1, 2))})

    def next_in_leases(self):
        """Returns {job ID: token} for the jobs that can finish without violating group order."""
        leases = self.model.leases.values()
        return {i: each.token for each in leases for i in each.jobs[: 1 if each.group else None]}

    def lease(self, in_order=False):
        """Picks a job and a token, which is occasionally expired, stale or out of order."""
        tokens, model = self.next_in_leases(), self.model
        late = {job.id: job.late_token for job in model.jobs.values() if job.late_token}
        if (which := self.maybe(None, 25, "late", "old")) == "late":
            tokens = late or tokens
        elif which:
            held = {(i, each.token) for each in model.leases.values() for i in each.jobs}
            old = self.run.deliveries[:: self.pick(1, -1)]
            old = [pair for pair in old if not (in_order and pair in held)]
            tokens = {i: t for i, t in old if i in model.jobs and not model.jobs[i].deleted}
        job_id = self.among(list(tokens))
        return {"job_id": job_id, "token": tokens[job_id]}

    def queue(self):
        return self.maybe(None, 12, "other") or "q"

    def group(self):
        return self.maybe("groups", 70, "g", "g", "h")

    def key(self):
        return self.maybe("keys", 65, "k", "k", "l")

    def value(self):
        return self.pick(*range(10))

    def content(self):
        return given(
            payload=self.value(),
            group_key=self.group(),
            priority=self.maybe("priorities", 40, 1, 2000),
            max_attempts=self.maybe("settings", 25, 1, 2, 4),
            timeout=self.maybe("timeouts", 35, 10, 20),
            cost=self.maybe("rates", 20, 2),
        )

    def changeable_settings(self, percent):
        return given(
            max_attempts=self.maybe(None, percent * 1.6, 1, 2, 2, 3, 4),
            timeout=self.maybe("timeouts", percent, 10, 20),
            backoff_cap=self.maybe("settings", percent / 2, 20, 40),
            on_crash=self.maybe("crashes", percent / 2, "fail", "fail", "retry", "auto"),
            concurrency=self.maybe("limits", percent, 1, 2, 3),
            dead_letter_queue=self.maybe("dead_letter_queue", percent * 1.6, "other"),
        )

    def group_policies(self, percent):
        return given(
            on_retry=self.maybe("groups", percent, "pass", "pass", "hold"),
            on_dead=self.maybe("groups", percent, "skip", "block"),
        )


def first_calls(d):
    """Yields the calls that create the queues, with no jitter and a history that outlasts a run."""
    common = {"lease": 20, "backoff": "fixed", "backoff_base": 5}
    common |= {"keep_completed": 100 * 24 * 60, "events": ["all"]}
    more = d.changeable_settings(50) | given(
        backoff=d.maybe("settings", 60, "linear", "exponential"),
        backoff_base=d.maybe("settings", 20, 15),
        keep_dead=d.maybe("expiry", 40, 10),
        group_concurrency=d.maybe("parallel", 60, 1, 2),
    )
    more |= {} if "group_concurrency" in more else d.group_policies(55)
    if rate := d.maybe("rates", 60, "rate", "group_rate"):
        more |= {f"{rate}_limit": 1, f"{rate}_interval": 5}
    yield "create_queue", {"queue": "other"} | common
    yield "create_queue", {"queue": "q"} | common | more


def next_call(data, run):
    """Returns (function name, arguments), or None if three tries find no suitable job."""
    for byte in data[:3]:
        with suppress(Impossible):
            return run.makers[byte * len(run.makers) // 256](Dice(data[3:], run))
    return None


def makers_for(features):
    return [maker for feature, maker in MAKERS if not feature or feature in features]


# Producers


def enqueue_arguments(d):
    if len(d.model.having(*WAITING, "active")) >= MOST_JOBS:
        raise Impossible
    a = {"queue": d.queue()} | d.content()
    a |= given(unique_key=d.key(), delay=d.maybe("delays", 30, 5, 10))
    if lifetime := d.maybe("expiry", 35, 5, 10, 25):
        a["expires_in"] = a.get("delay", 0) + lifetime
    if "unique_key" in a:
        a |= given(name=d.maybe(None, 45, "n", "n", "m"))
    if d.maybe("settings", 30, True):
        a |= given(name="n", group_lease=10 if "group_key" in a else None)
    if "delay" in a and d.maybe("variants", 30, True):
        a["run_at"] = d.model.now + a.pop("delay")
    if "unique_key" in a:
        a |= given(
            on_conflict=d.maybe(None, 75, *["replace"] * 6, "skip", "error"),
            unique_for=d.maybe("reservations", 45, 10, 20),
        )
    if a.get("on_conflict") == "replace":
        return a | given(max_delay=d.maybe("delays", 45, 0, 5, 15))
    if d.maybe("dependencies", 45, True) and d.model.having(*WAITING, "active"):
        a |= given(after=d.known_jobs(), after_dead=d.pick(None, "run", "cancel"))
    if d.maybe("batches", 55, True) and d.model.having("pending"):
        a["batch"] = d.job("pending")
    return a


@call(None, 14)
def enqueue(d):
    return "enqueue", enqueue_arguments(d)


@call("variants", 3)
def enqueue_many(d):
    a = enqueue_arguments(d)
    key = a.pop("unique_key", None)
    lists = {
        "payloads": [a.pop("payload"), d.value()],
        "group_keys": [a.pop("group_key", None), d.group()],
        "unique_keys": [key, key and d.pick("l", "k")],
        "costs": [a.pop("cost", 1), 1],
    }
    return "enqueue_many", a | lists


@call("batches", 3)
def open_batch(d):
    return "open_batch", enqueue_arguments(d) | given(after_dead=d.pick(None, "run", "cancel"))


@call("batches", 3)
def close_batch(d):
    batches = [job.id for job in d.model.jobs.values() if job.batch_open and not job.deleted]
    if not batches or d.maybe(None, 30, True):
        batches = [job.id for job in d.model.having(*WAITING) if job.had_dependencies]
    return "close_batch", {"batch": d.among(batches)}


@call("keys", 2)
def find_job(d):
    return "find_job", {"queue": "q", "unique_key": d.pick("k", "l")}


@call("signals", 7)
def signal(d):
    states = ["suspended"] if d.pick(0, 1) else [*WAITING, "active", "dead"]
    a = {"job_id": d.job(*states), "name": d.pick("a", "b"), "payload": d.value()}
    return "signal", a | given(unique_key=d.maybe(None, 35, "x", "x", "y"))


@call("schedules", 2)
def schedule(d):
    if d.model.schedules:
        return "run_schedule", {"name": "s"}
    a = {"name": "s", "cron": "@yearly", "queue": "q", "enabled": False}
    a |= given(overlap=d.pick("skip", "skip", "allow"), missed=d.maybe(None, 20, "all"))
    return "schedule", a | d.content()


# Workers


def handlers(d, queue):
    """Returns a few handlers and their limits, for this queue, another one and some patterns."""
    found = {}
    for _ in range(d.pick(1, 2, 4)):
        limits = given(
            max_attempts=d.maybe(None, 70, 1, 2, 30), timeout=d.maybe("timeouts", 60, 10, 20)
        )
        of_queue = found.setdefault(d.pick(queue, queue, "*", f"{queue}*", "other"), {})
        of_queue[d.pick("*", "", "n", "m")] = limits
    return found


@call(None, 20)
def dequeue(d):
    a = given(
        queue=d.queue(),
        worker=d.pick("w", "w", "v"),
        max_jobs=d.maybe(None, 60, 2, 3, 9),
        group_batch=d.maybe("groups", 55, 2, 3),
        lease=d.maybe("crashes", 40, 5, 10),
    )
    variants = "dequeue_any", "complete_and_dequeue", "_dequeue_any"
    function = d.maybe("variants", 45, *variants) or "dequeue"
    if function == "_dequeue_any":
        a["claim_id"] = d.pick(1, 2, 3)
        a |= given(handlers=d.maybe("settings", 80, handlers(d, a["queue"])))
    if function.endswith("dequeue_any"):
        a["queues"] = [a.pop("queue")]
    elif function == "complete_and_dequeue":
        tokens = d.next_in_leases()
        a["job_id"] = d.among(list(tokens))
        a |= {"token": tokens[a["job_id"]], "result": d.value()}
    return function, a


@call("variants", 4)
def undo_claim(d):
    claim_ids = {lease.claim_id for lease in d.model.leases.values()} - {None}
    if not claim_ids:
        raise Impossible
    return "_undo_claim", {"claim_id": d.pick(*sorted(claim_ids))}


def for_many(d, function, **options):
    """Returns either the single-job call, or its _many variant for all jobs that can finish."""
    one = d.lease()
    if not d.maybe("variants", 30, True):
        return function, one | given(**options)
    tokens = d.next_in_leases()
    if function == "complete":
        tokens = {i: lease.token for lease in d.model.leases.values() for i in lease.jobs[:2]}
    if one["token"] not in d.model.leases:
        tokens[one["job_id"]] = one["token"]
    options = given(**options | {"result": None, "retry": None})
    return f"{function}_many", {"job_ids": list(tokens), "tokens": list(tokens.values())} | options


@call(None, 6)
def complete(d):
    return for_many(d, "complete", result=d.maybe(None, 50, 1, 2))


@call(None, 10)
def fail(d):
    retry = d.maybe(None, 25, False)
    retry_in = d.maybe(None, 40, 0, 0, 15) if retry is None else None
    return for_many(d, "fail", error="down", retry=retry, retry_in=retry_in)


@call(None, 3)
def release(d):
    delay, reason = d.maybe("delays", 50, 5, 10), d.maybe("variants", 30, "later")
    return for_many(d, "release", delay=delay, reason=reason)


@call(None, 2)
@call("timeouts", 4)
def extend(d):
    return for_many(d, "extend", lease=d.pick(20, 5, 10))


@call("variants", 3)
def other_calls_with_a_token(d):
    calls = {"ack": {}, "nack": {}, "assert_lease": {}, "log": {"lines": [1]}}
    function = d.pick(*calls)
    return function, d.lease() | calls[function]


@call(None, 3)
def progress(d):
    return "progress", d.lease() | {"value": d.pick(1, 2)}


@call("steps", 5)
def step(d):
    a = d.lease() | {"name": d.pick("one", "two"), "result": d.pick(1, 2)}
    if d.maybe("variants", 40, True):
        return "_step", a | {"replace": d.pick(False, True)}
    return "step", a | given(on_conflict=d.maybe(None, 50, "replace", "replace", "error"))


@call("steps", 4)
def start_step(d):
    limits = {"starts": d.pick(1, 1, 2, 0), "max_attempts": d.pick(1, 2, 3)}
    return "_start_step", d.lease() | {"name": d.pick("one", "two")} | limits


@call("rounds", 7)
def continue_as_new(d):
    a = given(payload=d.maybe(None, 70, 3, 4), delay=d.maybe("delays", 40, 5, 10))
    return "continue_as_new", d.lease() | a


@call("signals", 8)
def suspend(d):
    name, any_of = d.pick(("a", None), ("b", None), ("next", ["a"]), ("either", ["a", "b"]))
    a = given(name=name, any_of=any_of, timeout=d.maybe(None, 50, 0, 5, 10))
    return "suspend", d.lease(in_order=True) | a


@call("children", 3)
def spawn(d):
    a = d.lease() | {"step": d.pick("children", "jobq.children:children", "jobq.children:one")}
    children = [given(payload=d.value(), group_key=d.group()) for _ in range(d.pick(1, 2, 3))]
    for child in children:
        if key := d.maybe(None, 60, d.key()):
            child |= given(unique_key=key, on_conflict=d.maybe(None, 10, "skip", "replace"))
    # _spawn() returns no IDs, so a walk could not name new children.
    if d.maybe("variants", 60, True) and d.model.jobs[a["job_id"]].told_to_stop:
        return "_spawn", a | {"jobs": children}
    return "spawn", a | {"jobs": children}


@call("children", 6)
def await_(d):
    a = d.lease(in_order=True)
    members = d.model.jobs[a["job_id"]].members
    return "await", a | {"job_ids": (d.pick(1, 1, 0) and list(members)) or d.known_jobs()}


@call("children", 6)
def await_dead(d):
    """Awaits a dead job. The caller keeps its lease, so await_again() can follow soon."""
    return "await", d.lease(in_order=True) | {"job_ids": [d.job("dead", strictly=True)]}


@call("children", 6)
def await_again(d):
    """Replays an earlier await(), whose jobs may have been deleted since."""
    tokens = d.next_in_leases()
    job_id = d.among([i for i in tokens if d.model.jobs[i].awaits])
    job_ids = d.pick(*d.model.jobs[job_id].awaits)
    return "await", {"job_id": job_id, "token": tokens[job_id], "job_ids": job_ids}


@call("crashes", 8)
def end_leases(d):
    return "end_leases", given(worker=d.pick("w", "w", "v"), queue=d.maybe(None, 20, "q"))


# Administrators


@call(None, 4)
def cancel(d):
    return "cancel", {"job_id": d.job(*d.pick(WAITING, ["active"], ["active", "dead"]))}


@call(None, 4)
def redrive(d):
    job_id = d.job("dead")
    a = given(queue=d.model.jobs[job_id].queue, keep_steps=d.maybe("steps", 35, False))
    a |= given(error_kind=d.maybe("variants", 30, "down"))
    return "redrive", a | given(job_ids=d.pick([job_id], [job_id], None))


@call("groups", 2)
def unblock_group(d):
    queue, group_key = d.model.jobs[d.job("dead")].group or ("q", "g")
    return "unblock_group", given(queue=queue, group_key=group_key, head=d.pick(None, "skip"))


@call("administration", 6)
def alter_job(d):
    run_at = d.maybe(None, 45, d.model.now - 5, d.model.now + 10)
    changes = {"payload": d.value()}, {"priority": 1}, {"max_attempts": d.pick(5, 1, 2)}
    change = d.pick(*changes) if run_at is None else d.pick({}, {}, *changes)
    return "alter_job", given(job_id=d.job(*WAITING, "dead"), run_at=run_at) | change


@call("administration", 4)
def run_now(d):
    job_ids = [d.job("pending", "suspended", "delayed", "dead") for _ in range(d.pick(1, 1, 2))]
    return "run_now", {"job_ids": job_ids}


@call("administration", 3)
def delete(d):
    if state := d.maybe(None, 35, *WAITING, "dead", "completed"):
        return "purge_queue", {"queue": "q", "states": [state]}
    return "delete_jobs", {"job_ids": [d.job(*WAITING, "dead")]}


@call("administration", 2)
def rerun(d):
    return "rerun", given(job_id=d.job(*FINAL), payload=d.maybe(None, 30, 7))


@call("settings", 3)
def alter_queue(d):
    a = d.changeable_settings(20)
    if d.model.queues["q"].group_concurrency:
        a |= given(group_concurrency=d.maybe(None, 30, 1, 2, 3))
    else:
        a |= d.group_policies(30)
    if not a:
        reset = d.pick("max_attempts", "timeout", "concurrency", "dead_letter_queue")
        a = {"reset": [reset]}
    return d.pick("alter_queue", "create_queue"), {"queue": "q"} | a


@call("parallel", 1)
def alter_group(d):
    return "alter_group", {"queue": "q", "group_key": "g", "concurrency": d.pick(1, 2, 3)}


@call("pauses", 5)
def pause(d):
    a = given(queue="q", group_key=d.group())
    verb = d.pick("resume", "resume", "resume", "pause", "cool")
    if verb == "cool":
        return "cool_down", a | {"delay": d.pick(5, 10)}
    return verb + ("_group" if "group_key" in a else "_queue"), a
