"""Counts the instructions that FerroMQ's servers execute for a message, outside the kernel.

Valgrind counts them, so neither a hardware counter nor an idle machine is needed.
The servers use 30 ports from FIRST_PORT (19500) on.
"""

import argparse
import mmap
import os
import platform
import re
import shutil
import signal
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from statistics import median_low

from auxv import hide_auxiliary_vector
from baseline import ATTEMPTS, GROWTH_PERCENT_MAX, Baseline, Counts
from cluster import CountError, run_in_lock_step
from counter import Counter
from rows import ROWS, Row

RECORDED = Path(__file__).with_name("recorded.toml")
RECORD = "tools/count-instructions --record target/debug/ferromq"
NAMES = [row.name for row in ROWS]
# CI reports a command with this status as skipped.
CANNOT_RUN = 77

Count = Callable[[list[str]], Counts]


def main() -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    options = parse_arguments()
    if not shutil.which("valgrind"):
        raise CountError("valgrind is missing; install it")
    if options.check:
        return 0
    if not run_in_lock_step():
        say("Repeatable counts need real-time scheduling: run as root, or raise `ulimit -r` to 1.")
        if options.verify or options.record:
            return CANNOT_RUN
    program, names = options.program, options.rows
    counter = Counter(program, options.generator or program, options.port, options.profiles)

    def count(names: list[str]) -> Counts:
        return dict(counter.count(select(names)))

    if options.verify or options.record:
        return (verify if options.verify else record)(RECORDED, platform_of(program), names, count)
    counts, earlier = count(names), None
    if options.before:
        if not hide_auxiliary_vector():
            say("Old releases will crash in reads, because no system call filter can be set.")
        profiles = options.profiles and options.profiles / "before"
        earlier = count_supported(
            replace(counter, program=options.before, profiles=profiles), names
        )
    print_table(counts, earlier, "before")
    return 0


def verify(file: Path, built_for: str, names: list[str], count: Count) -> int:
    baseline = Baseline.parse(file.read_text())
    if missing := " ".join(name for name in names if name not in baseline.counts):
        say(f"Some rows have no recorded count. Run `{RECORD} {missing}`.")
        return 1
    if built_for != baseline.platform:
        print_table(count(names), baseline.counts, "recorded")
        say(f"The counts are not checked: they are for {built_for}, not {baseline.platform}.")
        say(f"To move the check to this platform, run `{RECORD}`.")
        return CANNOT_RUN
    counts = baseline.confirm(names, count)
    print_table(counts, baseline.counts, "recorded")
    if shrunk := " ".join(baseline.shrunk(counts)):
        say(f"Some rows have become cheaper. To protect the gain, run `{RECORD} {shrunk}`.")
    if grown := " ".join(baseline.grown(counts)):
        say(f"These rows grew by more than {GROWTH_PERCENT_MAX} % in {ATTEMPTS} runs: {grown}.")
        say(f"Find the cause with --profiles, or accept the cost with `{RECORD} {grown}`.")
        return 1
    return 0


def record(file: Path, built_for: str, names: list[str], count: Count) -> int:
    old = Baseline.parse(file.read_text())
    if built_for != old.platform and names != NAMES:
        say(f"The other counts are for {old.platform}, not {built_for}. Record all rows.")
        return 1
    runs = [count(names) for _ in range(ATTEMPTS)]
    counts = {name: median_low(run[name] for run in runs) for name in names}
    merged = old.counts | counts
    file.write_text(Baseline(built_for, {it: merged[it] for it in NAMES if it in merged}).text())
    print_table(counts, old.counts, "recorded before")
    return 0


def count_supported(counter: Counter, names: list[str]) -> Counts:
    """Omits the rows that fail: old releases lack Kafka."""
    counts: Counts = {}
    try:
        counts.update(counter.count(select(names)))
    except CountError:
        for row in select([name for name in names if name not in counts]):
            try:
                counts.update(counter.count([row]))
            except CountError as error:
                say(f"{counter.program} cannot run the row {row.name}: {error}")
    if not counts:
        raise CountError(f"{counter.program} can run none of the rows")
    return counts


def platform_of(program: Path) -> str:
    """Valgrind presents all x86-64 processors with AVX2 as one model, so the model is omitted."""
    with program.open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as content:
        at = content.rfind(b"rustc version ")
        version = re.match(rb"rustc version (\d+\.\d+)", content[at : at + 40])
    compiler = f"Rust {version[1].decode()}" if version else "an unknown compiler"
    vectors = " with AVX2" if "avx2" in Path("/proc/cpuinfo").read_text().split() else ""
    return f"{compiler} on {platform.machine()}{vectors}"


def print_table(counts: Counts, others: Counts | None, heading: str) -> None:
    lines = [["row", "instructions per message", heading, "ratio"], ["---"] * 4]
    for name, count in counts.items():
        other = (others or {}).get(name)
        ratio = f"{count / other:.2f}\N{MULTIPLICATION SIGN}" if other else "-"
        lines.append([name, str(count), str(other or "-"), ratio])
    for line in lines:
        print(f"| {' | '.join(line[:2] if others is None else line)} |", flush=True)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="count-instructions",
        usage="%(prog)s [OPTION…] PROGRAM [BEFORE] [ROW…]",
        description=__doc__,
        epilog=f"BEFORE is a build to compare with. The rows are: {' '.join(NAMES)}",
    )

    def executable(name: str) -> Path:
        if not (Path(name).is_file() and os.access(name, os.X_OK)):
            parser.error(f"'{name}' is not an executable file")
        return Path(name).resolve()

    parser.add_argument("words", nargs="*", help=argparse.SUPPRESS)
    modes = parser.add_mutually_exclusive_group()
    for flag, text in {
        "--verify": f"fail if a row exceeds its recorded count by over {GROWTH_PERCENT_MAX} %%",
        "--record": f"record the medians of {ATTEMPTS} runs",
        "--check": "take no PROGRAM, and only check the names of the rows and that Valgrind exists",
    }.items():
        modes.add_argument(flag, action="store_true", help=text)
    text = "keep Callgrind's profiles, as ROW.PROCESS.MESSAGES.out"
    parser.add_argument("--profiles", type=Path, metavar="FOLDER", help=text)
    text = "the build that generates the loads, if PROGRAM is too old for them"
    parser.add_argument("--generator", type=executable, metavar="FILE", help=text)
    options = parser.parse_intermixed_args()
    words, options.before = options.words, None
    if not options.check:
        if not words:
            parser.error("PROGRAM is missing")
        options.program = executable(words.pop(0))
        if words and words[0] not in NAMES and ("/" in words[0] or Path(words[0]).exists()):
            options.before = executable(words.pop(0))
    if options.before and (options.verify or options.record):
        parser.error("--verify and --record take only one program")
    for word in words:
        if word not in NAMES:
            parser.error(f"unknown row '{word}'; the rows are: {' '.join(NAMES)}")
    options.rows = [name for name in NAMES if name in words or not words]
    port = os.environ.get("FIRST_PORT", "19500")
    if not (port.isdecimal() and 0 < int(port) <= 65500):
        parser.error("FIRST_PORT must be a port number of at most 65500")
    options.port = int(port)
    return options


def select(names: list[str]) -> list[Row]:
    return [row for row in ROWS if row.name in names]


def say(text: str) -> None:
    print(text, file=sys.stderr)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (CountError, OSError) as failure:
        sys.exit(str(failure))
    except KeyboardInterrupt:
        sys.exit(130)
