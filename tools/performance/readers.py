"""Converts the output of each benchmark to samples."""

import json
from collections.abc import Iterator
from dataclasses import dataclass

from results import FiguresError, Samples


@dataclass(frozen=True)
class Output:
    printed: str
    # The content of the file in FERROMQ_SAMPLES.
    written: str


@dataclass(frozen=True)
class Sample:
    measure: str
    server: str
    value: float


def collect(samples: Iterator[Sample]) -> Samples:
    """Groups the samples, and keeps five digits of each."""
    groups: Samples = {}
    for sample in samples:
        values = groups.setdefault(sample.measure, {}).setdefault(sample.server, [])
        values.append(float(f"{sample.value:.5g}"))

    if not groups:
        raise FiguresError("the benchmark reported no values")
    return groups


def comparison(output: Output) -> Iterator[Sample]:
    """Reads the last line of `ferromq tools bench compare -o json`."""
    measured = json.loads(output.printed.strip().rpartition("\n")[2])
    for state in measured["states"]:
        yield from (Sample(state["what"], state["server"], value) for value in state["values"])

    for runs in measured["runs"]:
        server = runs["server"]
        yield Sample("others_cores", server, runs["others_cores"])
        for run in runs["runs"]:
            if run["messages"] == 0:
                raise FiguresError(f"no message succeeded in a run of {server}: {run['errors']}")
            yield Sample("per_second", server, run["per_second"])
            yield Sample("p50_us", server, run["latency"]["p50"])
            yield Sample("p99_us", server, run["latency"]["p99"])
            yield Sample("cpu_us", server, run["server"]["us_per_message"])
            yield Sample("errors", server, sum(run["errors"].values()))


def samples_file(output: Output) -> Iterator[Sample]:
    for line in output.written.splitlines():
        measure, server, value = line.split("\t")
        yield Sample(measure, server, float(value))


def background(output: Output) -> Iterator[Sample]:
    header = "work | its duration, s | p50 alone, µs | beside | p99 alone, µs | beside | ratio"
    for work, _, p50_alone, p50, p99_alone, p99, _ in table(output.printed, header):
        yield Sample(f"{work}: p50_us", "alone", float(p50_alone))
        yield Sample(f"{work}: p50_us", "beside", float(p50))
        yield Sample(f"{work}: p99_us", "alone", float(p99_alone))
        yield Sample(f"{work}: p99_us", "beside", float(p99))


def failover(output: Output) -> Iterator[Sample]:
    header = "event | client | whose | failed sends | without success, each round | lost"
    for _, client, name, _, pauses, lost in table(output.printed, header):
        server = "stock" if name.startswith("RocketMQ") else name
        yield Sample("lost", server, float(lost))
        for pause in pauses.split(", "):
            yield Sample(f"{client}: pause_us", server, float(pause.removesuffix(" s")) * 1e6)


def instructions(output: Output) -> Iterator[Sample]:
    for row, count in table(output.printed, "row | instructions per message"):
        yield Sample(row, "FerroMQ", float(count))


def table(text: str, header: str) -> list[list[str]]:
    """The rows of a Markdown table. Its header must match, because cells are read by position."""
    lines = [line.strip("| ") for line in text.splitlines() if line.startswith("| ")]
    if lines[:1] != [header]:
        raise FiguresError(f"the benchmark printed no table with the columns `{header}`")
    return [line.split(" | ") for line in lines[2:]]
