"""The rows for sending and receiving over gRPC and HTTP, and for `pub` with CSV."""

import json
import time
from http.client import HTTPConnection

from inputs import Costs, Row, bodies, check, fill, orders, read_with_kcat, stored, write_with_kcat
from servers import FerroMQ, PathError


def grpc(server: FerroMQ, command: str, count: int, *flags: str) -> int:
    """Runs the load generator, and returns its number of messages."""
    load = (
        f"--proxy 127.0.0.1:{server.port} --topic orders --warmup 0 --duration 600 --limit {count}"
    )
    printed = server.run("tools", "bench", command, *load.split(), *flags, "-o", "json")
    result = json.loads(printed.splitlines()[-1])
    return int(result["messages"] + result["drained"])


def grpc_send(server: FerroMQ, count: int) -> Costs:
    server.run("topic", "create", "orders")
    with server.measure() as cost:
        sent = grpc(server, "grpc-send", count, "--size", "330")
    check("messages", stored(server, "orders"), max(sent, count))
    return cost, write_with_kcat(server, orders(count))


def grpc_receive(server: FerroMQ, count: int) -> Costs:
    fill(server, count)
    subscribe(server)
    with server.measure() as cost:
        check("messages", grpc(server, "grpc-receive", count, "--group", "own"), count)
    return cost, read_with_kcat(server, count)


def subscribe(server: FerroMQ) -> None:
    server.run("group", "create", "own")
    server.run("group", "reset", "own", "--topic", "orders", "--to", "start", "--yes")


def post(connection: HTTPConnection, path: str, body: str = "") -> bytes:
    connection.request("POST", f"/v1/{path}", body)
    response = connection.getresponse()
    content = response.read()
    if response.status >= 300:
        raise PathError(f"{path} failed: {content.decode()}")
    return content


def http_publish(server: FerroMQ, count: int) -> Costs:
    """One request for each message. The CPU time of this program's client is left out."""
    lines = orders(count)
    server.run("topic", "create", "orders")
    connection = HTTPConnection("127.0.0.1", server.port)
    with server.measure() as cost:
        for body in bodies(lines):
            post(connection, "topics/orders/publish", body)
    check("messages", stored(server, "orders"), count)
    return cost, None


def http_receive(server: FerroMQ, count: int) -> Costs:
    """The CPU time of this program's client is left out."""
    fill(server, count)
    subscribe(server)
    connection = HTTPConnection("127.0.0.1", server.port)
    ids: set[str] = set()
    deadline = time.monotonic() + 600
    with server.measure() as cost:
        while len(ids) < count and time.monotonic() < deadline:
            response = post(connection, "groups/own/receive?topic=orders&max=32&waitMs=1000")
            if messages := json.loads(response)["messages"]:
                ids.update(message["id"] for message in messages)
                receipts = [message["receipt"] for message in messages]
                post(connection, "groups/own/ack", json.dumps({"receipts": receipts}))
    check("messages", len(ids), count)
    return cost, read_with_kcat(server, count)


def publish_csv(server: FerroMQ, count: int) -> Costs:
    lines = orders(count)
    records = ("{id};{customer};{note}\r\n".format(**json.loads(body)) for body in bodies(lines))
    text = "id;customer;note\r\n" + "".join(records)
    server.run("topic", "create", "orders")
    with server.measure() as cost:
        server.run("pub", "orders", "--input", "csv", "--key-field", "customer", text=text)
    check("messages", stored(server, "orders"), count)
    return cost, write_with_kcat(server, lines)


ROWS = [
    Row("pub-csv", 200_000, "kcat", publish_csv),
    Row("grpc-send", 200_000, "kcat", grpc_send),
    Row("grpc-receive", 200_000, "kcat", grpc_receive),
    Row("http-publish", 10_000, "", http_publish),
    Row("http-receive", 200_000, "kcat", http_receive),
]
