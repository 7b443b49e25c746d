"""Fills the templates of docs/performance.md, the README, and the guides to sizing and tuning.

The templates state only the method. Every statement about an outcome is computed here.
"""

import math
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from statistics import median
from string import Template

import chart
import rows
import sizing
from results import FiguresError, Results
from rows import CPU, P50, P99, RATE
from sections import SECTIONS
from values import Measure, Row, Unit, markdown, rounds

PAGE = Path("docs/performance.md")
CHART = Path("docs/performance.svg")
README = Path("README.md")
SIZING = Path("docs/operate/sizing.md")
TUNING = Path("docs/operate/tuning.md")
# The pages of which only the part between BEGIN and END is generated, and its template.
EXCERPTS = {README: "readme.template", SIZING: "sizing.template", TUNING: "tuning.template"}
BEGIN = "<!-- figures -->"
END = "<!-- end of figures -->"
# The comparison repeats a round in which other processes used more.
OTHERS_CORES_MAX = 0.1


@dataclass(frozen=True)
class Table:
    rows: list[Row]
    measures: list[Measure]
    # The server that the list of losses names, or None if the table is not part of that list.
    rival: str | None

    def show(self, results: Results, *, with_ranges: bool = True) -> str:
        lines = [["load", *(measure.title for measure in self.measures)]]
        for row in self.rows:
            cells = [row.compare(results, measure) for measure in self.measures]
            texts = [
                cell.show_with_range() if with_ranges and cell.unit is Unit.RATE else cell.show()
                for cell in cells
            ]
            lines.append([row.label, *texts])
        return markdown(lines)


def with_separate_proxy(standalone: list[Row]) -> list[Row]:
    return [replace(row, ours="separate") for row in standalone]


SENDS = [RATE, P50, P99, CPU]
RECORDS = [rows.KAFKA_RATE, rows.KAFKA_CPU, rows.KAFKA_MEMORY]
TABLES = {
    "java_clients": Table(rows.JAVA, SENDS, "RocketMQ"),
    "java_flushing": Table(rows.JAVA_FLUSHING, SENDS, "RocketMQ"),
    "broker": Table(rows.ASYNC_FLUSH + rows.SYNC_FLUSH, SENDS, "RocketMQ"),
    "without_mmap": Table(rows.WITHOUT_MMAP, SENDS, "RocketMQ with `writeWithoutMmap`"),
    "end_to_end": Table(rows.END_TO_END, [P50, P99, CPU], "RocketMQ"),
    "disk": Table(rows.DISK, [rows.DISK_RATE, rows.DISK_CPU, rows.DISK_READS], "RocketMQ"),
    "sends_beside_disk": Table(rows.SENDS_BESIDE_DISK, [rows.SENDS_P99], "RocketMQ"),
    "failover": Table(rows.FAILOVER, [rows.PAUSE], "RocketMQ"),
    "kafka": Table(rows.KAFKA, RECORDS, "Kafka"),
    "kafka_latency": Table(rows.KAFKA_LATENCY, [rows.KAFKA_P50], "Kafka"),
    "separate": Table(with_separate_proxy(rows.KAFKA), RECORDS, None),
    "separate_latency": Table(with_separate_proxy(rows.KAFKA_LATENCY), [rows.KAFKA_P50], None),
    "steps": Table(rows.STEPS, [CPU], None),
    "stateful": Table(rows.STATEFUL, [CPU, rows.MEMORY], "Kafka Streams"),
    "flow_latency": Table(rows.FLOW_LATENCY, [P50, P99], "Kafka Streams"),
    "background": Table(rows.BACKGROUND, [P50, P99], None),
}
SEPARATE = ("separate", "separate_latency")
BATCH_TABLES = {
    "batch_bytes": rows.BATCH_BYTES,
    "transaction_bytes": rows.TRANSACTION_BYTES,
    "batch_one_reader": rows.batch_cpu("with one reader, us"),
    "batch_five_readers": rows.batch_cpu("with five readers, us"),
}


def render(results: Results, present: dict[Path, str]) -> dict[Path, str]:
    """The content of each generated file, by its path. `present` has the pages of EXCERPTS."""
    fields = asdict(results.program) | asdict(results.machine) | sizing.fields(results)
    fields |= {name: table.show(results) for name, table in TABLES.items()}
    proxy_pause = rounds(results, "failover", "through the proxy: pause_us", "FerroMQ")
    flushing = rows.JAVA_FLUSHING if "java-default" in results.sections else []
    headline = Table(rows.JAVA + flushing, [RATE, P99, CPU], None)
    fields |= {
        "headline": headline.show(results, with_ranges=False),
        "flush_modes": Table([rows.JAVA[0], *flushing], [RATE, CPU], None).show(results),
        "losses": losses(results),
        "loss_counts": loss_counts(results),
        "disturbances": disturbances(results),
        "proxy_pause": Unit.MICROSECONDS.show(median(proxy_pause)),
        "lost": lost_messages(results),
        "instructions": instructions(results),
        "commands": commands(results),
    }

    def fill(name: str) -> str:
        template = Path(__file__).with_name(name).read_text(encoding="utf-8")
        return Template(template).substitute(fields)

    fields |= {name: batch_table(results, columns) for name, columns in BATCH_TABLES.items()}
    fields["batches"] = fill("batches.template") if "batches" in results.sections else ""
    fields["flushing"] = fill("flushing.template") if flushing else ""
    contents = {PAGE: fill("page.template"), CHART: chart.draw(results)}
    for path, template in EXCERPTS.items():
        if path == TUNING and not flushing:
            continue
        before, _, rest = present[path].partition(BEGIN)
        _, end, after = rest.partition(END)
        if not end:
            raise FiguresError(f"{path} lacks the lines `{BEGIN}` and `{END}`")
        contents[path] = f"{before}{BEGIN}\n\n{fill(template)}\n{END}{after}"
    return contents


