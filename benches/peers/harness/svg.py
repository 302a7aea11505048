"""The frame and style that the charts share. A chart paints its own background, so it is legible on any page."""

import textwrap
from html import escape

WIDTH = 870
MARGIN = 20
CONTENT_TOP = MARGIN + 52
LINE_HEIGHT = 18
NOTE_COLUMNS = 120
STYLE = """
text { font: 13px system-ui, "Segoe UI", Helvetica, Arial, sans-serif; fill: #1f2328 }
.title { font-size: 17px; font-weight: 600 } .heading { font-weight: 600 } .note { font-size: 12px; fill: #59636e }
.background { fill: #ffffff; stroke: #d1d9e0 } .skein { fill: #4493f8 } .peer { fill: #afb8c1 }
.range { stroke: #1f2328; fill: none } .grid { stroke: #818b98; opacity: 0.3 }
.line { stroke: #4493f8; stroke-width: 2; stroke-linecap: round; stroke-linejoin: round; fill: none }
.end { text-anchor: end } .middle { text-anchor: middle }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc } .note { fill: #9198a1 } .background { fill: #0d1117; stroke: #3d444d }
  .skein { fill: #1f6feb } .peer { fill: #59636e } .range { stroke: #f0f6fc }
}
"""


def text(x: float, y: float, content: str, style: str = "label") -> str:
    return f'<text class="{style}" x="{x:.1f}" y="{y:.1f}">{escape(content)}</text>'


def document(title: str, shapes: list[str], notes: list[str], notes_top: int) -> str:
    wrapped = [line for note in notes for line in textwrap.wrap(note, NOTE_COLUMNS)]
    height = notes_top + LINE_HEIGHT * len(wrapped)
    size = f'width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"'
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} role="img">',
        f"<title>{title}</title>",
        f"<style>{STYLE}</style>",
        f'<rect class="background" x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="6"/>',
        text(MARGIN, MARGIN + 14, title, "title"),
        *shapes,
        *(text(MARGIN, notes_top + LINE_HEIGHT * index, line, "note") for index, line in enumerate(wrapped)),
        "</svg>",
    ]
    return "\n".join(lines) + "\n"
