"""Does the same as WithTokens.java with librdkafka. The arguments are SERVER TOPIC FILE."""

import sys
import time
from pathlib import Path

from confluent_kafka import Consumer, Producer

COUNT = 24


def main() -> None:
    server, topic, file = sys.argv[1:]
    settings = dict(line.split("=", 1) for line in Path(file).read_text().splitlines())
    settings["bootstrap.servers"] = server
    producer = Producer(settings)
    consumer = Consumer({**settings, "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])

    sent = read = 0
    while read < COUNT:
        if sent < COUNT:
            producer.produce(topic, str(sent), "key")
            assert producer.flush(30) == 0
            sent += 1
            time.sleep(0.5)
        for record in consumer.consume(COUNT, 0.01):
            assert record.value() == str(read).encode(), record.error() or record.value()
            read += 1
    consumer.close()
    print("ok")


main()
