"""An outage as a picture for light and dark pages; needs matplotlib, from the extra ``bench``."""

import importlib.util
import io
import re
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final
from xml.sax.saxutils import escape

from bench.outage.story import Result, duration, percent

TEXT: Final = "#1f2937"
QUIET: Final = "#64748b"
OURS: Final = "#2563eb"
ON_DARK: Final = {TEXT: "#e5e7eb", QUIET: "#94a3b8", OURS: "#60a5fa"}
"""For each colour, the one that takes its place on a dark page."""
STYLE: Final[dict[Any, Any]] = {
    "svg.hashsalt": "rdq",
    "svg.fonttype": "none",
    "font.size": 10,
    "text.color": TEXT,
    "ytick.color": TEXT,
    "axes.edgecolor": QUIET,
}


def write(
    path: Path, title: str, measured: Mapping[str, Result], computed: Mapping[str, Result]
) -> None:
    """Draw a row of bars for each result: the dead, the longest wait, and the failed calls."""
    if importlib.util.find_spec("matplotlib") is None:
        print("no picture: matplotlib is not installed", file=sys.stderr)
        return
    from matplotlib import rc_context
    from matplotlib.figure import Figure

    results = {**measured, **computed}
    panels = {
        "left dead": [(r.dead, percent(r.dead)) for r in results.values()],
        "longest wait after its return": [
            (r.longest_wait or 0, duration(r.longest_wait) + (", of survivors" if r.dead else ""))
            for r in results.values()
        ],
        "failed calls per task": [
            (r.failed_calls, f"{r.failed_calls:.1f}") for r in results.values()
        ],
    }
    colors = [OURS] * len(measured) + [QUIET] * len(computed)
    svg = io.StringIO()
    with rc_context(STYLE):
        figure = Figure(figsize=(8.4, 0.9 + 0.33 * len(results)), layout="constrained")
        figure.suptitle(title, fontsize=11, fontweight="bold")
        row = figure.subplots(1, len(panels), sharey=True, width_ratios=(1, 2, 1.4))
        for axes, (heading, bars) in zip(row, panels.items(), strict=True):
            lengths, labels = zip(*bars, strict=True)
            drawn = axes.barh(list(results), lengths, height=0.62, color=colors)
            axes.bar_label(drawn, labels, padding=4)
            axes.set_title(heading, loc="left", fontsize=10)
            axes.set(xlim=(0, 1.15 * max(lengths) or 1), xticks=[])
            axes.tick_params(length=0, pad=8)
            axes.spines[["top", "right", "bottom"]].set_visible(False)
        row[0].invert_yaxis()
        figure.savefig(svg, format="svg", transparent=True, metadata={"Date": None})
    path.write_text(_themed(svg.getvalue(), title), encoding="utf-8")


def _themed(svg: str, title: str) -> str:
    """Give a picture its title, the reader's font, and colours that follow the page's."""
    dark = ""
    for number, (color, on_dark) in enumerate(ON_DARK.items()):
        svg = svg.replace(color, f"var(--color-{number}, {color})")
        dark += f" --color-{number}: {on_dark};"
    svg = re.sub(r"'DejaVu Sans'[^;\"]*", "system-ui, sans-serif", svg)
    style = f"<style>@media (prefers-color-scheme: dark) {{ svg {{{dark} }} }}</style>"
    head = f"<title>{escape(title)}</title>\n {style}"
    return re.sub(r"<metadata>.*</metadata>", lambda _: head, svg, flags=re.DOTALL)
