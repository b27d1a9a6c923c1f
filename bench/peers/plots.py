"""The plots of the comparison: SVG files whose colours can be read on a white page and on a dark one."""

import io
import re

import matplotlib as mpl
from figures import figure_of, number

mpl.use("svg")
import matplotlib.pyplot as plt  # noqa: E402

GREY = "#808890"
OURS, TUNED, DEFAULT, LIMIT = "#2f9e6e", "#4c8ed9", "#9db4cc", "#c4c8cc"
LINES = ["#d9822b", "#4c8ed9", "#b667c9", "#c95f5f", "#8a8f3c", "#3fa7b5"]
TITLES = {"node": "Node.js", "python": "Python", "go": "Go"}

mpl.rcParams.update(
    {
        "svg.fonttype": "none",  # text stays text: small files, and the reader's font
        "svg.hashsalt": "jobq",  # the same numbers give the same file
        "font.family": "sans-serif",
        "font.size": 10,
        "text.color": GREY,
        "axes.labelcolor": GREY,
        "axes.edgecolor": GREY,
        "xtick.color": GREY,
        "ytick.color": GREY,
        "axes.spines.top": False,
        "axes.spines.right": False,
        "axes.facecolor": "none",
        "savefig.transparent": True,
    }
)


def colour(one):
    if one["name"] == "jobq":
        return OURS
    if one["name"] == "Bare INSERT":
        return LIMIT
    return TUNED if one["variant"] == "tuned" else DEFAULT


def save(figure, out, name):
    figure.tight_layout()
    drawing = io.StringIO()
    figure.savefig(drawing, metadata={"Date": None})
    plt.close(figure)
    (out / f"comparison-{name}.svg").write_text(re.sub(r" +\n", "\n", drawing.getvalue()))
    return f"comparison-{name}.svg"


def rows_of(done, part):
    """The programs from above to below, with a gap between languages."""
    place, rows, last = 0, [], None
    for one in done:
        if part in one:
            place += 0.6 if last not in (None, one["language"]) else 0
            rows.append((place, one))
            place, last = place + 1, one["language"]
    return rows


def name_rows(axis, rows, label):
    axis.set_yticks(
        [place for place, _ in rows],
        [f"{label(one)} ({TITLES[one['language']]})" for _, one in rows],
    )
    axis.invert_yaxis()
    axis.tick_params(axis="y", length=0)


def draw_rate(done, part, out, label):
    rows = rows_of(done, part)
    figure, axis = plt.subplots(figsize=(8, 0.5 + 0.26 * len(rows)))
    for place, one in rows:
        rate = figure_of(one, part, "rate")
        axis.barh(place, rate.median, color=colour(one), height=0.8)
        if rate.repeated:
            axis.plot([rate.low, rate.high], [place, place], "|-", color="#586068", linewidth=1)
        end = rate.high if rate.repeated else rate.median
        axis.annotate(
            number(rate.median),
            (end, place),
            (4, 0),
            textcoords="offset points",
            va="center",
            fontsize=9,
        )
    name_rows(axis, rows, label)
    axis.xaxis.set_major_formatter(lambda value, _: f"{value:,.0f}")
    axis.locator_params(axis="x", nbins=5)
    axis.margins(x=0.12)
    return save(figure, out, part)


def draw_latency(done, out, label):
    """A line from the median to the 99th percentile."""
    rows = rows_of(done, "latency")
    figure, axis = plt.subplots(figsize=(8, 0.7 + 0.26 * len(rows)))
    for place, one in rows:
        middle, high = (
            max(figure_of(one, "latency", name).median, 0.01) for name in ("p50", "p99")
        )
        axis.plot(
            [middle, high], [place, place], color=colour(one), linewidth=3, solid_capstyle="round"
        )
        axis.plot(middle, place, "o", color=colour(one), markersize=7)
    name_rows(axis, rows, label)
    axis.set_xscale("log")
    axis.xaxis.set_major_formatter(lambda value, _: f"{value:g}")
    axis.set_xlabel("ms from enqueue returning to job start (p50 to p99)")
    axis.grid(axis="x", color=GREY, alpha=0.25)
    return save(figure, out, "latency")


def draw_snapshot(done, out):
    languages = [
        language
        for language in TITLES
        if any(one["language"] == language and "snapshot" in one for one in done)
    ]
    figure, axes = plt.subplots(1, max(1, len(languages)), figsize=(9, 3), squeeze=False)
    for axis, language in zip(axes[0], languages, strict=False):
        colours = iter(LINES)
        for one in done:
            if one["language"] == language and "snapshot" in one:
                rates = one["snapshot"][0]["seconds"]
                ours = one["name"] == "jobq"
                axis.plot(
                    range(1, len(rates) + 1),
                    rates,
                    color=OURS if ours else next(colours),
                    linewidth=2.4 if ours else 1.6,
                    label=one["name"],
                )
        axis.set_title(TITLES[language], fontsize=10)
        axis.set_ylim(bottom=0)
        axis.set_xlabel("seconds")
        axis.yaxis.set_major_formatter(lambda value, _: f"{value:,.0f}")
        axis.legend(frameon=False, fontsize=8, labelcolor=GREY)
    return save(figure, out, "snapshot")


def draw(done, out, label):
    plots = {}
    for part in "single", "rate":
        if any(part in one for one in done):
            plots[f"{part}_plot"] = draw_rate(done, part, out, label)
    if any("latency" in one for one in done):
        plots["latency_plot"] = draw_latency(done, out, label)
    if any("snapshot" in one for one in done):
        plots["snapshot_plot"] = draw_snapshot(done, out)
    return plots
