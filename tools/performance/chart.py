"""Draws the main comparisons as bars on a logarithmic scale, in SVG."""

import math
from dataclasses import dataclass
from html import escape

import rows
from results import Results
from values import TIMES, Comparison, Measure, Row, times

WIDTH = 860
HEAD_HEIGHT = 98
FOOT_HEIGHT = 44
LINE_HEIGHT = 22
MARGIN = 20
PANEL_WIDTH = 284
# The space for the number at the end of the longest bar.
NUMBER_WIDTH = 50

# The chart has its own background, like the manual's other pictures, to suit light and dark pages.
STYLE = """<style>
text { fill: #1b2129; }
.card { fill: #fff; stroke: #7d8794; }
.band { fill: #eceff2; }
.name { font-weight: bold; }
.note { fill: #4a5461; font-size: 12px; }
.number { font-size: 12px; }
.grid { stroke: #d5dae0; }
.axis { stroke: #1b2129; }
.better { fill: #2b6cb0; }
.worse { fill: #d9730d; }
</style>"""


@dataclass(frozen=True)
class Group:
    title: str
    rows: list[Row]
    rate: Measure | None
    cpu: Measure


GROUPS = [
    Group(
        "Compared with RocketMQ",
        rows.JAVA + rows.ASYNC_FLUSH + rows.SYNC_FLUSH,
        rows.RATE,
        rows.CPU,
    ),
    Group("Compared with Kafka", rows.KAFKA, rows.KAFKA_RATE, rows.KAFKA_CPU),
    Group("Flows, compared with Kafka Streams", rows.STATEFUL, None, rows.CPU),
]


@dataclass
class Panel:
    title: str
    note: str
    left: int
    # By the vertical position of their middle.
    bars: dict[int, Comparison]

    def draw(self, bottom: int) -> list[str]:
        bars = {y: bar for y, bar in self.bars.items() if not math.isnan(bar.ratio)}
        powers = [math.log2(bar.ratio) for bar in bars.values()]
        lowest = min([-1.0, *powers])
        highest = max([1.0, *powers])
        step = (PANEL_WIDTH - 2 * NUMBER_WIDTH) / (highest - lowest)
        one = self.left + NUMBER_WIDTH - lowest * step

        middle = self.left + PANEL_WIDTH / 2
        parts = [text(middle, 58, self.title, "name", "middle")]
        parts.append(text(middle, 74, self.note, "note", "middle"))
        # Every second line is omitted where their labels would overlap.
        for power in range(math.ceil(lowest), math.floor(highest) + 1):
            if step < 36 and power % 2:
                continue
            x = one + power * step
            style = "grid" if power else "axis"
            label = f"{2**power}{TIMES}" if power >= 0 else f"1/{2**-power}"
            parts.append(f'<path class="{style}" d="M{x:.1f} {HEAD_HEIGHT}V{bottom}"/>')
            parts.append(text(x, HEAD_HEIGHT - 6, label, "note", "middle"))

        for y, bar in bars.items():
            end = one + math.log2(bar.ratio) * step
            style = "worse" if bar.is_worse else "better"
            parts.append(box(min(one, end), y - 7, abs(end - one), 14, style))
            offset, anchor = (5, "start") if end >= one else (-5, "end")
            parts.append(text(end + offset, y + 4, times(bar.ratio), "number", anchor))
        return parts


def draw(results: Results) -> str:
    rates = Panel("Throughput", "higher is better", WIDTH - 2 * PANEL_WIDTH - 8, {})
    costs = Panel("Server CPU time per message", "lower is better", WIDTH - PANEL_WIDTH - 8, {})
    labels = []
    top = HEAD_HEIGHT
    for group in GROUPS:
        labels.append(box(1, top, WIDTH - 2, LINE_HEIGHT, "band"))
        labels.append(text(MARGIN, top + 16, group.title, "name"))
        top += LINE_HEIGHT + 2
        for row in group.rows:
            labels.append(text(MARGIN, top + 16, row.label.replace("`", "")))
            if group.rate:
                rates.bars[top + LINE_HEIGHT // 2] = row.compare(results, group.rate)
            costs.bars[top + LINE_HEIGHT // 2] = row.compare(results, group.cpu)
            top += LINE_HEIGHT
        top += 4

    program = results.program
    title = f"FerroMQ {program.version}: its value divided by that of the other server"
    origin = f"{program.build}, {results.machine.cores} cores, logarithmic scale"
    height = top + FOOT_HEIGHT
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" '
        f'viewBox="0 0 {WIDTH} {height}" role="img" '
        'font-family="Helvetica, Arial, sans-serif" font-size="13">',
        f"<title>{escape(title)}</title>",
        STYLE,
        f'<rect class="card" x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="6"/>',
        text(MARGIN, 28, title, "name"),
        *labels,
        *rates.draw(top),
        *costs.draw(top),
        box(MARGIN, top + 16, 12, 12, "better"),
        text(MARGIN + 18, top + 26, "FerroMQ is better", "note"),
        box(MARGIN + 150, top + 16, 12, 12, "worse"),
        text(MARGIN + 168, top + 26, "FerroMQ is worse", "note"),
        text(WIDTH - MARGIN, top + 26, origin, "note", "end"),
        "</svg>",
    ]
    return "\n".join(parts) + "\n"


def text(x: float, y: float, content: str, style: str = "label", anchor: str = "start") -> str:
    place = f'x="{x:.1f}" y="{y}" text-anchor="{anchor}"'
    return f'<text class="{style}" {place}>{escape(content)}</text>'


def box(x: float, y: float, width: float, height: float, style: str) -> str:
    return f'<rect class="{style}" x="{x:.1f}" y="{y}" width="{width:.1f}" height="{height}"/>'
