"""Builds the comparison's three short tables."""

from collections import defaultdict
from typing import Any

from figures import Figure, figure_of, number
from tables import COMPARED, best_variant, is_rival, realistic, table, verdict
from titles import HEADLINES, LANGUAGES, WORKLOADS

Peers = list[dict[str, Any]]


def rates(peers: Peers, queue: str, test: str) -> dict[int, float]:
    """Returns a queue's result in each of a headline test's pairs."""
    runs = (run for one in peers if one["name"] == queue for run in one.get(f"headline {test}", []))
    return {run["run"]: run["rate"] for run in runs}


def headlines(peers: Peers) -> str:
    """Takes each ratio within a pair, so that the machine's changing speed cancels out."""
    rows = []
    for test, (title, _, rival) in HEADLINES.items():
        ours, theirs = rates(peers, "jobq", test), rates(peers, rival, test)
        if pairs := ours.keys() & theirs.keys():
            ratio = Figure([ours[run] / theirs[run] for run in pairs])
            medians = [number(Figure(list(side.values())).median) for side in (ours, theirs)]
            rows.append([title, rival, *medians, number(ratio.median), ratio.range()])
    return table(["Test", "Other queue", "jobq", "Other", "Ratio", "Its range"], rows, left=2)


def workloads(peers: Peers) -> str:
    """Compares jobq with the fastest other queue in each local workload."""
    rows = []
    for language, heading in LANGUAGES.items():
        those = realistic(peers, language)
        for name, title in WORKLOADS.items():
            part = f"local {name}"
            ours = best_variant(those, "jobq", language, part, "rate")
            rivals = [one for one in those if is_rival(one) and part in one]
            if ours and rivals:
                theirs, rival = max(
                    (figure_of(one, part, "rate").median, one["name"]) for one in rivals
                )
                rows.append([heading, title, rival, number(ours.median), number(theirs)])
    return table(["Library", "Workload", "Fastest other queue", "jobq", "Other"], rows, left=3)


def wins(peers: Peers) -> str:
    """Lists the measurements in which each other queue beat jobq."""
    found: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for peer in peers:
        queue = f"{peer['name']} ({LANGUAGES[peer['language']]})"
        for part, (title, names) in COMPARED.items():
            for name, words in names.items():
                if verdict(peers, peer, part, name) == "win" and words not in found[queue][title]:
                    found[queue][title].append(words)
    rows = [
        [queue, "; ".join(f"{title} ({', '.join(words)})" for title, words in tests.items())]
        for queue, tests in found.items()
    ]
    return table(["Queue", "Beats jobq's library for the same language in"], rows, left=2)
