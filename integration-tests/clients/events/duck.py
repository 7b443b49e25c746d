"""Prints the rows of a DuckDB query as JSON: duck.py QUERY."""

import json
import sys

import duckdb

print(json.dumps(duckdb.connect().execute(sys.argv[1]).fetchall()))
