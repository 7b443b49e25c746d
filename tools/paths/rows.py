"""The paths that are timed. Each row checks its result, and returns its cost and a baseline's."""

import json
import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

import servers
from servers import INSTALLED, Cost, FerroMQ, PathError, Server, run, wait

type Costs = tuple[Cost, Cost | None]

IDLE_SECONDS = 30
SKUS = 3000
ADMIN_CLIENT = """
import sys
from confluent_kafka.admin import AdminClient, NewTopic
port, verb, count = sys.argv[1:]
client = AdminClient({"bootstrap.servers": f"127.0.0.1:{port}", "socket.timeout.ms": 300_000})
names = [f"topic-{number}" for number in range(int(count))]
if verb == "create":
    results = client.create_topics([NewTopic(name, 1) for name in names])
else:
    results = client.delete_topics(names)
for result in results.values():
    result.result()
"""


@dataclass(frozen=True)
class Row:
    name: str
    # The size of the larger input, in messages or topics.
    size: int
    baseline: str
    measure: Callable[[FerroMQ, int], Costs]


def orders(count: int) -> str:
    """Lines of a key, a tab and an order of about 300 bytes."""

    def line(number: int) -> str:
        customer = f"customer-{random.randrange(10_000)}"
        items = [{"sku": f"sku-{random.randrange(SKUS)}", "count": it} for it in (1, 2, 3)]
        order = {"id": number, "customer": customer, "items": items}
        return f"{customer}\t{json.dumps(order | {'note': random.randbytes(64).hex()})}\n"

    return "".join(map(line, range(count)))


def check(what: str, found: int, expected: int) -> None:
    if found != expected:
        raise PathError(f"expected {expected} {what}, but found {found}")


def fill(server: FerroMQ, count: int) -> None:
    server.run("topic", "create", "orders")
    lines = orders(min(count, 100_000))
    for _ in range(max(1, count // 100_000)):
        server.run("pub", "orders", "--key-separator", "\t", text=lines)


def kcat(server: Server, *arguments: str) -> list[str]:
    return ["kcat", "-q", "-b", f"127.0.0.1:{server.port}", *arguments]


def publish(flags: str, server: FerroMQ, count: int) -> Costs:
    lines = orders(count)
    for topic in ("orders", "baseline"):
        server.run("topic", "create", topic)

    with server.measure() as cost:
        flags = f"pub orders --key-separator \\t -o json {flags}"
        printed = server.run(*flags.split(), text=lines)
    check("messages", json.loads(printed)[0]["messages"], count)
    with server.measure() as baseline:
        run(kcat(server, "-P", "-t", "baseline", "-K", "\t"), lines)
    return cost, baseline


def consume(server: FerroMQ, count: int, *, to_file: bool) -> Costs:
    fill(server, count)
    file = server.folder / "output" if to_file else None

    def measure(command: list[str]) -> Cost:
        with server.measure() as cost:
            printed = run(command, output=file)
        check("lines", (file.read_text() if file else printed).count("\n"), count)
        return cost

    group = ["-G", "baseline", "-X", "auto.offset.reset=earliest", "-e", "orders"]
    own = server.command("sub", "orders", "--group", "own", "--no-follow")
    return measure(own), measure(kcat(server, *group))


def group_by(server: FerroMQ, count: int) -> Costs:
    fill(server, count)
    query = """SELECT item.value ->> 'sku' AS sku, count(*) AS items
        FROM topic('orders') AS o, json_each(o.body, '$.items') AS item GROUP BY 1"""
    with server.measure() as cost:
        printed = server.run("sql", query, "--timeout", "10m", "-o", "json")
    check("items", sum(row["items"] for row in json.loads(printed)), 3 * count)
    return cost, None


def change_topics(verb: str, server: FerroMQ, count: int) -> Costs:
    def measure(server: Server) -> Cost:
        client = [str(INSTALLED / "kafka-python/bin/python"), "-c", ADMIN_CLIENT, str(server.port)]
        if verb == "delete":
            run([*client, "create", str(count)])
            # Kafka creates its folders after its response.
            time.sleep(count / 100)
        with server.measure() as cost:
            run([*client, verb, str(count)])
        return cost

    cost = measure(server)
    with servers.kafka(server.folder / "kafka") as kafka:
        return cost, measure(kafka)


def write_files(kind: str, server: FerroMQ, count: int) -> Costs:
    fill(server, count)
    source = {"type": "rocketmq", "config": {"topic": "orders", "start": "earliest"}}
    config = {"url": "file://lake", "format": kind}
    flow = {"name": "lake", "source": source}
    batch = {"count": count, "bytes": 32 << 20, "windowMs": 60_000}
    target = {"name": "files", "type": "s3", "batch": batch, "config": config}
    (server.folder / "files/lake").mkdir()

    with server.measure() as cost:
        server.run("apply", "-f", "-", text=json.dumps({"flows": [flow | {"targets": [target]}]}))
        wait("a file", lambda: any((server.folder / "files/lake").glob(f"[!.]*/**/*.{kind}")))
    return cost, None


def idle_mirror(server: FerroMQ, count: int) -> Costs:
    def idle() -> Cost:
        time.sleep(IDLE_SECONDS)
        with server.measure() as cost:
            time.sleep(IDLE_SECONDS)
        return cost

    with servers.ferromq(server.program, server.folder / "source") as source:
        topics = [{"name": f"orders-{number}"} for number in range(count)]
        source.run("apply", "-f", "-", text=json.dumps({"topics": topics}))
        origin = {"site": "a", "nameserver": f"127.0.0.1:{source.nameserver}"}
        mirror = {"name": "standby", "from": origin, "to": {"site": "b"}, "topics": ["orders-*"]}
        server.run("apply", "-f", "-", text=json.dumps({"mirrors": [mirror]}))
        wait("the topics", lambda: server.run("topic", "list").count("orders-") >= count)
        return idle(), None


ROWS = [
    Row("pub-keys", 200_000, "kcat", partial(publish, "--order-by-key")),
    Row("pub-delay", 200_000, "kcat", partial(publish, "--delay 1h")),
    Row("sub-group-file", 200_000, "kcat", partial(consume, to_file=True)),
    Row("sub-group-pipe", 200_000, "kcat", partial(consume, to_file=False)),
    Row("sql-group-by", 2_000_000, "", group_by),
    Row("kafka-create-topics", 2000, "Kafka", partial(change_topics, "create")),
    Row("kafka-delete-topics", 2000, "Kafka", partial(change_topics, "delete")),
    Row("files-jsonl", 100_000, "", partial(write_files, "jsonl")),
    Row("files-parquet", 100_000, "", partial(write_files, "parquet")),
    Row("idle-mirror", 500, "", idle_mirror),
]
