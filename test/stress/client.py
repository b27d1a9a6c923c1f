"""Base class for producers, workers and admins: a connection and journaled jobq calls."""

import contextlib
import json
import os
import random
import socket
import time

import psycopg2
from psycopg2.extensions import TRANSACTION_STATUS_IDLE

from journal import Journal

# Test queues, created by Run.setup() in stress.py.
KEEP, DROP, LIMIT, ROUTE, DLQ, PURGE = "s_keep", "s_drop", "s_limit", "s_route", "s_dlq", "s_purge"
MAIN = (KEEP, KEEP, KEEP, DROP, DROP, LIMIT, ROUTE)  # repeated to weight the random choice

DEQUEUE_COLUMNS = """job_id, token, attempt, max_attempts, priority, name, payload->>'u',
	extract(epoch from lease_expires_at)::float8, extract(epoch from deadline_at)::float8"""


class Refused(Exception):
    """The server returned an error, so the statement had no effect. The connection is still up."""

    def __init__(self, state, message):
        super().__init__("%s: %s" % (state, message))
        self.state = state
        self.cancelled = state == "57014" and "user request" in message  # as opposed to a timeout


class Lost(Exception):
    """The connection was lost, so the last statement may or may not have taken effect."""


class Stop(Exception):
    """Raised by a client that has no more work to do."""


