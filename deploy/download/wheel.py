#!/usr/bin/env python3
"""Makes a wheel that installs a built program with pip or uv."""

import base64
import hashlib
import re
import stat
import zipfile
from pathlib import Path

from inputs import HERE, Inputs, run

PRERELEASES = {"alpha": "a", "beta": "b", "rc": "rc"}
UNIX = 3


def write_wheel(inputs: Inputs, out: Path) -> Path:
    version = python_version(inputs.version)
    tags = sorted(inputs.platform.wheel_tags)
    script, info = f"ferromq-{version}.data/scripts/ferromq", f"ferromq-{version}.dist-info"
    files = {
        "ferromq/__init__.py": b"",
        "ferromq/__main__.py": (HERE / "launcher.py").read_bytes(),
        script: inputs.program,
        **{f"{info}/licenses/{name}": text for name, text in inputs.licenses.items()},
        f"{info}/METADATA": lines(
            "Metadata-Version: 2.4",
            "Name: ferromq",
            f"Version: {version}",
            "Summary: A message broker for the clients of Apache RocketMQ and Apache Kafka",
            f"License-Expression: {inputs.license_expression}",
            *(f"License-File: {name}" for name in inputs.licenses),
            # PyPI rejects a wheel with this classifier. The project does not own the name there.
            "Classifier: Private :: Do Not Upload",
            "Requires-Python: >=3.15",
        ),
        f"{info}/WHEEL": lines(
            "Wheel-Version: 1.0",
            "Generator: ferromq",
            "Root-Is-Purelib: false",
            *(f"Tag: py3-none-{tag}" for tag in tags),
        ),
    }
    record = [f"{name},sha256={digest(data)},{len(data)}" for name, data in files.items()]
    files[f"{info}/RECORD"] = lines(*record, f"{info}/RECORD,,")

    path = out / f"ferromq-{version}-py3-none-{'.'.join(tags)}.whl"
    with zipfile.ZipFile(path, "w") as wheel:
        for name, data in files.items():
            entry = zipfile.ZipInfo(name, date_time=(1980, 1, 1, 0, 0, 0))
            entry.create_system = UNIX
            # pip keeps the executable bit only if the mode also marks a regular file.
            entry.external_attr = (stat.S_IFREG | (0o755 if name == script else 0o644)) << 16
            wheel.writestr(entry, data, zipfile.ZIP_DEFLATED, inputs.compression_level)
    return path


def python_version(version: str) -> str:
    """Converts a version of Cargo to the normal form of Python, as 1.0.0-rc.1 to 1.0.0rc1."""
    match = re.fullmatch(r"(\d+\.\d+\.\d+)(?:-(alpha|beta|rc)\.?(\d+))?", version)
    if not match:
        raise ValueError(f"version {version} is not X.Y.Z, X.Y.Z-alpha.N, -beta.N or -rc.N")
    return f"{match[1]}{PRERELEASES[match[2]]}{int(match[3])}" if match[2] else version


def digest(data: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()


def lines(*texts: str) -> bytes:
    return "".join(f"{text}\n" for text in texts).encode()


if __name__ == "__main__":
    run(__doc__, write_wheel)
