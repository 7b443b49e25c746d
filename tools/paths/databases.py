"""The rows for PostgreSQL. The CPU time of the database is part of both sides."""

import json
import os
import shutil
import signal
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from inputs import Costs, Row, apply, bodies, check, orders, topic_source
from servers import Cost, FerroMQ, PathError, free_ports, run, started, wait

COLUMNS = "(id bigint PRIMARY KEY, customer text, items jsonb, note text)"
SMALL_TABLE_ROWS = 100


@dataclass
class Postgres:
    pid: int
    port: int

    def command(self, program: str, database: str) -> list[str]:
        return [program, f"postgres://postgres@127.0.0.1:{self.port}/{database}"]

    def sql(self, database: str, text: str) -> str:
        return run([*self.command("psql", database), "-XqAt", "-v", "ON_ERROR_STOP=1"], text)

    def end(self, database: str, **config: object) -> dict[str, object]:
        url = f"postgres://127.0.0.1:{self.port}/{database}"
        return {"type": "postgres", "connection": "db", "config": {"url": url} | config}

    def cpu_seconds(self) -> float:
        """The time of the server's processes, including those that have ended."""
        children = Path(f"/proc/{self.pid}/task/{self.pid}/children").read_text().split()
        ticks = 0
        for pid in (self.pid, *children):
            try:
                fields = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
            except FileNotFoundError, ProcessLookupError:
                continue
            ticks += sum(map(int, fields[11:15]))
        return ticks / os.sysconf("SC_CLK_TCK")

    @contextmanager
    def measure(self, server: FerroMQ) -> Iterator[Cost]:
        self.sql("postgres", "CHECKPOINT")
        before = self.cpu_seconds()
        with server.measure() as cost:
            yield cost
        # A session's time is added to the server's shortly after its end.
        time.sleep(0.2)
        cost.client_cpu += self.cpu_seconds() - before


@contextmanager
def postgres() -> Iterator[Postgres]:
    """A server with the databases `source`, `own` and `baseline`."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"), default=None)
    if programs is None:
        raise PathError("PostgreSQL is not installed; see --help")

    with tempfile.TemporaryDirectory() as folder:
        user = []
        if os.geteuid() == 0:
            shutil.chown(folder, "postgres")
            user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
        data = ["-D", f"{folder}/data"]
        run([*user, str(programs / "initdb"), *data, "-U", "postgres", "-E", "UTF8", "--no-sync"])

        [port] = free_ports(1)
        settings = ["-c", "wal_level=logical", "-c", "max_wal_size=4GB", "-c", "autovacuum=off"]
        command = [*user, str(programs / "postgres"), *data, "-k", "", "-p", str(port), *settings]
        with started([*command, "-h", "127.0.0.1"], Path(folder), port, signal.SIGQUIT) as pid:
            database = Postgres(pid, port)
            for name in ("source", "own", "baseline"):
                database.sql("postgres", f"CREATE DATABASE {name}")
            yield database


def run_flow(server: FerroMQ, database: Postgres, flow: dict[str, object], rows: int) -> Cost:
    """Runs a flow until the database `own` has this number of rows."""
    auth = {"type": "basic", "username": "postgres", "password": "unused"}
    apply(server, connections=[{"name": "db", "auth": auth}])

    def has_ended() -> bool:
        status = json.loads(server.run("flow", "show", "copy", "-o", "json"))
        return bool(status["status"]["targets"][0]["written"] >= rows)

    with database.measure(server) as cost:
        apply(server, flows=[{"name": "copy"} | flow])
        wait("the rows", has_ended)
    return cost


def write(mode: str, server: FerroMQ, count: int) -> Costs:
    lines = bodies(orders(count))
    table = "".join(
        "{id}\t{customer}\t{0}\t{note}\n".format(json.dumps(order["items"]), **order)
        for order in map(json.loads, lines)
    )
    if mode == "cdc":
        lines = [f'{{"op":"r","after":{line}}}' for line in lines]
    server.run("topic", "create", "orders")
    server.run("pub", "orders", text="\n".join(lines))

    with postgres() as database:
        for name in ("own", "baseline"):
            database.sql(name, f"CREATE TABLE orders {COLUMNS}")
        target = {"name": "db"} | database.end("own", table="orders", mode=mode)
        flow: dict[str, object] = {"source": topic_source("orders"), "targets": [target]}
        cost = run_flow(server, database, flow, count)
        check("rows", int(database.sql("own", "SELECT count(*) FROM orders")), count)

        with database.measure(server) as baseline:
            database.sql("baseline", f"COPY orders FROM STDIN;\n{table}")
    return cost, baseline


def copy_tables(server: FerroMQ, count: int) -> Costs:
    with postgres() as database:
        rows = f"SELECT n, 'c', '[]', md5(n::text) FROM generate_series(1, {SMALL_TABLE_ROWS}) n"
        creation = "CREATE TABLE t{0} {1}; INSERT INTO t{0} {2};"
        database.sql("source", "".join(creation.format(it, COLUMNS, rows) for it in range(count)))

        config = {"table": "$.data.source.table", "mode": "cdc", "evolveSchema": True}
        target = {"name": "db"} | database.end("own", **config)
        source = database.end("source", tables=["public.*"])
        flow: dict[str, object] = {"source": source, "targets": [target]}
        # Each table also has an event with its schema.
        cost = run_flow(server, database, flow, count * (SMALL_TABLE_ROWS + 1))
        counts = database.sql("own", "".join(f"SELECT count(*) FROM t{it};" for it in range(count)))
        check("rows", sum(map(int, counts.split())), count * SMALL_TABLE_ROWS)

        with database.measure(server) as baseline:
            database.sql("baseline", run([*database.command("pg_dump", "source"), "-t", "t*"]))
    return cost, baseline


ROWS = [
    *(
        Row(f"postgres-{it}", 500_000, "COPY", partial(write, it))
        for it in ("insert", "upsert", "cdc")
    ),
    Row("postgres-tables", 500, "pg_dump", copy_tables),
]
