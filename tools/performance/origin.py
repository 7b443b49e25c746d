"""Identifies the program and the machine that are measured."""

import hashlib
import os
import platform
import re
import shutil
import subprocess
from pathlib import Path

from results import FiguresError, Machine, Program

# The names of docs/operate/tuning.md.
BUILDS = {
    "packaged": "packaged program",
    "release": "release build",
    "quick": "quick build",
    "default": "default build",
}


def describe_program(file: Path, build: str) -> Program:
    version = re.fullmatch(r"ferromq (\S+) \((.+)\)", output_of(str(file), "--version"))
    if not version:
        raise FiguresError(f"`{file} --version` does not print FerroMQ's version and commit")
    if build == "packaged" and "INTERP" in output_of("readelf", "-lW", str(file)):
        raise FiguresError(
            f"{file} is not static, so it is not the packaged program; name its build with --build"
        )

    with file.open("rb") as content:
        digest = hashlib.file_digest(content, "sha256").hexdigest()
    return Program(version[1], version[2], BUILDS[build], digest)


def describe_machine(folder: Path) -> Machine:
    """`folder` is the one in which the servers store their data."""
    model = re.search(r"^model name\s*: (.+)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    memory_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    mounts = output_of("findmnt", "--noheadings", "--output=FSTYPE", f"--target={folder}")

    id_file = Path("/etc/machine-id")
    identity = platform.node() + (id_file.read_text() if id_file.exists() else "")
    return Machine(
        processor=re.sub(r"\((R|TM)\)", "", model[1]) if model else platform.machine(),
        cores=len(os.sched_getaffinity(0)),
        memory_gib=round(memory_bytes / 2**30),
        kernel=f"Linux {platform.release().split('-')[0]}",
        file_system=mounts.split()[-1],
        java=" ".join(output_of("java", "--version").split()[:2]).replace("openjdk", "OpenJDK"),
        identity=hashlib.sha256(identity.encode()).hexdigest()[:12],
    )


def output_of(program: str, *arguments: str) -> str:
    if not shutil.which(program):
        raise FiguresError(f"{program} is missing; install it")

    done = subprocess.run([program, *arguments], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise FiguresError(f"`{program} {' '.join(arguments)}` failed: {done.stderr.strip()}")
    return done.stdout.strip()
