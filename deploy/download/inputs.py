"""The command line and the inputs that archive.py and wheel.py share."""

import argparse
import subprocess
import sys
import tomllib
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from executable import Platform, platform_of

HERE = Path(__file__).resolve().parent
CHECKOUT = HERE.parent.parent


@dataclass(frozen=True)
class Inputs:
    path: Path
    program: bytes
    platform: Platform
    version: str
    license_expression: str
    licenses: dict[str, bytes]
    compression_level: int


def run(description: str | None, write: Callable[[Inputs, Path], Path]) -> None:
    """Calls `write` with the inputs and the output folder, and prints the path that it returns."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("program", type=Path, help="the built program")
    parser.add_argument("licenses", type=Path, help="the folder that deploy/licenses wrote")
    parser.add_argument("out", type=Path, help="the folder for the result")
    parser.add_argument("--level", type=int, choices=range(10), default=6, help="of compression")
    arguments = parser.parse_args()
    try:
        inputs = read(arguments.program.resolve(), arguments.licenses, arguments.level)
        arguments.out.mkdir(parents=True, exist_ok=True)
        print(write(inputs, arguments.out))
    except (OSError, ValueError, subprocess.CalledProcessError) as error:
        sys.exit(f"{parser.prog}: cannot pack {arguments.program}: {error}")


def read(path: Path, licenses: Path, level: int) -> Inputs:
    package = tomllib.loads((CHECKOUT / "Cargo.toml").read_text("utf-8"))["workspace"]["package"]
    program = path.read_bytes()
    names = ("LICENSE", "NOTICE", "THIRD-PARTY-LICENSES")
    return Inputs(
        path=path,
        program=program,
        platform=platform_of(program),
        version=package["version"],
        license_expression=package["license"],
        licenses={name: (licenses / name).read_bytes() for name in names},
        compression_level=level,
    )
