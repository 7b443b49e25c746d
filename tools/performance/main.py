"""Measures the figures of a release, and writes them to the manual and the README.

Each section is saved when it ends, and a later run measures only the missing ones.
The documents are written when all sections are measured.
See docs/internals/measurements.md.
"""

import argparse
import os
import signal
import sys
from pathlib import Path

import pages
import runner
from origin import BUILDS, describe_machine, describe_program
from results import FiguresError, Machine, Program, Results
from runner import ROOT, WORK
from sections import SECTIONS, Section

RECORDED = Path("tools/performance/recorded.json")
# A trial writes the same files as a real run, but below this folder.
TRIAL = WORK / "quick"
NAMES = [section.name for section in SECTIONS]


def main() -> None:
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)

    options = parse_arguments()
    if options.check:
        check(ROOT)
    elif options.write:
        write(ROOT, documents(ROOT, load_complete(ROOT)))
    else:
        measure(options)


def measure(options: argparse.Namespace) -> None:
    folder = TRIAL if options.quick else ROOT
    logs = (TRIAL if options.quick else WORK) / "logs"
    file = folder / RECORDED
    for needed in (logs, file.parent):
        needed.mkdir(parents=True, exist_ok=True)

    build = options.build or ("default" if options.quick else "packaged")
    program = describe_program(options.program, build)
    machine = describe_machine(WORK)
    results = Results(program, machine) if options.restart else resume(file, program, machine)

    due = SECTIONS if options.again else missing(results, quick=options.quick)
    due = [section for section in due if section.name in (options.sections or NAMES)]
    environment = runner.prepare(options.program, {need for it in due for need in it.needs})
    failed = []
    for index, section in enumerate(due):
        if describe_program(options.program, build) != program:
            raise FiguresError(f"{options.program} has changed during the measurement")

        minutes = sum(it.minutes for it in due[index:])
        say(section.name if options.quick else f"{section.name} (about {minutes:.0f} min remain)")
        command = section.quick_command if options.quick else section.command
        try:
            results.sections[section.name] = runner.measure(section, command, environment, logs)
        except FiguresError as error:
            say(str(error))
            failed.append(section.name)
            continue
        results.save(file)

    absent = names_of(missing(results, quick=options.quick))
    rendered = documents(ROOT, results)
    if options.quick or not (absent or failed):
        write(folder, rendered)
    else:
        write(WORK / "preview", rendered)

    if absent:
        say(f"These sections are not measured yet: {absent}.")
    if failed:
        raise FiguresError(f"These sections failed: {' '.join(failed)}.")


def resume(file: Path, program: Program, machine: Machine) -> Results:
    if not file.exists():
        return Results(program, machine)

    results = Results.load(file)
    if differences := results.differences(program, machine):
        raise FiguresError(
            f"{file} has the results of another program or machine: {'; '.join(differences)}. "
            "To discard them, add --restart."
        )
    results.sections = {name: it for name, it in results.sections.items() if name in NAMES}
    return results


def missing(results: Results, *, quick: bool) -> list[Section]:
    """The sections without a result of their present command."""
    commands = {name: it.command for name, it in results.sections.items()}
    return [
        section
        for section in SECTIONS
        if section.applies_to(results.program.version)
        and commands.get(section.name) != (section.quick_command if quick else section.command)
    ]


def check(root: Path) -> None:
    for path, expected in documents(root, load_complete(root)).items():
        if not (root / path).exists() or (root / path).read_text(encoding="utf-8") != expected:
            raise FiguresError(
                f"{path} differs from {RECORDED} and the templates beside it. "
                "Edit the templates instead, and run `tools/figures --write`."
            )


def load_complete(root: Path) -> Results:
    if not (root / RECORDED).exists():
        raise FiguresError(f"{RECORDED} is missing. Run `tools/figures PROGRAM`.")

    results = Results.load(root / RECORDED)
    if absent := names_of(missing(results, quick=False)):
        raise FiguresError(
            f"{RECORDED} has no results of the present commands of these sections: {absent}. "
            "Run `tools/figures PROGRAM`."
        )
    return results


def documents(root: Path, results: Results) -> dict[Path, str]:
    present = {path: (root / path).read_text(encoding="utf-8") for path in pages.EXCERPTS}
    return pages.render(results, present)


def write(folder: Path, contents: dict[Path, str]) -> None:
    for path, content in contents.items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_text(content, encoding="utf-8")
        say(f"Wrote {folder / path}.")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="figures",
        usage="%(prog)s [OPTION…] PROGRAM [SECTION…] | --check | --write",
        description=__doc__,
        epilog=f"The sections are: {' '.join(NAMES)}",
    )
    parser.add_argument("words", nargs="*", help=argparse.SUPPRESS)
    text = "the kind of build that PROGRAM is (default: packaged, or default with --quick)"
    parser.add_argument("--build", choices=BUILDS, help=text)
    for flag, text in {
        "--quick": f"try the sections with tiny sizes, and write only to {TRIAL.relative_to(ROOT)}",
        "--again": "also measure the sections that have a result",
        "--restart": "discard all results, such as those of another program or machine",
        "--check": "measure nothing, and fail if the documents differ from the results",
        "--write": "measure nothing, and write the documents from the results",
    }.items():
        parser.add_argument(flag, action="store_true", help=text)

    options = parser.parse_intermixed_args()
    if options.check or options.write:
        if len(sys.argv) != 2:
            parser.error("--check and --write take no other arguments")
        return options

    if not options.words:
        parser.error("PROGRAM is missing")
    program, *options.sections = options.words
    if not (Path(program).is_file() and os.access(program, os.X_OK)):
        parser.error(f"'{program}' is not an executable file")
    for name in options.sections:
        if name not in NAMES:
            parser.error(f"unknown section '{name}'; the sections are: {' '.join(NAMES)}")
    options.program = Path(program).resolve()
    return options


def names_of(sections: list[Section]) -> str:
    return " ".join(section.name for section in sections)


def say(text: str) -> None:
    print(text, file=sys.stderr)


if __name__ == "__main__":
    try:
        main()
    except (FiguresError, OSError) as failure:
        sys.exit(str(failure))
    except KeyboardInterrupt:
        sys.exit(130)
