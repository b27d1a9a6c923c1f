"""Faults from routine operation: XID wraparound, freezing, and common DBA tools.

Each fault takes the FaultRun from faults.py, and raises Wrong if the server or tool doesn't behave
as doc/operations/psql.md describes. The oracle then verifies that no job was affected.
"""

import os
import shutil
import subprocess
import time

import psycopg2

# Three steps bring us just short of XID wraparound, so the workload itself crosses the boundary.
AGE_STEP = (1 << 32) // 3 - 50
XIDS_PER_FILE = 1 << 20  # XIDs per pg_xact segment
MAX_WAIT = 120  # seconds to wait for a condition
ASIDE = "-c port=5434 -c jobq.enabled=off"  # hide the server from clients and run no jobs

# Each iteration creates a two-member MultiXact. A pg_multixact/offsets segment holds 65,536.
USE_MULTIXACTS = """DO $$BEGIN SET synchronous_commit = off; FOR i IN 1 .. 66000 LOOP
	PERFORM FROM stress.beat FOR KEY SHARE;
	BEGIN PERFORM FROM stress.beat FOR UPDATE; EXCEPTION WHEN division_by_zero THEN END;
	COMMIT;
END LOOP; END$$"""


class Wrong(Exception):
    """The server or a tool did not behave as documented."""


def tool(run, *args, refused=None):
    """Runs a program while the workload continues, and returns its output.

    If `refused` is given, the program must fail with that message. Otherwise it must succeed.
    """
    with open(os.path.join(run.servers.work, "tool.log"), "w+") as out:
        process = subprocess.Popen(
            args,
            env=run.servers.at(run.servers.primary),
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=out,
        )
        while process.poll() is None:
            run.keep_going()
        out.seek(0)
        text = out.read()
    if (process.returncode != 0) != bool(refused) or (refused and refused not in text):
        raise Wrong("%s ended with %d: %s" % (" ".join(args), process.returncode, text[-1000:]))
    return text


def psql(run, sql, database="postgres"):
    return tool(run, "psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-d", database, "-c", sql).strip()


def is_logged(run, text):
    with open(run.args.log, errors="replace") as f:
        return text in f.read()


def becomes(run, sql):
    """Waits until a query returns a row."""
    limit = time.monotonic() + MAX_WAIT
    while not run.sql(sql):
        if time.monotonic() > limit:
            raise Wrong("no row came from " + sql)
        run.keep_going()


def freeze(run, directory, files):
    """Repeats VACUUM FREEZE until these files are removed, which open transactions can delay."""
    path = os.path.join(run.servers.data(run.servers.primary), directory)
    run.sql("ALTER DATABASE template0 ALLOW_CONNECTIONS true")
    limit = time.monotonic() + MAX_WAIT
    while time.monotonic() < limit:
        tool(run, "vacuumdb", "--all", "--freeze")
        if not set(files) & set(os.listdir(path)):
            return
    raise Wrong(directory + " was not truncated")


