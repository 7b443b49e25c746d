"""Prints the machine code that each crate compiles in the default build, in kilobytes.

The size includes a crate's copies of generic code and of other crates' futures. It predicts the
time of a build, and does not depend on the speed of the machine.
"""

import argparse
import json
import platform
import shutil
import subprocess
import sys
import tomllib
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
RECORDED = Path(__file__).with_name("recorded.toml")
RECORD = "tools/crate-sizes --record"
GROWTH_PERCENT_MAX = 5
# Small crates may grow by this much, so that an ordinary change needs no new record.
GROWTH_KILOBYTES_MAX = 100
# CI reports a command with this status as skipped.
CANNOT_RUN = 77

Sizes = dict[str, int]


def main() -> int:
    parser = argparse.ArgumentParser(prog="crate-sizes", description=__doc__)
    modes = parser.add_mutually_exclusive_group()
    limit = f"{GROWTH_PERCENT_MAX} %% and {GROWTH_KILOBYTES_MAX} kB"
    modes.add_argument("--verify", action="store_true", help=f"fail if a crate grew by {limit}")
    modes.add_argument("--record", action="store_true", help="replace the recorded sizes")
    options = parser.parse_args()
    if sys.platform != "linux" or not shutil.which("size"):
        say("The sizes can be measured only on Linux, with `size` from binutils.")
        return CANNOT_RUN

    sizes = measure()
    if options.record:
        record(sizes)
    recorded = tomllib.loads(RECORDED.read_text())
    print_table(sizes, recorded["kilobytes"])
    if not options.verify:
        return 0

    if (built_for := current_platform()) != recorded["platform"]:
        say(f"The sizes are not checked: they are for {built_for}, not {recorded['platform']}.")
        say(f"To move the check to this platform, run `{RECORD}`.")
        return CANNOT_RUN
    if shrunk := larger(recorded["kilobytes"], sizes):
        say(f"These rows have shrunk: {'; '.join(shrunk)}. To protect the gain, run `{RECORD}`.")
    if grown := larger(sizes, recorded["kilobytes"]):
        say(f"These rows have grown, and so has the time of a build: {'; '.join(grown)}.")
        say(f"Find the cause as CONTRIBUTING.md describes, or accept the cost with `{RECORD}`.")
        return 1
    return 0


def larger(sizes: Sizes, reference: Sizes) -> list[str]:
    """Returns the rows that exceed their reference by both limits. A new row has the reference 0.

    >>> larger({"a": 10_500, "b": 300, "c": 100}, {"a": 10_000, "b": 200})
    []
    >>> larger({"a": 10_501, "b": 301, "c": 101}, {"a": 10_000, "b": 200})
    ['a', 'b', 'c']
    >>> larger({"a, optimized": 900}, {"a": 3_000})
    ['a, optimized']
    """

    def limit(size: int) -> int:
        return size + max(size * GROWTH_PERCENT_MAX // 100, GROWTH_KILOBYTES_MAX)

    return [name for name, size in sizes.items() if size > limit(reference.get(name, 0))]


def measure() -> Sizes:
    """Builds the program. Each of our crates has a row, and the other libraries are added up.

    Optimized code is smaller and takes much longer to compile, so it has rows of its own.
    """
    code_bytes: Counter[str] = Counter()
    for line in output(
        "cargo", "build", "--locked", "--message-format=json-render-diagnostics"
    ).splitlines():
        message = json.loads(line)
        if message["reason"] != "compiler-artifact":
            continue
        name = "other libraries"
        if message["package_id"].startswith("path+"):
            name = tomllib.loads(Path(message["manifest_path"]).read_text())["package"]["name"]
        if message["profile"]["opt_level"] != "0":
            name += ", optimized"
        if message["executable"]:
            code_bytes["the linked program"] += text_bytes(message["executable"])
        for file in message["filenames"]:
            if file.endswith(".rlib"):
                code_bytes[name] += text_bytes(file)
    return {name: size // 1000 for name, size in sorted(code_bytes.items())}


def text_bytes(file: str) -> int:
    # `size` can fail at the member of a library that holds the metadata.
    done = subprocess.run(["size", "-A", file], capture_output=True, text=True, check=False)
    sections = (line.split() for line in done.stdout.splitlines() if line.startswith(".text"))
    return sum(int(section[1]) for section in sections)


def record(sizes: Sizes) -> None:
    lines = [
        f"# The machine code of the default build. To replace the sizes, run `{RECORD}`.",
        f'platform = "{current_platform()}"',
        "",
        "[kilobytes]",
        *(f'"{name}" = {size}' for name, size in sizes.items()),
    ]
    RECORDED.write_text("\n".join(lines) + "\n")


def current_platform() -> str:
    version = output("rustc", "--version").split()[1]
    return f"Rust {'.'.join(version.split('.')[:2])} on {platform.machine()}"


def print_table(sizes: Sizes, recorded: Sizes) -> None:
    print("     kB  recorded")
    for name, size in sorted(sizes.items(), key=lambda row: -row[1]):
        print(f"{size:>7}{recorded.get(name, '-'):>10}  {name}", flush=True)


def output(*command: str) -> str:
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"`{' '.join(command)}` failed")
    return done.stdout.strip()


def say(text: str) -> None:
    print(text, file=sys.stderr)


if __name__ == "__main__":
    sys.exit(main())
