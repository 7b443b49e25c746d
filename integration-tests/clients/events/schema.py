"""Requests made from the OpenAPI document, and answers compared with it: schema.py PROXY."""

import os
import subprocess
import sys
from pathlib import Path

proxy = sys.argv[1]
command = [
    Path(sys.executable).with_name("schemathesis"),
    "--config-file", Path(__file__).resolve().with_name("schemathesis.toml"),
    "run", f"http://{proxy}/v1/openapi.json",
    "--phases", "examples,fuzzing", "--max-examples", "10",
    # The other routes include endless streams, and changes that would stop the broker under test.
    "--include-path-regex", "^/v1/(apply|buses|connections|destinations|event-counters|flows|rules|test-)",
    # The document does not know which parameters each type of target needs.
    "--exclude-checks", "positive_data_acceptance", "--no-color",
    # The same requests each time, unless others are wanted.
    "--seed", os.environ.get("SEED", "1"),
]
# What it keeps for its next run is not for the repository.
sys.exit(subprocess.run(command, cwd=Path(sys.executable).parent).returncode)
