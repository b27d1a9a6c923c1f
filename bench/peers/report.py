"""Writes the page of the comparison, and its plots, from the results of measure.py: report.py RESULTS DIRECTORY."""

import json
import os
import pathlib
import platform
import re
import statistics
import subprocess
import sys
import textwrap

import plots

HERE = pathlib.Path(__file__).parent
LANGUAGES = {"node": "Node.js", "python": "Python", "go": "Go"}


def number(value):
    """Three digits are all that such a measurement can tell."""
    if value >= 100:
        digits = 10 ** max(0, len(str(int(value))) - 3)
        return f"{round(value / digits) * digits:,}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def median(results, part, name):
    values = [run[name] for run in results.get(part, []) if name in run]
    return statistics.median(values) if values else None


def cell(value):
    return "" if value is None else number(value)


def label(results, variants=True):
    if results["name"] == "jobq" or not variants:
        return results["name"]
    return f"{results['name']}, {results['variant']}"


def table(head, rows):
    lines = [
        f"| {' | '.join(line)} |".replace("|  |", "| |").replace("|  |", "| |")
        for line in [head, *rows]
    ]
    return "\n".join([lines[0], "|---" + "|---:" * (len(head) - 1) + "|", *lines[1:]])


def by_language(results, part, columns, variants=True):
    """One table: a row for each program that took part, under the name of its language."""
    rows = []
    for language, title in LANGUAGES.items():
        those = [one for one in results if one["language"] == language and part in one]
        if those:
            rows.append([f"**{title}**", *[""] * len(columns)])
            rows += [
                [label(one, variants), *(cell(read(one)) for read in columns.values())]
                for one in those
            ]
    return table(["", *columns], rows)


def column(part, name):
    return lambda one: median(one, part, name)


def cost_table(results, part):
    """The jobs per second of a part, and the processor times per job."""
    costs = {who: column(part, who) for who in ("worker", "producer", "server")}
    return by_language(results, part, {"jobs/s": column(part, "rate"), **costs})


# What can be better in a peer: the part, the number, whether more is better, and how the page says it.
MERITS = [
    ("single", "rate", True, "runs more single jobs per second"),
    ("single", "server", False, "needs less of the server's time for single jobs"),
    ("single", "worker", False, "needs less of the worker's time for single jobs"),
    ("single", "producer", False, "needs less of the producers' time for single jobs"),
    ("steady", "server", False, "needs less of the server's time under a steady load"),
    ("steady", "worker", False, "needs less of the workers' time under a steady load"),
    ("steady", "producer", False, "needs less of the producers' time under a steady load"),
    ("rate", "rate", True, "runs more jobs per second in batches"),
    ("rate", "worker", False, "needs less of the worker's time for batches"),
    ("rate", "producer", False, "needs less of the producer's time for batches"),
    ("rate", "server", False, "needs less of the server's time for batches"),
    ("latency", "call", False, "enqueues a single job faster"),
    ("latency", "total", False, "starts a job sooner, if the enqueue call counts"),
    ("latency", "p50", False, "starts a job of an idle queue sooner (p50)"),
    ("latency", "p99", False, "starts a job of an idle queue sooner (p99)"),
    ("delayed", "rate", True, "runs more jobs beside delayed ones"),
    ("delayed", "filled", True, "enqueues delayed jobs faster"),
    ("groups", "rate", True, "runs more jobs of ordered groups"),
    ("limits", "few", True, "runs more jobs with a limit on few keys"),
    ("limits", "many", True, "runs more jobs with a limit on many keys"),
]
SLOW_MERITS = [
    ("slow", "enqueued", True, "enqueues more jobs without keys"),
    ("slow", "rate", True, "runs more jobs without keys"),
    ("slow_keys", "enqueued", True, "enqueues more jobs with keys"),
    ("slow_keys", "busy", True, "runs more jobs of the busy key"),
    ("slow_keys", "rate", True, "runs more jobs of the other keys"),
]


