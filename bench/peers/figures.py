"""Summarizes the runs of a measurement, and decides whether two results are a tie."""

import statistics


def number(value):
    """Formats a value with three significant digits at most."""
    if value >= 100:
        return f"{float(f'{value:.3g}'):,.0f}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}"


class Figure:
    """The median and range of one value across runs."""

    def __init__(self, values):
        self.repeated = len(values) > 1
        self.median = statistics.median(values)
        self.low, self.high = min(values), max(values)

    def ties(self, other):
        return self.low <= other.high and other.low <= self.high

    def range(self):
        return f"{number(self.low)}-{number(self.high)}"

    def __str__(self):
        spread = f" ({self.range()})" if self.repeated else ""
        return number(self.median) + spread


def figure_of(peer, part, name):
    """Returns a Figure from a peer's results, or None if the value was not measured."""
    values = [run[name] for run in peer.get(part, []) if name in run]
    return Figure(values) if values else None
