"""Renders results as an SVG bar chart, with one panel for each comparison with a peer.

Every bar starts at zero on a linear scale.
"""

from . import svg, text
from .cases import DELIVERED, SKEIN, Contestant
from .results import Results
from .summary import Row, Spread, summarize
from .svg import LINE_HEIGHT, MARGIN, WIDTH

PANEL_GAP = 30
PANEL_WIDTH = (WIDTH - 2 * MARGIN - PANEL_GAP) // 2
LABEL_WIDTH = 104
BAR_WIDTH_MAX = 230
BAR_HEIGHT = 16
BAR_PITCH = 22

TITLE = "Skein, Redis and NATS on one machine"
LEGEND = (
    "Messages of 200 bytes, each stored, acknowledged and delivered. Bars are medians, and lines span all rounds. "
    "Each panel has its own scale. A ratio is the median of the ratios within each round. "
    "The floor is a bare relay that only syncs and forwards."
)


def render(results: Results) -> str:
    rows = [row for row in summarize(results) if _is_charted(row)]
    shapes, y = [], svg.CONTENT_TOP
    for first in range(0, len(rows), 2):
        pair = rows[first : first + 2]
        for column, row in enumerate(pair):
            shapes += _panel(row, MARGIN + column * (PANEL_WIDTH + PANEL_GAP), y)
        y += 4 * LINE_HEIGHT + BAR_PITCH * max(len(row.figures) for row in pair)
    return svg.document(TITLE, shapes, [LEGEND, *results.conditions()], y)


def _is_charted(row: Row) -> bool:
    """Keeps Skein's defaults against a peer, without the delivery rates, which repeat the acknowledgement rates."""
    return row.case.contestants[0] == SKEIN and row.comparison.metric != DELIVERED


def _panel(row: Row, x: int, y: int) -> list[str]:
    metric = row.comparison.metric
    direction = "higher" if metric.higher_is_better else "lower"
    shapes = [
        svg.text(x, y, row.case.title, "heading"),
        svg.text(x, y + LINE_HEIGHT, f"{metric.label} ({direction} is better)", "note"),
    ]
    y += LINE_HEIGHT + 8
    highest = max((spread.high for spread in row.figures.values() if spread), default=0)
    for contestant, spread in row.figures.items():
        shapes += _bar(contestant, spread, BAR_WIDTH_MAX / highest if highest else 0, x, y)
        y += BAR_PITCH
    rounds = "1 round" if row.rounds == 1 else f"{row.rounds} rounds"
    ratio = f"Skein ÷ {row.case.contestants[1].label}: {text.ratio(row)}, {rounds}"
    return [*shapes, svg.text(x, y + 11, ratio, "note")]


def _bar(contestant: Contestant, spread: Spread | None, scale: float, x: int, y: int) -> list[str]:
    baseline, start = y + BAR_HEIGHT - 3, x + LABEL_WIDTH
    shapes = [svg.text(x, baseline, contestant.label)]
    if spread is None or not spread.median:
        return [*shapes, svg.text(start, baseline, text.figure(spread), "note")]
    color = "skein" if contestant.server == "skein" else "peer"
    shapes.append(
        f'<rect class="{color}" x="{start}" y="{y}" width="{spread.median * scale:.1f}" height="{BAR_HEIGHT}"/>'
    )
    low, high, middle = start + spread.low * scale, start + spread.high * scale, y + BAR_HEIGHT / 2
    if spread.low < spread.high:
        shapes.append(f'<path class="range" d="M{low:.1f} {middle - 3}v6m0 -3H{high:.1f}m0 -3v6"/>')
    return [*shapes, svg.text(high + 6, baseline, text.figure(spread))]
