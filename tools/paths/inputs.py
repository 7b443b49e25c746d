"""The inputs of the rows, and what a row is."""

import json
import random
from collections.abc import Callable
from dataclasses import dataclass

from servers import Cost, FerroMQ, PathError, Server, run

type Costs = tuple[Cost, Cost | None]

SKUS = 3000
PART_LINES = 100_000


@dataclass(frozen=True)
class Row:
    name: str
    # The size of the larger input, in messages, topics or tables.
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


def bodies(lines: str) -> list[str]:
    return [line.partition("\t")[2] for line in lines.splitlines()]


def check(what: str, found: int, expected: int) -> None:
    if found != expected:
        raise PathError(f"expected {expected} {what}, but found {found}")


def fill(server: FerroMQ, count: int) -> str:
    """Sends orders to the topic `orders`. Returns the lines, which repeat in a large topic."""
    server.run("topic", "create", "orders")
    lines = orders(min(count, PART_LINES))
    for _ in range(max(1, count // PART_LINES)):
        server.run("pub", "orders", "--key-separator", "\t", text=lines)
    return lines


def apply(server: FerroMQ, **resources: object) -> None:
    server.run("apply", "-f", "-", text=json.dumps(resources))


def topic_source(topic: str) -> dict[str, object]:
    return {"type": "rocketmq", "config": {"topic": topic, "start": "earliest"}}


def kcat(server: Server, *arguments: str) -> list[str]:
    return ["kcat", "-q", "-b", f"127.0.0.1:{server.port}", *arguments]


def write_with_kcat(server: FerroMQ, lines: str) -> Cost:
    server.run("topic", "create", "baseline")
    with server.measure() as cost:
        run(kcat(server, "-P", "-t", "baseline", "-K", "\t"), lines)
    return cost


def read_with_kcat(server: FerroMQ, count: int) -> Cost:
    with server.measure() as cost:
        printed = run(kcat(server, "-C", "-t", "orders", "-e"))
    check("lines", printed.count("\n"), count)
    return cost


def stored(server: FerroMQ, topic: str) -> int:
    """The number of messages in a topic."""
    return sum(
        row["messages"] for row in json.loads(server.run("topic", "show", topic, "-o", "json"))
    )