def better(results, candidates, where):
    """The measurements in which a peer has beaten jobq's library of the same language."""
    lines = []
    for one in results:
        merits = []
        for part, name, more, words in candidates:
            ours = next(
                (
                    other
                    for other in results
                    if (other["name"], other["language"]) == ("jobq", one["language"])
                    and part in other
                ),
                one,
            )
            theirs, own = median(one, part, name), median(ours, part, name)
            if (
                one is not ours
                and None not in (theirs, own)
                and (theirs > own if more else theirs < own)
            ):
                merits.append(words)
        if merits:
            lines.append(f"- {label(one)}: {'; '.join(merits)}")
    if not lines:
        return f"{where}, no other queue had a better number than jobq's library of its language."
    return (
        f"{where}, these had better numbers than jobq's library of their language:\n\n"
        + "\n".join(lines)
    )


# The sections of the page that are about one part of the measurements.
SECTIONS = {
    "Jobs one by one": "single",
    "A steady load": "steady",
    "Jobs in batches": "rate",
    "An idle queue": "latency",
    "An old snapshot": "snapshot",
    "A million delayed jobs": "delayed",
    "Ordered groups": "groups",
    "Limits per key": "limits",
    "Slow commits": "slow",
}


def link_and_section(title):
    """The patterns of a section's line in the table of contents, and of the section itself."""
    return rf"(?m:^- \[{title}\].*\n)", rf"(?ms:^## {title}\n.*?(?=^## ))"


def leave_out(page, done):
    """Removes the sections whose part was not measured, and the links to them."""
    for title, part in SECTIONS.items():
        if not any(part in one for one in done):
            page = re.sub("|".join(link_and_section(title)), "", page)
    return page


def replace_section(old, new, title, following):
    """Puts one section of the new page and its link into the old page, before the following one."""
    for own, next_one in zip(link_and_section(title), link_and_section(following), strict=True):
        old = re.sub(own, "", old)
        place = re.search(next_one, old).start()
        old = old[:place] + re.search(own, new)[0] + old[place:]
    return old


def settings(results):
    rows = []
    for one in results:
        if "version" in one:
            text = json.dumps(one["settings"])
            rows.append(
                [
                    LANGUAGES[one["language"]],
                    label(one),
                    one["version"],
                    f"`{text}`" if text != "{}" else "none",
                ]
            )
    return table(["", "", "version", "settings"], rows).replace("---:", "---")


def reflow(page):
    """Fills the lines of paragraphs and lists again, since what was put into them has made some too long."""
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


def output_of(*command):
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


def machine():
    model = re.search(
        r"^model name\s*: (.*)$", pathlib.Path("/proc/cpuinfo").read_text(), re.MULTILINE
    )
    memory = (
        int(re.search(r"MemTotal:\s*(\d+)", pathlib.Path("/proc/meminfo").read_text())[1]) / 1024**2
    )
    cores = f"{os.cpu_count()} processor cores" + (f" ({model[1].strip()})" if model else "")
    return (
        f"{cores} and {memory:.0f} GB of memory, and runs Linux {platform.release().split('-')[0]}"
    )


