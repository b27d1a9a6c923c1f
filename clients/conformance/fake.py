#!/usr/bin/python3
"""An adapter with a small worker of its own, for `run.py --self-test`.

Without a fault, all scenarios pass with it. JOBQ_FAULT names one thing that it then does wrong, and
the scenarios that have this word in a `wrong` line have to notice that. It is no example of a good
worker: it is written to be short.
"""

import contextlib
import contextvars
import fnmatch
import http.server
import json
import math
import os
import select
import signal
import sys
import threading
import time

import psycopg2
import psycopg2.extensions

URL, NAME, FAULT = os.environ["JOBQ_URL"], os.environ["JOBQ_WORKER"], os.environ.get("JOBQ_FAULT")
DEADLINE = 5  # seconds that the server may take for an answer
SIGNALS = signal.SIGTERM, signal.SIGINT
CLAIM = """SELECT (j ->> 0)::bigint, (j ->> 1)::bigint, j ->> 2, j -> 3, j -> 4, j ->> 9, j -> 11,
    j ->> 8, j -> 5, (j ->> 6)::float8 / 1000, (j ->> 7)::float8 / 1000,
    (c::jsonb ->> 0)::float8 / 1000
    FROM jobq._dequeue_any(%s, %s, NULL, %s, %s, max_each => %s, group_batch => %s, groups => %s,
        max_bytes => NULL, group_batch_each => NULL) c, jsonb_array_elements(c::jsonb - 0) j"""
output = threading.Lock()
urls = [URL]
mark = contextvars.ContextVar("mark", default=None)


def say(**message):
    with output:
        print(json.dumps(message), flush=True)


def leave():
    say(event="exit")
    os._exit(0)


def wait_for_answer(connection):
    end = time.monotonic() + DEADLINE
    while (state := connection.poll()) != psycopg2.extensions.POLL_OK:
        files = [connection.fileno()], []
        if state == psycopg2.extensions.POLL_WRITE:
            files = files[::-1]
        if not any(select.select(*files, [], max(0, end - time.monotonic()))):
            raise psycopg2.OperationalError("the server does not answer")


psycopg2.extensions.set_wait_callback(wait_for_answer)


def connect(autocommit=True):
    connection = psycopg2.connect(urls.pop(0) if len(urls) > 1 and FAULT != "one-url" else urls[0])
    connection.autocommit = autocommit
    return connection


class Line:
    """A connection that is made again when it is lost. Calls wait for each other."""

    def __init__(self):
        self.connection, self.lock, self.problem = None, threading.Lock(), None

    def ask(self, statement, *values):
        """While a job is locked, the other threads get their turns."""
        limit = "" if FAULT == "waits-for-locks" else "SET LOCAL lock_timeout = 50; "
        while True:
            try:
                return self.insist(limit + statement, values)
            except psycopg2.errors.LockNotAvailable:
                time.sleep(0.1)

    def insist(self, statement, values):
        with self.lock:
            while True:
                try:
                    self.connection = self.connection or connect()
                    cursor = self.connection.cursor()
                    cursor.execute(statement, values)
                    self.problem = None
                    return cursor.fetchall() if cursor.description else []
                except psycopg2.errors.LockNotAvailable:
                    raise
                except (
                    psycopg2.OperationalError,
                    psycopg2.InterfaceError,
                    psycopg2.NotSupportedError,
                    psycopg2.InternalError,
                ) as error:  # The last one is a router's.
                    if self.connection and (FAULT != "keeps-session" or self.connection.closed):
                        self.connection.close()
                        self.connection = None
                    self.problem = str(error).partition("HINT" if FAULT == "no-hint" else "\0")[0]
                    print(self.problem, file=sys.stderr)
                    if FAULT == "no-reconnect":
                        os._exit(3)
                    time.sleep(0.1)


class Ends(Exception):
    """Ends the attempt with this call of the server, or with none."""

    def __init__(self, statement=None, *values):
        super().__init__(statement)
        self.statement, self.values = statement, values


def fails(error=None, retry_in=None, retry=True):
    return Ends("SELECT jobq.fail_many(%s, %s, %s, %s, retries => %s)", error, retry_in, [retry])


def released(delay="0", reason=None, no_handler=False):
    return Ends("SELECT jobq.release_many(%s, %s, %s, %s, %s)", delay, reason, no_handler)


