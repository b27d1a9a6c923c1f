"""Parses scenarios.txt. README.md describes the syntax."""

import re

MODES = ("direct", "pooled")
NETWORK_FAULTS = ("cut", "stall", "hold", "withhold", "lose", "terminate")  # these need the proxy


class Scenario:
    def __init__(self, name, line):
        self.name, self.line = name, line
        self.steps = []  # (line number, text) pairs
        self.modes = MODES
        self.exempt = {}  # for each library in which the fault cannot occur, the reason
        self.chaos = False  # a slow scenario, skipped by default

    def uses(self, *kinds):
        pattern = re.compile(r"(within \d+ |\w+ = )?(%s)\b" % "|".join(kinds))
        return any(pattern.match(text) for _, text in self.steps)

    def injects_faults(self):
        """Returns whether the scenario disturbs a server, a connection or a process."""
        return self.uses("server", "pooler", "signal", "supervise", *NETWORK_FAULTS)

    def needs_new_database(self):
        """Returns whether the scenario changes more than Database.recycle() can undo."""
        changes = r"\b(CREATE|ALTER|DROP|GRANT|REVOKE|INSERT INTO|set_shard|drain_worker)\b"
        return self.uses("server", "pooler", "sessions", "outbox", "options") or any(
            re.search(changes, text) for _, text in self.steps
        )

    def has_two_programs(self):
        return any(" B " in " %s " % text.split("=")[0] for _, text in self.steps)


def read(path):
    scenarios = []
    with open(path, encoding="utf-8") as file:
        for number, line in enumerate(file, 1):
            line = line.rstrip("\n")
            text = line.strip()
            if not text or text.startswith("#"):
                continue
            if line.startswith("scenario "):
                scenarios.append(Scenario(text[9:], number))
            elif line.startswith("\t\t"):
                start, before = scenarios[-1].steps[-1]
                scenarios[-1].steps[-1] = (start, before + " " + text)
            elif text.startswith("only "):
                scenarios[-1].modes = (text[5:],)
            elif text.startswith("not in "):
                library, reason = text.removeprefix("not in ").split(": ", 1)
                scenarios[-1].exempt[library] = reason
            elif text == "chaos":
                scenarios[-1].chaos = True
            else:
                scenarios[-1].steps.append((number, text))
    return scenarios
