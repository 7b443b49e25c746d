"""Uses kafka-python against a server whose topic `spread` has four empty partitions."""

import itertools
import sys

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import NewTopic


def main(server: str) -> None:
    producer = KafkaProducer(bootstrap_servers=server, compression_type="gzip")
    sent = [producer.send("spread", b"%d" % number, partition=number % 4) for number in range(500)]
    assert [it.get(120).offset for it in sent] == [number // 4 for number in range(500)]
    producer.close()
    consumer = KafkaConsumer("spread", bootstrap_servers=server, group_id="python", auto_offset_reset="earliest")
    for record in itertools.islice(consumer, 500):
        assert int(record.value) == 4 * record.offset + record.partition
    consumer.commit()
    assert [consumer.committed(TopicPartition("spread", number)) for number in range(4)] == [125] * 4
    consumer.close()
    admin = KafkaAdminClient(bootstrap_servers=server)
    admin.create_topics([NewTopic("a.b", 2, 1)])
    assert sorted(admin.list_topics()) == ["a.b", "spread"]
    admin.delete_topics(["a.b"])
    admin.close()
    print("ok")


main(sys.argv[1])
