#!/usr/bin/env python3
"""Reads the table of shares for .ci/run.

shares.py list           prints each share with its minutes and its subject
shares.py names          prints the names of all shares but the core
shares.py order          prints `NAME MINUTES changed|rotation` lines, the most urgent share first
shares.py matrix change  prints, as JSON, the core, the shares of the change and some in rotation
shares.py matrix whole   prints, as JSON, the core and every share
shares.py install NAME   installs what a share needs
shares.py run NAME       runs a share; exits with status 77 if this machine cannot run all of it
"""

import json
import os
import re
import shutil
import signal
import string
import subprocess
import sys
import tomllib
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
CORE = "core"
CANNOT_RUN = 77
COMMAND_MINUTES_MAX = 30
# Without CI_BASE, the change consists of the commits of this many hours before the last one.
CHANGE_HOURS = 12
# The number of shares that the workflow runs in addition to those that cover the change.
ROTATION_SHARES = 4
STORES = "$PWD/integration-tests/clients/target/object-stores"
ENVIRONMENT = {
    "FERROMQ_CLIENT_SUITES": "1",
    "FERROMQ_CONNECTORS": "whole",
    "FERROMQ_VERSITYGW": f"{STORES}/versitygw",
    "FERROMQ_AZURITE": f"{STORES}/node_modules/.bin/azurite-blob",
}


@dataclass
class Share:
    """One entry of shares.toml, which describes the fields."""

    about: str
    minutes: int
    folders: list[str]
    tests: list[str] = field(default_factory=list)
    slots: int = 2
    commands: list[str] = field(default_factory=list)
    clients: list[str] = field(default_factory=list)
    servers: list[str] = field(default_factory=list)
    setup: list[str] = field(default_factory=list)
    environment: dict[str, str] = field(default_factory=dict)
    privileged: bool = False

    def covers(self, path: str) -> bool:
        def holds(folder: str) -> bool:
            return path == folder or path.startswith(f"{folder}/")

        excluded = any(holds(folder[1:]) for folder in self.folders if folder.startswith("!"))
        return not excluded and any(holds(folder) for folder in self.folders)


def read_table() -> dict[str, Share]:
    table = tomllib.loads((ROOT / ".ci/shares.toml").read_text())
    shares = {name: Share(**entry) for name, entry in table["shares"].items()}
    for share in shares.values():
        areas = (table["areas"][it[1:]] if it.startswith("@") else [it] for it in share.folders)
        share.folders = [folder for area in areas for folder in area]
    return shares


