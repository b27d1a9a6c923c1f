"""Generates the comparison, its plot and the page of all results: report.py RESULTS ROOT.

Also prints the summary table, for the project's README.
"""

import json
import pathlib
import re
import sys
import textwrap

import plots
import summaries
from figures import number
from tables import COMPARED, TABLES, django_table, part_table, realistic, settings, workload_table
from titles import HEADLINES, LANGUAGES, label

HERE = pathlib.Path(__file__).parent
PAGES = {
    "comparison.md.in": "doc/internals/comparison.md",
    "results.md.in": "bench/peers/results.md",
}


def series(words):
    """Joins words as in "a, b and c"."""
    return " and ".join(filter(None, [", ".join(words[:-1]), *words[-1:]]))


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
    root = pathlib.Path(sys.argv[2])
    peers = [one for one in results["peers"].values() if one["outcomes"]]
    tables = {f"{part}_table": part_table(peers, part) for part in TABLES}
    for language in LANGUAGES:
        make_table = django_table if language == "django" else workload_table
        tables[f"{language}_table"] = make_table(realistic(peers, language))
    texts = {
        "date": results["date"],
        "commit": results["commit"],
        "hardware": results["hardware"],
        "software": series(results["software"]),
        **{name: f"{value:g}" for name, value in results["options"].items()},
        "pairs": str(
            max(len(one.get(f"headline {test}", [])) for one in peers for test in HEADLINES)
        ),
        "round_trips": round_trips(results.get("round_trips")),
        "repetitions": repetitions(peers),
        "summary": summaries.headlines(peers),
        "workloads": summaries.workloads(peers),
        "wins": summaries.wins(peers),
        "settings": settings(peers, results["commit"]),
        "failures": failures(peers, results["not_installed"]),
        **tables,
    }
    for template, path in PAGES.items():
        page = leave_out((HERE / template).read_text(), tables)
        texts["contents"] = contents(page)
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(reflow(re.sub(r"\{(\w+)\}", lambda name: texts[name[1]], page)))
    plots.draw(realistic(peers, "node"), root / "doc/internals/comparison-workloads.svg")
    print(f"{texts['summary']}\n\n{texts['failures']}".strip())


main()
