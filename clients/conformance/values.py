"""Checks that awkward values come back equal, in their declared form, or are refused.

    values.py node python go

Each library has a program that sends its language's awkward values through every place where jobq
stores one, and prints what came back. We compare that with the library's table in values/, whose
rows hold a value's name and its outcome in each of PLACES: `=` if it came back equal, `!` if it was
refused, and otherwise the JSON that came back.
"""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from run import adapter_of

from servers import Database, Server

PLACES = "payload", "step", "child", "result", "checkpoint", "signal", "header"
TIMEOUT = 900 * int(os.environ.get("JOBQ_TIMEOUT_SCALE", "1"))  # seconds, including a Go build


def read_table(library):
    """Returns the expected outcomes as {value: {place: outcome}}."""
    lines = (Path(__file__).parent / "values" / f"{library}.txt").read_text().splitlines()
    rows = [line.split() for line in lines if line.strip() and not line.startswith("#")]
    return {name: dict(zip(PLACES, outcomes, strict=True)) for name, *outcomes in rows}


def run_program(server, library, directory):
    """Returns the actual outcomes, in the same form as read_table()."""
    program = Path(adapter_of(library, directory)[0]).with_name("values")
    database = Database(server, f"values_{library}")
    url = server.url(database.name, server.port).replace("//app:", "//postgres:")
    output = subprocess.check_output([program], env=os.environ | {"JOBQ_URL": url}, timeout=TIMEOUT)
    database.drop()
    outcomes = {}
    for row in map(json.loads, output.splitlines()):
        outcomes.setdefault(row["value"], {})[row["place"]] = row["outcome"]
    return outcomes


def differences(expected, actual):
    return [
        f"{place}: expected {expected.get(place)}, got {actual.get(place)}"
        for place in PLACES
        if expected.get(place) != actual.get(place)
    ]


def main(directory):
    results = []
    server = Server()
    try:
        for library in sys.argv[1:]:
            expected, actual = read_table(library), run_program(server, library, directory)
            for name in expected | actual:
                lines = differences(expected.get(name, {}), actual.get(name, {}))
                results.append(not lines)
                title = f"{'not ok' if lines else 'ok'} - {library}: the value {name}"
                print(title, *lines, sep="\n#   ")
    finally:
        server.close()
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if results and all(results) else 1


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="jobq-adapters.") as temporary:
        sys.exit(main(temporary))
