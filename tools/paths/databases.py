"""The rows for PostgreSQL and MySQL. The CPU time of the database is part of both sides."""

import json
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from dataclasses import replace
from functools import partial

from engines import PASSWORD, Database, mysql, postgres
from inputs import (
    Costs,
    Row,
    apply,
    bodies,
    check,
    create,
    orders,
    request,
    stored,
    topic_source,
    topic_target,
)
from link import link
from servers import Cost, FerroMQ, wait

type Engine = Callable[[], AbstractContextManager[Database]]
type Work = Callable[[Database, FerroMQ, int], Costs]

SMALL_TABLE_ROWS = 100


def with_database(engine: Engine, work: Work, server: FerroMQ, count: int) -> Costs:
    with ExitStack() as running:
        database = running.enter_context(engine())
        if server.setup.has_link:
            database = replace(database, port=running.enter_context(link(database.port)))
        auth = {"type": "basic", "username": database.user, "password": PASSWORD}
        apply(server, connections=[{"name": "db", "auth": auth}])
        return work(database, server, count)


def creation(database: Database, table: str) -> str:
    columns = f"id bigint PRIMARY KEY, customer text, items {database.json_type}, note text"
    return f"CREATE TABLE {table} ({columns});"


def values(lines: list[str]) -> str:
    return "".join(
        "{id}\t{customer}\t{0}\t{note}\n".format(json.dumps(order["items"]), **order)
        for order in map(json.loads, lines)
    )


def run_flow(server: FerroMQ, database: Database, flow: dict[str, object], rows: int) -> Cost:
    """Runs a flow until the database `own` has this number of rows."""

    def has_ended() -> bool:
        # The CPU time of a command would count, and the baseline needs none for waiting.
        with server.http() as connection:
            status = json.loads(request(connection, "GET flows/copy"))
        return bool(status["status"]["targets"][0]["written"] >= rows)

    with database.measure(server) as cost:
        apply(server, flows=[{"name": "copy"} | flow])
        wait("the rows", has_ended)
    return cost


def write(mode: str, database: Database, server: FerroMQ, count: int) -> Costs:
    """The mode `update` is an `upsert` of rows that all exist."""
    lines = bodies(orders(count))
    table = values(lines)
    if mode == "cdc":
        lines = [f'{{"op":"r","after":{line}}}' for line in lines]
    create(server, "orders")
    server.run("pub", "orders", text="\n".join(lines))

    for name in ("own", "baseline"):
        database.sql(name, creation(database, "orders"))
    if mode == "update":
        database.load("own", table.replace("customer-", "former-"))
        mode = "upsert"

    target = {"name": "db"} | database.end("own", table="orders", mode=mode)
    cost = run_flow(
        server, database, {"source": topic_source("orders"), "targets": [target]}, count
    )
    written = database.sql("own", "SELECT count(*) FROM orders WHERE customer LIKE 'customer-%'")
    check("rows", int(written), count)

    with database.measure(server) as baseline:
        database.load("baseline", table)
    return cost, baseline


def read_changes(database: Database, server: FerroMQ, count: int) -> Costs:
    """A flow writes the inserts of one transaction from the database's log to a topic."""
    first, *lines = bodies(orders(count + 1))
    database.sql("source", creation(database, "orders"))
    database.load("source", values([first]))
    create(server, "changes")
    source = database.end("source", tables=[f"{database.schema}.orders"])
    apply(server, flows=[{"name": "copy", "source": source, "targets": [topic_target("changes")]}])
    wait("the snapshot", lambda: stored(server, "changes") > 0)

    server.run("flow", "pause", "copy")
    count_inserts = database.follow()
    database.load("source", values(lines))
    check("changes before the measurement", stored(server, "changes"), 1)
    with database.measure(server) as cost:
        server.run("flow", "resume", "copy")
        wait("the changes", lambda: stored(server, "changes") > count)
    check("changes", stored(server, "changes"), count + 1)

    with database.measure(server) as baseline:
        check("inserts", count_inserts(), count)
    return cost, baseline


def copy_tables(database: Database, server: FerroMQ, count: int) -> Costs:
    rows = ",".join(f"({it}, 'c', '[]', md5('{it}'))" for it in range(SMALL_TABLE_ROWS))
    tables = [f"t{number}" for number in range(count)]
    statements = (f"{creation(database, it)} INSERT INTO {it} VALUES {rows};" for it in tables)
    database.sql("source", "".join(statements))

    config = {"table": "$.data.source.table", "mode": "cdc", "evolveSchema": True}
    target = {"name": "db"} | database.end("own", **config)
    source = database.end("source", tables=[f"{database.schema}.*"])
    flow: dict[str, object] = {"source": source, "targets": [target]}
    # Each table also has an event with its schema.
    cost = run_flow(server, database, flow, count * (SMALL_TABLE_ROWS + 1))
    counts = database.sql("own", "".join(f"SELECT count(*) FROM {it};" for it in tables))
    check("rows", sum(map(int, counts.split())), count * SMALL_TABLE_ROWS)

    with database.measure(server) as baseline:
        database.sql("baseline", database.dump())
    return cost, baseline


def row(engine: Engine, name: str, size: int, baseline: str, work: Work) -> Row:
    return Row(f"{engine.__name__}-{name}", size, baseline, partial(with_database, engine, work))


ROWS = [
    *(row(postgres, it, 500_000, "COPY", partial(write, it)) for it in ("insert", "upsert", "cdc")),
    row(postgres, "update", 100_000, "COPY", partial(write, "update")),
    row(postgres, "changes", 100_000, "test_decoding", read_changes),
    row(postgres, "tables", 500, "pg_dump", copy_tables),
    *(row(mysql, it, 100_000, "LOAD DATA", partial(write, it)) for it in ("insert", "cdc")),
    row(mysql, "changes", 100_000, "mysqlbinlog", read_changes),
    row(mysql, "tables", 200, "mysqldump", copy_tables),
]
