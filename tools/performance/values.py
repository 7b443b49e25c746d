"""Medians and ratios of the samples, and their notation."""

import math
from dataclasses import dataclass
from enum import Enum, auto
from statistics import median

from results import FiguresError, Results

TIMES = "\N{MULTIPLICATION SIGN}"
DASH = "\N{EN DASH}"


class Unit(Enum):
    # A higher rate is better. For all other units, a lower value is better.
    RATE = auto()
    MICROSECONDS = auto()
    MEBIBYTES = auto()
    BYTES = auto()

    def show(self, value: float) -> str:
        if math.isnan(value):
            return DASH

        match self:
            case Unit.RATE:
                suffixes = ["", "k", "M"]
            case Unit.MICROSECONDS:
                suffixes = [" µs", " ms", " s"]
            case Unit.MEBIBYTES:
                return f"{value:,.0f} MiB"
            case Unit.BYTES:
                return f"{value:,.0f} B"

        while value >= 999.5 and len(suffixes) > 1:
            value /= 1000
            suffixes.pop(0)
        return f"{value:.{0 if value >= 99.95 else 1 if value >= 9.995 else 2}f}{suffixes[0]}"


@dataclass(frozen=True)
class Comparison:
    """The rounds of FerroMQ and of the other side, in the same order."""

    unit: Unit
    ours: list[float]
    theirs: list[float]

    @property
    def ratio(self) -> float:
        return divide(median(self.ours), median(self.theirs))

    @property
    def is_worse(self) -> bool:
        """A ratio that is shown as 1.00 is a tie."""
        shown = round(self.ratio, 2)
        return shown < 1 if self.unit is Unit.RATE else shown > 1

    def show(self) -> str:
        ours = self.unit.show(median(self.ours))
        theirs = self.unit.show(median(self.theirs))
        return f"{ours} / {theirs} = {self.show_ratio()}"

    def show_ratio(self) -> str:
        return f"**{times(self.ratio)}**" if self.is_worse else times(self.ratio)

    def show_with_range(self) -> str:
        ratios = [divide(*pair) for pair in zip(self.ours, self.theirs, strict=True)]
        if len(ratios) < 2:
            return self.show()
        return f"{self.show()} ({times(min(ratios)).removesuffix(TIMES)}{DASH}{times(max(ratios))})"


@dataclass(frozen=True)
class Row:
    """A load, and the two servers that are compared under it."""

    label: str
    section: str
    ours: str
    theirs: str
    # The start of the names of its measures, if its section has several loads.
    prefix: str = ""

    def compare(self, results: Results, measure: Measure) -> Comparison:
        name = self.prefix + measure.name
        ours = rounds(results, self.section, name, self.ours)
        return Comparison(measure.unit, ours, rounds(results, self.section, name, self.theirs))


@dataclass(frozen=True)
class Measure:
    title: str
    name: str
    unit: Unit


def rounds(results: Results, section: str, measure: str, server: str) -> list[float]:
    """A section that has not been measured yet gives NaN, which is shown as a dash."""
    if section not in results.sections:
        return [math.nan]

    values = results.sections[section].samples.get(measure, {}).get(server)
    if not values:
        raise FiguresError(f"the section {section} has no values of '{measure}' for {server}")
    return values


def divide(dividend: float, divisor: float) -> float:
    """A CPU time is zero if a run was shorter than a clock tick, and then has no ratio."""
    return dividend / divisor if dividend and divisor else math.nan


def times(ratio: float) -> str:
    if math.isnan(ratio):
        return DASH
    digits = 1 if ratio >= 9.995 else 2 if ratio >= 0.0995 else 3
    return f"{ratio:.{digits}f}{TIMES}"


def markdown(lines: list[list[str]]) -> str:
    header, *body = lines
    return "\n".join(f"| {' | '.join(line)} |" for line in [header, ["---"] * len(header), *body])