def batch_table(results: Results, columns: list[rows.Column]) -> str:
    lines = [["value, codec", *(row.label for row, _ in columns)]]
    for load in rows.BATCH_LOADS:
        cells = [replace(row, prefix=f"{load}: ").compare(results, it) for row, it in columns]
        lines.append([load, *(cell.show() for cell in cells)])
    return markdown(lines)


def losses(results: Results) -> str:
    """Lists each load and measure in which FerroMQ is worse than another server."""
    by_rival: dict[str, list[str]] = {}
    for table in TABLES.values():
        for row in table.rows:
            cells = {measure.title: row.compare(results, measure) for measure in table.measures}
            worse = [f"{title} {it.show_ratio()}" for title, it in cells.items() if it.is_worse]
            if worse and table.rival:
                by_rival.setdefault(table.rival, []).append(f"{row.label} ({', '.join(worse)})")

    lines = [f"- Compared with {rival}: {'; '.join(loads)}." for rival, loads in by_rival.items()]
    separate = TABLES["separate"].rows
    slower = sum(row.compare(results, rows.KAFKA_RATE).is_worse for row in separate)
    costlier = sum(row.compare(results, rows.KAFKA_CPU).is_worse for row in separate)
    if slower or costlier:
        lines.append(
            "- With the proxy in a separate process, it is slower than Kafka in "
            f"{slower} of {len(separate)} loads, and needs more CPU time in {costlier}."
        )

    if not lines:
        return ""
    return "\n".join(["FerroMQ is worse than the other server in these cases:", "", *lines])


def loss_counts(results: Results) -> str:
    """One sentence that counts the loads in which FerroMQ is worse, for each other server."""
    by_rival: dict[str, list[bool]] = {}
    for name, table in TABLES.items():
        rival = "Kafka if the proxy is a separate process" if name in SEPARATE else table.rival
        if not rival:
            continue
        for row in (row for row in table.rows if row.section in results.sections):
            is_worse = any(row.compare(results, measure).is_worse for measure in table.measures)
            by_rival.setdefault(rival, []).append(is_worse)

    counts = [
        f"{sum(loads)} of {len(loads)} loads against {rival}"
        for rival, loads in by_rival.items()
        if any(loads)
    ]
    if not counts:
        return "FerroMQ is worse in none of the measured loads."

    *others, last = counts
    listed = f"{', '.join(others)}, and {last}" if others else last
    return f"FerroMQ is not always ahead: at least one measure is worse in {listed}."


def disturbances(results: Results) -> str:
    """Names the comparisons with RocketMQ that had failed requests or shared the machine."""
    sentences = []
    for name, measurement in sorted(results.sections.items()):
        for server, counts in measurement.samples.get("errors", {}).items():
            if any(counts):
                side = server.replace("stock", "RocketMQ").replace(",", " with")
                sentences.append(f"In `{name}`, failed requests of {side}: {sum(counts):,.0f}.")

        others = max(map(max, measurement.samples.get("others_cores", {}).values()), default=0)
        if others > OTHERS_CORES_MAX:
            sentences.append(f"In `{name}`, other processes used up to {others:.2f} cores.")

    quiet = "Beside RocketMQ, no request failed, and other processes used at most 0.1 cores."
    return " ".join(sentences) or quiet


def lost_messages(results: Results) -> str:
    ours = math.fsum(rounds(results, "failover", "lost", "FerroMQ"))
    theirs = math.fsum(rounds(results, "failover", "lost", "stock"))
    if ours == theirs == 0:
        return "No acknowledged message was lost."
    return f"FerroMQ lost {ours:.0f} acknowledged messages, and RocketMQ {theirs:.0f}."


def instructions(results: Results) -> str:
    measurement = results.sections.get("instructions")
    lines = [["row", "instructions per message"]]
    for row, counts in measurement.samples.items() if measurement else []:
        lines.append([f"`{row}`", f"{round(counts['FerroMQ'][0], -1):,.0f}"])
    return markdown(lines)


def commands(results: Results) -> str:
    names = [section.name for section in SECTIONS if section.name in results.sections]
    lines = [[f"`{name}`", f"`{results.sections[name].command}`"] for name in names]
    return markdown([["section", "command"], *lines])
