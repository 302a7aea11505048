"""Renders rate, p99 and memory as three SVG line charts with one time axis. Every scale is linear from zero."""

import math
from collections.abc import Sequence

from . import svg, text
from .svg import LINE_HEIGHT, MARGIN, WIDTH
from .timeline import PARTS, Interval

TITLE = "One Skein node at full load"
LEFT, RIGHT = MARGIN + 56, WIDTH - MARGIN - 16
PLOT_HEIGHT = 120
PANEL_HEIGHT = PLOT_HEIGHT + 64
GRID_STEPS = 4


def render(intervals: list[Interval], notes: list[str]) -> str:
    times = [each.end_seconds for each in intervals]
    panels: dict[str, Sequence[float | None]] = {
        "Acknowledged messages/s": [each.acked_per_s for each in intervals],
        "Send to durable p99 in the server, ms": [each.p99_ms for each in intervals],
        "Resident memory, MiB": [each.resident_mib for each in intervals],
    }
    shapes, y = [], svg.CONTENT_TOP
    for heading, values in panels.items():
        bottom, top_value = y + LINE_HEIGHT + PLOT_HEIGHT, _scale_top(max(value or 0 for value in values))
        shapes += [svg.text(MARGIN, y, heading, "heading"), *_axes(times[-1], top_value, bottom)]
        shapes.append(_line(times, values, top_value, bottom))
        y += PANEL_HEIGHT
    return svg.document(TITLE, shapes, notes, y)


def _scale_top(highest: float) -> float:
    """Rounds up, so that the grid lines fall on round numbers."""
    step = (highest or 1) / GRID_STEPS
    unit = 10.0 ** math.floor(math.log10(step))
    return math.ceil(step / unit) * unit * GRID_STEPS


def _axes(seconds: float, top_value: float, bottom: int) -> list[str]:
    shapes = []
    for step in range(GRID_STEPS + 1):
        y = bottom - PLOT_HEIGHT * step / GRID_STEPS
        shapes.append(f'<path class="grid" d="M{LEFT} {y:.1f}H{RIGHT}"/>')
        shapes.append(svg.text(LEFT - 8, y + 4, text.number(top_value * step / GRID_STEPS), "note end"))
    for part in range(PARTS + 1):
        x = LEFT + (RIGHT - LEFT) * part / PARTS
        shapes.append(svg.text(x, bottom + LINE_HEIGHT, f"{seconds * part / PARTS:.0f} s", "note middle"))
    return shapes


def _line(times: list[float], values: Sequence[float | None], top_value: float, bottom: int) -> str:
    """A missing value leaves a gap. A line of length zero after each move makes a lone value visible."""
    path, is_joined = "", False
    for seconds, value in zip(times, values, strict=True):
        if value is not None:
            point = f"{LEFT + (RIGHT - LEFT) * seconds / times[-1]:.1f} {bottom - PLOT_HEIGHT * value / top_value:.1f}"
            path += f"L{point}" if is_joined else f"M{point}h0"
        is_joined = value is not None
    return f'<path class="line" d="{path}"/>'
