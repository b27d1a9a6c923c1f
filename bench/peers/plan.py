"""Decides which measurements run, in which order, and how often."""

import collections
import functools
import os
import sys

import noop
import workloads
from peers import PEERS
from process import COMMANDS, PEERS_DIR
from titles import SUMMARY_QUEUES, SUMMARY_ROWS, WORKLOADS

NOOP_PARTS = {
    "single": noop.part_single,
    "requests": functools.partial(noop.part_concurrent, "requests", noop.REQUESTS),
    "burst": functools.partial(noop.part_concurrent, "burst", noop.BATCH),
    "rate": noop.part_rate,
    "latency": noop.part_latency,
    "groups": noop.part_groups,
    "snapshot": noop.part_snapshot,
    "slow": noop.part_slow,
}
CLOUD_PARTS = ("cloud", "requests", "burst")  # these need Toxiproxy
Step = collections.namedtuple("Step", "part name function peer")


def chosen(variable, choices):
    """Returns the names in an environment variable, or all choices if it is empty."""
    names = os.environ.get(variable, "").split()
    if unknown := set(names) - set(choices):
        sys.exit(f"error: unrecognized name in {variable}: {' '.join(unknown)}")
    return names or list(choices)


def select(language):
    """Returns a language's requested peers that are installed, and jobq if there are any."""
    wanted = chosen("PEERS", {peer.queue for peer in PEERS})
    peers = [peer for peer in PEERS if peer.language == language and peer.is_installed()]
    if not any(peer.queue in wanted for peer in peers):
        return []
    return [peer for peer in peers if peer.queue in ("jobq", *wanted)]


def part_steps(part, peers):
    if part in CLOUD_PARTS and not (PEERS_DIR / "toxiproxy.done").exists():
        return []
    if part in NOOP_PARTS:
        return [Step(part, part, NOOP_PARTS[part], peer) for peer in peers if part in peer.tests]
    return [
        Step(part, f"{part} {name}", functools.partial(workloads.measure, part, name), peer)
        for name in chosen("WORKLOADS", WORKLOADS)
        for peer in peers
        if name in peer.tests
    ]


def is_repeated(step):
    """Returns true for the main measurements. The rest run once, to save time."""
    if os.environ.get("REPEAT") == "all" or step.name == "local query":
        return True
    if step.peer.language == "asyncio":
        return step.part == "local"
    if step.peer.language != "node":
        return False
    if step.part == "local" or step.name in ("cloud progress", "cloud steps"):
        return True
    return step.peer.name in SUMMARY_QUEUES and any(step.name == row[1] for row in SUMMARY_ROWS)


def steps():
    """Returns pairs of a step and a run number. Queues that are compared run back to back."""
    once = [
        step
        for language in chosen("LANGUAGES", COMMANDS)
        for part in chosen("PARTS", [*workloads.SLOTS, *NOOP_PARTS])
        for step in part_steps(part, select(language))
    ]
    runs = range(1, int(os.environ["RUNS"]) + 1)
    return [(step, run) for run in runs for step in once if run == 1 or is_repeated(step)]
