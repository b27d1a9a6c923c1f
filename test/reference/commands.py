"""Random walks through the definition and control of SQL commands (rule 29).

These walks have several roles and no workers, so they use a small model of their own. run.sh sets
jobq.max_commands to 0, which keeps every command waiting.
"""

import random
from types import SimpleNamespace

import psycopg2

from model import Refused, refuse_if, require
from server import REFUSALS

WALKS, STEPS = 5, 100
CRON = "0 0 29 2 *"
MEMBERS = {"ann": {"ann", "deputy"}, "bob": {"bob"}, "deputy": {"deputy"}}
SETUP = """CREATE ROLE ann LOGIN; CREATE ROLE bob LOGIN; CREATE ROLE deputy LOGIN IN ROLE ann;
    GRANT USAGE ON SCHEMA jobq TO PUBLIC; GRANT EXECUTE ON FUNCTION jobq.create_queue TO PUBLIC"""
PLAIN = """SELECT jobq.create_queue('plain', max_attempts => 1),
    jobq.grant_queue('plain', 'public', '{enqueue,manage}')"""
CALLS = {
    "schedule_sql": "schedule_sql(%(name)s, '0 0 29 2 *', %(text)s)",
    "schedule": "schedule(%(name)s, '0 0 29 2 *', %(queue)s)",
    "alter_schedule": "alter_schedule(%(name)s, %(cron)s)",
    "unschedule": "unschedule(%(name)s)",
    "run_schedule": "run_schedule(%(name)s)",
    "enqueue_sql": "enqueue_sql(%(text)s, after => %(after)s::bigint[])",
    "enqueue": "enqueue(%(queue)s)",
    "dequeue": "dequeue(%(queue)s)",
    "rename_queue": "rename_queue(%(queue)s, 'renamed')",
    "alter_queue": "alter_queue(%(queue)s, max_attempts => %(attempts)s)",
    "grant_queue": "grant_queue(%(queue)s, %(grantee)s, %(privileges)s)",
    "cancel": "cancel(%(job)s)",
}
QUEUES = "SELECT queue, owner::text, max_attempts FROM jobq.queues"
SCHEDULES = "SELECT name, queue, command, cron FROM jobq.schedules"
JOBS = """SELECT job_id, j.queue, j.state, command FROM jobq.jobs j
    LEFT JOIN jobq.commands USING (job_id) WHERE j.state IN ('ready', 'pending')"""


