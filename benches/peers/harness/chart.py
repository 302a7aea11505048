"""Renders results as an SVG bar chart, with one panel for each comparison with a peer.

Every bar starts at zero on a linear scale. The chart paints its own background, so it is legible on any page.
"""

import textwrap
from html import escape

from . import text
from .cases import DELIVERED, Contestant
from .results import Results
from .summary import Row, Spread, summarize

MARGIN = 20
PANEL_WIDTH = 400
PANEL_GAP = 30
WIDTH = 2 * MARGIN + 2 * PANEL_WIDTH + PANEL_GAP
LABEL_WIDTH = 104
BAR_WIDTH_MAX = 230
BAR_HEIGHT = 16
BAR_PITCH = 22
LINE_HEIGHT = 18
NOTE_COLUMNS = 120

TITLE = "Skein, Redis and NATS on one machine"
LEGEND = (
    "Messages of 200 bytes, each stored, acknowledged and delivered. Bars are medians, and lines span all rounds. "
    "Each panel has its own scale. A ratio is the median of the ratios within each round."
)
STYLE = """
text { font: 13px system-ui, "Segoe UI", Helvetica, Arial, sans-serif; fill: #1f2328 }
.title { font-size: 17px; font-weight: 600 } .heading { font-weight: 600 } .note { font-size: 12px; fill: #59636e }
.background { fill: #ffffff; stroke: #d1d9e0 } .skein { fill: #4493f8 } .peer { fill: #afb8c1 }
.range { stroke: #1f2328; fill: none }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc } .note { fill: #9198a1 } .background { fill: #0d1117; stroke: #3d444d }
  .skein { fill: #1f6feb } .peer { fill: #59636e } .range { stroke: #f0f6fc }
}
"""


def render(results: Results) -> str:
    rows = [row for row in summarize(results) if _is_charted(row)]
    shapes = [_text(MARGIN, MARGIN + 14, TITLE, "title")]
    y = MARGIN + 52
    for first in range(0, len(rows), 2):
        pair = rows[first : first + 2]
        for column, row in enumerate(pair):
            shapes += _panel(row, MARGIN + column * (PANEL_WIDTH + PANEL_GAP), y)
        y += 4 * LINE_HEIGHT + BAR_PITCH * max(len(row.figures) for row in pair)
    for note in (LEGEND, *results.conditions()):
        for line in textwrap.wrap(note, NOTE_COLUMNS):
            shapes.append(_text(MARGIN, y, line, "note"))
            y += LINE_HEIGHT
    return _document(shapes, height=y)


def _is_charted(row: Row) -> bool:
    """Leaves out cases that fix the shard count, and the delivery rates, which repeat the acknowledgement rates."""
    return row.case.contestants[0].shards is None and row.comparison.metric != DELIVERED


def _panel(row: Row, x: int, y: int) -> list[str]:
    metric = row.comparison.metric
    direction = "higher" if metric.higher_is_better else "lower"
    shapes = [
        _text(x, y, row.case.title, "heading"),
        _text(x, y + LINE_HEIGHT, f"{metric.label} ({direction} is better)", "note"),
    ]
    y += LINE_HEIGHT + 8
    highest = max((spread.high for spread in row.figures.values() if spread), default=0)
    for contestant, spread in row.figures.items():
        shapes += _bar(contestant, spread, BAR_WIDTH_MAX / highest if highest else 0, x, y)
        y += BAR_PITCH
    rounds = "1 round" if row.rounds == 1 else f"{row.rounds} rounds"
    ratio = f"Skein ÷ {row.case.contestants[1].label}: {text.ratio(row)}, {rounds}"
    return [*shapes, _text(x, y + 11, ratio, "note")]


def _bar(contestant: Contestant, spread: Spread | None, scale: float, x: int, y: int) -> list[str]:
    baseline, start = y + BAR_HEIGHT - 3, x + LABEL_WIDTH
    shapes = [_text(x, baseline, contestant.label)]
    if spread is None or not spread.median:
        return [*shapes, _text(start, baseline, text.figure(spread), "note")]
    color = "skein" if contestant.server == "skein" else "peer"
    shapes.append(
        f'<rect class="{color}" x="{start}" y="{y}" width="{spread.median * scale:.1f}" height="{BAR_HEIGHT}"/>'
    )
    low, high, middle = start + spread.low * scale, start + spread.high * scale, y + BAR_HEIGHT / 2
    if spread.low < spread.high:
        shapes.append(f'<path class="range" d="M{low:.1f} {middle - 3}v6m0 -3H{high:.1f}m0 -3v6"/>')
    return [*shapes, _text(high + 6, baseline, text.figure(spread))]


def _text(x: float, y: float, content: str, style: str = "label") -> str:
    return f'<text class="{style}" x="{x:.1f}" y="{y:.1f}">{escape(content)}</text>'


def _document(shapes: list[str], height: int) -> str:
    size = f'width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"'
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} role="img">',
        f"<title>{TITLE}</title>",
        f"<style>{STYLE}</style>",
        f'<rect class="background" x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="6"/>',
        *shapes,
        "</svg>",
    ]
    return "\n".join(lines) + "\n"
