"""Generates the comparison page and its plot from saved results: report.py RESULTS DIRECTORY.

Also prints the summary table, for the project's README.
"""

import json
import pathlib
import re
import sys
import textwrap

import plots
from figures import figure_of, number
from titles import BARE, LANGUAGES, SETTINGS, SUMMARY_QUEUES, SUMMARY_ROWS, WORKLOADS, label

HERE = pathlib.Path(__file__).parent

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

# The metrics on which peers are compared with jobq, and their labels in the verdicts table.
CPU = {"worker": "worker CPU", "producer": "producer CPU", "server": "server CPU"}
COMPARED = {
    **{
        f"{setting} {name}": (f"{title}, {setting}", {"rate": "throughput"})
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


def series(words):
    """Joins words as in "a, b and c"."""
    return " and ".join(filter(None, [", ".join(words[:-1]), *words[-1:]]))


def table(head, rows, align="---:"):
    if not rows:
        return ""
    lines = [
        f"| {' | '.join(line)} |".replace("|  |", "| |").replace("|  |", "| |")
        for line in [head, *rows]
    ]
    return "\n".join([lines[0], "|---" + f"|{align}" * (len(head) - 1) + "|", *lines[1:]])


def best(figures, name):
    choose = min if name in LOWER_IS_BETTER else max
    return choose(filter(None, figures), key=lambda figure: figure.median, default=None)


def best_variant(peers, queue, language, part, name):
    variants = [one for one in peers if (one["name"], one["language"]) == (queue, language)]
    return best((figure_of(one, part, name) for one in variants), name)


def verdict(peers, peer, part, name):
    """Compares a peer with jobq in its language: "win", "tie", "loss", or None if not comparable."""
    ours = best_variant(peers, "jobq", peer["language"], part, name)
    theirs = figure_of(peer, part, name)
    is_rival = not peer["name"].startswith(("jobq", BARE))
    if not ours or not theirs or not is_rival or name not in COMPARED[part][1]:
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


def verdicts(peers):
    """Lists the measurements in which another queue beat jobq or tied with it."""
    rows = []
    for part, (title, names) in COMPARED.items():
        for peer in peers:
            wins, ties = (
                [words for name, words in names.items() if verdict(peers, peer, part, name) == kind]
                for kind in ("win", "tie")
            )
            if wins or ties:
                queue = f"{label(peer)} ({LANGUAGES[peer['language']]})"
                rows.append([title, queue, ", ".join(wins), ", ".join(ties)])
    if not rows:
        return "No other queue beat jobq or tied with it in these tests."
    return "These queues beat or tied with jobq's library for the same language:\n\n" + table(
        ["Test", "Queue", "Beats jobq on", "Ties on"], rows, align="---"
    )


def summary(peers):
    """Returns the README's table. The best result in a row is bold, as are any that tie with it."""
    rows = []
    for title, part, name, unit in SUMMARY_ROWS:
        figures = [best_variant(peers, queue, "node", part, name) for queue in SUMMARY_QUEUES]
        winners = [one for one in figures if one and one.ties(best(figures, name))]
        row = [title]
        for queue, figure in zip(SUMMARY_QUEUES, figures, strict=True):
            if not figure:
                row.append("Pro only" if (queue, part) == ("BullMQ on Redis", "groups") else "")
            elif figure in winners:
                tie = f" (tie: {figure.range()})" if len(winners) > 1 else ""
                row.append(f"**{number(figure.median)}{unit}**{tie}")
            else:
                row.append(number(figure.median) + unit)
        rows.append(row)
    return table(["Node.js client", *SUMMARY_QUEUES], rows)


def leave_out(page, tables):
    """Removes each section whose first table has no results."""

    def keep(section):
        found = re.search(r"\{(\w+_table)\}", section)
        return not found or tables[found[1]]

    return "".join(filter(keep, re.split(r"(?m)^(?=## )", page)))


def contents(page):
    titles = re.findall(r"(?m)^## (.*)", page)
    return "\n".join(
        f"- [{title}](#{title.lower().replace('.', '').replace(' ', '-')})" for title in titles
    )


def repetitions(peers):
    runs = {len(one.get(part, [])) for one in peers for part in COMPARED} - {0, 1}
    if not runs:
        return "Each measurement ran only once."
    return (
        f"The main results are the median of {' or '.join(map(str, sorted(runs)))} runs, "
        "with the lowest and highest results in parentheses."
    )


def round_trips(medians):
    if not medians:
        return ""
    return (
        f"On an idle connection, a round trip took {number(medians['cloud'])} ms, "
        f"compared with {number(medians['local'])} ms locally."
    )


def failures(peers, not_installed):
    lines = not_installed + [
        f"{label(one)} ({LANGUAGES[one['language']]}, {name}): {outcome}"
        for one in peers
        for name, outcome in one["outcomes"].items()
        if outcome != "ok"
    ]
    if not lines:
        return ""
    return "These installations or measurements failed:\n\n- " + "\n- ".join(lines)


def settings(results):
    rows = []
    for one in results:
        if "version" in one:
            text = json.dumps(one["settings"])
            rows.append(
                [
                    LANGUAGES[one["language"]],
                    one["jobs"],
                    label(one),
                    one["version"],
                    f"`{text}`" if text != "{}" else "none",
                ]
            )
    return table(["Language", "Jobs", "Queue", "Version", "Settings"], rows, align="---")


def reflow(page):
    """Wraps paragraphs and lists at 100 columns after the placeholders have been filled in."""
    blocks = page.strip().split("\n\n")
    for i, block in enumerate(blocks):
        if not block.startswith(("|", "#", "!", "```")):
            items = [item.replace("\n", " ") for item in re.split(r"\n(?=- )", block)]
            blocks[i] = "\n".join(
                textwrap.fill(
                    re.sub(" +", " ", item),
                    100,
                    subsequent_indent="  " * item.startswith("- "),
                    break_long_words=False,
                    break_on_hyphens=False,
                )
                for item in items
            )
    return "\n\n".join(block for block in blocks if block) + "\n"


def main():
    results = json.loads(pathlib.Path(sys.argv[1]).read_text())
    out = pathlib.Path(sys.argv[2])
    peers = [one for one in results["peers"].values() if one["outcomes"]]
    tables = {f"{part}_table": part_table(peers, part) for part in TABLES}
    for language in LANGUAGES:
        make_table = django_table if language == "django" else workload_table
        tables[f"{language}_table"] = make_table(realistic(peers, language))
    page = leave_out((HERE / "page.md").read_text(), tables)
    plots.draw(realistic(peers, "node"), out / "comparison-workloads.svg")
    seconds = results["options"]["SECS"]
    texts = {
        "date": results["date"],
        "hardware": results["hardware"],
        "software": series(results["software"]),
        "seconds": f"{seconds:g}",
        "snapshot_seconds": f"{results['options']['SNAPSHOT_SECS']:g}",
        "round_trips": round_trips(results.get("round_trips")),
        "repetitions": repetitions(peers),
        "contents": contents(page),
        "summary": summary(peers),
        "verdicts": verdicts(peers),
        "settings": settings(peers),
        "failures": failures(peers, results["not_installed"]),
        **tables,
    }
    page = reflow(re.sub(r"\{(\w+)\}", lambda found: texts[found[1]], page))
    (out / "comparison.md").write_text(page)
    print(f"{texts['summary']}\n\n{texts['failures']}".strip())


main()
