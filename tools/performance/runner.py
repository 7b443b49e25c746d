"""Installs what the benchmarks need, and runs them."""

import contextlib
import datetime
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

from readers import Output, collect
from results import FiguresError, Measurement
from sections import Need, Section

ROOT = Path(__file__).resolve().parents[2]
# `ferromq tools bench compare` has its stores beside this folder, so all servers use one disk.
WORK = ROOT / "target/figures"
FREE_GB_MIN = 30
# A section that takes this many times its estimate is assumed to hang.
OVERRUN_MAX = 5
LOG_LINES_SHOWN = 15


def prepare(program: Path, needs: set[Need]) -> dict[str, str]:
    """Returns the environment of the commands. Every build ends before the first measurement."""
    if Need.VALGRIND in needs and not shutil.which("valgrind"):
        raise FiguresError("valgrind is missing; install it")
    if shutil.disk_usage(WORK).free < FREE_GB_MIN * 10**9:
        raise FiguresError(f"the benchmarks need {FREE_GB_MIN} GB of free space in {WORK}")

    environment = {"FIRST_PORT": "19600", **os.environ}
    environment |= {"PROGRAM": str(program), "CARGO_BIN_EXE_ferromq": str(program)}
    if Need.FLOW_PEERS in needs:
        prepare_with("integration-tests/clients/run", "build", "flow-peers")
    if Need.HARNESS in needs:
        selection = ["--release", "--package", "integration-tests", "--bin", "harness"]
        environment["HARNESS"] = given("HARNESS") or build("harness", selection)
    if Need.KAFKA_TESTS in needs:
        prepare_with("integration-tests/connectors/install", "kafka")
        # This program only starts the servers and the Java client, so it needs no optimization.
        selection = ["--workspace", "--test", "kafka"]
        environment["KAFKA_TESTS"] = given("KAFKA_TESTS") or build("kafka", selection)
    return environment


def given(variable: str) -> str | None:
    """The program that a variable names, if it is set."""
    name = os.environ.get(variable)
    if name and not (Path(name).is_file() and os.access(name, os.X_OK)):
        raise FiguresError(f"{variable} names '{name}', which is not an executable file")
    return str(Path(name).resolve()) if name else None


def build(name: str, selection: list[str]) -> str:
    printed = prepare_with(
        "cargo", "build", "--locked", "--message-format=json-render-diagnostics", *selection
    )
    for message in map(json.loads, printed.splitlines()):
        if message.get("executable") and message["target"]["name"] == name:
            return str(message["executable"])
    raise FiguresError(f"Cargo built no program '{name}'")


def prepare_with(*command: str) -> str:
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        raise FiguresError(f"{done.stdout}`{' '.join(command)}` failed")
    return done.stdout


def measure(section: Section, command: str, environment: dict[str, str], logs: Path) -> Measurement:
    printed = logs / f"{section.name}.out"
    progress = logs / f"{section.name}.log"
    written = logs / f"{section.name}.tsv"
    written.write_text("")

    # The writes of the previous section must not disturb this one.
    os.sync()
    started = time.monotonic()
    try:
        with tempfile.TemporaryDirectory(dir=WORK) as data:
            variables = environment | {"TMPDIR": data, "FERROMQ_SAMPLES": str(written)}
            execute(command, variables, printed, progress, OVERRUN_MAX * 60 * section.minutes)
        output = Output(printed.read_text(encoding="utf-8"), written.read_text(encoding="utf-8"))
        samples = collect(section.read(output))
    except (FiguresError, ValueError, KeyError) as error:
        last_lines = progress.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
        reason = f"the section {section.name} failed: {error}; see {printed} and {progress}"
        raise FiguresError("\n".join([*last_lines, reason])) from error

    seconds = round(time.monotonic() - started)
    return Measurement(command, datetime.date.today().isoformat(), seconds, samples)


def execute(
    command: str, environment: dict[str, str], printed: Path, progress: Path, seconds_max: float
) -> None:
    with printed.open("w") as stdout, progress.open("w") as stderr:
        process = subprocess.Popen(
            ["bash", "-c", command],
            cwd=ROOT,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=stderr,
            process_group=0,
        )

    try:
        status = process.wait(seconds_max)
    except subprocess.TimeoutExpired as error:
        raise FiguresError(f"it did not end within {seconds_max:.0f} s") from error
    finally:
        # A comparison freezes servers, and a frozen process reacts only to this signal.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    if status != 0:
        raise FiguresError(f"its command ended with status {status}")
