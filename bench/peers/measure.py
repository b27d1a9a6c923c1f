"""Measures jobq and its peers in alternating runs. peers.sh runs it as: measure.py RESULTS.

The JSON file RESULTS is updated after every measurement, and holds everything that report.py needs.
Measurements that are already in the file are skipped.
"""

import json
import os
import pathlib
import signal
import sys
import time

import machine
import noop
import plan
from peers import PEERS
from process import PEERS_DIR, Failed, note

import servers

TIMEOUT = 120  # seconds, for one measurement including its setup, but not a long transaction


def time_out(*_):
    raise Failed("timed out")


def attempt(step, run):
    """Runs a measurement unless it has already succeeded. A failure is recorded, not raised."""
    peer, name = step.peer, f"{step.name}, run {run}"
    outcomes = peer.results["outcomes"]
    if outcomes.get(name) == "ok":
        return
    peer.run = run
    signal.signal(signal.SIGALRM, time_out)
    signal.alarm(TIMEOUT + int(noop.SNAPSHOT_SECONDS) * (step.part == "snapshot"))
    try:
        step.function(peer)
        outcomes[name] = "ok"
    except Exception as error:
        note(f"FAILED: {name}: {peer.title()}: {error!r}; see {PEERS_DIR}/last-errors.log")
        outcomes[name] = str(error)
    finally:
        signal.alarm(0)


def forget_broken_pairs(steps: list[tuple[plan.Step, int]]) -> None:
    """Makes both halves of an incomplete headline pair run again, so that they are back to back."""
    halves = [
        (f"{step.name}, run {run}", step.peer.results["outcomes"])
        for step, run in steps
        if step.part == "headline"
    ]
    broken = {name for name, outcomes in halves if outcomes.get(name) != "ok"}
    for name, outcomes in halves:
        if name in broken:
            outcomes.pop(name, None)


def load(path):
    """Returns the saved results, or empty results for a new comparison."""
    options = {name: float(os.environ[name]) for name in ("SECS", "HEADLINE_SECS", "SNAPSHOT_SECS")}
    if path.exists():
        saved = json.loads(path.read_text())
        if saved["options"] != options:
            sys.exit(f"error: to resume, use the same options as before: {saved['options']}")
        if saved["commit"] != machine.commit():
            sys.exit(f"error: to resume, use the same commit as before: {saved['commit']}")
        return saved
    return {
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "commit": machine.commit(),
        "hardware": machine.hardware(),
        "software": machine.software(),
        "options": options,
        "peers": {},
    }


def save(path, results):
    """Replaces the file atomically, so that an interruption cannot destroy earlier results."""
    temporary = path.with_suffix(".tmp")
    temporary.write_text(json.dumps(results, indent=1))
    temporary.replace(path)


def main():
    path = pathlib.Path(sys.argv[1])
    results = load(path)
    results["not_installed"] = (PEERS_DIR / "missing").read_text().splitlines()
    for peer in PEERS:
        peer.results = results["peers"].setdefault(peer.title(), peer.results)

    steps = plan.steps()
    if not steps:
        sys.exit(
            "error: nothing to measure; check PARTS, LANGUAGES, WORKLOADS and the peers' names"
        )
    if any(step.part in plan.CLOUD_PARTS for step, _ in steps):
        servers.add_network_delay()
        results["round_trips"] = servers.round_trips()
    forget_broken_pairs(steps)
    start = time.monotonic()
    for finished, (step, run) in enumerate(steps):
        minutes = (time.monotonic() - start) / 60
        note(f"{finished} of {len(steps)} measurements done in {minutes:.2f} minutes")
        if run > 1 and step.part != "headline" and minutes > float(os.environ["MINUTES"]):
            note("reached the time limit; use --resume to run the remaining measurements")
            break
        attempt(step, run)
        save(path, results)


main()
