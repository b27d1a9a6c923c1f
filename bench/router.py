"""Benchmark driver for router.sh: router.py JOBS FOLDER ROUTER_PORT SERVER_PORT..."""

import contextlib
import os
import signal
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg2

JOBS, FOLDER, PORTS = int(sys.argv[1]), sys.argv[2], sys.argv[3:]
SHARDS, SPREAD, BATCH, CLIENTS = 16, 12, 100, 4
PAYLOADS = "[%s]" % ", ".join(
    '{"order": %d, "mail": "somebody@example.org"}' % n for n in range(BATCH)
)
SETUPS = {
    "one": [1],
    "two": [2, 3],
    "three": [4, 5, 6],
}  # maps each router database to the servers that host its shards
TURNS = 30
QUEUE = "load/%d" % SPREAD
# pgbench scripts for the full job lifecycle. They fetch the columns that a real worker would need.
MANY_AT_ONCE = (
    r"""
SELECT * FROM jobq.enqueue_many('near', :payloads);
SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens, array_agg(name) AS names, string_agg(payload::text, ',') AS taken,
	array_agg(attempt) AS attempts, array_agg(group_key) AS keys, array_agg(lease_expires_at) AS ends FROM jobq.dequeue('near', %d) \gset
SELECT * FROM jobq.complete_many(:ids, :tokens);
"""
    % BATCH
)
ONE_BY_ONE = r"""
SELECT jobq.enqueue('near');
SELECT job_id, token, payload FROM jobq.dequeue('near') \gset
SELECT jobq.complete(:job_id, :token);
"""


def connect(port, db="postgres"):
    conn = psycopg2.connect(host=FOLDER, port=port, dbname=db, user="postgres")
    conn.autocommit = True
    return conn.cursor()


def run(port, sql, db="postgres"):
    cur = connect(port, db)
    cur.execute(sql)
    return cur.fetchall() if cur.description else []


def processes(n):
    postmaster = int(open("%s/server%d/postmaster.pid" % (FOLDER, n)).readline())
    return [
        postmaster,
        *map(int, open("/proc/%d/task/%d/children" % (postmaster, postmaster)).read().split()),
    ]


def cpu_seconds(n):
    """Returns server n's CPU time. Exited processes are counted only to clock-tick precision."""
    pids = processes(n)
    seconds = sum(
        map(int, open("/proc/%d/stat" % pids[0]).read().rpartition(")")[2].split()[13:15])
    ) / os.sysconf("SC_CLK_TCK")
    for pid in pids:
        with contextlib.suppress(OSError):
            seconds += int(open("/proc/%d/schedstat" % pid).read().split()[0]) / 1e9
    return seconds


def wal(n):
    return [
        float(value) for value in run(PORTS[n], "SELECT wal_bytes, wal_sync FROM pg_stat_wal")[0]
    ]


def create_router(router):
    """Creates a router and its shards, spreading QUEUE's shards round-robin across the servers."""
    run(PORTS[0], "CREATE DATABASE " + router)
    run(PORTS[0], "CREATE SCHEMA jobq; CREATE EXTENSION jobq_router SCHEMA jobq CASCADE", router)
    first = run(PORTS[0], "SELECT jobq_router.queue_shard('%s')" % QUEUE, router)[0][0]
    addresses = []
    for p in range(SHARDS):
        port = PORTS[SETUPS[router][(p - first) % SHARDS % len(SETUPS[router])]]
        run(port, "CREATE DATABASE p%d" % p)
        run(port, "CREATE EXTENSION jobq; SELECT jobq.set_shard(%d)" % p, "p%d" % p)
        addresses.append("host=%s port=%s dbname=p%d" % (FOLDER, port, p))
    connect(PORTS[0], router).execute("SELECT jobq_router.set_shards(%s)", [addresses])


