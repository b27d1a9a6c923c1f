"""A random walk, which sends the same calls to the model and the server and compares them."""

from collections import Counter

import calls
import views
from model import FINAL, WAITING, Refused, require
from server import COLUMNS, DELIVERY
from variants import ModelWithVariants

# Each call advances the model's clock by this much, to order events within the same minute.
MOMENT = 1e-6

END_OF_WALK = "-- The remaining statements drain the queues."

# Suffixes of the functions that the second transaction avoids, because they can affect any job.
FOR_ALL_JOBS = tuple(
    "dequeue dequeue_any _claim _queue _group cool_down schedule end_leases".split()
)


class Walk:
    totals = Counter()  # call counts and state table coverage across all walks
    used = set()  # (function, argument)

    def __init__(self, server, features):
        server.reset()
        self.server, self.features, self.model = server, features, ModelWithVariants()
        self.makers = calls.makers_for(features)
        self.finished = set()  # jobs that were finished or deleted at the last comparison
        self.tags = {}  # one byte per job, which Dice.among() uses to pick jobs
        self.deliveries = []  # every (job, token) pair dequeued so far
        self.events, self.last_event = {}, None
        self.second = None  # the second session's open transaction

    def call(self, function, arguments):
        model, server = self.model, self.server
        self.count(function, arguments)
        if COLUMNS.get(function) == DELIVERY:
            rows = server.call(function, arguments, model.now)
            for row in rows:
                require(row["job_id"] in model.jobs, 1, "dequeue returned an unknown job")
                locked = self.second and row["job_id"] in self.second.written
                require(not locked, 2, "dequeue returned a job modified by an open transaction")
            self.deliveries += [(row["job_id"], row["token"]) for row in rows]
            return model.call(function, arguments | {"rows": rows})
        expected = model.call(function, arguments)
        answer = server.call(function, arguments, model.now, expected)
        if isinstance(expected, Refused) and isinstance(answer, Refused):
            fits = expected.args[0] not in ("JQ001", "JQ002") or answer.args == expected.args
        else:
            fits = answer == expected
        require(fits, rule_of(function), f"{function} returned {answer!r}, expected {expected!r}")
        return expected

    def count(self, function, arguments):
        self.totals["calls"] += 1
        self.used.update((function, argument) for argument in arguments)
        jobs = [self.model.jobs[i] for i in named_jobs(arguments)]
        if arguments.get("on_conflict") == "replace" and "unique_key" in arguments:
            function, jobs = (
                "replace",
                self.model.with_key(arguments["queue"], arguments["unique_key"]),
            )
        elif function == "dequeue":
            jobs = [job for job in self.model.jobs.values() if job.queue == arguments["queue"]]
        elif function == "end_leases":
            workers = {i: each.worker for each in self.model.leases.values() for i in each.jobs}
            jobs = self.model.jobs.values()
            jobs = [job for job in jobs if workers.get(job.id) in (None, arguments["worker"])]
        self.count_cells(function, jobs)

    def count_cells(self, event, jobs):
        for job in jobs:
            if not job.deleted:
                leaving = job.phase == "active" and job.outdated
                self.totals[event, "leaving" if leaving else job.phase] += 1

    def draw_call(self, data):
        """Returns (function, arguments), or None if the bytes don't produce a usable call."""
        self.model.now += MOMENT
        return calls.next_call(data, self)

    def tag_new_jobs(self, byte):
        for n, job_id in enumerate([i for i in self.model.jobs if i not in self.tags]):
            self.tags[job_id] = (byte + 101 * n) % 256

    def transaction(self, drawn, undone=(), commits=True):
        """Runs one call per element of drawn, rolling back those whose indexes are in undone."""
        server, lines = self.server, len(self.server.script)
        before = None if commits and not undone else self.model.copy()
        server.run("BEGIN")
        for n, data in enumerate(drawn):
            if undone and n == undone[0]:
                server.run("SAVEPOINT s")
                savepoint = self.model.copy()
            call = self.draw_call(data)
            if call and not (self.second and self.second.conflicts_with_call(self.model, *call)):
                self.call(*call)
                self.tag_new_jobs(data[-1])
                if n < len(drawn) - 1:
                    self.follow_early_effects()
            if undone and n == undone[-1]:
                self.roll_back("ROLLBACK TO s", savepoint)
                crashed = {i for i, count in self.model.rolled_back_starts.items() if count >= 3}
                if crashed:
                    # The scheduler may count this crash before or after our commit. Roll back if
                    # committing would change whether the job heads its group (rule 16).
                    commits &= first_jobs(before, crashed) == first_jobs(self.model, crashed)
                    break
        if commits:
            server.write("COMMIT;")
            server.commit()
        else:
            self.roll_back("ROLLBACK", before)
        statements = sum("SELECT" in line for line in server.script[lines:])
        if statements == 0:
            del server.script[lines:]
            return
        if statements == 1 and commits and not undone:
            del server.script[-1], server.script[lines]
        self.settle()

    def alone(self, function, **arguments):
        """Runs one call in its own transaction."""
        self.model.now += MOMENT
        self.server.session.execute("BEGIN")
        answer = self.call(function, arguments)
        self.server.commit()
        self.settle()
        return answer

    def roll_back(self, statement, earlier):
        self.server.run(statement)
        earlier.undo(self.model)
        self.model = earlier

    def follow_early_effects(self):
        """Mirrors effects that the server has applied before commit, as rule 2 allows."""
        model, server = self.model, self.server
        for job in model.having(*WAITING):
            if (effect := model.next_effect(job)) and job.id in server.values:
                [(state,)] = server.query("SELECT state FROM jobq.job($1)", server.values[job.id])
                if state == "expired" and job.expires <= model.now:
                    model.apply_effect(job, "expire")
                elif state != model.state(job):
                    model.apply_effect(job, effect)
                    views.same(f"the state of {job.id}", state, model.state(job), rule=2)

    def settle(self, had_locks=False):
        """Waits for the scheduler, and compares the jobs."""
        if not self.second and not had_locks:
            self.server.check_nothing_deferred()
        self.model.now += MOMENT
        if self.second and self.second.conflicts_with_commit(self.model):
            return self.end_second(commits=False)
        self.model, new_names = self.server.eventually(self.compare)
        for value, name in new_names.items():
            self.server.bind(name, value)
            origin = self.model.jobs[name].origin
            self.server.write(
                f"SELECT max(job_id) AS {name[1:]} FROM jobq.jobs WHERE queue LIKE 'other%'"
                f" AND (headers #> '{{jobq_origin,job_id}}')::bigint = {origin} \\gset"
            )
        self.finished = {
            job.id for job in self.model.jobs.values() if job.deleted or job.phase in FINAL
        }
        self.tag_new_jobs(0)
        self.model.begin()
        if self.second:
            self.model.changed |= self.second.changed

    def compare(self):
        server, model = self.server, self.model.copy()
        server.eventually(server.check_idle, seconds=20)
        watched = [i for i in model.jobs if i not in self.finished or i in model.changed]
        rows = views.read_jobs(server, [server.values[i] for i in watched if i in server.values])
        model.settle({server.named(i): row.state for i, row in rows.items()})
        # No call returns the IDs of jobs added to a dead-letter queue, so match them by origin.
        new_names, unnamed = {}, [job for job in model.jobs.values() if job.id not in server.values]
        rows = views.read_jobs(server) if unnamed else rows
        for job in unnamed:
            unknown = [i for i in rows if i not in server.names and i not in new_names]
            fitting = [i for i in unknown if server.named(rows[i].origin) == job.origin]
            new_names |= dict.fromkeys(fitting[:1], job.id)
        rows = {new_names.get(i) or server.named(i): row for i, row in rows.items()}
        model.give_places({name: row.group_seq for name, row in rows.items()})
        views.check_jobs(server, model, rows, watched + [job.id for job in unnamed])
        return model, new_names

    def check_everything(self):
        views.check_everything(self.server, self.model)
        query = "SELECT position, job_id, event FROM jobq.events($1, max_events => 100000)"
        for position, job_id, event in self.server.query(query, self.last_event):
            self.last_event = position
            if not event.startswith("group_"):
                self.events[self.server.named(job_id)] = event
        views.check_events(self.server, self.model, self.events)

    def pass_time(self, minutes):
        self.end_second(commits=True)
        model, then = self.model, self.model.now + minutes
        jobs = model.jobs.values()
        self.count_cells("expires is past", [job for job in jobs if job.expires <= then])
        late = [job for job in jobs if any(w.deadline <= then for w in job.waits.values())]
        self.count_cells("a wait times out", late)
        old = [job for job in jobs if job.died + model.setting(job, "keep_dead") <= then]
        self.count_cells("keep_dead is past", old)
        model.now = then
        self.server.move_clock(minutes)
        self.settle()

    def restart(self, restores):
        """Crashes the server, or dumps and restores the database (rule 2)."""
        self.totals["restores" if restores else "crashes"] += 1
        model, self.second = self.model, None
        if restores:
            self.server.restore()
            model.adopt()
        else:
            self.server.crash()
        # The server keeps this state only in shared memory, so it is lost.
        model.rolled_back_starts.clear()
        self.events, self.last_event = {}, None
        for gate in model.gates.values():
            gate.rate_open_from += 5  # jobq persists rate-limit usage in advance
        self.settle()

    def begin_second(self, drawn):
        """Makes calls in the second session, and leaves its transaction open."""
        server, committed, second = self.server, self.model, OpenTransaction()
        self.model, server.session = committed.copy(), server.second
        server.run("BEGIN")
        for data in drawn:
            call = self.draw_call(data)
            if not call or call[0].endswith(FOR_ALL_JOBS):
                continue
            if any(map(self.model.next_effect, self.model.jobs.values())):
                continue
            before = self.model.copy()
            second.note(before, self.model, *call, self.call(*call))
            self.tag_new_jobs(data[-1])
        self.totals["second transactions"] += 1
        committed.undo(self.model)
        committed.changed |= second.changed
        self.model, self.second, server.session = committed, second, server.first

    def end_second(self, commits):
        second, self.second = self.second, None
        if not second:
            return
        self.server.session = self.server.second
        self.server.run("COMMIT" if commits else "ROLLBACK")
        self.server.session = self.server.first
        if commits:
            second.replay(self.model)
        self.settle(had_locks=True)

    def drain(self):
        """Finishes all jobs, unblocking them only with fixes from problems() (rule 24)."""
        self.end_second(commits=True)
        self.check_everything()
        self.server.write(END_OF_WALK)
        idle = 0
        while waiting := self.model.having(*WAITING, "active"):
            require(idle < 4, 24, f"{[job.id for job in waiting]} are stranded")
            if self.work() or self.send_signals() or self.apply_fix():
                idle = 0
            else:
                idle += 1
                self.pass_time(65)
        if overdue := {job.id for job in self.model.overdue_dead_jobs()}:
            self.pass_time(65)
            left = overdue & {job.id for job in self.model.overdue_dead_jobs()}
            require(not left, 1, f"{left} were retained for longer than keep_dead")
        findings = self.server.query("SELECT * FROM jobq.verify()")
        require(not findings, 22, f"verify() reported {findings}")

    def work(self):
        for queue in self.model.queues:
            if self.model.startable(queue, "w"):
                self.alone("dequeue", queue=queue, worker="w", max_jobs=99, group_batch=64)
        tokens = {i: lease.token for lease in self.model.leases.values() for i in lease.jobs}
        return tokens and self.alone("complete_many", job_ids=[*tokens], tokens=[*tokens.values()])

    def send_signals(self):
        jobs = [job for job in self.model.having("suspended") if job.wanted_signals]
        for job in jobs:
            self.alone("signal", job_id=job.id, name=job.wanted_signals[0], payload=0)
        return jobs

    def apply_fix(self):
        """Applies one fix from problems(), even if it is commented out (rule 23).

        Skips fixes that raise a limit, because a person has to choose the new value.
        """
        for problem in views.read_problems(self.server):
            kind, _, _, fix, function, arguments = problem
            if function not in (None, "alter_queue"):
                self.count(function, arguments)
                self.model.now += MOMENT
                answer = self.model.call(function, arguments)
                require(
                    not isinstance(answer, Refused), 23, f"the model rejects the fix for {kind}"
                )
                self.server.session.execute("BEGIN")
                self.server.run_fix(fix.removeprefix("-- "), function, answer)
                self.server.commit()
                self.settle()
                remains = problem in views.read_problems(self.server)
                require(not remains, 23, f"the fix for {kind} did not resolve the problem")
                return True
        return False