def get_old(run):
    """Skips a third of the XID space, then freezes all rows so that pg_xact is truncated."""
    servers = run.servers
    data = servers.data(servers.primary)
    xid = (run.sql("SELECT txid_current()")[0][0] // AGE_STEP + 1) * AGE_STEP
    low = xid % (1 << 32)

    def start():
        servers.pg_ctl(servers.primary, "-o", ASIDE, "start")
        run.conn = psycopg2.connect(host=servers.socket, port=5434)
        run.note_commit_times()
        run.conn.close()
        servers.stop(servers.primary, "fast")
        with open(os.path.join(data, "pg_xact", "%04X" % (low // XIDS_PER_FILE)), "wb") as f:
            f.write(bytes(XIDS_PER_FILE // 4))
        command = ("pg_resetwal", "-e", str(xid >> 32), "-x", str(low), data)
        subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
        servers.start(servers.primary)

    before = os.listdir(os.path.join(data, "pg_xact"))
    t = time.monotonic()
    servers.stop(servers.primary, "fast")
    run.back(t, start, loss=0)
    freeze(run, "pg_xact", before)
    becomes(run, "SELECT 1 WHERE txid_current() > %d" % (xid + 300))


def forget_multixacts(run):
    """Fills a MultiXact segment, then freezes all rows so that the segment is removed."""
    run.sql("TRUNCATE stress.beat; INSERT INTO stress.beat VALUES (0)")
    first = run.sql("SELECT datminmxid::text::int FROM pg_database WHERE datname = 'postgres'")[0][
        0
    ]
    psql(run, USE_MULTIXACTS)
    freeze(run, "pg_multixact/offsets", ["%04X" % (first >> 16)])


def repack(run):
    run.sql("CREATE EXTENSION IF NOT EXISTS pg_repack")
    run.repacked = True
    tool(
        run,
        "pg_repack",
        "--no-kill-backend",
        "-t",
        "jobq_internal.job",
        refused="--exclude-extension=jobq",
    )


def dump(run):
    directory = os.path.join(run.servers.work, "dump")
    tool(run, "pg_dump", "-Fd", "-j2", "-n", "jobq", "-e", "jobq", "-f", directory)
    run.sql("CREATE DATABASE restored TEMPLATE template0")
    tool(run, "pg_restore", "-j2", "--exit-on-error", "-d", "restored", directory)
    psql(run, "SELECT jobq.stop_handlers(), jobq.adopt()", "restored")
    damage = psql(run, "SELECT * FROM jobq.verify()", "restored")
    if damage or psql(run, "SELECT count(*) FROM jobq.jobs", "restored") == "0":
        raise Wrong("the restored dump is empty or damaged: " + damage)
    run.dropped.update(run.sql("SELECT oid FROM pg_database WHERE datname = 'restored'")[0])
    run.sql("DROP DATABASE restored WITH (FORCE)")
    shutil.rmtree(directory)


def base_backup(run):
    directory = os.path.join(run.servers.work, "backup")
    tool(run, "pg_basebackup", "--no-sync", "-c", "fast", "-D", directory)
    tool(run, "pg_verifybackup", directory)
    options = ASIDE + " -c fsync=off"
    tool(run, "pg_ctl", "-D", directory, "-l", directory + ".log", "-o", options, "-w", "start")
    try:
        damage = psql(run, "SELECT * FROM jobq.verify()", "port=5434 dbname=postgres")
    finally:
        tool(run, "pg_ctl", "-D", directory, "-m", "immediate", "stop")
    if damage:
        raise Wrong("the base backup is damaged: " + damage)
    shutil.rmtree(directory)


def amcheck(run):
    tool(run, "pg_amcheck", "--install-missing", "--heapallindexed", "--schema=jobq*", "postgres")


def statements(run):
    run.sql("CREATE EXTENSION IF NOT EXISTS pg_stat_statements")
    becomes(
        run, "SELECT 1 FROM pg_stat_statements WHERE query ~ 'jobq.dequeue' AND shared_blks_hit > 0"
    )


def audit(run):
    psql(run, "SET pgaudit.log = 'function'; SELECT jobq.cancel(1)")
    if not is_logged(run, "FUNCTION,jobq.cancel"):
        raise Wrong("pgaudit has not logged the call")


def cron(run):
    """Enqueues from a pg_cron job, using @reboot to avoid waiting for the next minute."""
    run.sql("CREATE EXTENSION IF NOT EXISTS pg_cron; SELECT jobq.create_queue('cron')")
    run.sql("SELECT cron.schedule('once', '@reboot', $$SELECT jobq.enqueue('cron')$$)")
    run.restart("fast")
    becomes(run, "SELECT 1 FROM jobq.jobs WHERE queue = 'cron'")
    run.sql("SELECT cron.unschedule('once'), jobq.drop_queue('cron', force => true)")


def squeeze(run):
    run.sql("CREATE EXTENSION IF NOT EXISTS pg_squeeze")
    # Newer servers have an allowlist of output plugins.
    if run.sql("SELECT 1 FROM pg_settings WHERE name = 'output_plugin_libraries'"):
        run.sql("ALTER SYSTEM SET output_plugin_libraries = pg_squeeze")
        run.sql("SELECT pg_reload_conf()")
        becomes(run, "SELECT 1 WHERE current_setting('output_plugin_libraries') = 'pg_squeeze'")
    psql(
        run,
        """DO $$BEGIN PERFORM squeeze.squeeze_table('jobq_internal', 'job');
		EXCEPTION WHEN OTHERS THEN RAISE LOG '%', SQLERRM; END$$""",
    )
    if not is_logged(run, "cannot rewrite jobq_internal.job"):
        raise Wrong("pg_squeeze was not refused")


# Maps each fault's name to (label in the report, function, required extension).
OLD_SERVER = {
    "age": ("a third of all transaction ids used up", get_old, None),
    "multixacts": ("MultiXacts used up and forgotten", forget_multixacts, None),
}
TOOLS = {
    "repack": ("pg_repack refused", repack, "pg_repack"),
    "squeeze": ("pg_squeeze refused", squeeze, "pg_squeeze"),
    "dump": ("parallel dump restored", dump, None),
    "backup": ("base backup started", base_backup, None),
    "amcheck": ("pg_amcheck", amcheck, "amcheck"),
    "statements": ("pg_stat_statements read", statements, "pg_stat_statements"),
    "audit": ("pgaudit read", audit, "pgaudit"),
    "cron": ("pg_cron has enqueued", cron, "pg_cron"),
}