def work(cur, jobs):
    """Enqueues, claims and completes jobs in batches."""
    for _ in range(jobs // BATCH):
        cur.execute("SELECT count(*) FROM jobq.enqueue_many(%s, %s)", (QUEUE, PAYLOADS))
        left = BATCH
        while left > 0:
            cur.execute(
                "SELECT job_id, token, name, payload::text, attempt, group_key, lease_expires_at FROM jobq.dequeue(%s, %s)",
                (QUEUE, left),
            )
            if taken := cur.fetchall():
                cur.execute(
                    "SELECT status FROM jobq.complete_many(%s::bigint[], %s::bigint[])",
                    ([j[0] for j in taken], [j[1] for j in taken]),
                )
                left -= cur.fetchall().count(("ok",))


def medians(rows):
    return [statistics.median(column) for column in zip(*rows)]


def load(cursors, jobs):
    """Runs `jobs` jobs on each cursor, in parallel."""
    with ThreadPoolExecutor(len(cursors)) as pool:
        list(pool.map(lambda cur: work(cur, jobs), cursors))


def servers():
    """Compares the same workload on one, two and three servers, in alternating runs."""
    each = max(1, JOBS // (TURNS * CLIENTS * BATCH)) * BATCH
    jobs = each * CLIENTS * TURNS
    cursors = {router: [connect(PORTS[0], router) for _ in range(CLIENTS)] for router in SETUPS}
    for router in SETUPS:
        run(PORTS[0], "SELECT jobq.create_queue('%s', keep_completed => '0')" % QUEUE, router)
        load(cursors[router], 5000)
    time.sleep(11)  # idle sessions flush their WAL statistics after ten seconds
    old_wal = [wal(n) for n in range(len(PORTS))]
    cpu = {router: dict.fromkeys([0, *behind], 0) for router, behind in SETUPS.items()}
    for _ in range(TURNS):
        for router, spent in cpu.items():
            before = {n: cpu_seconds(n) for n in spent}
            load(cursors[router], each)
            for n in spent:
                spent[n] += cpu_seconds(n) - before[n]
    time.sleep(11)
    print(
        "%-9s%-8s%12s%12s%14s%12s"
        % ("servers", "server", "cpu us/job", "wal B/job", "flushes/1000", "speed-up")
    )
    for router, spent in cpu.items():
        busiest = max(SETUPS[router], key=spent.get)
        for i, n in enumerate(spent):
            size, flushes = (new - old for new, old in zip(wal(n), old_wal[n]))
            print(
                "%-9d%-8s%12.1f%12.0f%14.1f%12s"
                % (
                    len(SETUPS[router]),
                    i or "router",
                    1e6 * spent[n] / jobs,
                    size / jobs,
                    1000 * flushes / jobs,
                    "%.2f" % (cpu["one"][1] / spent[n]) if n == busiest else "",
                ),
                flush=True,
            )


def create_bare(server, p):
    """Creates a baseline database on the router, with plain PL/Proxy forwarding functions."""
    run(PORTS[0], "CREATE DATABASE bare")
    run(PORTS[0], "CREATE EXTENSION plproxy; CREATE SCHEMA jobq", "bare")
    ((columns,),) = run(
        PORTS[0],
        "SELECT string_agg(format('%I %s', attname, atttypid::regtype), ', ' ORDER BY attnum)"
        " FROM pg_attribute WHERE attrelid = 'jobq.delivery'::regclass",
        "one",
    )
    run(PORTS[0], "CREATE TYPE jobq.delivery AS (%s)" % columns, "bare")
    for signature in run(
        PORTS[0],
        """SELECT proname, pg_get_function_arguments(oid), pg_get_function_result(oid) FROM pg_proc
			WHERE pronamespace = 'jobq'::regnamespace AND proname ~ '^(enqueue|dequeue|complete)(_many)?$'""",
        "one",
    ):
        run(
            PORTS[0],
            "CREATE FUNCTION jobq.%s(%s) RETURNS %s LANGUAGE plproxy AS $$ CONNECT 'host=%s port=%s dbname=p%d'; $$"
            % (*signature, FOLDER, PORTS[server], p),
            "bare",
        )


@contextlib.contextmanager
def pgbench(script, clients, port, db):
    """Starts pgbench, lets its sessions warm up, and suspends it until turn() resumes it."""
    with subprocess.Popen(
        [
            "pgbench",
            "-n",
            "-M",
            "extended",
            "-f",
            "-",
            "-c",
            str(clients),
            "-T",
            "3600",
            "-D",
            "payloads=" + PAYLOADS,
            "-h",
            FOLDER,
            "-p",
            port,
            db,
        ],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        text=True,
    ) as process:
        try:
            process.stdin.write(script)
            process.stdin.close()
            time.sleep(1)
            process.send_signal(signal.SIGSTOP)
            yield process
        finally:
            process.kill()


def turn(process, shard):
    """Resumes pgbench briefly. Returns jobs/s, then shard and router CPU microseconds per job."""

    def counters():
        shard.execute(
            "SELECT extract(epoch FROM clock_timestamp())::float8, completed_total FROM jobq.queues WHERE queue = 'near'"
        )
        return *shard.fetchone(), cpu_seconds(1), cpu_seconds(0)

    process.send_signal(signal.SIGCONT)
    time.sleep(0.05)  # let in-flight calls from the previous run finish
    before = counters()
    time.sleep(0.2)
    seconds, jobs, *cpu = (new - old for new, old in zip(counters(), before))
    if process.poll() is not None:
        sys.exit("pgbench exited unexpectedly")
    process.send_signal(signal.SIGSTOP)
    return jobs / seconds, *(1e6 * spent / max(jobs, 1) for spent in cpu)


def clients():
    """Compares direct connections, the router and plain PL/Proxy, in alternating runs."""
    run(PORTS[0], "SELECT jobq.create_queue('near')", "one")
    p = run(PORTS[0], "SELECT (jobq_router.place('near'))[1]", "one")[0][0]
    create_bare(1, p)
    ways = {
        "directly": (PORTS[1], "p%d" % p),
        "router": (PORTS[0], "one"),
        "PL/Proxy": (PORTS[0], "bare"),
    }
    shard = connect(*ways["directly"])
    # Preload a backlog, so that every dequeue returns a full batch.
    shard.execute("SELECT jobq.enqueue('near') FROM generate_series(1, %d)" % (32 * BATCH))
    # Pin the shard to its own CPU to simulate a separate machine. The router and clients share the
    # rest.
    own, *others = sorted(os.sched_getaffinity(0))
    os.sched_setaffinity(0, others)
    for n, processors in ((1, [own]), (0, others)):
        for pid in processes(n):
            with contextlib.suppress(ProcessLookupError):
                os.sched_setaffinity(pid, processors)
    print(
        "\n%-7s%-9s%-10s%9s%8s%19s%15s"
        % ("batch", "clients", "route", "jobs/s", "ratio", "shard us/job", "router us/job")
    )
    for batch, script, count in [(BATCH, MANY_AT_ONCE, n) for n in (1, 8, 16, 32)] + [
        (1, ONE_BY_ONE, n) for n in (1, 8)
    ]:
        with contextlib.ExitStack() as stack:
            running = {
                way: stack.enter_context(pgbench(script, count, *address))
                for way, address in ways.items()
            }
            rounds = [
                {way: turn(process, shard) for way, process in running.items()}
                for _ in range(3 * TURNS)
            ]
        for way in ways:
            rate, *cpu = medians(turns[way] for turns in rounds)
            ratio = statistics.median(
                turns[way][0] / max(turns["directly"][0], 1) for turns in rounds
            )
            print(
                "%-7d%-9d%-10s%9.0f%8.2f%19.1f%15.1f" % (batch, count, way, rate, ratio, *cpu),
                flush=True,
            )


for name in SETUPS:
    create_router(name)
for part in os.environ.get("PARTS", "servers clients").split():
    {"servers": servers, "clients": clients}[part]()
