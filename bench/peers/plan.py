"""Decides which measurements run, in which order, and how often."""

import collections
import functools
import os
import sys

import headline
import noop
import workloads
from peers import PEERS
from process import COMMANDS, PEERS_DIR
from titles import HEADLINES, WORKLOADS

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
        Step(part, f"{part} {name}", functools.partial(workloads.part, part, name), peer)
        for name in chosen("WORKLOADS", WORKLOADS)
        for peer in peers
        if name in peer.tests
    ]


def headline_runs(languages: list[str]) -> list[tuple[Step, int]]:
    """Returns jobq's runs and its rival's, in pairs. They take turns to go first."""
    runs = []
    for run in range(1, headline.PAIRS + 1):
        for test, (_, language, rival) in HEADLINES.items():
            function = functools.partial(headline.part, test)
            pair = [
                (Step("headline", f"headline {test}", function, peer), run)
                for peer in select(language)
                if language in languages and peer.name in ("jobq", rival) and test in peer.tests
            ]
            runs += pair if run % 2 else reversed(pair)
    return runs


def is_repeated(step):
    """Returns true for the main measurements. The rest run once, to save time."""
    main = step.part == "local" and step.peer.language in ("node", "asyncio", "django")
    return main or os.environ.get("REPEAT") == "all"


def steps():
    """Returns pairs of a step and a run number. Queues that are compared run back to back."""
    languages = chosen("LANGUAGES", COMMANDS)
    parts = chosen("PARTS", ["headline", *workloads.SLOTS, *NOOP_PARTS])
    once = [
        step
        for language in languages
        for part in parts
        if part != "headline"
        for step in part_steps(part, select(language))
    ]
    runs = range(1, int(os.environ["RUNS"]) + 1)
    rest = [(step, run) for run in runs for step in once if run == 1 or is_repeated(step)]
    return headline_runs(languages) + rest if "headline" in parts else rest
