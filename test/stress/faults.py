"""Fault-injection soak test. Extends groups.py with a mixed workload, and with server restarts,
outages, full disks and failovers.

The test runs in rounds of up to a minute. After each round, we drain the queues, run the oracle and
delete the round's data, so a run can last for days. Each round's seed is derived from the run's
seed and the round number.

    --seconds 3600         total duration
    --seed S --round N     replay an earlier run from round N; add --seconds 60 for just that round
    --judge DIRECTORY      rerun the oracle on a round's saved journals
    --faults away,disk     inject only these faults; see FAULTS
    --old-server, --tools  run one round, until each selected fault in faults_dba.py has occurred
    --workers 4 --producers 2 --pace 80
"""

import argparse
import collections
import contextlib
import os
import pickle
import random
import re
import shutil
import signal
import sys
import time

import psycopg2

from faults_clients import (
    CHAIN,
    INSIDE,
    LIMITED,
    ONE_OFF,
    PLAIN,
    SCHEDULED,
    TICKS,
    UNIQUE,
    FaultAdmin,
    FaultDrainer,
    FaultProducer,
    FaultWorker,
)
from faults_dba import OLD_SERVER, TOOLS, Wrong
from faults_oracle import FaultOracle, FaultState
from groups import QUEUES as GROUPS
from groups import GroupRun
from journal import WALL, Journals
from servers import POOLER, Servers
from stress import TABLES, Gone, report

COMMON = "max_attempts => 5, lease => '2 s', backoff => 'fixed', backoff_base => '100 ms', on_dead => 'skip'"
QUEUES = dict(
    GROUPS,
    **{
        PLAIN: COMMON + ", aging => true",
        LIMITED: COMMON + ", concurrency => 3",
        UNIQUE: COMMON,
        CHAIN: COMMON,
        INSIDE: COMMON,
        TICKS: COMMON,
    },
)
ROUND = 45  # seconds of fault injection per round
CALM = 15  # approximate duration of the rest of a round, in seconds

# The handler's writes commit atomically with its job. Some attempts fail after writing.
HANDLER = """CREATE TABLE stress.handled (job_id bigint NOT NULL);
	CREATE TABLE stress.beat (n int NOT NULL);
	CREATE FUNCTION stress.handle(job jobq.delivery) RETURNS void LANGUAGE plpgsql AS $$
	BEGIN
		INSERT INTO stress.handled VALUES ((job).job_id);
		PERFORM pg_sleep(0.05 * random());
		IF mod((job).job_id + (job).attempt, 5) = 0 THEN
			RAISE 'no luck';
		END IF;
	END$$"""

# Commands also write and sometimes fail. A scheduled run can outlast its one-second interval, and
# holds an advisory lock to detect overlaps. Starts go to the server log, which no fault rolls back.
COMMAND = """CREATE TABLE stress.ran (job_id bigint NOT NULL, scheduled boolean NOT NULL);
	CREATE FUNCTION stress.command(scheduled boolean = false) RETURNS void LANGUAGE plpgsql AS $$
	DECLARE
		job bigint := split_part(current_setting('application_name'), ' ', 3);
		alone boolean := NOT scheduled OR pg_try_advisory_xact_lock(1);
	BEGIN
		RAISE LOG USING MESSAGE = concat_ws(' ', 'command started:',
			job, extract(epoch FROM clock_timestamp()), alone);
		INSERT INTO stress.ran VALUES (job, scheduled);
		PERFORM pg_sleep(random() ^ 3 * CASE WHEN scheduled THEN 2.5 ELSE 0.2 END);
		IF random() < 0.2 THEN
			RAISE 'no luck' USING ERRCODE = CASE WHEN random() < 0.5 THEN '40001' ELSE 'P0001' END;
		END IF;
	END$$"""
COMMAND_STARTED = re.compile(r"LOG:  command started: (\d+) ([\d.]+) ([tf])$", re.MULTILINE)