class Job:
    def __init__(self, row, sent):
        (
            self.id,
            self.token,
            self.name,
            self.payload,
            self.attempt,
            self.group,
            self.steps,
            self.queue,
            self.max_attempts,
            self.lease,
            self.limit,
            elapsed,
        ) = row
        wrong = {"counts-from-answer": time.monotonic(), "counts-from-claim": sent}
        self.taken = wrong.get(FAULT, sent + elapsed)
        self.until = self.taken + self.lease
        self.stop = threading.Event()
        self.reason = self.aborted = None
        self.seq = 0

    def abort(self, reason):
        if self.reason is None:
            self.aborted, self.reason = time.monotonic(), reason
            say(event="aborted", job=str(self.id), reason=reason)
            self.stop.set()


class Worker:
    def __init__(self, queues, options):
        self.queues, self.options = queues, options
        if FAULT == "first-queues-only":
            self.queues = dict(list(queues.items())[:64])
        if FAULT == "no-patterns":
            self.queues = {name.rstrip("*"): slots for name, slots in queues.items()}
        self.claims, self.results = Line(), Line()
        self.jobs, self.unknown = {}, set()
        self.chunk_size, self.chunk_wait = options.get("chunk", (1, 0))
        self.gathered, self.gathered_at = [], 0
        self.taken = self.due = 0
        self.stopping = threading.Lock()  # the first stop takes it
        self.default_end = self.given_end = math.inf  # of the grace time
        self.context = contextvars.copy_context()
        self.stale = False  # a job has cooled its queue down since the last claim was sent
        self.only_slot = threading.Lock() if FAULT == "hoards" else contextlib.nullcontext()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self):
        if FAULT == "prefetches":
            self.claims.ask("SELECT jobq.release(job_id, token) FROM jobq.dequeue('q', 10000)")
        if self.options.get("session_liveness"):
            self.tie_groups_to_session()
        self.report(False)
        while not self.stopping.locked():
            idle, before = not self.jobs, self.taken
            self.claim()
            self.renew()
            self.watch()
            self.run_chunk()
            if idle and self.taken == before and self.is_done():
                leave()

    def tie_groups_to_session(self):
        ((pid,),) = self.claims.ask("SELECT pg_backend_pid()")
        if pid != self.claims.connection.get_backend_pid() and FAULT != "ignores-pooler":
            print("session liveness does not work behind a pooler", file=sys.stderr)
            os._exit(1)
        if FAULT not in ("no-liveness", "ignores-pooler"):
            self.claims.ask("SET jobq.session_liveness = on")

    def report(self, stopped):
        if FAULT == ("no-last-report" if stopped else "no-report") or "version" not in self.options:
            return
        sql = "SELECT jobq.report_worker(%s, %s, %s, 'fake 1.0.0', %s, '0', %s)"
        slots = list(self.queues.values())
        self.results.ask(sql, NAME, list(self.queues), slots, self.options["version"], stopped)

    def gather(self, job):
        if not self.gathered:
            self.gathered_at = time.monotonic()
        self.gathered.append(job)
        alone = 1 < job.attempt in (3, job.max_attempts) and FAULT != "never-alone"
        self.run_chunk(alone or FAULT == "no-chunks")

    def run_chunk(self, now=False):
        waited = time.monotonic() > self.gathered_at + self.chunk_wait / 1000
        if not self.gathered or not (now or waited or len(self.gathered) == self.chunk_size):
            return
        gathered, self.gathered = self.gathered, []
        threading.Thread(target=self.work_on_chunk, args=(gathered,), daemon=True).start()

    def work_on_chunk(self, gathered):
        jobs = [job for job in gathered if job.reason is None and time.monotonic() < job.until]
        if FAULT == "starts-expired":
            jobs = gathered
        say(event="chunk", size=len(jobs))
        for job in jobs:
            poisoned = any(other.payload == [{"poison": True}] for other in jobs)
            end = fails("poison") if poisoned else self.handle(job)
            self.results.ask(end.statement, [job.id], [job.token], *end.values)
        for job in gathered:
            del self.jobs[job.id, job.token]

    def jobs_left(self):
        most = 1 if "max_memory" in self.options else self.options.get("max_jobs", sys.maxsize)
        return most - self.taken + (FAULT == "no-max-jobs")

    def is_done(self):
        if not self.options.get("until_empty"):
            return self.jobs_left() <= 0
        return FAULT == "ends-early" or not self.claims.ask(
            "SELECT 1 FROM jobq.queues WHERE ready > 0"
        )

    def watch(self):
        before = time.monotonic() - self.options.get("stuck_after", 10000) / 1000
        stuck = [job for job in list(self.jobs.values()) if job.reason and job.aborted < before]
        for job in stuck if FAULT != "hides-stuck" else ():
            print("job %d is stuck" % job.id, file=sys.stderr)
            if len(stuck) >= self.queues[job.queue] and FAULT != "stays-stuck":
                os._exit(1)

    def stop(self, grace=None):
        now = time.monotonic()
        if grace is not None and FAULT != "no-grace":
            earlier = math.inf if FAULT == "last-grace" else self.given_end
            self.given_end = min(earlier, now + grace / 1000)
        if self.stopping.acquire(blocking=False):
            self.default_end = now + self.options.get("stop_after", 25000) / 1000
            threading.Thread(target=self.finish).start()
        elif FAULT == "counts-stops":
            self.given_end = now
        self.abort_if_late()

    def abort_if_late(self):
        """Aborts the jobs if the grace time is over, and returns whether it is."""
        end = self.default_end if self.given_end == math.inf else self.given_end
        if late := time.monotonic() >= end:
            for job in list(self.jobs.values()):
                job.abort("stop")
        return late

    def finish(self):
        """Ends the process when all jobs have ended, or have been given up."""
        if FAULT == "cancels":
            connect().cancel()
        self.thread.join(None if FAULT == "awaits-claim" else 2)
        self.report(True)
        for job in self.gathered:
            self.results.ask(released().statement, [job.id], [job.token], *released().values)
            del self.jobs[job.id, job.token]
        give_up = math.inf
        while self.jobs and FAULT != "hard-stop" and (now := time.monotonic()) < give_up:
            if self.abort_if_late():
                give_up = min(give_up, now + 2 + len(self.jobs) / 20)
            self.renew()
            time.sleep(0.02)
        for job in list(self.jobs.values()) if FAULT not in ("hard-stop", "leaves-running") else ():
            end = released("0" if FAULT == "releases-running" else "%f s" % job.lease)
            with contextlib.suppress(psycopg2.Error), connect(autocommit=False) as connection:
                connection.cursor().execute("SET LOCAL lock_timeout = '1s'")
                connection.cursor().execute(end.statement, ([job.id], [job.token], *end.values))
        leave()

    def free(self, queue):
        slots = self.queues[queue] * self.chunk_size + {"one-more": 1, "hoards": 50}.get(FAULT, 0)
        busy = sum(fnmatch.fnmatchcase(job.queue, queue) for job in list(self.jobs.values()))
        return min(slots - busy, self.jobs_left())

    def claim(self):
        free = {queue: count for queue in self.queues if (count := self.free(queue)) > 0}
        if FAULT == "first-queue-first":
            free = dict(list(free.items())[:1]) if next(iter(self.queues)) in free else {}
        if not free:
            time.sleep(0.02)
            return
        queues = list(free)
        for start in range(0, len(queues), 64):
            some = queues[start : start + 64]
            try:
                self.take(some, [free[queue] for queue in some])
            except psycopg2.Error as error:
                if FAULT == "gives-up":
                    raise
                print(error, file=sys.stderr)
                for queue in some:
                    try:
                        self.take([queue], [free[queue]])
                    except psycopg2.Error:
                        pass  # It may come back.

    def take(self, queues, free):
        batch = min(64, self.chunk_size)
        if FAULT == "long-wait" and self.taken > 0 and not self.jobs:
            time.sleep(600)
        if FAULT == "no-jobs-after-first" and self.taken > 0:
            self.claims.ask("SELECT pg_sleep(0.1)")
            return
        self.stale = False
        polls = self.options.get("poll") and FAULT != "no-poll"
        wait = "0" if polls else "100 ms"
        groups = None if FAULT == "all-groups" else self.options.get("groups")
        sent = time.monotonic()
        rows = self.claims.insist(CLAIM, (queues, sum(free), NAME, wait, free, batch, groups))
        if polls and not rows:
            time.sleep(1)
        if FAULT == "forgets-queue" and all(Job(row, sent).queue != "q" for row in rows):
            self.queues.pop("q", None)
        for row in rows:
            job = Job(row, sent)
            if self.stale and FAULT != "starts-stale":
                self.results.ask("SELECT jobq.release(%s, %s)", job.id, job.token)
                continue
            if time.monotonic() > (sent + 1 if FAULT == "distrusts-claims" else job.until):
                continue
            self.taken += 1
            self.jobs[job.id, job.token] = job
            if job.name == "many":
                self.gather(job)
            else:
                threading.Thread(target=self.work, args=(job,), daemon=True).start()

    def renew(self):
        now = time.monotonic()
        due = [job for job in list(self.jobs.values()) if now > job.until - job.lease * 2 / 3]
        if not due or FAULT == "no-heartbeat":
            return
        answers = self.claims.ask(
            "SELECT status FROM jobq.extend_many(%s, %s)",
            [job.id for job in due],
            [job.token for job in due],
        )
        for job, (status,) in zip(due, answers):
            job.until = time.monotonic() + job.lease
            if status == "lost" and FAULT != "ignores-lost":
                print("job %d has lost its lease" % job.id, file=sys.stderr)
                job.abort("lost")
            elif status == "cancel" and FAULT != "ignores-cancel":
                job.abort("cancelled")

    def work(self, job):
        if job.limit is not None and FAULT != "no-timeout":
            left = job.taken + job.limit - time.monotonic()
            timer = threading.Timer(left, job.abort, ("timeout",))
            timer.daemon = True
            timer.start()
        if FAULT == "start-context":
            mark.set(self.context[mark])
        refused = False
        try:
            with self.only_slot:
                end = self.outcome(job)
            if end.statement and job.reason != "lost":
                answer = self.results.ask(end.statement, [job.id], [job.token], *end.values)
                refused = "too_large" in str(answer)
                if ("dead" in str(answer) or "blocked" in str(answer)) and FAULT != "hides-deaths":
                    print("job %d has become a dead letter" % job.id, file=sys.stderr)
                    if "blocked" in str(answer) and FAULT != "hides-blocks":
                        print("and group %s waits" % job.group, file=sys.stderr)
        except psycopg2.DataError:
            refused = True
        if refused:
            statement = "fail_many" if FAULT == "bad-result-fails" else "complete_many"
            self.results.ask("SELECT jobq.%s(%%s, %%s)" % statement, [job.id], [job.token])
        self.jobs.pop((job.id, job.token), None)

    def outcome(self, job):
        """Runs the handler, and returns how the attempt ends."""
        also = self.options.get("also")
        if self.is_held_back(job) and FAULT != "starts-beside":
            return released("1 s")
        if queue := self.declared_for(job):
            if commands.seals:
                say(event="entered", job=str(job.id), tenant="shop")
                if FAULT == "unseals-all":
                    return fails("the payload is not sealed")
            return Ends("SELECT jobq.complete_many(%s, %s, %s)", json.dumps([queue]))
        if job.name not in ("do", "tx", "strict", also) and also != "*":
            self.unknown.add(job.name)
            if FAULT == "unknown-fails":
                return fails("unknown")
            return self.release_unknown(job)
        if job.name == "strict" and not isinstance(job.payload, list):
            if FAULT == "poison":
                os._exit(4)
            return fails("the payload is not an array")
        number = job.id if FAULT == "ids-as-numbers" else str(job.id)
        if commands.seals:
            say(event="entered", job=number, tenant="shop")
            job.payload = job.payload["sealed"]
        for _ in range(2 if FAULT == "twice" else 1):
            say(event="started", job=number, attempt=job.attempt, name=job.name, group=job.group)
            end = self.handle(job)
        if commands.seals:
            failed = "fail" in end.statement
            say(event="left", job=number, error=end.values[0].split("\n")[0] if failed else None)
        completes = end.statement and "complete" in end.statement
        say(event="ended", job=number, how="returned" if completes else "raised")
        return end

    def is_held_back(self, job):
        """Whether an earlier handler of this job or its group has a timeout, and is not stuck."""
        before = time.monotonic() - self.options.get("stuck_after", 10000) / 1000
        return any(
            old.id == job.id or (job.group and old.group == job.group)
            for old in list(self.jobs.values())
            if old.token < job.token and old.limit and (not old.reason or old.aborted > before)
        )

    def declared_for(self, job):
        """The queue of the handler of the option `declare` that gets this job, or None."""
        declared = self.options.get("declare", [])
        if declared and FAULT != "by-name-alone":
            origin = "SELECT (headers #>> '{jobq_origin,job_id}')::bigint FROM jobq.job(%s)"
            if commands.ask(origin, [job.id])[0][0] not in (None, job.id):
                return next((queue for _, queue in declared if queue == job.queue), None)
        return next((queue for name, queue in declared if name == job.name), None)

    def release_unknown(self, job):
        if FAULT == "unknown-circles":
            return released("0.25 s")
        # This worker is so slow that it needs a wider gap than a library.
        self.due = min(max(self.due, time.monotonic()) + 0.02, time.monotonic() + 1)
        delay = 300 if FAULT == "unknown-waits" else max(self.due - time.monotonic(), 0)
        return released("%f s" % delay, no_handler=True)

    def handle(self, job):
        try:
            if job.name == "tx":
                return in_transaction(self, job)
            result = Handler(self, job).run()
            results = [None if FAULT == "no-result" else result]
            return Ends("SELECT jobq.complete_many(%s, %s, %s)", json.dumps(results))
        except Ends as end:
            return end
        except Exception as error:
            if FAULT != "no-fields":
                fields = job.id, job.name, job.queue, job.attempt
                print("job_id=%d job_name=%s queue=%s attempt=%d" % fields, file=sys.stderr)
            cause = None if FAULT == "no-cause" else error.__cause__
            text = "%s\n%s" % (str(error)[:1000], cause)
            return fails(None if FAULT == "no-error" else text)