class OpenTransaction:
    """The second session's calls, which the model applies all at once when they commit.

    This is valid as long as the first session doesn't touch their jobs and keys or affect their
    results, in which case it must never block. test/isolation/specs covers the races that do block.
    """

    def __init__(self):
        self.calls = []
        self.written = set()  # jobs that this transaction has modified
        self.locked = set()  # written, plus anything else that it may have locked
        self.changed = set()  # locked, plus the locked jobs' groups

    def note(self, before, after, function, arguments, answer):
        if not isinstance(answer, Refused):
            self.calls.append((before.now, before.last_id, function, arguments, answer))
            self.written |= after.changed
            self.locked |= footprint(before, after, arguments)
            old = self.locked & set(before.jobs)
            groups = {model.jobs[i].group for i in old for model in (before, after)}
            self.changed |= self.locked | groups - {None}

    def replay(self, model):
        """Applies the calls to the model, and returns whether their results are unchanged."""
        now, last_id, same = model.now, model.last_id, True
        for model.now, model.last_id, function, arguments, answer in self.calls:
            same = same and model.call(function, arguments) == answer
        model.now, model.last_id = now, last_id
        return same

    def conflicts(self, model, change, arguments):
        trial = model.copy()
        trial.changed = set()
        change(trial)
        return footprint(model, trial, arguments) & self.locked or not self.replay(trial)

    def conflicts_with_call(self, model, function, arguments):
        if function in ("alter_queue", "create_queue", "complete_and_dequeue"):
            return True
        if COLUMNS.get(function) == DELIVERY:
            return False
        return self.conflicts(model, lambda trial: trial.call(function, arguments), arguments)

    def conflicts_with_commit(self, model):
        states = {job.id: model.state(job) for job in model.jobs.values()}
        return self.conflicts(model, lambda trial: trial.settle(states), {})


