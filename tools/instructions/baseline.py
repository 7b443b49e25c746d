"""The recorded counts, and the decision whether a build exceeds them."""

import tomllib
from collections.abc import Callable
from dataclasses import dataclass

GROWTH_PERCENT_MAX = 5
ATTEMPTS = 3

Counts = dict[str, int]


@dataclass(frozen=True)
class Baseline:
    """Counts are comparable only if their `platform`, the compiler and architecture, is equal."""

    platform: str
    counts: Counts

    @staticmethod
    def parse(text: str) -> Baseline:
        return Baseline(**tomllib.loads(text))

    def text(self) -> str:
        lines = [
            "# Instructions per message in the default build. To replace them, run",
            "# `tools/count-instructions --record target/debug/ferromq [ROW…]`.",
            f'platform = "{self.platform}"',
            "",
            "[counts]",
            *(f"{name} = {count}" for name, count in self.counts.items()),
        ]
        return "\n".join(lines) + "\n"

    def grown(self, counts: Counts) -> list[str]:
        return [name for name, count in counts.items() if exceeds(count, self.counts[name])]

    def shrunk(self, counts: Counts) -> list[str]:
        return [name for name, count in counts.items() if exceeds(self.counts[name], count)]

    def confirm(self, names: list[str], count: Callable[[list[str]], Counts]) -> Counts:
        """Returns each row's lowest count. A row is repeated while it exceeds its limit."""
        lowest = count(names)
        for _ in range(ATTEMPTS - 1):
            if grown := self.grown(lowest):
                lowest |= {name: min(it, lowest[name]) for name, it in count(grown).items()}
        return lowest


def exceeds(count: int, reference: int) -> bool:
    return 100 * count > (100 + GROWTH_PERCENT_MAX) * reference