class FaultRun(GroupRun):
    kinds = FaultProducer, FaultWorker, FaultAdmin
    drainer = FaultDrainer

    def __init__(self, args, servers, deck):
        super().__init__(args)
        self.servers, self.deck = servers, deck
        self.next_fault = time.monotonic() + 2
        self.faults = collections.Counter()
        self.full = False  # whether the disk has been filled in this round
        self.repacked = False  # whether pg_repack has run in this round
        self.dropped = set()  # OIDs of the databases dropped in this round

    def setup(self):
        self.connect()
        if not self.sql("SELECT 1 FROM pg_extension WHERE extname = 'jobq'"):
            self.sql("CREATE EXTENSION jobq;" + TABLES + HANDLER + ";" + COMMAND)
        for queue, settings in QUEUES.items():
            self.sql("SELECT jobq.create_queue(%%s, %s)" % settings, (queue,))
        for queue in (INSIDE, TICKS):
            self.sql("SELECT jobq.set_handler(%s, 'stress.handle', concurrency => 2)", (queue,))
        self.sql("SELECT jobq.schedule('ticks', 'every 1 second', %s, missed => 'all')", (TICKS,))
        self.sql("SELECT jobq.schedule_sql('f_command', '1 second', 'SELECT stress.command(true)')")
        # Create the queue for one-off commands.
        self.sql("SELECT jobq.delete_jobs(ARRAY[jobq.enqueue_sql('SELECT')])")

    def clear(self):
        """Drops this round's queues and empties the test tables."""
        self.sql_with_retry("SELECT jobq.unschedule('f_command')")
        for queue in (*QUEUES, ONE_OFF):
            self.sql_with_retry("SELECT jobq.drop_queue(%s, force => true)", (queue,))
        self.sql_with_retry(
            "TRUNCATE stress.tx, stress.effect, stress.taken, stress.handled, stress.ran,"
            " stress.beat"
        )
        self.verify("after all queues were dropped")

    # -- faults --------------------------------------------------------------

    def more_harm(self, now):
        super().more_harm(now)
        if not self.args.once:
            self.servers.tend()
        if now < self.next_fault:
            return
        if not self.deck and self.args.once:
            self.limit = now
        elif not self.deck:
            self.deck += self.args.faults
            self.rng.shuffle(self.deck)
        for name in self.deck:
            what, act = (FAULTS | OLD_SERVER | TOOLS)[name][:2]
            try:
                happened = act(self) is not False
            except Wrong as e:
                happened = True
                self.journal.write("wrong", e="%s: %s" % (name, e))
            if happened:
                self.deck.remove(name)
                self.faults[what] += 1
                self.verify("after the fault " + name)
                break
        self.next_fault = time.monotonic() + self.rng.uniform(0.5, 2)

    def harm_once(self):
        """Also interrupts commands, and starts the command schedule while it may be running."""
        super().harm_once()
        x = self.rng.random()
        if x < 0.1 and (pids := self.backends("backend_type = 'jobq command'")):
            function = self.rng.choice(("pg_cancel_backend", "pg_terminate_backend"))
            self.sql("SELECT %s(%%s)" % function, (self.rng.choice(pids),))
            self.harm["commands interrupted"] += 1
        elif x > 0.85:
            self.harm["commands interrupted"] += len(
                self.sql(
                    """SELECT jobq.cancel(job_id) FROM jobq.jobs
					WHERE queue = %s AND state = 'active' AND %s""",
                    (SCHEDULED, x > 0.95),
                )
            )
            with contextlib.suppress(psycopg2.errors.ObjectInUse):  # a run is unfinished
                self.sql("SELECT jobq.run_schedule('f_command')")

    def keep_going(self):
        """Keeps the clients running. Call this repeatedly during a long-running fault."""
        time.sleep(0.05)
        now = time.monotonic()
        super().more_harm(now)
        self.tend()
        self.resolve_prepared(1.0)
        self.release_snapshot(now)

    def back(self, t, start, away=0, **fields):
        """Waits `away` seconds, calls start(), and journals the outage for the oracle.

        The previous server stopped at some point between t and now.
        """
        down = time.monotonic()
        time.sleep(away)
        up = time.monotonic()
        start()
        self.connect()
        self.crashed = time.monotonic()
        self.journal.write("crash", **dict(dict(t=t, down=down, up=up, t1=self.crashed), **fields))

    def restart(self, mode, seconds=(0,)):
        t = time.monotonic()
        self.servers.stop(self.servers.primary, mode)
        self.back(
            t,
            lambda: self.servers.start(self.servers.primary),
            self.rng.choice(seconds),
            **({"loss": 0} if mode == "fast" else {}),
        )

    def follows(self, condition="true", params=()):
        """Waits briefly for the standby to replay all current WAL. Returns False if it doesn't."""
        if not self.servers.standby:
            return False
        lsn = self.sql("SELECT pg_current_wal_insert_lsn()")[0][0]
        limit = time.monotonic() + 5
        while time.monotonic() < limit:
            if self.sql(
                "SELECT 1 FROM pg_stat_replication WHERE replay_lsn >= %s AND " + condition,
                (lsn,) + params,
            ):
                return True
            time.sleep(0.05)
        self.servers.lose_standby()  # it needs WAL that has already been removed
        return False

    def take_over(self, **fields):
        """Simulates losing the primary's host, and promotes the standby.

        As doc/operations/backups-and-upgrades.md describes, jobs resume automatically and adopt()
        is a no-op.
        """
        t = time.monotonic()
        self.servers.stop(self.servers.primary, "immediate")
        down = time.monotonic()
        self.back(t, self.servers.promote, **fields)
        if self.rng.random() < 0.5:
            self.sql("SELECT jobq.adopt()")
        if self.servers.pooler:
            self.servers.restart_pooler(signal.SIGKILL)
        return down

    def fail_over(self):
        """Fails over to a synchronous standby, which loses no data."""
        if not self.follows():
            return False
        self.sql("ALTER SYSTEM SET synchronous_standby_names = '*'")
        self.sql("SELECT pg_reload_conf()")
        if not self.follows("sync_state = 'sync'"):
            self.sql("ALTER SYSTEM RESET synchronous_standby_names")
            self.sql("SELECT pg_reload_conf()")
            return False
        time.sleep(self.rng.choice((0.3, 1.5)))
        self.take_over()
        return True

    def fail_over_lagging(self):
        """Fails over to a standby that has been disconnected for a while.

        We insert heartbeat rows continuously, to find out afterward where replication stopped.
        """
        if not self.follows():
            return False
        self.sql("TRUNCATE stress.beat")
        beats, cut = [], time.monotonic() + 0.2
        until = cut + self.rng.choice((0.5, 2, 3.5))
        while time.monotonic() < until:
            t0 = time.monotonic()
            self.sql("INSERT INTO stress.beat VALUES (%s)", (len(beats),))
            beats.append((t0, time.monotonic()))
            if cut and t0 > cut:
                self.servers.cut_off()
                cut = None
            time.sleep(0.01)
        down = self.take_over(loss=0)
        last = self.sql("SELECT max(n) FROM stress.beat")[0][0]
        if last is None:
            self.journal.write(
                "wrong", e="the standby lost what it had received before it was cut off"
            )
            last = 0
        hi = beats[last + 1][1] if last + 1 < len(beats) else down
        self.journal.write("fork", lo=beats[last][0], hi=hi, down=down)
        return True

    def move(self):
        """Copies the database, calls adopt() in the copy, and replaces the original with it."""
        t = time.monotonic()
        other = psycopg2.connect(application_name="stress", dbname="template1", connect_timeout=10)
        other.autocommit = True
        cur = other.cursor()

        def alone(sql, spared=0):
            """Disconnects other sessions and runs sql, retrying as background workers reconnect."""
            while time.monotonic() < t + 60:
                cur.execute(
                    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname IN ('postgres', 'copy') AND pid <> %s",
                    (spared,),
                )
                if cur.rowcount == 0:
                    try:
                        return cur.execute(sql)
                    except psycopg2.errors.ObjectInUse:
                        pass
                time.sleep(0.02)
            raise RuntimeError("somebody is always connected: " + sql)

        cur.execute("SELECT oid FROM pg_database WHERE datname = 'postgres'")
        self.dropped.update(cur.fetchone())
        cur.execute("ALTER DATABASE postgres ALLOW_CONNECTIONS false")
        # Prepared transactions block the copy, and can only be resolved from their own database.
        alone("SELECT", self.conn.info.backend_pid)
        self.resolve_prepared(0)
        self.conn.close()
        alone("CREATE DATABASE copy TEMPLATE postgres")
        down = time.monotonic()
        copy = psycopg2.connect(
            application_name="stress", dbname="copy", connect_timeout=10, **self.servers.address()
        )  # connect to the primary, since the standby doesn't have this database yet
        copy.autocommit = True
        copy.cursor().execute("SELECT jobq.adopt()")
        copy.close()

        def start():
            alone("DROP DATABASE postgres WITH (FORCE)")
            alone("ALTER DATABASE copy RENAME TO postgres")
            other.close()

        self.back(t, start, loss=0, down=down, adopted=1)
        return True

    def fill_disk(self):
        """Fills the disk for a while. Half the time, also forces WAL writes to crash the server."""
        t, until = time.monotonic(), time.monotonic() + self.rng.choice((1, 2.5))
        self.full = True
        self.journal.write("disk")
        self.servers.fill_disk()
        gone = False
        try:
            wal = self.rng.random() < 0.5
            while time.monotonic() < until:
                self.servers.fill_disk()
                try:
                    if wal and not gone:
                        self.sql(
                            "SELECT pg_logical_emit_message(false, 'stress', 'x'), pg_switch_wal()"
                        )
                except Gone:
                    gone = True
                except psycopg2.Error:
                    pass
                time.sleep(0.1)
        finally:
            self.servers.free_disk()
        try:
            self.sql("SELECT 1")
        except Gone:
            gone = True
        if gone:
            self.back(t, self.come_up, up=t)  # the server may already have restarted on its own
        return True

    def come_up(self):
        """Waits for crash recovery, and starts the server if the postmaster has exited."""
        limit = time.monotonic() + 60
        while time.monotonic() < limit:
            if not self.servers.runs(self.servers.primary):
                return self.servers.start(self.servers.primary)
            try:
                psycopg2.connect(application_name="stress", connect_timeout=10).close()
                return None
            except psycopg2.Error:
                time.sleep(0.1)
        return None

    def restart_pooler(self):
        if not self.servers.pooler:
            return False
        self.servers.restart_pooler(
            self.rng.choice((signal.SIGKILL, signal.SIGTERM, signal.SIGINT))
        )
        return True

    def say(self, text):
        """Suppresses progress messages. Each round prints only a summary line."""

    def log_is_expected(self, text):
        # The test handler raises P0001. Connection errors occur if an executor starts while move()
        # is replacing the database.
        if super().log_is_expected(text) or re.search(
            '^P0001 |not currently accepting connections|database "postgres" does not exist', text
        ):
            return True
        if re.match("40001 jobq command .*ERROR:  no luck$", text):
            return True
        # DROP DATABASE terminates connected processes with 57P01, but a process that is still
        # starting up gets 3D000.
        gone = re.search(r"^3D000 .* database (\d+) does not exist", text)
        if gone and int(gone[1]) in self.dropped:
            return True
        # pg_repack requests an exclusive lock on the job table, which can block the scheduler for
        # longer than its lock_timeout. The scheduler then retries the task.
        if self.repacked and text.startswith("55P03 jobq scheduler ERROR:"):
            return True
        # The server aborts when it runs out of space for WAL. New sessions may also fail to write
        # the relcache init file.
        return self.full and bool(re.search("^53100 |signal 6|could not write init file", text))

    # -- finishing a round -----------------------------------------------------

    def calm(self):
        self.sql_with_retry("SELECT jobq.unschedule('ticks')")
        self.sql_with_retry("SELECT jobq.pause_schedule('f_command')")  # keep its job history
        super().calm()

    def state(self):
        s = FaultState()
        s.__dict__.update(super().state().__dict__)
        s.completed_runs = {
            row["id"] for row in s.history if row["queue"] == SCHEDULED and row["state"] == "c"
        }
        s.history = [row for row in s.history if row["queue"] not in (TICKS, SCHEDULED)]
        s.dead = [row for row in s.dead if row["queue"] not in (TICKS, SCHEDULED)]
        s.keep = {*QUEUES, ONE_OFF}
        more = (PLAIN, LIMITED, UNIQUE, CHAIN, INSIDE)
        s.max_attempts.update(dict.fromkeys(more, 5))
        s.backoff.update(dict.fromkeys(more, 0.1))
        s.lease.update(dict.fromkeys(more, 2.0))
        s.max_attempts[ONE_OFF] = 1
        s.inside, s.commands = {INSIDE}, {ONE_OFF}
        for job, scheduled in self.sql("SELECT job_id, scheduled FROM stress.ran"):
            (s.run_writes if scheduled else s.command_writes)[job] += 1
        with open(self.args.log, errors="replace") as f:
            s.command_starts = [
                (int(job), float(at) - WALL, alone == "t")
                for job, at, alone in COMMAND_STARTED.findall(f.read())
            ]
        s.concurrency = {LIMITED: 3}
        s.handled = collections.Counter(
            dict(self.sql("SELECT job_id, count(*) FROM stress.handled GROUP BY 1"))
        )
        s.ticks = self.sql(
            """SELECT extract(epoch FROM (headers->>'scheduled_at')::timestamptz)::bigint AS second, count(*)
			FROM jobq.jobs WHERE queue = %s GROUP BY 1 ORDER BY 1""",
            (TICKS,),
        )
        return s

    def run(self):
        """Runs one round and returns its oracle, which holds any violations."""
        self.began = time.monotonic()
        try:
            self.setup()
            self.storm()
            self.calm()
            self.read_log()
            state = self.state()
            self.clear()
        finally:
            for p in self.procs.values():
                p.kill()
                p.join()
        oracle = FaultOracle(Journals(self.args.journal), state)
        oracle.check()
        return oracle


