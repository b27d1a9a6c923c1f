"""Builds the tables of all results, and compares each queue with jobq."""

import json

from figures import figure_of
from titles import BARE, LANGUAGES, SETTINGS, WORKLOADS, label

# For each no-op benchmark, maps its table's column headings to result keys.
COSTS = {
    "Jobs/s": "rate",
    "Worker CPU": "worker",
    "Producer CPU": "producer",
    "Server CPU": "server",
}
CONCURRENT = {**COSTS, "Jobs/s, cloud": "cloud"}
TABLES = {
    "single": COSTS,
    "requests": CONCURRENT,
    "burst": CONCURRENT,
    "steady": COSTS,
    "rate": COSTS,
    "latency": {"Enqueue call": "call", "p50": "p50", "p99": "p99", "Call + p50": "total"},
    "snapshot": {"At the start": "first", "At the end": "last"},
    "groups": {"Jobs/s": "rate", "Server CPU": "server"},
    "slow": {"Enqueued/s": "enqueued", "Jobs/s": "rate"},
}
LOWER_IS_BETTER = {"worker", "producer", "server", "call", "p50", "p99", "total"}

# The metrics on which peers are compared with jobq, and their labels where a peer wins.
CPU = {"worker": "worker CPU", "producer": "producer CPU", "server": "server CPU"}
COMPARED = {
    **{
        f"{setting} {name}": (title, {"rate": setting})
        for name, title in WORKLOADS.items()
        for setting in SETTINGS
    },
    "single": ("Single jobs", {"rate": "throughput", **CPU}),
    "requests": ("Concurrent requests", {"rate": "throughput", "cloud": "cloud throughput", **CPU}),
    "burst": ("Bursts", {"rate": "throughput", "cloud": "cloud throughput", **CPU}),
    "steady": ("Steady load", CPU),
    "rate": ("Bulk enqueueing", {"rate": "throughput", **CPU}),
    "latency": (
        "Latency",
        {"call": "enqueue time", "p50": "p50", "p99": "p99", "total": "total latency"},
    ),
    "snapshot": ("Long transactions", {"first": "initial throughput", "last": "final throughput"}),
    "groups": ("FIFO groups", {"rate": "throughput", "server": "server CPU"}),
    "slow": ("Slow commits", {"enqueued": "enqueue rate", "rate": "throughput"}),
}


def table(head: list[str], rows: list[list[str]], left: int = 1) -> str:
    """Returns a Markdown table. The columns after the first `left` are aligned to the right."""
    if not rows:
        return ""
    lines = [
        f"| {' | '.join(line)} |".replace("|  |", "| |").replace("|  |", "| |")
        for line in [head, *rows]
    ]
    return "\n".join([lines[0], "|---" * left + "|---:" * (len(head) - left) + "|", *lines[1:]])


def best(figures, name):
    choose = min if name in LOWER_IS_BETTER else max
    return choose(filter(None, figures), key=lambda figure: figure.median, default=None)


def best_variant(peers, queue, language, part, name):
    variants = [one for one in peers if (one["name"], one["language"]) == (queue, language)]
    return best((figure_of(one, part, name) for one in variants), name)


def is_rival(peer):
    return not peer["name"].startswith(("jobq", BARE))


def verdict(peers, peer, part, name):
    """Compares a peer with jobq in its language: "win", "tie", "loss", or None if not comparable."""
    ours = best_variant(peers, "jobq", peer["language"], part, name)
    theirs = figure_of(peer, part, name)
    if not ours or not theirs or not is_rival(peer) or name not in COMPARED[part][1]:
        return None
    if theirs.ties(ours):
        return "tie"
    return "win" if best([ours, theirs], name) is theirs else "loss"


def cell(peers, peer, part, name="rate"):
    tie = " *tie*" if verdict(peers, peer, part, name) == "tie" else ""
    return f"{figure_of(peer, part, name) or ''}{tie}"


def realistic(peers, language):
    return [one for one in peers if (one["jobs"], one["language"]) == ("realistic", language)]


def workload_table(peers):
    """Returns a table with one column per peer and one row per workload, grouped by setting."""
    rows = []
    for setting, heading in SETTINGS.items():
        names = [name for name in WORKLOADS if any(f"{setting} {name}" in one for one in peers)]
        if names:
            rows.append([f"**{heading}**", *[""] * len(peers)])
        for name in names:
            rows.append(
                [WORKLOADS[name], *(cell(peers, one, f"{setting} {name}") for one in peers)]
            )
    return table(["Jobs/s", *(one["name"] for one in peers)], rows)


def django_table(peers):
    rows = [
        [label(one), *(cell(peers, one, f"{setting} query") for setting in SETTINGS)]
        for one in peers
    ]
    return table(["Tasks/s", *SETTINGS.values()], rows)


def part_table(peers, part):
    """Returns a table with one row per peer, grouped by language."""
    columns, rows = TABLES[part], []
    for language, title in LANGUAGES.items():
        those = [one for one in peers if one["language"] == language and part in one]
        if those:
            rows.append([f"**{title}**", *[""] * len(columns)])
            rows += [
                [label(one), *(cell(peers, one, part, name) for name in columns.values())]
                for one in those
            ]
    return table(["", *columns], rows)


def settings(results, commit):
    rows = []
    for one in results:
        if "version" in one:
            text = json.dumps(one["settings"])
            rows.append(
                [
                    LANGUAGES[one["language"]],
                    one["jobs"],
                    label(one),
                    one["version"].replace("this checkout", f"`{commit}`"),
                    f"`{text}`" if text != "{}" else "none",
                ]
            )
    return table(["Language", "Jobs", "Queue", "Version", "Settings"], rows, left=5)
