"""Compares the results that manual.sh writes to stdin with expected.txt, and prints the totals.

The argument is the version whose manual was run.
"""

import re
import sys
from pathlib import Path

LIST = Path("test/releases/expected.txt")


def read_list() -> list[tuple[str, str]]:
    """Returns each entry's "PAGE LANGUAGE" and its quotation from the changelog."""
    text = re.sub(r"^#.*", "", LIST.read_text(), flags=re.M)
    entries = [entry.split() for entry in re.split(r"\n(?=\S)", text) if entry.strip()]
    return [(" ".join(words[:2]), " ".join(words[2:])) for words in entries]


def upgrade_steps(release: str) -> set[str]:
    """Returns the bold openings of the changelog's upgrade steps since the release."""
    newer = Path("CHANGELOG.md").read_text().partition(f"\n## {release} ")[0]
    sections = "".join(re.findall(r"^### Upgrading$(.*?)(?=^###? |\Z)", newer, re.M | re.S))
    openings = re.findall(r"^- (\*\*.*?\*\*)", sections, re.M | re.S)
    return {" ".join(step.split()) for step in openings}


def main() -> None:
    entries, steps = read_list(), upgrade_steps(sys.argv[1])
    listed = {example for example, _ in entries}
    failing: set[str] = set()
    passed = failed = 0
    for line in sys.stdin:
        name = re.match(r"not ok - (\S+\.md)(?::\d+)?: (\w+)", line)
        if name and (example := f"{name[1]} {name[2]}") in listed:
            failing.add(example)
            line = line.replace("not ok", "expected failure", 1)
        if totals := re.fullmatch(r"(\d+) passed, \d+ failed\n", line):
            passed += int(totals[1])
        else:
            passed += line.startswith("ok - ")
            failed += line.startswith("not ok - ")
            print(line, end="", flush=True)

    errors = [f"{example} did not fail" for example in sorted(listed - failing)]
    errors += [f"CHANGELOG.md has no new upgrade step {s}" for _, s in entries if s not in steps]
    for error in errors:
        print(f"not ok - {LIST}: {error}")
    print(f"{passed} passed, {failed + len(errors)} failed")
    sys.exit(1 if failed or errors else 0)


main()
