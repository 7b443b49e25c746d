"""Runs the steps of README.md with confluent-kafka."""

import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewPartitions, NewTopic

SERVER: dict[str, str] = {"bootstrap.servers": sys.argv[1]}
TOPIC = sys.argv[2]
CREATED = f"{TOPIC}.new"
HEADERS: list[tuple[str, bytes | None]] = [("a", b"1"), ("a", None), ("b", b"\xff")]


def exchange() -> None:
    for index, codec in enumerate(["none", "gzip", "snappy", "lz4", "zstd"]):
        producer = Producer({**SERVER, "enable.idempotence": True, "compression.type": codec})
        for number in range(100 * index, 100 * index + 100):
            producer.produce(TOPIC, str(number), partition=number % 4, headers=HEADERS)
        assert producer.flush(120) == 0
    consumer = Consumer({**SERVER, "group.id": TOPIC, "auto.offset.reset": "earliest"})
    consumer.subscribe([f"^{TOPIC}$"])
    for _ in range(500):
        record = consumer.poll(120)
        assert record.error() is None, record.error()
        assert int(record.value()) == 4 * record.offset() + record.partition()
        assert record.headers() == HEADERS
    consumer.close()
    consumer = Consumer({**SERVER, "group.id": TOPIC})
    partitions = [TopicPartition(TOPIC, number) for number in range(4)]
    assert [it.offset for it in consumer.committed(partitions, 60)] == [125] * 4
    consumer.close()


def administer() -> None:
    admin = AdminClient(SERVER)
    admin.create_topics([NewTopic(CREATED, 2, config={"retention.ms": "-1"})])[CREATED].result()
    admin.create_partitions([NewPartitions(CREATED, 3)])[CREATED].result()
    while (
        not (listed := admin.list_topics(timeout=60).topics.get(CREATED))
        or len(listed.partitions) != 3
    ):
        time.sleep(0.1)
    resource = ConfigResource("topic", CREATED)
    assert admin.describe_configs([resource])[resource].result()["retention.ms"].value == "-1"
    admin.delete_topics([CREATED])[CREATED].result()


def transact() -> None:
    producer = Producer({**SERVER, "transactional.id": TOPIC})
    producer.init_transactions()
    for outcome, end in [
        ("aborted", producer.abort_transaction),
        ("committed", producer.commit_transaction),
    ]:
        consumer = Consumer({**SERVER, "group.id": f"{TOPIC}-{outcome}"})
        producer.begin_transaction()
        producer.produce(TOPIC, outcome, partition=0)
        assert producer.flush(120) == 0
        producer.send_offsets_to_transaction(
            [TopicPartition(TOPIC, 0, 7)], consumer.consumer_group_metadata()
        )
        end()
        consumer.close()


exchange()
transact()
administer()
print("ok")
