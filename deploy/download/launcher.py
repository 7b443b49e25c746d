"""Runs the wheel's program for `python -m ferromq`. The wheel has this file as __main__.py."""

import os
import sys
from importlib.metadata import files
from pathlib import Path


def main() -> None:
    # `pip install --target` puts the program beside the package, and records a different path.
    candidates = [Path(__file__).parent.parent / "bin" / "ferromq"]
    candidates += [Path(it.locate()) for it in files("ferromq") or [] if it.name == "ferromq"]
    for program in candidates:
        if program.is_file():
            os.execv(program, ["ferromq", *sys.argv[1:]])
    sys.exit("the program ferromq is missing; install the wheel again")


if __name__ == "__main__":
    main()