def main():
    results = json.loads(pathlib.Path(sys.argv[1]).read_text())
    out = pathlib.Path(sys.argv[2])
    done = [one for one in results if set(one) & {*SECTIONS.values(), "slow_keys"}]
    runs = max((len(one.get(part, [])) for one in done for part in ("single", "rate")), default=0)
    missing = (pathlib.Path(os.environ["PEERS_DIR"]) / "missing").read_text().splitlines()
    missing += [f"{label(one)}, {error}" for one in results for error in one.get("errors", [])]
    node = (
        output_of(os.environ["PEERS_DIR"] + "/new-node/node_modules/node/bin/node", "--version")
        if "node" in {one["language"] for one in done}
        else ""
    )
    servers = [
        output_of(
            "psql",
            "-XAtc",
            "SELECT 'PostgreSQL ' || split_part(current_setting('server_version'), ' ', 1)",
        )
    ]
    if os.environ["REDIS_CLI"]:
        info = output_of(*os.environ["REDIS_CLI"].split(), "info", "server")
        servers.append("Redis " + re.search(r"redis_version:(\S+)", info)[1])
    languages = [f"Node.js {node[1:]}"] if node else []
    languages.append("Python " + output_of(sys.executable, "--version").split()[1])
    if any(one["language"] == "go" for one in done):
        languages.append("Go " + output_of("go", "env", "GOVERSION")[2:])

    day = output_of("date", "-u", "+%Y-%m-%d")
    groups = {
        "jobs/s": column("groups", "rate"),
        "best run": lambda one: max(run["rate"] for run in one["groups"]),
        "server": column("groups", "server"),
    }
    page = leave_out((HERE / "page.md").read_text(), done)
    versions = {one["name"]: one["version"] for one in done if one["name"] != "jobq"}
    versions = [f"{name} {version.split(',')[0]}" for name, version in versions.items()]
    only_slow = os.environ["PARTS"].split() == ["slow"] and (out / "comparison.md").exists()
    if only_slow and missing:
        sys.exit("The page is unchanged, because these are missing:\n" + "\n".join(missing))
    texts = {
        "about": f"The numbers below are of {day}, with {', '.join(servers + languages)}.",
        "single_table": cost_table(done, "single"),
        "steady_table": cost_table(done, "steady"),
        "rate_table": cost_table(done, "rate"),
        "latency_table": by_language(
            done,
            "latency",
            {
                "call": column("latency", "call"),
                "p50": column("latency", "p50"),
                "p99": column("latency", "p99"),
                "call + p50": column("latency", "total"),
            },
        ),
        "snapshot_table": by_language(
            done,
            "snapshot",
            {"at first": column("snapshot", "first"), "at the end": column("snapshot", "last")},
            variants=False,
        ),
        "snapshot_seconds": str(
            max((len(run["seconds"]) for one in done for run in one.get("snapshot", [])), default=0)
        ),
        "delayed_table": by_language(
            done,
            "delayed",
            {
                "delayed jobs": column("delayed", "delayed"),
                "enqueued/s": column("delayed", "filled"),
                "jobs/s": column("delayed", "rate"),
                "without them": column("rate", "rate"),
            },
            variants=False,
        ),
        "delayed": f"{int(os.environ['DELAYED']):,}",
        "groups_table": by_language(done, "groups", groups, variants=False),
        "limits_table": by_language(
            done,
            "limits",
            {"10 keys": column("limits", "few"), "10,000 keys": column("limits", "many")},
            variants=False,
        ),
        "slow_table": by_language(
            done,
            "slow",
            {"enqueued/s": column("slow", "enqueued"), "jobs/s": column("slow", "rate")},
        ),
        "slow_keys_table": by_language(
            done,
            "slow_keys",
            {
                "enqueued/s": column("slow_keys", "enqueued"),
                "busy key": column("slow_keys", "busy"),
                "other keys": column("slow_keys", "rate"),
            },
        ),
        "slow_seconds": f"{3 * float(os.environ['SECS']):g}",
        "slow_better": better(done, SLOW_MERITS, "With slow commits"),
        "slow_about": f"This section is of {day}, with {', '.join(servers[:1] + versions)}. Its machine has {machine()}."
        if only_slow
        else "",
        "better": better(done, MERITS, "With fast commits"),
        "machine": machine(),
        "seconds": f"{float(os.environ['SECS']):g}",
        "runs": f"Rates and latencies are medians of {runs} runs." if runs > 1 else "",
        "settings_table": settings(done),
        "missing": "These could not be installed or measured on this machine:\n\n"
        + "\n".join(f"- {line}" for line in missing)
        if missing
        else "",
        **plots.draw(done, out, label, median),
    }
    page = reflow(re.sub(r"\{(\w+)\}", lambda found: texts[found[1]], page))
    path = out / "comparison.md"
    if only_slow:
        page = replace_section(path.read_text(), page, "Slow commits", "What others do better")
    path.write_text(page)


main()
