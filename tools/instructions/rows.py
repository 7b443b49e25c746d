"""The loads whose instructions are counted."""

from dataclasses import dataclass
from enum import Enum, auto


class Layout(Enum):
    """The processes that serve a load. Separate nameservers and slaves are not counted."""

    STANDALONE = auto()
    SEPARATE_PROXY = auto()
    TWO_SLAVES = auto()


@dataclass(frozen=True)
class Row:
    """The commands are arguments of `ferromq tools bench`, with placeholders for the addresses."""

    name: str
    # The command ends with the flag that takes the size.
    load: str
    size: int
    layout: Layout = Layout.STANDALONE
    # This command runs before the counting starts, and only once for the rows that share it.
    setup: str = ""
    samples: int = 2


BINARY = "send --broker {broker} --header binary"
JSON = "send --broker {broker} --header json"
RELAYED = "send --broker {proxy} --header json --broker-name broker-a"
GRPC = "grpc-send --proxy {proxy}"
RECEIVE = "grpc-receive --proxy {proxy} --topic received --batch 1"
PULL = "pull --broker {broker} --topic pulled"
PRODUCE = "kafka-send --proxy {proxy}"
FETCH = "kafka-fetch --proxy {proxy} --topic fetched"
ONE = "--connections 1 --depth 1"
MANY = "--connections 32 --depth 1"

GRPC_TOPIC = f"{GRPC} --broker {{broker}} --limit 1"
RECEIVE_BACKLOG = f"{RECEIVE} --broker {{broker}} --prefill 6000 --limit 1"
PULL_BACKLOG = f"{BINARY} --topic pulled --connections 1 --limit 1024"
FETCH_BACKLOG = f"{PRODUCE} --topic fetched --limit 3000"

# Consecutive rows with one layout share their servers, so rows that leave work behind come last.
ROWS = [
    Row("pipelined", f"{BINARY} --limit", 5632),
    Row("pipelined-json", f"{JSON} --limit", 3072),
    Row("one", f"{BINARY} {ONE} --limit", 1500),
    Row("producers-32", f"{JSON} {MANY} --limit", 1920),
    Row("pull", f"{PULL} --passes", 32, setup=PULL_BACKLOG),
    Row("pull-one", f"{PULL} --batch 1 --passes", 2, setup=PULL_BACKLOG),
    Row("grpc-unary", f"{GRPC} --limit", 640, setup=GRPC_TOPIC),
    Row("grpc-one", f"{GRPC} {ONE} --limit", 300, setup=GRPC_TOPIC),
    Row("grpc-batch", f"{GRPC} --batch 32 --depth 1 --limit", 3072, setup=GRPC_TOPIC),
    Row("grpc-receive", f"{RECEIVE} --limit", 320, setup=RECEIVE_BACKLOG),
    Row("grpc-receive-one", f"{RECEIVE} {ONE} --limit", 150, setup=RECEIVE_BACKLOG),
    Row("kafka-produce", f"{PRODUCE} --limit", 4500),
    Row("kafka-small", f"{PRODUCE} --size 100 --batch 140 --limit", 8400),
    Row("kafka-one", f"{PRODUCE} --partitions 1 --batch 1 --depth 1 --limit", 500),
    Row("kafka-fetch", f"{FETCH} --limit", 18000, setup=FETCH_BACKLOG),
    Row("topics-1000", f"{BINARY} --topics 1000 --queues 4 --limit", 4608, samples=5),
    Row("proxy-grpc", f"{GRPC} --limit", 640, Layout.SEPARATE_PROXY, GRPC_TOPIC),
    Row("proxy-json", f"{RELAYED} {MANY} --limit", 640, Layout.SEPARATE_PROXY),
    Row("replicated", f"{BINARY} --limit", 5632, Layout.TWO_SLAVES, samples=4),
]
