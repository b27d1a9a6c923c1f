"""Runs each call in the two databases that aged.sh has built, and compares the results.

With an argument, it runs only the calls whose labels match that regular expression.
"""

import re
import sys
import time

import psycopg

from calls import all_calls

MAX_RATIO = 3
DASHBOARD_TIMEOUT = 5  # seconds, as in tools/web/session.c

monitor = psycopg.connect(dbname="postgres", autocommit=True)


def connect(database):
    db = psycopg.connect(dbname=database, autocommit=True, prepare_threshold=None)
    db.execute("SET ROLE ops")
    return db


def buffers_so_far():
    """Returns buffers used for planning and execution by role ops, excluding background workers."""
    sql = """SELECT coalesce(sum(shared_blks_hit + shared_blks_read), 0)::bigint
        FROM pg_stat_statements(false) s JOIN pg_roles r ON r.oid = s.userid
        WHERE r.rolname = 'ops'"""
    return monitor.execute(sql).fetchone()[0]


def measure(db, call):
    """Runs a call and rolls it back. Returns the buffers used and the elapsed seconds."""
    with db.transaction(force_rollback=True):
        if call.setup:
            db.execute(call.setup)
        before, start = buffers_so_far(), time.perf_counter()
        call.run(db)
        seconds = time.perf_counter() - start
        # pg_stat_statements doesn't count a parameterized statement until the next one begins.
        db.execute("SELECT")
        return buffers_so_far() - before, seconds


def main(pattern=""):
    young, aged = connect("young"), connect("aged")
    timings, ratios, misses = [], [], []
    print(f"{'ms':>8}{'buffers':>10}{'young':>7}{'ratio':>6}  call")
    for young_call, call in zip(all_calls(young), all_calls(aged), strict=True):
        label = f"{call.source}: {call.label}"
        if not re.search(pattern, label):
            continue
        buffers, seconds = measure(aged, call)
        timings.append((seconds, label))
        if call.source == "dashboard" and seconds > DASHBOARD_TIMEOUT:
            misses.append(f"timeout: {label}")
        comparison = ""
        if call.small:
            # Compare warm runs, since a first run's catalog reads would mask any difference.
            measure(young, young_call)
            baseline, buffers = measure(young, young_call)[0], measure(aged, call)[0]
            ratios.append(buffers / max(baseline, 1))
            comparison = f"{baseline:7}{ratios[-1]:6.1f}"
            if ratios[-1] > MAX_RATIO:
                misses.append(f"{ratios[-1]:.1f} times as many buffers: {label}")
        print(f"{seconds * 1000:8.0f}{buffers:10}{comparison:13}  {label:.110}", flush=True)

    print("\nThe ten slowest calls, in seconds:")
    for seconds, label in sorted(timings, reverse=True)[:10]:
        print(f"{seconds:8.2f}  {label:.200}")
    print(f"\n{len(timings)} calls, {len(ratios)} of them on the small queue.")
    print(f"The highest buffer ratio is {max(ratios, default=0):.1f}.", *misses, sep="\n")
    return 1 if misses else 0


sys.exit(main(*sys.argv[1:]))