FAULTS = {
    "fast": ("server restarted, fast", lambda run: run.restart("fast")),
    "immediate": ("server restarted, immediate", lambda run: run.restart("immediate")),
    "away": (
        "server away for longer than a lease",
        lambda run: run.restart(run.rng.choice(("fast", "immediate")), (2.5, 4)),
    ),
    "kill": ("server process killed", FaultRun.crash),
    "sync": ("failover to a synchronous standby", FaultRun.fail_over),
    "async": ("failover to a lagging standby", FaultRun.fail_over_lagging),
    "move": ("database copied and adopted", FaultRun.move),
    "disk": ("disk full", FaultRun.fill_disk),
    "pooler": ("pooler restarted", FaultRun.restart_pooler),
}


# Client and process faults that stress.py and groups.py inject in addition to FAULTS.
HARM = (
    "clients killed",
    "workers stopped and continued",
    "backends terminated",
    "statements cancelled",
    "jobq processes terminated",
    "commands interrupted",
    "old snapshots held",
    "vacuum, vacuum full, reindex",
)
COMMAND_COUNTS = "commands started", "one-off commands completed", "scheduled commands completed"


class Soak:
    """Runs consecutive rounds against the same servers."""

    def __init__(self, args):
        self.args = args
        self.began = time.monotonic()
        self.calls, self.counts, self.faults, self.violations = (
            collections.Counter() for _ in range(4)
        )
        self.passed = self.failed = 0

    def left(self):
        return self.args.seconds - (time.monotonic() - self.began)

    def round(self, servers, deck, n):
        a = argparse.Namespace(**vars(self.args))
        a.seed = "%s/%d" % (self.args.seed, n)
        a.seconds = a.seconds if a.once else max(10, min(ROUND, self.left() - CALM))
        a.jobs = int(a.pace * a.seconds * 2)  # more than we can enqueue in the time available
        a.journal = os.path.join(self.args.journal, "round%d" % n)
        os.mkdir(a.journal)
        run = FaultRun(a, servers, deck)
        oracle = run.run()
        violations = oracle.violations
        self.calls.update(c.function for c in oracle.j.calls)
        self.counts.update(oracle.counts)
        self.faults.update(run.faults)
        self.faults.update({k: run.harm[k] for k in HARM})
        self.violations.update(v.rule for v in violations)
        print(
            "round %d, after %.0f s: %d jobs, %s: %s"
            % (
                n,
                time.monotonic() - self.began,
                oracle.counts["jobs"],
                ", ".join("%s %d" % f for f in run.faults.items()),
                "%d VIOLATIONS, journals in %s" % (len(violations), a.journal)
                if violations
                else "ok",
            ),
            flush=True,
        )
        if violations:
            report(oracle, violations, run.harm, "seed %s --round %d" % (self.args.seed, n))
            shutil.copy(a.log, a.journal)
            with open(os.path.join(a.journal, "state"), "wb") as f:
                pickle.dump(oracle.state, f)
            self.failed += 1
        else:
            self.passed += 1
        if not violations or self.failed > 5:  # keep only the first few failed rounds
            shutil.rmtree(a.journal)
        os.truncate(self.args.log, 0)

    def run(self):
        a = self.args
        deck = list(a.faults) if a.once else []
        servers = Servers(a.disks, os.environ["PGHOST"], a.log, os.path.dirname(a.log))
        if POOLER:
            servers.start_pooler()
        n = a.round
        try:
            while n == a.round or (self.left() > CALM + 10 and not a.once):
                self.round(servers, deck, n)
                n += 1
        finally:
            servers.stop_pooler()
            servers.lose_standby()
            if not a.once:
                self.figures()
        if a.once and deck:
            print("not tested, for it never happened: " + " ".join(deck))
            self.failed += 1
        elif not a.once and a.seconds >= 300:
            for name in a.faults:
                # Fail if a requested fault never occurred, since the run hasn't tested it.
                if not self.faults[FAULTS[name][0]]:
                    print("not tested, for it never happened: " + FAULTS[name][0])
                    self.failed += 1
        for what in COMMAND_COUNTS:
            if not self.counts[what]:
                print("not tested, for it never happened: " + what)
                self.failed += 1
        print("%d passed, %d failed" % (self.passed, self.failed))
        return self.failed == 0

    def figures(self):
        """Prints the run's statistics as a Markdown table."""
        print("\ncalls: %s" % ", ".join("%s %d" % c for c in self.calls.most_common()))
        print(
            "violations: %s\n"
            % (", ".join("%s %d" % v for v in self.violations.most_common()) or "none")
        )
        rows = [
            ("time", "%.0f minutes" % ((time.monotonic() - self.began) / 60)),
            ("seed", self.args.seed),
        ]
        rows += [
            ("jobs", self.counts["jobs"]),
            ("times that a worker got a job", self.counts["delivered"]),
            ("calls", sum(self.calls.values())),
        ]
        rows += [(k, self.counts[k]) for k in COMMAND_COUNTS]
        rows += [(k, self.faults[k]) for k in HARM + tuple(what for what, _ in FAULTS.values())]
        rows += [("violations", sum(self.violations.values()))]
        print("| what | number |\n|---|---|")
        for k, v in rows:
            print(
                "| %s | %s |" % (k, "{:,}".format(v) if isinstance(v, int) and k != "seed" else v)
            )
        print()


