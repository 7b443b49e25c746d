"""Runs the Iceberg guide, and kills the worker and FerroMQ while the sink has uncommitted rows."""

import json
import shlex
import subprocess
import time
from typing import Any

from support import (
    FOLDER,
    HERE,
    TARGET,
    Process,
    ask_caller,
    assert_equal,
    committed,
    examples,
    free_port,
    java,
    send,
    wait_until,
)

PAGE = "develop/iceberg.md"
CATALOG_PORT = free_port()
REPLACEMENTS = {
    "127.0.0.1:8181": f"127.0.0.1:{CATALOG_PORT}",
    "/opt/connect/plugins": f"{FOLDER}/plugins",
    "interval-ms=60000": "interval-ms=3000",
}
# The tasks of a killed worker stay in their group for this long.
WORKER_SETTINGS = f"""
listeners=http://127.0.0.1:{free_port()}
plugin.discovery=service_load
consumer.session.timeout.ms=15000
"""

published: list[dict[str, Any]] = []


def blocks(language: str) -> list[str]:
    found = examples(PAGE, language)
    for written, used in REPLACEMENTS.items():
        found = [block.replace(written, used) for block in found]
    return found


def run_commands(block: str) -> None:
    for line in block.strip().splitlines():
        words = shlex.split(line)
        ask_caller(" ".join(words))
        if words[1] == "pub":
            published.append(json.loads(words[-1]))


def publish(**fields: str) -> None:
    """Sends 100 orders with Kafka's protocol, and one with RocketMQ's."""
    ids = range(len(published) + 1, len(published) + 102)
    orders = [{"id": id, "customer": f"c{id % 10}", "total": id, **fields} for id in ids]
    published.extend(orders)

    bodies = [json.dumps(order, separators=(",", ":")) for order in orders]
    send("orders", ((str(id), body) for id, body in zip(ids, bodies[1:], strict=False)))
    ask_caller(f"ferromq pub orders --tag paid {bodies[0]}")


def keep_publishing(seconds: float) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        publish(coupon="NONE")
        time.sleep(0.2)


def start_worker(name: str) -> Process:
    # The sink finds the worker's settings in the command line, behind the name of this class.
    main = "org.apache.kafka.connect.cli.ConnectStandalone"
    return java(name, "iceberg-worker", main, "worker.properties", "orders.properties")


def read_table() -> list[dict[str, Any]]:
    """The rows that the guide's program finds. It has its own Python environment."""
    program = blocks("python")[0] + "import json; print(json.dumps(rows))"
    command = [str(TARGET / "pyiceberg/bin/python"), "-c", program]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if "NoSuchTableError" in result.stderr:
        return []
    assert result.returncode == 0, result.stderr
    return sorted(json.loads(result.stdout), key=lambda row: row["id"])


def expect_all(columns: list[str]) -> None:
    count = len(published)
    wait_until(f"{count} offsets", lambda: committed("connect-orders-table", "orders") >= count)
    wait_until(f"{count} rows", lambda: len({row["id"] for row in read_table()}) >= count)

    rows = read_table()
    assert_equal(len(rows), count)
    for row, order in zip(rows, published, strict=False):
        assert_equal(row, {column: order.get(column) for column in columns})


(FOLDER / "plugins").mkdir()
(FOLDER / "plugins/iceberg").symlink_to(TARGET / "iceberg-sink")
worker_settings, sink_settings = blocks("properties")
(FOLDER / "worker.properties").write_text(worker_settings + WORKER_SETTINGS)
(FOLDER / "orders.properties").write_text(sink_settings)
first_commands, new_column = blocks("sh")

source = str(HERE / "IcebergCatalog.java")
catalog = java("catalog", "iceberg-catalog", source, str(CATALOG_PORT), str(FOLDER))
wait_until("the catalog", lambda: "ready" in catalog.log())

run_commands(first_commands)
worker = start_worker("first")
expect_all(["id", "customer", "total"])
run_commands(new_column)
publish()
COLUMNS = ["id", "customer", "total", "coupon"]
expect_all(COLUMNS)

keep_publishing(5)
worker.kill()
publish()
worker = start_worker("second")
expect_all(COLUMNS)

keep_publishing(5)
ask_caller("restart the brokers and the proxy")
keep_publishing(5)
expect_all(COLUMNS)

# The guide warns of this conversion. The commit also shows any late repetition.
send("orders", [("last", json.dumps({"id": len(published) + 1, "total": 19.99}))])
published.append({"id": len(published) + 1, "total": 19})
expect_all(COLUMNS)
worker.kill()
catalog.kill()
