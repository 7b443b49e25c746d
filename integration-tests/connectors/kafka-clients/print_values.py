"""Prints the values of a topic's first partition. The arguments are SERVER TOPIC."""

import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

server, topic = sys.argv[1:]
consumer = Consumer({"bootstrap.servers": server, "group.id": "printer"})
consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
while True:
    record = consumer.poll()
    print(record.error() or record.value().decode(), flush=True)
