"""Measures rows."""

import shutil
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

from cluster import Cluster, running, total
from rows import Row


@dataclass(frozen=True)
class Sample:
    """One run of a load."""

    messages: int
    instructions: int
    profiles: dict[str, Path]


@dataclass(frozen=True)
class Counter:
    """Counts the instructions of `program` under the loads of `generator`."""

    program: Path
    generator: Path
    port: int
    profiles: Path | None

    def count(self, rows: list[Row]) -> Iterator[tuple[str, int]]:
        """Yields the name of each row, and its instructions for one message."""
        for layout, group in groupby(rows, lambda row: row.layout):
            sharing = list(group)
            with running(layout, self.program, self.generator, self.port) as cluster:
                for setup in dict.fromkeys(row.setup for row in sharing if row.setup):
                    cluster.bench(setup)
                cluster.tell_callgrind("instrumentation", "on")
                for row in sharing:
                    yield row.name, self.measure(cluster, row)

    def measure(self, cluster: Cluster, row: Row) -> int:
        # The first load fills the caches, and lets Valgrind translate the code.
        cluster.bench(f"{row.load} {max(row.size // 4, 1)}")
        # The difference of two loads omits the cost of connecting and of creating topics.
        short, long = cheapest(cluster, row, 1), cheapest(cluster, row, row.size)
        count = (long.instructions - short.instructions) // (long.messages - short.messages)
        print(f"{row.name}: {count}", file=sys.stderr)
        if self.profiles:
            self.profiles.mkdir(parents=True, exist_ok=True)
            for process, profile in long.profiles.items():
                shutil.copy(profile, self.profiles / f"{row.name}.{process}.{long.messages}.out")
        return count


def cheapest(cluster: Cluster, row: Row, size: int) -> Sample:
    """Periodic work, such as a checkpoint, falls into only some of the samples."""
    samples = [sample(cluster, row, size) for _ in range(row.samples)]
    return min(samples, key=lambda it: it.instructions / it.messages)


def sample(cluster: Cluster, row: Row, size: int) -> Sample:
    cluster.tell_callgrind("zero")
    messages = cluster.bench(f"{row.load} {size}")
    profiles = cluster.dump()
    return Sample(messages, sum(map(total, profiles.values())), profiles)
