"""Shrinks a finding's history to a short script that reproduces it serially in a new database."""

import re
import time

import psycopg2

import server
from calls import marked
from session import Lost, Statement, answer, judge
from world import signature

DB = "fuzz_shrink"
NUMBER = re.compile(r"-?\b0[1-9]\d{2,}\b")


def replay(script, finding, log, setup, deadline):
    """Runs the script. Returns the statements that reproduced the finding, or None."""
    list(server.news(log))
    server.new_database(DB, setup)
    goal = signature(finding.kind, finding.what)
    conns, new, ran, found = {}, {}, [], False
    for old in script:
        if time.monotonic() > deadline:
            break
        # Replace the original IDs and tokens with their equivalents in this database.
        sql = NUMBER.sub(lambda m: new.get(m[0], m[0]), old.sql)
        ran.append(Statement(session=old.session, role=old.role, sql=sql, done=False))
        try:
            if old.session not in conns:
                conns[old.session] = server.connect(DB, "fuzz_" + old.role)
                conns[old.session].cursor().execute(
                    "SET statement_timeout = '1 s'; SET lock_timeout = '200 ms'"
                )
            rows, said, fault = answer(conns[old.session], ran[-1])
        except (Lost, psycopg2.Error):
            conns.pop(old.session, None)
            if finding.kind == "crash":
                break
            continue
        new.update(zip(map(marked, old.ids), map(marked, ran[-1].ids)))
        found = any(signature(*f) == goal for f in judge(old.role, rows, said, fault))
        if found:
            break
    server.calm(DB)  # also terminates the connections in conns
    if finding.kind == "crash":
        found = any(kind == "crash" for kind, _ in server.news(log))
    elif finding.kind == "verify":
        found = any(signature(*row) == goal for row in server.verify(DB))
    return ran if found else None


def shrink(finding, log, setup, seconds):
    """Returns a minimized script, or None if the finding is not reproduced within `seconds`."""
    deadline = time.monotonic() + seconds
    script, ran, history = [], None, finding.history

    def shows(shorter):
        nonlocal script, ran
        shown = (
            shorter
            and time.monotonic() < deadline
            and replay(shorter, finding, log, setup, deadline)
        )
        if shown:
            script, ran = shorter[: len(shown)], shown
        return shown

    # First try only the offending statement, or those in flight at a crash. Then add the earlier
    # successful statements, and finally try the whole history.
    last = [s for s in history[-300:] if not s.done] if finding.kind == "crash" else history[-1:]
    fine = [s for s in history if s.fine and s not in last] + last
    any(
        shows(s)
        for s in (
            last,
            [s for s in fine if s.session == last[-1].session],
            fine[-50:],
            fine,
            history[-200:],
            history,
        )
        if last
    )
    for session in {s.session for s in script}:
        shows([s for s in script if s.session != session])
    size = len(script) // 2
    while size:
        at = 0
        while at < len(script):
            at += 0 if shows(script[:at] + script[at + size :]) else size
        size //= 2
    return ran
