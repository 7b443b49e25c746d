"""A Kafka with access control, and the applications that `moving.py` moves away from it."""

import contextlib
import threading
import time
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from support import FOLDER, PATIENCE_S, Process, free_port, java, wait_until

KAFKA = f"127.0.0.1:{free_port()}"
CONTROLLER = f"127.0.0.1:{free_port()}"
ORDERS, PRICES, LEDGER = "shop.orders", "shop.prices", "ledger"
PARTITIONS = {ORDERS: 3, PRICES: 2, LEDGER: 1}

KAFKA_SETTINGS = f"""
process.roles=broker,controller
node.id=1
listeners=SASL_PLAINTEXT://{KAFKA},CONTROLLER://{CONTROLLER}
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers={CONTROLLER}
listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=SASL_PLAINTEXT
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
listener.name.sasl_plaintext.plain.sasl.jaas.config=\
org.apache.kafka.common.security.plain.PlainLoginModule required username=mover password=secret \
user_mover=secret user_shop=secret user_billing=secret;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:mover;User:ANONYMOUS
log.dirs={FOLDER}/kafka
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
broker.session.timeout.ms=120000
"""


class Record(NamedTuple):
    partition: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]] | None
    timestamp: int

    @staticmethod
    def of(message: Any) -> Record:
        parts = message.key(), message.value(), message.headers(), message.timestamp()[1]
        return Record(message.partition(), *parts)


def login(server: str, user: str = "mover") -> dict[str, Any]:
    sasl = {"sasl.mechanism": "PLAIN", "sasl.username": user, "sasl.password": "secret"}
    return {
        "bootstrap.servers": server,
        "security.protocol": "SASL_PLAINTEXT",
        "log_level": 2,
        **sasl,
    }


def write(producer: Producer, topic: str, records: list[Record]) -> None:
    errors: list[KafkaError | None] = []
    for record in records:
        producer.produce(topic, **record._asdict(), on_delivery=lambda it, _: errors.append(it))
    assert producer.flush(PATIENCE_S) == 0 and not any(errors), errors


def read(server: str, topic: str) -> list[Record]:
    """All committed records, partition by partition."""
    unfinished, records = set(range(PARTITIONS[topic])), []
    settings = {"enable.partition.eof": True, "enable.auto.commit": False, "group.id": "test"}
    with contextlib.closing(Consumer({**login(server), **settings})) as consumer:
        consumer.assign([TopicPartition(topic, it, OFFSET_BEGINNING) for it in unfinished])
        while unfinished:
            message = consumer.poll(PATIENCE_S)
            if message.error():
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                unfinished.discard(message.partition())
            else:
                records.append(Record.of(message))
    return by_partition(records)


def by_partition(records: list[Record]) -> list[Record]:
    return sorted(records, key=lambda record: record.partition)


class Application(threading.Thread):
    """Repeats a step until it is stopped. A failure ends the test at the next `stop`."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.is_stopping = False
        self.has_finished = False
        self.start()

    def run(self) -> None:
        while not self.is_stopping:
            self.step()
        self.has_finished = True

    def step(self) -> None:
        raise NotImplementedError

    def stop(self) -> None:
        self.is_stopping = True
        self.join()
        assert self.has_finished, "an application has failed"


orders: list[Record] = []


def next_orders(count: int, schema_id: int) -> list[Record]:
    made = []
    for number in range(len(orders), len(orders) + count):
        text = str(number).encode()
        value = b"\0" + schema_id.to_bytes(4) + bytes([2 * len(text)]) + text
        headers = [("trace", text), ("trace", b"\xff"), ("none", None)]
        an_hour_ago = int(time.time() * 1000) - 3_600_000
        made.append(Record(number % 3, b"customer %d" % (number % 30), value, headers, an_hour_ago))
    return made


class Shop(Application):
    """Writes orders, and notes the acknowledged ones."""

    def __init__(self, server: str) -> None:
        self.producer = Producer({**login(server, "shop"), "enable.idempotence": True})
        self.schema_id = 2
        super().__init__()

    def step(self) -> None:
        made = next_orders(3, self.schema_id)
        write(self.producer, ORDERS, made)
        orders.extend(made)
        time.sleep(0.1)


class Billing(Application):
    """A group that reads a topic, and commits what it has read."""

    def __init__(self, server: str, group: str, topic: str) -> None:
        settings = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        self.consumer = Consumer({**login(server, "billing"), **settings})
        self.consumer.subscribe([topic])
        self.records: list[Record] = []
        super().__init__()

    def step(self) -> None:
        messages = self.consumer.consume(500, 0.2)
        assert not any(message.error() for message in messages), messages[0].error()
        if messages:
            self.consumer.commit(asynchronous=False)
            self.records.extend(map(Record.of, messages))

    def stop(self) -> None:
        super().stop()
        self.consumer.close()

    def wait_for(self, last: list[Record]) -> None:
        wait_until("the consumer", lambda: all(record in self.records for record in last))


def start_kafka() -> Process:
    (FOLDER / "kafka.properties").write_text(KAFKA_SETTINGS)
    options = ["format", "--standalone", "-t", "moving", "-c", "kafka.properties"]
    java("format", "kafka", "kafka.tools.StorageTool", *options).output()
    server = java("kafka", "kafka", "kafka.Kafka", "kafka.properties")

    def is_ready() -> bool:
        with contextlib.suppress(Exception):
            return bool(AdminClient(login(KAFKA)).list_topics(timeout=2).brokers)
        return False

    wait_until("Kafka", is_ready)
    return server


def entries(*values: bytes) -> list[Record]:
    return [Record(0, None, value, None, int(time.time() * 1000)) for value in values]


def post(producer: Producer, records: list[Record], is_committed: bool = True) -> None:
    producer.begin_transaction()
    write(producer, LEDGER, records)
    (producer.commit_transaction if is_committed else producer.abort_transaction)(PATIENCE_S)


def bookkeeper(server: str) -> Producer:
    producer = Producer({**login(server, "billing"), "transactional.id": "ledger"})
    producer.init_transactions(PATIENCE_S)
    return producer
