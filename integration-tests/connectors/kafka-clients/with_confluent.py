"""Uses confluent-kafka against a server whose topic `spread` has four empty partitions."""

import sys

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewPartitions, NewTopic

SERVER: dict[str, str] = {"bootstrap.servers": sys.argv[1]}
HEADERS: list[tuple[str, bytes | None]] = [("a", b"1"), ("a", None), ("b", b"\xff")]


def exchange() -> None:
    for index, codec in enumerate(["none", "gzip", "snappy", "lz4", "zstd"]):
        producer = Producer({**SERVER, "enable.idempotence": True, "compression.type": codec})
        for number in range(100 * index, 100 * index + 100):
            producer.produce("spread", str(number), partition=number % 4, headers=HEADERS)
        assert producer.flush(120) == 0
    consumer = Consumer({**SERVER, "group.id": "confluent", "auto.offset.reset": "earliest"})
    consumer.subscribe(["^spr.*"])
    for _ in range(500):
        record = consumer.poll(120)
        assert record.error() is None, record.error()
        assert int(record.value()) == 4 * record.offset() + record.partition()
        assert record.headers() == HEADERS
    consumer.close()
    consumer = Consumer({**SERVER, "group.id": "confluent"})
    partitions = [TopicPartition("spread", number) for number in range(4)]
    assert [it.offset for it in consumer.committed(partitions, 60)] == [125] * 4
    consumer.close()


def administer() -> None:
    admin = AdminClient(SERVER)
    admin.create_topics([NewTopic("a.b", 2, config={"retention.ms": "-1"})])["a.b"].result()
    admin.create_partitions([NewPartitions("a.b", 3)])["a.b"].result()
    assert len(admin.list_topics(timeout=60).topics["a.b"].partitions) == 3
    resource = ConfigResource("topic", "a.b")
    assert admin.describe_configs([resource])[resource].result()["retention.ms"].value == "-1"
    admin.delete_topics(["a.b"])["a.b"].result()


def refuse_transactions() -> None:
    try:
        Producer({**SERVER, "transactional.id": "id"}).init_transactions(60)
    except KafkaException as error:
        assert "remove `transactional.id`" in str(error), error
    else:
        raise AssertionError("a transaction has begun")


exchange()
administer()
refuse_transactions()
print("ok")
