"""Hosts consumers of librdkafka. README.md describes the commands and the events."""

import os
import sys
import threading
import traceback

from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition

COMMON = {"bootstrap.servers": sys.argv[1], "log_level": 2}


class Member:
    def __init__(self, name: str, group: str, topics: str, *words: str) -> None:
        self.name = name
        self.topics = topics.split(",")
        self.is_leaving = False
        self.may_continue = threading.Semaphore(0)

        options = dict(word.split("=") for word in words)
        self.target = options.get("target")
        self.transactions = 0
        settings = {
            "group.id": group,
            "group.protocol": "consumer",
            "group.remote.assignor": options.get("assignor"),
            "group.instance.id": options.get("instance"),
            "auto.offset.reset": "earliest",
            "enable.auto.commit": self.target is None,
        }
        if assignor := options.get("classic"):
            settings |= {"group.protocol": "classic", "partition.assignment.strategy": assignor}
        given = {key: value for key, value in settings.items() if value is not None}
        self.consumer = Consumer(COMMON | given)

    def say(self, event: str, partitions: list[TopicPartition], *more: str) -> None:
        words = [f"{partition.topic}:{partition.partition}" for partition in partitions]
        os.write(1, " ".join([self.name, event, *words, *more]).encode() + b"\n")

    def on_revoke(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        self.say("revoking", partitions)
        self.may_continue.acquire()

    def run(self) -> None:
        if self.target:
            self.producer = Producer(COMMON | {"transactional.id": self.name})
            self.producer.init_transactions()
        self.consumer.subscribe(
            self.topics,
            on_assign=lambda _, partitions: self.say("assigned", partitions),
            on_revoke=self.on_revoke,
            on_lost=lambda _, partitions: self.say("lost", partitions),
        )

        while not self.is_leaving:
            record = self.consumer.poll(0.2)
            if record is None:
                continue
            assert record.error() is None, record.error()
            place = TopicPartition(record.topic(), record.partition(), record.offset())
            if not self.target:
                self.say("record", [place], record.value().decode())
            elif not self.copy(record):
                self.producer.abort_transaction()
                self.consumer.seek(place)

        self.consumer.close()
        self.say("left", [])

    def copy(self, record: Message) -> bool:
        """Returns whether the transaction is committed. Every third one is to be aborted."""
        self.transactions += 1
        self.producer.begin_transaction()
        self.producer.produce(self.target, record.value(), partition=record.partition())
        offsets = [TopicPartition(record.topic(), record.partition(), record.offset() + 1)]
        try:
            membership = self.consumer.consumer_group_metadata()
            self.producer.send_offsets_to_transaction(offsets, membership)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            return False

        self.producer.flush()
        if self.transactions % 3 == 0:
            return False
        self.producer.commit_transaction()
        return True


def fail(failure: threading.ExceptHookArgs) -> None:
    traceback.print_exception(failure.exc_value)
    os._exit(1)


threading.excepthook = fail
members: dict[str, Member] = {}
for line in sys.stdin:
    name, command, *arguments = line.split()
    if command == "join":
        members[name] = Member(name, *arguments)
        threading.Thread(target=members[name].run).start()
    elif command == "continue":
        members[name].may_continue.release()
    else:
        members[name].is_leaving = True
os._exit(0)
