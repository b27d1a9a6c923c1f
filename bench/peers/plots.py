"""Draws the comparison's plot, in colors that are readable on light and dark pages."""

import io
import re

import matplotlib as mpl
from figures import figure_of, number
from titles import BARE, SETTINGS, WORKLOADS

mpl.use("svg")
import matplotlib.pyplot as plt  # noqa: E402

GREY = "#808890"
COLORS = {"jobq": "#2f9e6e", "BullMQ on Redis": "#4c8ed9", "DBOS": "#d9822b", BARE: "#c4c8cc"}

mpl.rcParams.update(
    {
        "svg.fonttype": "none",  # don't convert text to paths: smaller, and uses local fonts
        "svg.hashsalt": "jobq",  # make the output deterministic
        "font.family": "sans-serif",
        "font.size": 10,
        "text.color": GREY,
        "axes.labelcolor": GREY,
        "axes.edgecolor": GREY,
        "axes.spines.bottom": False,
        "axes.spines.top": False,
        "axes.spines.right": False,
        "axes.facecolor": "none",
        "savefig.transparent": True,
    }
)


def draw_workload(axis, peers, part):
    """Draws one bar per queue, with a line for the range of its runs."""
    measured = [one for one in peers if part in one]
    for row, peer in enumerate(measured):
        rate = figure_of(peer, part, "rate")
        axis.barh(row, rate.median, color=COLORS.get(peer["name"], GREY))
        if rate.repeated:
            axis.plot([rate.low, rate.high], [row, row], "|-", color="#586068", linewidth=1)
        text = f"{peer['name']}: {number(rate.median)}"
        axis.annotate(
            text, (rate.high, row), (4, 0), textcoords="offset points", va="center", size=9
        )
    axis.set(xticks=[], yticks=[], xlim=(0, 1.9 * axis.get_xlim()[1]))
    axis.invert_yaxis()


def draw(peers, path):
    """Draws a grid with one row per workload and one column per setting."""
    bars = {
        name: count
        for name in WORKLOADS
        if (count := max(sum(f"{setting} {name}" in one for one in peers) for setting in SETTINGS))
    }
    if not bars:
        return
    figure, axes = plt.subplots(
        len(bars),
        len(SETTINGS),
        figsize=(9, 0.6 + 0.3 * sum(bars.values())),
        height_ratios=list(bars.values()),
        squeeze=False,
    )
    for row, name in zip(axes, bars):
        row[0].set_ylabel(WORKLOADS[name], rotation=0, ha="right", va="center")
        for axis, setting in zip(row, SETTINGS):
            draw_workload(axis, peers, f"{setting} {name}")
    for axis, title in zip(axes[0], SETTINGS.values()):
        axis.set_title(title, loc="left", size=10, weight="bold")
    figure.tight_layout()
    drawing = io.StringIO()
    figure.savefig(drawing, metadata={"Date": None})
    path.write_text(re.sub(r" +\n", "\n", drawing.getvalue()))
