"""The data file: one program, one machine, and the samples of each section."""

import json
import re
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Self

# The values of all rounds, by measure and then by server.
Samples = dict[str, dict[str, list[float]]]


class FiguresError(Exception):
    """A failure whose text is the whole report for the user."""


@dataclass(frozen=True)
class Program:
    version: str
    commit: str
    build: str
    sha256: str


@dataclass(frozen=True)
class Machine:
    processor: str
    cores: int
    memory_gib: int
    kernel: str
    file_system: str
    java: str
    # A hash that distinguishes machines with the same hardware.
    identity: str


@dataclass(frozen=True)
class Measurement:
    command: str
    date: str
    seconds: int
    samples: Samples


@dataclass
class Results:
    program: Program
    machine: Machine
    sections: dict[str, Measurement] = field(default_factory=dict)

    @classmethod
    def load(cls, file: Path) -> Self:
        try:
            data = json.loads(file.read_text(encoding="utf-8"))
            sections = {name: Measurement(**it) for name, it in data["sections"].items()}
            return cls(Program(**data["program"]), Machine(**data["machine"]), sections)
        except (ValueError, KeyError, TypeError) as error:
            raise FiguresError(f"{file} is damaged ({error!r}); restore or delete it") from error

    def save(self, file: Path) -> None:
        """Replaces the file in one step, so that an interruption loses no earlier section."""
        text = json.dumps(asdict(self), indent=1, ensure_ascii=False)
        text = re.sub(r"\[\n[^]]*\]", lambda values: json.dumps(json.loads(values[0])), text)

        incomplete = file.with_suffix(".incomplete")
        incomplete.write_text(text + "\n", encoding="utf-8")
        incomplete.replace(file)

    def differences(self, program: Program, machine: Machine) -> list[str]:
        """The reasons why new measurements must not be added to these."""
        recorded = asdict(self.program) | asdict(self.machine)
        present = asdict(program) | asdict(machine)
        return [
            f"{key} was {recorded[key]} and is {value}"
            for key, value in present.items()
            if value != recorded[key]
        ]