def named_jobs(arguments):
    return [arguments["job_id"]] if "job_id" in arguments else arguments.get("job_ids", [])


def first_jobs(model, ids):
    """Returns the subset of ids that are at the head of their FIFO groups."""
    jobs = [model.jobs[i] for i in ids if i in model.jobs]
    return {job.id for job in jobs if job.place and model.line(job.group)[0] is job}


def footprint(before, after, arguments):
    """Returns the jobs, keys and leases that a call may lock."""
    jobs = (after.changed & set(after.jobs)) | set(named_jobs(arguments))
    jobs |= {arguments["batch"]} if "batch" in arguments else set()
    awaited = [*arguments.get("after", []), *arguments.get("job_ids", [])]
    jobs |= {i for i in awaited if before.jobs[i].phase == "dead"}
    tokens = set()
    for token, lease in before.leases.items():
        if lease.group and jobs & set(lease.jobs):
            jobs |= set(lease.jobs)
            tokens.add(token)
    keys = {arguments.get("unique_key"), *arguments.get("unique_keys", [])}
    keys |= {child.get("unique_key") for child in arguments.get("jobs", [])}
    # Deleting a lease locks it, which also blocks calls for jobs that already left that lease.
    pairs = zip(named_jobs(arguments), arguments.get("tokens", [arguments.get("token")]))
    tokens |= {t for i, t in pairs if t in before.leases and i not in before.leases[t].jobs}
    tokens |= set(before.leases) - set(after.leases)
    return (jobs | keys | tokens | {after.jobs[i].key for i in jobs}) - {None}


def rule_of(function):
    """Returns the rule to cite when a function's result is wrong."""
    rules = {"enqueue": 8, "find_job": 8, "redrive": 7, "fail": 5, "complete": 3, "extend": 3}
    rules |= {"signal": 21, "suspend": 21, "step": 20, "await": 20, "unblock_group": 13}
    rules |= {"continue_as_new": 25, "_start_step": 26}
    return rules.get(function.removesuffix("_many"), 1)
