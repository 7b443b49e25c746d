#!/usr/bin/env python3
"""Makes ferromq-VERSION-PLATFORM.tar.gz from a program that runs on this machine."""

import gzip
import hashlib
import io
import subprocess
import tarfile
import tempfile
from pathlib import Path

from inputs import CHECKOUT, HERE, Inputs, run

COMPLETIONS = {
    "bash": "share/bash-completion/completions/ferromq",
    "fish": "share/fish/vendor_completions.d/ferromq.fish",
    "zsh": "share/zsh/site-functions/_ferromq",
}
# 1980-01-01, as in the wheel. A fixed time keeps the archive reproducible, and tar warns about 0.
MODIFIED = 315532800


def write_archive(inputs: Inputs, out: Path) -> Path:
    name = f"ferromq-{inputs.version}-{inputs.platform.name}"
    files = contents(inputs)
    path = out / f"{name}.tar.gz"
    with (
        gzip.GzipFile(path, "wb", inputs.compression_level, mtime=0) as compressed,
        tarfile.open(fileobj=compressed, mode="w") as archive,
    ):
        for file, data in sorted(files.items()):
            entry = tarfile.TarInfo(f"{name}/{file}")
            entry.size, entry.mtime = len(data), MODIFIED
            entry.mode = 0o755 if file in ("bin/ferromq", "install.sh") else 0o644
            archive.addfile(entry, io.BytesIO(data))
    return path


def contents(inputs: Inputs) -> dict[str, bytes]:
    version = subprocess.check_output([inputs.path, "--version"], text=True).strip()
    if version.split()[:2] != ["ferromq", inputs.version]:
        raise ValueError(f"it is '{version}', but Cargo.toml has {inputs.version}; build it again")
    files = {
        "bin/ferromq": inputs.program,
        "install.sh": (HERE / "install.sh").read_bytes(),
        "README.md": (CHECKOUT / "README.md").read_bytes(),
        **inputs.licenses,
    }
    for shell, file in COMPLETIONS.items():
        files[file] = subprocess.check_output([inputs.path, "tools", "completions", shell])
    with tempfile.TemporaryDirectory() as folder:
        subprocess.check_output([inputs.path, "tools", "man", "--out", folder])
        for page in Path(folder).iterdir():
            files[f"share/man/man1/{page.name}"] = page.read_bytes()
    sums = (f"{hashlib.sha256(files[file]).hexdigest()}  {file}\n" for file in sorted(files))
    return {**files, "SHA256SUMS": "".join(sums).encode()}


if __name__ == "__main__":
    run(__doc__, write_archive)
