"""Runs Debezium and the flows of the manual on one PostgreSQL database, and compares the topics."""

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from support import (
    BOOTSTRAP,
    FOLDER,
    HERE,
    TARGET,
    Process,
    admin,
    ask_caller,
    assert_equal,
    examples,
    free_port,
    java,
    read,
    wait_until,
)

PAGE = "connectors/debezium.md"
PORT = free_port()
PROGRAMS = max(Path("/usr/lib/postgresql").iterdir()) / "bin"
# The server refuses to run as root.
AS_OWNER = ["setpriv", "--reuid=postgres"] if os.getuid() == 0 else []

# Each type has the values of two rows.
TYPES = {
    "boolean": ["true", "false"],
    "smallint": ["-7", "NULL"],
    "bigint": ["1790000000000000001", "0"],
    "real": ["1.5", "0"],
    "float8": ["0.30000000000000004", "1e300"],
    "numeric(12,2)": ["9.9", "-1.28"],
    "numeric(30)": ["123456789012345678901234567890", "0"],
    "numeric": ["-0.00128", "128"],
    "money": ["12.5", "-3"],
    "text": ["E'订单 \"\\\\\\n'", "''"],
    "varchar(9)": ["'paid'", "NULL"],
    "char(4)": ["'ab'", "NULL"],
    "bytea": ["'\\x00ff'", "''"],
    "uuid": ["'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'", "NULL"],
    "jsonb": ["'{\"a\": [1, null]}'", "'\"text\"'"],
    "mood": ["'good'", "NULL"],
    "inet": ["'10.0.0.1'", "'10.0.0.0/8'"],
    "date": ["'2026-02-03'", "'9999-12-31'"],
    "time": ["'08:15:00.000001'", "'00:00'"],
    "time(0)": ["'08:15:01'", "NULL"],
    "timestamp": ["'2026-02-03 08:15:00.000001'", "'9999-12-31 23:59:59.999999'"],
    "timestamp(3)": ["'1969-12-31 23:59:59.5'", "NULL"],
    "timestamp(6)": ["'infinity'", "'-infinity'"],
    "timestamptz": ["'2026-02-03 08:15:00.5+08'", "'2026-02-03 08:15:00Z'"],
    "timestamptz(0)": ["'2026-02-03 08:15:00Z'", "'infinity'"],
    "int[]": ["'{1,NULL}'", "'{}'"],
    "text[]": ["ARRAY['a', 'b\"']", "NULL"],
    "numeric(4,1)[]": ["'{1.5,NULL}'", "NULL"],
    "date[]": ["'{2026-02-03}'", "NULL"],
}
COLUMNS = ", ".join(f"c{number} {name}" for number, name in enumerate(TYPES))
TABLES = f"""
CREATE TYPE mood AS ENUM ('good');
CREATE TABLE orders (id int PRIMARY KEY, status text NOT NULL, total numeric(12, 2));
CREATE TABLE lines (day date, id bigint, note text, PRIMARY KEY (id, day));
CREATE TABLE types (id int PRIMARY KEY, {COLUMNS});
ALTER TABLE types REPLICA IDENTITY FULL;
"""
CHANGES = """
UPDATE orders SET status = 'paid' WHERE id = 1; UPDATE types SET c0 = NOT c0 WHERE id < 3;
UPDATE orders SET id = 9 WHERE id = 2; UPDATE lines SET day = day + 1 WHERE id = 1;
DELETE FROM orders WHERE id = 3; DELETE FROM lines WHERE id = 2; DELETE FROM types WHERE id = 1;
"""
# The number of records after the snapshot, and after the changes.
COUNTS = {"orders": (2, 10), "lines": (2, 9), "types": (2, 8)}

WORKER = f"""
bootstrap.servers={BOOTSTRAP}
key.converter=org.apache.kafka.connect.json.JsonConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
offset.storage.file.filename={FOLDER}/offsets
listeners=http://127.0.0.1:{free_port()}
plugin.path={FOLDER}/plugins
plugin.discovery=service_load
"""
CONNECTOR = f"""
connector.class=io.debezium.connector.postgresql.PostgresConnector
plugin.name=pgoutput
database.hostname=127.0.0.1
database.port={PORT}
database.user=postgres
database.dbname=shop
"""


def sql(statements: str, database: str = "shop") -> str:
    client = [PROGRAMS / "psql", "-XAtq", "-vON_ERROR_STOP=1", "-h127.0.0.1", f"-p{PORT}"]
    client += ["-Upostgres", database]
    return subprocess.check_output(client, input=statements, text=True)


def start_database(data: str) -> Process:
    if AS_OWNER:
        shutil.chown(data, "postgres")
    settings = ["-Upostgres", "-Atrust", "-EUTF8", "--no-locale", "--no-sync"]
    Process("initdb", [*AS_OWNER, f"{PROGRAMS}/initdb", data, *settings]).output()

    settings = ["-h127.0.0.1", f"-p{PORT}", "-k", "", "-cwal_level=logical", "-cfsync=off"]
    server = Process("postgres", [*AS_OWNER, f"{PROGRAMS}/postgres", "-D", data, *settings])
    wait_until("the database", lambda: "ready to accept connections" in server.log())

    sql("CREATE ROLE ferromq LOGIN SUPERUSER; CREATE DATABASE shop", "postgres")
    sql("CREATE DATABASE warehouse", "postgres")
    sql(TABLES)
    sql(TABLES, "warehouse")
    return server


