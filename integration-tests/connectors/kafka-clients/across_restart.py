"""Commits an offset of `t` in a transaction, and another one after the server has stopped.

The second argument is `metadata.recovery.strategy`. With `rebootstrap`, librdkafka 2.16 hangs.
"""

import sys

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

errors: list[KafkaError] = []
producer = Producer(
    {
        "bootstrap.servers": sys.argv[1],
        "metadata.recovery.strategy": sys.argv[2],
        "transactional.id": sys.argv[2],
        "error_cb": errors.append,
    }
)
consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": "g"})


def commit(offset: int) -> None:
    producer.begin_transaction()
    offsets = [TopicPartition("t", 0, offset)]
    producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
    producer.commit_transaction()
    print("committed", offset, flush=True)


producer.init_transactions()
commit(1)
while not any(it.name() == "_ALL_BROKERS_DOWN" for it in errors):
    producer.poll(0.1)
print("down", flush=True)
commit(2)