def in_transaction(worker, job):
    """A tx handler. What it writes commits together with the completion."""
    while True:
        connection = connect(autocommit=FAULT == "own-transaction")
        try:
            cursor = connection.cursor()
            result = json.dumps(Handler(worker, job, cursor).run_in_transaction())
            if FAULT == "completes-apart":
                connection.rollback()
            # This fails through a router, and for a job that is completed already.
            if FAULT not in ("ignores-router", "repeats-commit"):
                cursor.execute("SELECT jobq.assert_lease(%s, %s)", (job.id, job.token))
            cursor.execute("SELECT jobq.complete(%s, %s, %s)", (job.id, job.token, result))
            connection.commit()
            return Ends("")
        except psycopg2.extensions.TransactionRollbackError:
            if FAULT == "no-repeat":
                raise
        except psycopg2.OperationalError:
            if FAULT != "repeats-commit":
                raise
        finally:
            connection.close()


class Handler:
    """The actions of a payload. Each has a method of its name."""

    def __init__(self, worker, job, cursor=None):
        self.worker, self.job, self.cursor, self.result = worker, job, cursor, None
        # A transaction that replaces its own key locks the job, so the calls wait for its end.
        self.unsent = [] if cursor and "'replace'" in json.dumps(job.payload) else None

    def run_in_transaction(self):
        try:
            return self.run()
        except Exception:
            if self.unsent:
                self.cursor.connection.rollback()
                self.cursor.connection.autocommit = True
            raise
        finally:
            for call in self.unsent or ():
                self.cursor.execute(*call)

    def run(self):
        for action in self.job.payload:
            self.do(action)
        return self.result

    def do(self, action):
        ((name, value),) = action.items()
        getattr(self, "do_" + name)(value)

    def ask(self, statement, *values):
        if self.unsent is not None:
            return self.unsent.append((statement, (self.job.id, self.job.token, *values)))
        return self.worker.results.ask(statement, self.job.id, self.job.token, *values)

    def do_first(self, action):
        if self.job.attempt == 1:
            self.do(action)

    def do_sleep(self, ms):
        end = time.monotonic() + ms / 1000
        watches_lease = FAULT not in ("ignores-lost", "no-heartbeat")
        # It does not poll, because hundreds of threads that do would delay the heartbeats.
        while not self.job.reason and (now := time.monotonic()) < end:
            if watches_lease and now > self.job.until:
                self.job.abort("lost")
            self.job.stop.wait((min(end, self.job.until) if watches_lease else end) - now)
        if self.job.reason:
            stopped = self.job.reason == "stop" and FAULT != "stop-fails"
            raise released() if stopped else fails(self.job.reason)

    def do_deaf(self, ms):
        time.sleep(ms / 1000)

    do_block = do_deaf

    def do_return(self, value):
        self.result = json.loads(json.dumps(value).replace("{worker}", NAME))

    def do_bad_result(self, _):
        self.result = "a\0b"

    def do_fail(self, text):
        raise RuntimeError(text)

    def do_cause(self, text):
        raise RuntimeError("no invoice") from ValueError(text)

    def do_fail_until(self, attempt):
        if self.job.attempt < attempt:
            raise RuntimeError("too early")

    def do_retry_in(self, interval):
        if interval.startswith("-") and FAULT != "bad-delay":
            raise fails("retry_in is out of range")
        raise fails("later", None if FAULT == "no-delay" else interval)

    def do_discard(self, text):
        raise fails(text, retry=FAULT == "retries-all")

    def do_snooze(self, interval):
        if interval.startswith("-"):
            raise fails("delay is out of range")
        raise fails("snoozed") if FAULT == "snooze-fails" else released(interval)

    def do_progress(self, value):
        if FAULT != "no-progress":
            self.ask("SELECT jobq.progress(%s, %s, %s)", json.dumps(value))

    def write_lines(self, lines):
        self.job.seq += 1
        seq = None if FAULT == "no-seq" else self.job.seq
        if FAULT != "no-log":
            self.ask("SELECT jobq.log(%s, %s, %s, %s)", json.dumps(lines), seq)

    def do_log(self, line):
        if line == "{long}":
            print("could not store a part of its log", file=sys.stderr)
        else:
            self.write_lines([line])

    def do_logs(self, count):
        for first in range(1, count + 1, 50):
            self.write_lines(list(range(first, min(first + 50, count + 1))))

    def do_set_cost(self, cost):
        if FAULT != "no-cost":
            self.ask("SELECT jobq.set_cost(%s, %s, %s)", cost)

    def do_cool_down(self, wish):
        delay, scope = wish
        group = self.job.group if scope == "group" else ""
        if FAULT != "no-cool-down":
            self.worker.stale |= scope == "queue"
            self.worker.results.ask(
                "SELECT jobq.cool_down(%s, %s, %s)", self.job.queue, delay, group
            )
        raise released(delay)

    prefix = ""  # of the names inside of a step

    def do_step(self, step):
        given, value = step
        name = self.prefix + given
        finished = vars(self).setdefault("finished", set())
        if name in finished and FAULT != "no-steps":
            raise RuntimeError("the step is used twice")
        finished.add(name)
        if FAULT == "no-steps" or name not in (self.job.steps or {}):
            say(event="step", job=str(self.job.id), name=given)
            try:
                self.ask("SELECT jobq.step(%s, %s, %s, %s)", name, json.dumps(value))
            except psycopg2.Error as error:
                if not (error.pgcode or "").startswith(("22", "54", "JQ003", "JQ004")):
                    raise
                text = f'step "{name}" ran, but its result cannot be stored'
                raise fails(text, retry=FAULT == "retries-all") from error
        else:
            value = self.job.steps[name]
        say(event="stepped", job=str(self.job.id), name=given, value=value)

    def do_bad_step(self, name):
        self.do_step([name, "a\0b"])

    def do_catch(self, action):
        try:
            getattr(self, "do_" + action[0])(action[1])
        except Ends:
            if FAULT != "forgets-step-error":
                raise

    def do_in_step(self, step):
        name, action, value = step
        if name not in (self.job.steps or {}):
            self.prefix = "" if FAULT == "flat-names" else name + "/"
            getattr(self, "do_" + action)(value)
            self.prefix = ""
            self.ask("SELECT jobq.step(%s, %s, %s)", name)

    def next_signal(self, name, any_of, timeout):
        waits = vars(self).setdefault("waits", [])
        waits.append(name := self.prefix + name)
        name += "" if FAULT == "same-wait" else f"#{waits.count(name)}"
        sql = "SELECT * FROM jobq.suspend(%s, %s, %s, any_of => %s, timeout => %s)"
        ((status, first),) = self.ask(sql, name, any_of, timeout)
        if status in ("suspended", "cancelled"):
            raise Ends()
        return first

    def do_suspend(self, wait):
        first = self.next_signal(wait[0], wait[:1], wait[1])
        payload = "?" if FAULT == "no-signal" else first and first["payload"]
        say(event="signal", job=str(self.job.id), name=wait[0], payload=payload)

    def do_any_of(self, wait):
        first = self.next_signal(*wait)
        first = None if FAULT == "no-signal" else first
        say(event="signal", job=str(self.job.id), **(first or {"name": None, "payload": None}))

    def children(self, step, queue, payloads, options):
        if commands.seals:
            payloads = [{"sealed": payload} for payload in payloads]
            options = {"headers": {"tenant": "shop"}}
        jobs = [{"queue": queue, "name": "do", "payload": p, **options} for p in payloads]
        ((ids,),) = self.ask("SELECT jobq.spawn(%s, %s, %s, %s)", step, json.dumps(jobs))
        ends = self.ask("SELECT * FROM jobq.await(%s, %s, %s::bigint[])", ids)
        for status, job, state, _, error in ends:
            if status != "ended":
                raise Ends()
            if state != "completed" and FAULT != "ignores-children":
                raise RuntimeError(f"child {job} (do) is {state}: {error}")
        return [None if FAULT == "ignores-children" else end[3] for end in ends]

    def do_run_many(self, call):
        say(event="stepped", job=str(self.job.id), name=call[0], value=self.children(*call))

    def do_run(self, call):
        (value,) = self.children(call[0], call[1], [call[2]], call[3])
        say(event="stepped", job=str(self.job.id), name=call[0], value=value)

    def do_sql(self, text):
        text = text.replace("{worker}", NAME)
        if self.cursor:
            self.cursor.execute(text)
        else:
            connect().cursor().execute(text)

    def do_swallow(self, text):
        try:
            self.do_sql(text)
        except psycopg2.Error:
            pass

    def do_mark(self, text):
        say(event="marked", job=str(self.job.id), found=mark.get())
        mark.set(text)
        if FAULT == "shared-context":
            globals()["mark"] = contextvars.ContextVar("mark", default=text)

    def do_exit(self, status):
        os._exit(status)