class Client:
    role = "client"

    def __init__(self, directory, index, incarnation, seed, control):
        self.name = "%s%d-%d" % (self.role, index, incarnation)
        self.index = index
        self.rng = random.Random("%s/%s" % (seed, self.name))
        self.control = control
        self.journal = Journal(os.path.join(directory, self.name + ".jsonl"), self.role)
        self.conn = None
        self.xact = None  # number of the open explicit transaction, or None

    # -- connection ------------------------------------------------------

    def address(self):
        """Returns connection parameters that override the PG* environment variables."""
        return {}

    def connect(self):
        deadline = time.monotonic() + 60
        while True:
            try:
                self.conn = psycopg2.connect(
                    application_name=self.name, connect_timeout=10, **self.address()
                )
                self.conn.autocommit = True
                cur = self.conn.cursor()
                cur.execute("SET statement_timeout = 30000")
                self.journal.write("conn")
                return
            except psycopg2.Error as e:
                if time.monotonic() > deadline:
                    self.journal.write("stuck", e="cannot connect for 60 s: %s" % e)
                    raise
                time.sleep(0.05)

    def run(self):
        """Calls step() until stopped, reconnecting or rolling back after errors."""
        self.connect()
        while not self.control.stop:
            try:
                self.step()
            except Lost:
                self.drop_connection()
                self.connect()
            except Refused:
                self.rollback_if_open()
            except Stop:
                break
        self.journal.write("done")

    def drop_connection(self):
        self.xact = None
        try:
            self.conn.close()
        except psycopg2.Error:
            pass

    def cut_connection(self):
        """Simulates a network failure by shutting down the socket without a Terminate message."""
        s = socket.socket(fileno=os.dup(self.conn.fileno()))
        s.shutdown(socket.SHUT_RDWR)
        s.close()
        raise Lost()

    def execute(self, sql, params=()):
        try:
            cur = self.conn.cursor()
            cur.execute(sql, params)
            return cur.fetchall() if cur.description else None
        except psycopg2.Error as e:
            # The pooler reports 08P01 when it loses its server connection.
            if (
                self.conn.closed
                or e.pgcode is None
                or e.pgcode in ("57P01", "57P02", "57P03", "57P05", "08P01")
            ):
                raise Lost() from e
            # A cancel request can arrive just before COMMIT, PREPARE or ROLLBACK takes effect. That
            # aborts the transaction without ending it.
            if self.xact is None and self.conn.info.transaction_status != TRANSACTION_STATUS_IDLE:
                with contextlib.suppress(Refused):
                    self.execute("ROLLBACK")
            raise Refused(e.pgcode, str(e).strip().split("\n")[0]) from e

    # -- transactions ----------------------------------------------------

    def begin(self, marker=True, isolation=None):
        self.journal.xacts += 1
        n = self.journal.xacts
        self.journal.write("begin", x=n, **({"m": 1} if marker else {}))
        try:
            self.execute("BEGIN" + (" ISOLATION LEVEL " + isolation if isolation else ""))
            self.xact = n
            if marker:
                self.execute("INSERT INTO stress.tx VALUES (%s)", ("%s.%d" % (self.name, n),))
        except Lost:
            self.xact = None
            raise

    def commit(self):
        n, self.xact = self.xact, None
        self.journal.write("fin", x=n, how="commit")
        try:
            self.execute("COMMIT")
        except Lost:
            self.journal.write("end", x=n, f="u")
            raise
        except Refused as e:
            self.journal.write("commit_refused", x=n, s=e.state, e=str(e))
            self.journal.write("end", x=n, f="r")
            raise
        self.journal.write("end", x=n, f="c")

    def rollback(self, failed=False):
        n, self.xact = self.xact, None
        self.journal.write("fin", x=n, how="rollback")
        if failed:
            self.journal.write("gone", x=n)
        try:
            self.execute("ROLLBACK")
        except Lost:
            self.journal.write("gone", x=n)
            raise
        except Refused:
            pass  # it was cancelled, and execute() has sent another
        finally:
            self.journal.write("end", x=n, f="r")

    def rollback_if_open(self):
        """Sends ROLLBACK if an error has aborted an explicit transaction."""
        if self.xact is not None:
            try:
                self.rollback(failed=True)
            except Lost:
                self.drop_connection()
                self.connect()

    def prepare(self):
        """Prepares the transaction and returns its GID. If the caller doesn't commit or roll it
        back, the orchestrator will.
        """
        n, self.xact = self.xact, None
        gid = "%s.%d" % (self.name, n)
        self.journal.write("fin", x=n, how="prepare")
        try:
            self.execute("PREPARE TRANSACTION %s", (gid,))
        except Lost:
            self.journal.write("end", x=n, f="u")
            raise
        except Refused:
            self.journal.write("end", x=n, f="r")
            raise
        self.journal.write("end", x=n, f="p")
        return gid

    def finish_prepared(self, gid, commit):
        try:
            self.execute(("COMMIT" if commit else "ROLLBACK") + " PREPARED %s", (gid,))
        except Refused:
            pass  # the orchestrator has already resolved it

    def savepoint(self):
        self.execute("SAVEPOINT s")
        return self.journal.calls + 1

    def rollback_to(self, first_call):
        self.journal.write("undo", x=self.xact, c=first_call)
        self.execute("ROLLBACK TO s")

    def committed_call(self, function, *args, **kwargs):
        """Runs a call in a transaction with a marker row, so we can always tell if it committed."""
        self.begin()
        result = function(*args, **kwargs)
        self.commit()
        return result

    # -- calls -----------------------------------------------------------

    def call(self, function, args, sql, params, shape=lambda rows: rows[0][0], allow=()):
        j = self.journal
        j.calls += 1
        c = j.calls
        if self.xact is None:
            j.xacts += 1
            j.write("call", x=j.xacts, c=c, v=function, a=args, auto=1)
        else:
            j.write("call", x=self.xact, c=c, v=function, a=args)
        try:
            rows = self.execute(sql, params)
        except Lost:
            self.xact = None
            j.write("err", c=c, s=None)
            raise
        except Refused as e:
            j.write("err", c=c, s=e.state, e=str(e))
            if e.state in allow and self.xact is None:
                return None
            raise
        result = shape(rows)
        j.write("ret", c=c, r=result)
        return result

    def enqueue(
        self, queue, u, priority=None, delay=None, max_attempts=None, name=None, timeout=None, pad=0
    ):
        args = dict(q=queue, u=u, p=priority, d=delay, ma=max_attempts, nm=name, to=timeout)
        return self.call(
            "enqueue",
            args,
            """SELECT jobq.enqueue(%s, payload => %s, name => %s, priority => %s, delay => %s,
			max_attempts => %s, timeout => %s, headers => %s)""",
            (
                queue,
                json.dumps({"u": u, "pad": "x" * pad}),
                name,
                priority,
                sec(delay),
                max_attempts,
                sec(timeout),
                json.dumps({"h": u}),
            ),
        )

    def enqueue_many(
        self,
        queue,
        us,
        priority=None,
        delay=None,
        max_attempts=None,
        name=None,
        timeout=None,
        pad=0,
    ):
        args = dict(q=queue, us=us, p=priority, d=delay, ma=max_attempts, nm=name, to=timeout)
        return self.call(
            "enqueue_many",
            args,
            """SELECT job_id, status FROM jobq.enqueue_many(%s, %s, name => %s,
			priority => %s, delay => %s, max_attempts => %s, timeout => %s, headers => %s) ORDER BY ord""",
            (
                queue,
                json.dumps([{"u": u, "pad": "x" * pad} for u in us]),
                name,
                priority,
                sec(delay),
                max_attempts,
                sec(timeout),
                json.dumps([{"h": u} for u in us]),
            ),
            lambda rows: [list(r) for r in rows],
        )

    def enqueue_select(self, queue, us, priority=None):
        """Like enqueue_many(), but uses one SELECT that calls jobq.enqueue() for each row."""
        args = dict(q=queue, us=us, p=priority, d=None, ma=None, nm=None, to=None)
        return self.call(
            "enqueue_many",
            args,
            """SELECT jobq.enqueue(%s, jsonb_build_object('u', u), priority => %s)
			FROM unnest(%s::text[]) WITH ORDINALITY AS a (u, o)""",
            (queue, priority, us),
            lambda rows: [[r[0], "inserted"] for r in rows],
        )

    def dequeue(self, queue, n=1, lease=None, wait=0, noted=False):
        args = dict(q=queue, n=n, l=lease, w=wait)
        params = (queue, n, sec(lease), self.name, sec(wait))
        take = "SELECT %s FROM jobq.dequeue(%%s, %%s, %%s, %%s, wait => %%s)" % DEQUEUE_COLUMNS
        if noted:
            # Also write an application row in the same statement. That row must survive a crash,
            # even though a dequeue on its own may commit asynchronously.
            args["noted"] = 1
            take = (
                """WITH j AS MATERIALIZED (%s), w AS (INSERT INTO stress.taken SELECT job_id, token FROM j)
				SELECT * FROM j"""
                % take
            )
        return self.call("dequeue", args, take, params, lambda rows: [list(r) for r in rows])

    def complete_and_dequeue(self, job, token, queue, result=None, n=1, lease=None, wait=0, **kw):
        return self.call(
            "complete_and_dequeue",
            dict(j=job, t=token, q=queue, n=n, l=lease, w=wait, res=result),
            "SELECT %s FROM jobq.complete_and_dequeue(%%s, %%s, %%s, %%s, %%s, %%s, %%s, wait => %%s)"
            % DEQUEUE_COLUMNS,
            (job, token, queue, js(result), n, sec(lease), self.name, sec(wait)),
            lambda rows: [list(r) for r in rows],
            **kw,
        )

    def complete(self, job, token, result=None, **kw):
        if result is None and not kw.get("forged") and self.rng.random() < 0.3:
            return self.call(
                "complete",
                dict(j=job, t=token),
                "SELECT jobq.ack(%s, %s)",
                (job, token),
                **flags(kw),
            )
        return self.call(
            "complete",
            dict(j=job, t=token, res=result, **forged(kw)),
            "SELECT jobq.complete(%s, %s, %s)",
            (job, token, js(result)),
            **flags(kw),
        )

    def fail(self, job, token, error, retry_in=None, retry=True, **kw):
        return self.call(
            "fail",
            dict(j=job, t=token, err=error, ri=retry_in, retry=retry, **forged(kw)),
            "SELECT jobq.fail(%s, %s, %s, %s, %s)",
            (job, token, error, sec(retry_in), retry),
            **flags(kw),
        )

    def nack(self, job, token, **kw):
        return self.call(
            "fail",
            dict(j=job, t=token, ri=0),
            "SELECT jobq.nack(%s, %s)",
            (job, token),
            **flags(kw),
        )

    def release(self, job, token, delay=0, **kw):
        return self.call(
            "release",
            dict(j=job, t=token, d=delay, **forged(kw)),
            "SELECT jobq.release(%s, %s, %s)",
            (job, token, sec(delay)),
            **flags(kw),
        )

    def extend(self, job, token, lease=None, **kw):
        return self.call(
            "extend",
            dict(j=job, t=token, l=lease, **forged(kw)),
            "SELECT jobq.extend(%s, %s, %s)",
            (job, token, sec(lease)),
            **flags(kw),
        )

    def progress(self, job, token, value, **kw):
        return self.call(
            "progress",
            dict(j=job, t=token, v=value, **forged(kw)),
            "SELECT jobq.progress(%s, %s, %s)",
            (job, token, js(value)),
            lambda rows: None,
            **flags(kw),
        )

    def assert_lease(self, job, token, **kw):
        return self.call(
            "assert_lease",
            dict(j=job, t=token, **forged(kw)),
            "SELECT jobq.assert_lease(%s, %s)",
            (job, token),
            lambda rows: None,
            **flags(kw),
        )

    def many(self, function, pairs, args=None, extra="", params=()):
        """Calls jobq.<function>_many() and returns a [job ID, status] pair for each job."""
        jobs, tokens = [p[0] for p in pairs], [p[1] for p in pairs]
        return self.call(
            function + "_many",
            dict(js=jobs, ts=tokens, **(args or {})),
            "SELECT job_id, status FROM jobq.%s_many(%%s::bigint[], %%s::bigint[]%s)"
            % (function, extra),
            (jobs, tokens) + tuple(params),
            lambda rows: [list(r) for r in rows],
        )

    def cancel(self, job):
        return self.call("cancel", dict(j=job), "SELECT jobq.cancel(%s)", (job,))

    def run_now(self, jobs):
        """Calls run_now(), but rolls back if that redrives a job that has just become dead, because
        the oracles don't track such redrives.
        """
        self.begin()
        self.call(
            "run_now",
            dict(js=jobs),
            "SELECT count(DISTINCT job_id) FROM jobq.run_now(%s::bigint[])"
            " WHERE status IN ('ok', 'replayed', 'pending')",
            (jobs,),
        )
        if self.execute(
            """SELECT 1 FROM jobq_internal.job WHERE id = ANY (%s::bigint[]) AND headers ? 'jobq_origin'
            AND xmin = pg_current_xact_id()::xid""",
            (jobs,),
        ):
            self.rollback()
        else:
            self.commit()

    def alter_job(self, job, delay=None, priority=None):
        return self.call(
            "alter_job",
            dict(j=job, d=delay, p=priority),
            "SELECT jobq.alter_job(%s, priority => %s, run_at => clock_timestamp() + %s::interval)",
            (job, priority, None if delay is None else sec(delay)),
            lambda rows: None,
        )

    def delete_jobs(self, jobs):
        return self.call(
            "delete_jobs",
            dict(js=jobs),
            "SELECT count(DISTINCT job_id) FROM jobq.delete_jobs(%s::bigint[]) WHERE status = 'ok'",
            (jobs,),
        )

    def pause(self, queue):
        return self.call(
            "pause", dict(q=queue), "SELECT jobq.pause_queue(%s)", (queue,), lambda rows: None
        )

    def resume(self, queue):
        return self.call(
            "resume", dict(q=queue), "SELECT jobq.resume_queue(%s)", (queue,), lambda rows: None
        )

    def purge(self, queue):
        return self.call("purge", dict(q=queue), "SELECT jobq.purge_queue(%s)", (queue,))


def sec(seconds):
    return None if seconds is None else "%d us" % round(seconds * 1e6)


def js(value):
    return None if value is None else json.dumps(value)


def flags(kw):
    return {k: v for k, v in kw.items() if k == "allow"}


def forged(kw):
    return {"forged": 1} if kw.get("forged") else {}