def git(*arguments: str) -> str:
    """Returns the output of git, or nothing if it fails, as it does outside a checkout."""
    done = subprocess.run(
        ["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False
    )
    return done.stdout.strip() if done.returncode == 0 else ""


def commit_count() -> int:
    return int(git("rev-list", "--count", "HEAD") or 0)


def changed_files() -> set[str]:
    """Returns the files that the last commits and the uncommitted edits have changed."""
    base = os.environ.get("CI_BASE", "")
    if base and git("rev-parse", "--verify", f"{base}^{{commit}}"):
        commits = f"{base}..HEAD"
    else:
        if base:
            print(f"CI_BASE names no commit: {base}; using {CHANGE_HOURS} hours", file=sys.stderr)
        last = int(git("log", "-1", "--format=%ct") or 0)
        commits = f"--max-age={last - CHANGE_HOURS * 3600}"
    committed = git("log", "--format=", "--name-only", "--no-renames", commits)
    edited = git("diff", "--name-only", "--no-renames", "HEAD")
    return {
        path for path in f"{committed}\n{edited}".splitlines() if path and not path.endswith(".md")
    }


def order(shares: dict[str, Share], changed: set[str], turn: int) -> list[tuple[str, bool]]:
    """Returns the names, the most urgent first, each with whether the share covers a changed file.

    A file divides one point among the shares that cover it, so that the only share of a
    small change comes before the many shares of the broker. Equal shares take turns.

    >>> folders = {"a": "broker", "b": "broker", "c": "proxy/flows", "d": "deploy", "e": "docs"}
    >>> shares = {name: Share("", 1, [folder, "!broker/timer"]) for name, folder in folders.items()}
    >>> order(shares, {"broker/x.rs", "proxy/flows/y.rs", "deployment"}, 0)
    [('c', True), ('a', True), ('b', True), ('d', False), ('e', False)]
    >>> [order(shares, {"broker/timer/x.rs"}, turn)[0][0] for turn in range(6)]
    ['a', 'b', 'c', 'd', 'e', 'a']
    """
    points: dict[str, float] = dict.fromkeys(shares, 0.0)
    groups = Counter(
        tuple(name for name in shares if shares[name].covers(path)) for path in changed
    )
    for names, files in sorted(groups.items()):
        for name in names:
            points[name] += files / len(names)
    names_in_turn = list(shares)[turn % len(shares) :] + list(shares)[: turn % len(shares)]
    return [(name, points[name] > 0) for name in sorted(names_in_turn, key=lambda it: -points[it])]


def matrix(shares: dict[str, Share], changed: set[str], commits: int) -> list[str]:
    """Returns every share that covers a changed file, and then the next ones in rotation.

    >>> shares = {name: Share("", 1, [name]) for name in "abcdefghij"}
    >>> ["".join(matrix(shares, {"b/x.rs", "j/y.rs"}, commits)) for commits in range(3)]
    ['bjacde', 'jbefgh', 'jbiacd']
    """
    ordered = order(shares, changed, commits * ROTATION_SHARES)
    covering = [name for name, is_changed in ordered if is_changed]
    others = [name for name, is_changed in ordered if not is_changed]
    return covering + others[:ROTATION_SHARES]


def filterset(tests: list[str]) -> str:
    """Translates `PROGRAM PREFIX` entries into a filter of cargo-nextest."""
    terms = []
    for test in tests:
        program, _, prefix = test.partition(" ")
        if (ROOT / "integration-tests/tests" / program).is_dir():
            where = f"binary_id(=integration-tests::{program})"
        else:
            where = f"package(={program})"
        terms.append(f"{where} & test(/^{re.escape(prefix)}/)")
    return " | ".join(terms)


def variables(share: Share) -> dict[str, str]:
    result = os.environ | {"PWD": str(ROOT), "NEXTEST_TEST_THREADS": str(share.slots)}
    for name, value in (ENVIRONMENT | share.environment).items():
        result[name] = string.Template(value).substitute(result)
    return result


def shell(command: str, environment: dict[str, str]) -> int:
    print(f"$ {command}", flush=True)
    limit = ["timeout", "--kill-after=30", f"{COMMAND_MINUTES_MAX}m"]
    words = [*limit, "bash", "-ec", command]
    with subprocess.Popen(words, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL) as child:
        try:
            return child.wait()
        except KeyboardInterrupt:
            # `timeout` has a process group of its own, to which it passes the signal.
            child.terminate()
            child.wait()
            sys.exit(130)


def install(share: Share) -> int:
    if share.privileged and (os.geteuid() != 0 or not shutil.which("micromamba")):
        print("This share needs root and micromamba.")
        return CANNOT_RUN
    commands = [
        f"{script} {' '.join(names)}"
        for script, names in [
            ("integration-tests/clients/run build", share.clients),
            ("integration-tests/connectors/install", share.servers),
        ]
        if names
    ]
    return int(any(shell(command, variables(share)) != 0 for command in commands + share.setup))


def run(share: Share) -> int:
    if status := install(share):
        return status
    statuses = []
    if share.tests:
        selection = {"FERROMQ_TESTS": filterset(share.tests), "NEXTEST_PROFILE": "share"}
        statuses.append(shell("tools/test --ignored", variables(share) | selection))
    statuses += [shell(command, variables(share)) for command in share.commands]
    if set(statuses) - {0, CANNOT_RUN}:
        return 1
    return max(statuses)


def main() -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    shares = read_table()
    others = {name: share for name, share in shares.items() if name != CORE}
    match sys.argv[1:]:
        case ["list"]:
            for name, share in shares.items():
                print(f"{name:<20}{share.minutes:>2} min  {share.about}")
        case ["names"]:
            print("\n".join(others))
        case ["order"]:
            for name, changed in order(others, changed_files(), commit_count()):
                print(name, shares[name].minutes, "changed" if changed else "rotation")
        case ["matrix", "whole"]:
            print(json.dumps([CORE, *others]))
        case ["matrix", "change"]:
            print(json.dumps([CORE, *matrix(others, changed_files(), commit_count())]))
        case ["install", name] if name in shares:
            return install(shares[name])
        case ["run", name] if name in shares:
            return run(shares[name])
        case _:
            print(__doc__, file=sys.stderr)
            return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