class InTest:
    """Takes the place of the worker in the transaction of a test."""

    def __init__(self, cursor):
        self.cursor, self.results = cursor, self

    def ask(self, statement, *values):
        self.cursor.execute(statement, values)
        return self.cursor.fetchall() if self.cursor.description else []

    def run(self, job):
        self.ask("SAVEPOINT job")
        try:
            if commands.seals:
                if FAULT == "sealed-in-tests":
                    raise RuntimeError("the payload is sealed")
                job.payload = job.payload["sealed"]
            Handler(self, job, self.cursor).run()
            self.ask("SELECT jobq.complete(%s, %s)", job.id, job.token)
        except Ends:
            pass  # It is suspended.
        except (RuntimeError, psycopg2.Error):
            if job.name == "tx" and FAULT != "no-savepoint":
                self.ask("ROLLBACK TO job")
            self.ask("SELECT jobq.fail(%s, %s)", job.id, job.token)


class Commands:
    worker = None
    seals = False

    def ask(self, statement, values=(), end="commit"):
        connection = connect(autocommit=False)
        try:
            cursor = connection.cursor()
            cursor.execute(statement, values)
            answer = cursor.fetchall()
            if end == "commit" or FAULT == "no-rollback":
                connection.commit()
            return answer
        except psycopg2.Error:
            if FAULT == "hides-errors":
                return [[0]]
            raise
        finally:
            connection.close()

    def enqueue(
        self, queue, payload, name="do", options=(), driver=None, end="commit", call="enqueue"
    ):
        options = {} if FAULT == "no-options" else {**dict(options)}
        if name == "keyed" and FAULT != "no-defaults":
            keys = {"group_key": "g%d" % len(payload), "unique_key": "u%d" % len(payload)}
            options = {"priority": 7, "max_attempts": 9, **keys, **options}
        if self.seals:
            payload, options["headers"] = {"sealed": payload}, {"tenant": "shop"}
        if "headers" in options:
            options["headers"] = json.dumps(options["headers"])
        named = "".join(", %s => %%s" % option for option in options)
        ((job,),) = self.ask(
            self.create(queue) + "SELECT jobq." + call + "(%s, %s, name => %s" + named + ")",
            (queue, json.dumps(payload), name, *options.values()),
            end,
        )
        return job if FAULT == "ids-as-numbers" else str(job)

    def create(self, queue):
        """The statement that creates the queue, if it is missing and the role may."""
        missing = (
            FAULT != "no-create" and self.ask("SELECT jobq._can_create_queue(%s)", [queue])[0][0]
        )
        return "SELECT jobq.create_queue('%s'); " % queue if missing else ""

    def middleware(self):
        self.seals = FAULT != "no-middleware"

    def sealed(self, payload):
        return {"sealed": payload} if self.seals else payload

    def client(self, call, job=None, queue=None, key=None, options=(), timeout=0):
        if call == "count_jobs":
            rows = self.ask("SELECT to_json(q) FROM jobq.queues q WHERE queue = %s", [queue])
            return {} if not rows and FAULT == "counts-nothing" else rows[0][0]
        if call == "retry":
            sql = "SELECT jobq.redrive(queue, ARRAY[job_id]) = 1 FROM jobq.job(%s)"
            return self.ask(sql, [job])[0][0]
        if call not in ("get_job", "wait_job"):
            named = "".join(", %s => '%s'" % option for option in dict(options).items())
            given = ", ".join("'%s'" % value for value in (job, queue, key) if value)
            ((value,),) = self.ask("SELECT jobq.%s(%s%s)" % (call, given, named))
            return str(value) if call == "find_job" else value
        end = time.monotonic() + timeout / 1000
        while rows := self.ask("SELECT to_json(j) FROM jobq.job(%s) j", [job]):
            info = {**rows[0][0], "id": job, "ended": rows[0][0]["finished_at"] is not None}
            if info["ended"] or call == "get_job" or FAULT == "no-wait":
                return info
            if time.monotonic() > end:
                raise TimeoutError
            time.sleep(0.02)

    def run_all(self, queue, jobs, ahead):
        with contextlib.closing(connect(autocommit=False)) as connection:
            test, ids = InTest(connection.cursor()), []
            for one in jobs:
                named = "".join(", %s => '%s'" % option for option in one["options"].items())
                sql = "SELECT jobq.enqueue(%s, %s, %s" + named + ")"
                ids += test.ask(sql, queue, json.dumps(self.sealed(one["payload"])), one["name"])[0]
            test.ask("SELECT jobq.test_settle()")
            for part in (0, 0.25, 0.75, 1):
                test.ask("SELECT jobq.test_clock(%s * %s::interval, local => true)", part, ahead)
                while rows := test.ask(CLAIM, [queue], 1, NAME, "0", None, 1, None):
                    test.run(Job(rows[0], time.monotonic()))
            return [test.ask("SELECT state FROM jobq.job(%s)", job)[0][0] for job in ids]

    def enqueue_many(self, queue, payloads, name="do", options=()):
        options = dict(options)
        costs = options.pop("costs", [None] * len(payloads))
        return [
            self.enqueue(queue, payload, name, {**options, "cost": cost})
            for payload, cost in zip(payloads, costs)
        ]

    def follow(self, job, after):
        def read():
            lines, ended = [], False
            while not ended:
                info = self.client("get_job", job)
                ended = info["ended"]
                sql = "SELECT line_no, attempt, line FROM jobq.job_log(%s, %s, 100000)"
                for number, attempt, line in self.ask(sql, (job, after + len(lines))):
                    lines.append(line)
                    if number <= 10:
                        say(event="line", line_no=number, attempt=attempt, line=line)
                time.sleep(0.1)
            say(event="followed", lines=len(lines), last=lines[-1])

        threading.Thread(target=read, daemon=True).start()

    def subscribe(self, queue, events=None):
        sql = "SELECT coalesce(events, '{}') FROM jobq.queues WHERE queue = %s"
        ((reported,),) = self.ask(sql, [queue])
        if not (reported and set(events or ()) <= set(reported)) and FAULT != "waits-in-vain":
            raise ValueError("the queue does not report this")
        ((start,),) = self.ask("SELECT max(position) FROM jobq.events()")

        def read(seen):
            sql = "SELECT position, event, job_id FROM jobq.events(%s, %s)"
            while True:
                for position, kind, job in self.ask(sql, (seen, queue)):
                    seen = position
                    if kind in (events or reported) or FAULT == "all-events":
                        say(event="reported", kind=kind, job=str(job))
                time.sleep(0.1)

        start = None if FAULT == "old-events" else start
        threading.Thread(target=read, args=(start,), daemon=True).start()

    def batch(self, queue, payload, members):
        batch = self.enqueue(queue, payload, call="open_batch")
        for member in members:
            self.enqueue(queue, member, options={} if FAULT == "no-batch" else {"batch": batch})
        self.ask("SELECT jobq.close_batch(%s)", [batch])
        return batch

    def schedule(self, queue, payload, cron, name="do"):
        if name == "keyed":
            raise TypeError("a schedule cannot give keys to its jobs")
        payload = [{"return": "late"}] if FAULT == "no-schedule" else payload
        self.ask(
            self.create(queue) + "SELECT jobq.schedule('do', %s, %s, %s, job_name => 'do')",
            (cron, queue, json.dumps(self.sealed(payload))),
        )

    def signal(self, job, name, payload=None):
        return self.ask("SELECT jobq.signal(%s, %s, %s)", (job, name, json.dumps(payload)))[0][0]

    def enqueued(self, queue, name="do"):
        rows = self.ask(
            """SELECT payload FROM jobq.jobs WHERE queue = %s AND name = %s
			ORDER BY job_id""",
            (queue, name),
        )
        return [] if FAULT == "forgets-payloads" else [payload for (payload,) in rows]

    def start(self, queues, options=()):
        if FAULT == "more-connections":
            self.others = [connect() for _ in range(3)]
        urls[:] = dict(options).get("urls", urls)
        mark.set("start")
        self.worker = Worker(queues, dict(options))
        if "health" in options:
            server = http.server.HTTPServer(("127.0.0.1", options["health"]), Health)
            threading.Thread(target=server.serve_forever, daemon=True).start()

    def health(self):
        return {
            "healthy": self.worker.claims.problem is None or FAULT == "always-healthy",
            "connected": FAULT != "ill",
            "stopping": self.worker.stopping.locked(),
            "unknown": sorted(self.worker.unknown),
        }

    def stop(self, grace=None, wait=True):
        if FAULT != "no-stop":
            self.worker.stop(grace)
        if wait:
            signal.pause()  # The process ends with its worker.


class Health(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200 if commands.health()["healthy"] or self.path == "/live" else 503)
        self.end_headers()


commands = Commands()


def obey(id, cmd, **members):
    try:
        say(id=id, result=getattr(commands, cmd)(**members))
    except psycopg2.Error as error:
        say(id=id, error={"sqlstate": error.pgcode, "message": str(error)})
    except Exception as error:
        say(id=id, error={"message": repr(error)})


def hear_signals():
    interrupts = 0
    while number := signal.sigwait(SIGNALS):
        interrupts += number == signal.SIGINT
        commands.stop(0 if interrupts > 1 and FAULT != "one-signal" else None, wait=False)
        if commands.worker.options.get("embedded"):
            commands.stop(wait=False)


# A signal that reaches another thread would not end the main thread's wait for a line.
signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
threading.Thread(target=hear_signals, daemon=True).start()
say(event="up", drivers=["psycopg2"])
for line in sys.stdin:
    threading.Thread(target=obey, kwargs=json.loads(line), daemon=True).start()
os._exit(0)