def insert(ids: range) -> None:
    for number in ids:
        values = ", ".join(pair[number % 2] for pair in TYPES.values())
        sql(f"""INSERT INTO orders VALUES ({number}, 'new', 9.9 * {number});
                INSERT INTO lines VALUES ('2026-02-03', {number}, 'a');
                INSERT INTO types VALUES ({number}, {values})""")


def start_debezium() -> Process:
    """The connector `plain` has the settings of the page, and `default` has none."""
    (FOLDER / "plugins").mkdir()
    (FOLDER / "plugins/debezium").symlink_to(TARGET / "debezium")
    (FOLDER / "worker").write_text(WORKER)
    for name, settings in [("plain", examples(PAGE, "properties")[0]), ("default", "")]:
        own = [f"name={name}", f"topic.prefix={name}"]
        own += [f"slot.name={name}_slot", f"publication.name={name}_all"]
        (FOLDER / f"{name}.properties").write_text("\n".join([CONNECTOR, settings, *own]))

    main = "org.apache.kafka.connect.cli.ConnectStandalone"
    return java("connect", "kafka", main, "worker", "plain.properties", "default.properties")


def apply(definition: str) -> None:
    (FOLDER / "flows.yaml").write_text(definition.replace("db.example.com", f"127.0.0.1:{PORT}"))
    ask_caller("apply flows.yaml")


def await_records(stage: int) -> None:
    def has_arrived() -> bool:
        return all(
            len(read(f"{prefix}.public.{table}")) >= counts[stage]
            for prefix in ["plain", "default", "shop"]
            for table, counts in COUNTS.items()
        )

    wait_until(["the snapshots", "the changes"][stage], has_arrived)


def allowed_differences() -> list[str]:
    """The members of the envelope that the first column of the page's table names."""
    text = (HERE.parents[2] / "docs" / PAGE).read_text()
    rows = text.split("\n## Differences\n")[1].split("\n## ")[0].splitlines()
    cells = [row.split("|")[1] for row in rows if row.startswith("| `")]
    return re.findall("`([^`]+)`", "".join(cells))


def comparable(value: bytes | None, prefix: str) -> Any:
    if value is None:
        return None

    event = json.loads(value)
    assert_equal(event["source"].pop("name"), prefix)
    for path in allowed_differences():
        parent, _, name = path.rpartition(".")
        is_of_commit = parent and name in ["ts_ms", "txId", "lsn"] and event["op"] != "r"
        if name != "before" and not is_of_commit:
            (event[parent] if parent else event).pop(name, None)
        elif name == "before" and event["before"] and event["source"]["table"] != "types":
            event["before"] = {key: event["before"].get(key) for key in ["id", "day"]}
    return event


def by_key(prefix: str, table: str) -> dict[bytes, list[Any]]:
    """Keys are compared as bytes, because these select the partition and decide compaction."""
    events: dict[bytes, list[Any]] = {}
    for key, value in read(f"{prefix}.public.{table}"):
        events.setdefault(key, []).append(comparable(value, prefix))
    return events


def compare_topics() -> None:
    topics = admin.list_topics().topics
    for prefix in ["plain", "shop"]:
        found = {name for name in topics if name.startswith(f"{prefix}.")}
        assert_equal(found, {f"{prefix}.public.{table}" for table in COUNTS})

    for table in COUNTS:
        ours, theirs = by_key("shop", table), by_key("plain", table)
        assert_equal(sorted(ours), sorted(theirs))
        for key, events in theirs.items():
            assert_equal(ours[key], events)


def copy_default_topics() -> None:
    definition = examples(PAGE, "yaml")[1].replace("legacy.", "default.")
    apply(definition.replace("default.public.lines", "default.public.lines, default.public.types"))
    query = "".join(f"SELECT * FROM {table} ORDER BY id;" for table in COUNTS)
    wait_until("the copy", lambda: sql(query, "warehouse") == sql(query))

    wait_until("the large orders", lambda: len(read("large.orders")) >= 2)
    orders = [(key, json.loads(value)) for key, value in sorted(read("large.orders"))]
    assert_equal(
        orders,
        [
            (b'{"id":3}', {"id": 3, "status": "new", "total": 29.7}),
            (b'{"id":4}', {"id": 4, "status": "new", "total": 39.6}),
        ],
    )


with tempfile.TemporaryDirectory() as data_folder:
    database = start_database(data_folder)
    insert(range(1, 3))
    connect = start_debezium()
    apply(examples(PAGE, "yaml")[0])
    await_records(0)

    insert(range(3, 5))
    sql(CHANGES)
    await_records(1)
    connect.kill()

    compare_topics()
    copy_default_topics()
    database.child.send_signal(signal.SIGINT)
    database.output()
