"""The fuzzer's entry point; see run.sh. Runs short rounds in new databases until time is up."""

import argparse
import collections
import os
import random
import sys
import time

import psycopg2

import server
from calls import Calls
from dba import Dba
from session import Session
from shrink import shrink
from world import World

ROLES = (
    "root",
    "owner",
    "owner",
    "enqueue",
    "consume",
    "consume",
    "manage",
    "monitor",
    "nobody",
    "vault",
)
SCALE = int(os.environ.get("JOBQ_TIMEOUT_SCALE", 1))


def watch(worlds, sessions, log):
    """Watches for errors in the server log and for hung statements until the round finishes."""
    end = worlds[0].until + 60 * SCALE
    while any(s.is_alive() for s in sessions):
        time.sleep(0.5)
        for kind, what in server.news(log):
            worlds[0].found(kind, what)
            if kind == "crash":
                worlds[0].until = worlds[1].until = 0
        try:
            for pid, what in server.query("postgres", server.SLOW, {"scale": SCALE}):
                worlds[0].found("hang", what)
                server.query("postgres", "SELECT pg_terminate_backend(%s)", (pid,))
        except psycopg2.Error:
            pass  # the server is restarting
        if time.monotonic() > end:
            worlds[0].found("hang", "a session is still running long after the round finished")
            break


def play(seconds, seed, setup, findings, log):
    """Runs one round and returns its two World objects."""
    for db in ("fuzz", "fuzz_other"):
        server.new_database(db, setup)
    catalog = Calls(server.connect("fuzz").cursor(), set(ROLES))
    world = World("fuzz", catalog, findings, seconds)
    other = World("fuzz_other", catalog, findings, seconds, strict=False)
    before = set(server.query("fuzz", server.PRIVILEGES))
    sessions = [Session(world, role, n, seed) for n, role in enumerate(ROLES)] + [
        Dba(world, "root", 9, seed)
    ]
    sessions += [Session(other, "root", n, seed) for n in range(2)] + [Dba(other, "root", 9, seed)]
    for s in sessions:
        s.start()
    watch((world, other), sessions, log)
    try:
        server.calm("fuzz_other")
        server.calm("fuzz")
        gained = set(server.query("fuzz", server.PRIVILEGES)) - before
        for kind, what in [("privileges", row[0]) for row in gained] + server.verify("fuzz"):
            world.found(kind, what)
    except psycopg2.OperationalError:
        if not any(f.kind == "crash" for f in findings.values()):
            raise
        # Ignore the error: the job that crashed the server can crash it again after the restart.
    for kind, what in server.news(log):
        world.found(kind, what)
    return world, other


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--log", required=True, help="path to the server log")
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--soak", dest="seconds", action="store_const", const=600)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(10**9))
    parser.add_argument(
        "--shrink", type=float, default=40, metavar="SECONDS", help="time to shrink one finding"
    )
    args = parser.parse_args()
    print("seed %d" % args.seed, flush=True)
    setup = open(os.path.join(os.path.dirname(__file__), "setup.sql")).read()
    log = open(args.log, errors="replace")
    findings, answers, rounds = {}, collections.Counter(), 0
    end = time.monotonic() + args.seconds
    while time.monotonic() < end - 5 and len(findings) < 30:
        rounds += 1
        for world in play(
            min(20, end - time.monotonic()), "%d/%d" % (args.seed, rounds), setup, findings, log
        ):
            answers += world.answers
    for finding in list(findings.values())[:8]:  # shrink only the first few
        try:
            script = None if finding.kind == "hang" else shrink(finding, log, setup, args.shrink)
        except psycopg2.OperationalError:  # the server crashed outside the replayed script
            script = None
        print("\n%s: %.1000s" % (finding.kind, finding.what))
        print(
            "to reproduce, run test/fuzz/setup.sql and then:"
            if script
            else 'not reproduced; the last statements were ("..." means no response):'
        )
        for s in (script or finding.history[-12:])[:40]:
            print("  %s:%s %.600s;" % (s.session, "" if s.done else " ...", s.sql), flush=True)
    print(
        "\nseed %d: %d rounds, %d calls, %d of them successful; never successful: %s; %d findings"
        % (
            args.seed,
            rounds,
            sum(answers.values()),
            sum(n for (_, state), n in answers.items() if state == "ok"),
            " ".join(f[0] for f in world.catalog.functions if not answers[f[0], "ok"]),
            len(findings),
        )
    )
    for finding in findings.values():  # repeat them, in case only the log's tail is shown
        print("%s: %.300s" % (finding.kind, finding.what))
    sys.stdout.flush()
    os._exit(1 if findings else 0)  # exit without waiting for hung threads


main()