def installed_tools():
    """Returns the names of the TOOLS entries whose required extension is available."""
    with psycopg2.connect() as conn, conn.cursor() as cur:
        cur.execute("SELECT name FROM pg_available_extensions")
        has = {None, *(row[0] for row in cur)}
    conn.close()
    for _, _, extension in TOOLS.values():
        if extension not in has:
            print("skipped: needs the extension " + extension)
    return [name for name, (_, _, extension) in TOOLS.items() if extension in has]


def main():
    p = argparse.ArgumentParser(prog="test/stress/run.sh --faults")
    p.add_argument(
        "--faults",
        nargs="?",
        default="",
        const="",
        help="comma-separated list of faults to inject: " + ",".join(FAULTS),
    )
    p.add_argument("--old-server", action="store_true")
    p.add_argument("--tools", action="store_true")
    p.add_argument("--seed", type=int)
    p.add_argument("--round", type=int, default=1)
    p.add_argument("--seconds", type=float, default=3600)
    p.add_argument("--workers", type=int, default=4)
    p.add_argument("--producers", type=int, default=2)
    p.add_argument(
        "--pace", type=float, default=80, help="average enqueue rate, in jobs per second"
    )
    p.add_argument("--judge", help="rerun the oracle on the round saved in this directory")
    for name in ("journal", "log", "disks"):
        p.add_argument("--" + name, required=True, help=argparse.SUPPRESS)
    args = p.parse_args()
    if args.judge:
        with open(os.path.join(args.judge, "state"), "rb") as f:
            oracle = FaultOracle(Journals(args.judge), pickle.load(f))
        oracle.check()
        report(oracle, oracle.violations, {}, args.judge)
        sys.exit(1 if oracle.violations else 0)
    if args.seed is None:
        args.seed = random.SystemRandom().randrange(1 << 31)
    args.disks = args.disks.split(",")
    able = {"pooler": POOLER, "disk": os.path.ismount(args.disks[0])}
    args.faults = [
        f for f in (args.faults.split(",") if args.faults else FAULTS) if able.get(f, True)
    ]
    args.groups_count, args.backlog, args.crashes, args.hammer, args.scheduler_harm, args.rescan = (
        100,
        500,
        0,
        0,
        True,
        True,
    )
    args.once = args.old_server or args.tools
    if args.old_server:
        args.faults = ["multixacts"] + 4 * ["age"]
        args.rescan = False  # also disables prepared transactions, which would pin old XIDs
    if args.tools:
        args.faults = installed_tools()
    print(
        "fault soak: seed %d, %d s, %d workers, %d producers, faults: %s"
        % (args.seed, args.seconds, args.workers, args.producers, " ".join(args.faults)),
        flush=True,
    )
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # run the cleanup code on SIGTERM
    sys.exit(0 if Soak(args).run() else 1)


if __name__ == "__main__":
    main()