class Commands:
    def __init__(self):
        self.queues, self.schedules, self.jobs = {}, {}, {}
        self.add_queue("plain", "postgres").managers.update(MEMBERS)

    def add_queue(self, name, owner):
        members = MEMBERS.get(owner, set())
        queue = SimpleNamespace(owner=owner, members=members, managers=set(members), attempts=1)
        return self.queues.setdefault(name, queue)

    def add_job(self, c, queue, text=None, after=(), schedule=None):
        self.jobs[c.result] = SimpleNamespace(queue=queue, text=text, after=after, of=schedule)

    def cancel_job(self, job_id):
        """after_dead defaults to "cancel", which applies once no dependency is open (rule 18)."""
        del self.jobs[job_id]
        for i, job in list(self.jobs.items()):  # dependents come after their dependencies
            if job.after and not self.jobs.keys() & job.after:
                del self.jobs[i]

    def apply(self, function, c):
        """Applies a call, or raises Refused. c holds its role, arguments and result."""
        queue, own = self.queues[c.queue], f"sql.{c.name}"
        target = self.schedules.get(c.name, (None,))[0]
        manages_schedule = target and c.role in self.queues[target].managers
        if function == "schedule_sql":
            refuse_if(target == "plain" or target and self.queues[own].owner != c.role)
            if own in self.queues and self.queues[own].owner != c.role:
                del self.queues[own]  # it was unscheduled, and only its role can revive it
            self.add_queue(own, c.role)
            self.schedules[c.name] = own, c.text, CRON
        elif function == "schedule":
            refuse_if(target == own or c.queue != "plain")
            self.queues.pop(own, None)
            self.schedules[c.name] = "plain", None, CRON
        elif function == "alter_schedule":
            refuse_if(not manages_schedule)
            self.schedules[c.name] = *self.schedules[c.name][:2], c.cron
        elif function == "unschedule":
            refuse_if(not manages_schedule)
            if self.schedules.pop(c.name)[0] == own:
                self.jobs = {i: job for i, job in self.jobs.items() if job.queue != own}
        elif function == "run_schedule":
            refuse_if(not manages_schedule)
            refuse_if(target == own and any(job.of == own for job in self.jobs.values()))
            self.add_job(c, target, schedule=target)
        elif function == "enqueue_sql":
            self.add_queue(f"sql@{c.role}", c.role)
            self.add_job(c, f"sql@{c.role}", c.text, c.after or ())
        elif function == "enqueue":
            refuse_if("@" in c.queue or c.queue != "plain" and c.role not in queue.members)
            refuse_if(c.queue not in ("plain", *(q for q, *_ in self.schedules.values())))
            self.add_job(c, c.queue)
        elif function == "alter_queue":
            refuse_if(c.role not in queue.managers)
            queue.attempts = c.attempts
        elif function == "grant_queue":
            refuse_if(c.role not in queue.members)
            if "manage" in c.privileges:
                queue.managers.update(MEMBERS[c.grantee])
        elif function == "cancel":
            job = self.jobs[c.job]
            refuse_if(c.role not in self.queues[job.queue].managers)
            self.cancel_job(c.job)
        else:
            refuse_if(function in ("dequeue", "rename_queue"))

    def draw(self, rng):
        role = rng.choice(list(MEMBERS))
        own = [i for i, job in self.jobs.items() if job.queue == f"sql@{role}"]
        return SimpleNamespace(
            role=role,
            name=rng.choice("xy"),
            queue=rng.choice(list(self.queues)),
            cron=f"0 {rng.randrange(2)} 29 2 *",
            text=f"SELECT {rng.randrange(3)}",
            after=rng.sample(own, min(len(own), rng.randrange(3))) or None,
            job=rng.choice(list(self.jobs) or [None]),
            attempts=rng.randint(1, 3),
            grantee=rng.choice(list(MEMBERS)),
            privileges=rng.choice(("{enqueue,consume}", "{enqueue,consume,manage}")),
            result=None,
        )

    def compare(self, server):
        for query, expected in {
            QUEUES: {(name, q.owner, q.attempts) for name, q in self.queues.items()},
            SCHEDULES: {(name, *schedule) for name, schedule in self.schedules.items()},
            JOBS: {
                (i, job.queue, "pending" if job.after else "ready", job.text)
                for i, job in self.jobs.items()
            },
        }.items():
            found = set(server.session.query(query))
            require(found == expected, 29, f"found {found - expected}, not {expected - found}")


def step(server, model, rng):
    function, c = rng.choice(list(CALLS)), model.draw(rng)
    if function == "cancel" and not c.job:
        return
    call = server.session.cursor.mogrify(CALLS[function], vars(c)).decode()
    server.run(f"SET SESSION AUTHORIZATION {c.role}")
    try:
        rows = server.run(f"SELECT jobq.{call}")
        c.result = rows and rows[0][0]
        accepted = c.result not in (False, "not_found")  # for what the role cannot see
    except psycopg2.Error as error:
        require(error.pgcode in (*REFUSALS, "42501", "42809"), 29, str(error))
        accepted = False
    finally:
        server.session.execute("RESET SESSION AUTHORIZATION")
    try:
        model.apply(function, c)
        require(accepted, 29, f"{function} was refused")
    except Refused:
        require(not accepted, 29, f"{function} was accepted")
    server.eventually(lambda: model.compare(server))


def run_walks(server, seed):
    """Raises AssertionError if the server and the model disagree. Call this only once."""
    rng = random.Random(seed)
    server.reset()
    server.run(SETUP)
    for _ in range(WALKS):
        del server.script[1:]
        server.run(PLAIN)
        model = Commands()
        for _ in range(STEPS):
            step(server, model, rng)
        server.session.execute("SELECT jobq.drop_queue(queue, true) FROM jobq.queues")
