"""Runs the steps of README.md with kafka-python."""

import itertools
import sys
import time

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, OffsetAndMetadata, TopicPartition
from kafka.admin import NewTopic


def main(server: str, topic: str) -> None:
    producer = KafkaProducer(bootstrap_servers=server, compression_type="gzip")
    sent = [producer.send(topic, b"%d" % number, partition=number % 4) for number in range(500)]
    assert [it.get(120).offset for it in sent] == [number // 4 for number in range(500)]
    producer.close()
    consumer = KafkaConsumer(
        topic, bootstrap_servers=server, group_id=topic, auto_offset_reset="earliest"
    )
    for record in itertools.islice(consumer, 500):
        assert int(record.value) == 4 * record.offset + record.partition
    consumer.commit()
    assert [consumer.committed(TopicPartition(topic, number)) for number in range(4)] == [125] * 4
    consumer.close()

    producer = KafkaProducer(bootstrap_servers=server, transactional_id=topic)
    producer.init_transactions()
    for outcome, end in [
        ("aborted", producer.abort_transaction),
        ("committed", producer.commit_transaction),
    ]:
        producer.begin_transaction()
        producer.send(topic, outcome.encode(), partition=0).get(120)
        offsets = {TopicPartition(topic, 0): OffsetAndMetadata(7, "", -1)}
        producer.send_offsets_to_transaction(offsets, f"{topic}-{outcome}")
        end()
    producer.close()

    admin, created = KafkaAdminClient(bootstrap_servers=server), f"{topic}.new"
    admin.create_topics([NewTopic(created, 2, 1)])
    while created not in admin.list_topics():
        time.sleep(0.1)
    admin.delete_topics([created])
    admin.close()
    print("ok")


main(sys.argv[1], sys.argv[2])
