"""The paths that are timed. Each row checks its result, and returns its cost and a baseline's."""

import json
import time
from functools import partial

import copies
import databases
import protocols
import queries
import servers
from inputs import Costs, Row, apply, check, fill, kcat, orders, topic_source, write_with_kcat
from servers import INSTALLED, Cost, FerroMQ, Server, run, wait

IDLE_SECONDS = 30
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


def publish(flags: str, server: FerroMQ, count: int) -> Costs:
    lines = orders(count)
    server.run("topic", "create", "orders")

    with server.measure() as cost:
        flags = f"pub orders --key-separator \\t -o json {flags}"
        printed = server.run(*flags.split(), text=lines)
    check("messages", json.loads(printed)[0]["messages"], count)
    return cost, write_with_kcat(server, lines)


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
    config = {"url": "file://lake", "format": kind}
    flow = {"name": "lake", "source": topic_source("orders")}
    batch = {"count": count, "bytes": 32 << 20, "windowMs": 60_000}
    target = {"name": "files", "type": "s3", "batch": batch, "config": config}
    (server.folder / "files/lake").mkdir()

    with server.measure() as cost:
        apply(server, flows=[flow | {"targets": [target]}])
        wait("a file", lambda: any((server.folder / "files/lake").glob(f"[!.]*/**/*.{kind}")))
    return cost, None


def idle_mirror(server: FerroMQ, count: int) -> Costs:
    def idle() -> Cost:
        time.sleep(IDLE_SECONDS / 3)
        with server.measure() as cost:
            time.sleep(IDLE_SECONDS)
        return cost

    without_mirror = idle()
    with servers.ferromq(server.setup, server.folder / "source") as source:
        topics = [{"name": f"orders-{number}"} for number in range(count)]
        apply(source, topics=topics)
        origin = {"site": "a", "nameserver": f"127.0.0.1:{source.nameserver}"}
        mirror = {"name": "standby", "from": origin, "to": {"site": "b"}, "topics": ["orders-*"]}
        apply(server, mirrors=[mirror])
        wait("the topics", lambda: server.run("topic", "list").count("orders-") >= count)
        return idle(), without_mirror


ROWS = [
    Row("pub-keys", 200_000, "kcat", partial(publish, "--order-by-key")),
    Row("pub-delay", 200_000, "kcat", partial(publish, "--delay 1h")),
    Row("sub-group-file", 200_000, "kcat", partial(consume, to_file=True)),
    Row("sub-group-pipe", 200_000, "kcat", partial(consume, to_file=False)),
    *protocols.ROWS,
    *copies.ROWS,
    *queries.ROWS,
    *databases.ROWS,
    Row("kafka-create-topics", 2000, "Kafka", partial(change_topics, "create")),
    Row("kafka-delete-topics", 2000, "Kafka", partial(change_topics, "delete")),
    Row("files-jsonl", 100_000, "", partial(write_files, "jsonl")),
    Row("files-parquet", 100_000, "", partial(write_files, "parquet")),
    Row("idle-mirror", 500, "no mirror", idle_mirror),
]
