#!/usr/bin/env python3
"""Carries a build from one checkout to another, so that Cargo does not compile it again.

handover.py pack FOLDER     writes target/debug and the downloaded crates into a folder
handover.py unpack FOLDER   restores them; the checkout may be of another commit

Both checkouts must have the same path, compiler and CARGO_HOME, and no uncommitted changes.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
CARGO_HOME = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo")
# Each archive with its base folder and its contents. Cargo extracts registry/src by itself.
ARCHIVES = {
    "target.tar.zst": (ROOT, ["target/debug"]),
    "registry.tar.zst": (CARGO_HOME, ["registry/index", "registry/cache"]),
}
TIMES = "times.json"


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True)


def versions() -> dict[str, str]:
    """Returns the id of the content of each file and folder that a build can depend on."""
    result = {}
    for entry in git("ls-tree", "-r", "-t", "-z", "HEAD").split("\0")[:-1]:
        description, _, path = entry.partition("\t")
        result[path] = description

    # A build script that embeds the commit watches some of Git's own files.
    commit = git("rev-parse", "HEAD").strip()
    for pattern in ["HEAD", "packed-refs", "logs/**/*", "refs/**/*", "reftable", "reftable/*"]:
        for file in (ROOT / ".git").glob(pattern):
            result[str(file.relative_to(ROOT))] = commit
    return result


def tar(*arguments: str | Path) -> None:
    subprocess.run(["tar", "--use-compress-program=zstd -T0", *arguments], check=True)


def pack(folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for name, (base, contents) in ARCHIVES.items():
        # Tar keeps modes and hard links, and its POSIX format keeps the fractions of seconds
        # by which Cargo orders the outputs.
        tar("--create", "--format=posix", "--file", folder / name, "-C", base, *contents)

    times = {
        path: {"version": version, "modified_ns": (ROOT / path).lstat().st_mtime_ns}
        for path, version in versions().items()
    }
    (folder / TIMES).write_text(json.dumps(times))


def unpack(folder: Path) -> None:
    for name, (base, _) in ARCHIVES.items():
        base.mkdir(parents=True, exist_ok=True)
        tar("--extract", "--no-same-owner", "--file", folder / name, "-C", base)

    # Cargo compiles a crate if a source is newer than the output, and a checkout makes every
    # source new. An unchanged source therefore gets its recorded time. One fixed early time would
    # be wrong, because target/debug can also contain outputs of previous sources.
    times = json.loads((folder / TIMES).read_text())
    for path, version in versions().items():
        recorded = times.get(path)
        if recorded and recorded["version"] == version:
            modified_ns = recorded["modified_ns"]
            os.utime(ROOT / path, ns=(modified_ns, modified_ns), follow_symlinks=False)
        else:
            os.utime(ROOT / path, follow_symlinks=False)


def main() -> int:
    actions = {"pack": pack, "unpack": unpack}
    if len(sys.argv) != 3 or sys.argv[1] not in actions:
        print(__doc__, file=sys.stderr)
        return 2
    if changes := git("status", "--porcelain", "--untracked-files=no"):
        print(f"The checkout must have no uncommitted changes:\n{changes}", file=sys.stderr)
        return 1

    actions[sys.argv[1]](Path(sys.argv[2]).resolve())
    return 0


if __name__ == "__main__":
    sys.exit(main())
