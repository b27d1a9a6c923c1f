"""Runs hammer.py with random delays injected into lease table updates. See pauses.c and run.sh."""

import argparse
import itertools
import random
import sys
import time

import psycopg2

import hammer


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--seconds", type=float, default=300)
    end = time.monotonic() + parser.parse_known_args()[0].seconds
    conn = psycopg2.connect()
    conn.autocommit = True
    cur = conn.cursor()
    cur.execute(
        "CREATE EXTENSION jobq; CREATE SCHEMA stress; SELECT pg_relation_filenode('jobq_internal.lease')"
    )
    cur.execute("ALTER SYSTEM SET pauses.file = %s", cur.fetchone())
    cur.execute("SELECT pg_reload_conf()")
    parts = itertools.takewhile(
        lambda _: time.monotonic() < end,
        itertools.cycle(("share", "share", "share", "expire", "claim")),
    )
    for name, wrong, jobs in hammer.run(conn, random.Random(), 20000, parts):
        print(
            "%s: %d jobs, %s" % (name, jobs, "; ".join(wrong) or "none lost, none twice"),
            flush=True,
        )
        if wrong:
            sys.exit(1)


main()
