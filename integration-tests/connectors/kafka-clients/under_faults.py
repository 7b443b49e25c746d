"""Writes and reads the topics `plain` and `atomic`, each with two partitions, until SIGTERM.

Each value is the offset that its record must get. The program prints `progress` whenever all
clients have completed new work in all partitions, and at the end the number of committed records.

The arguments are the servers, and optionally a prefix for all names and settings as `KEY=VALUE`.
"""

import os
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

# The timeouts let a client leave a paused proxy soon.
COMMON: dict[str, object] = {
    "bootstrap.servers": sys.argv[1],
    "socket.timeout.ms": 4000,
    "socket.connection.setup.timeout.ms": 2000,
    "reconnect.backoff.max.ms": 500,
    "topic.metadata.refresh.interval.ms": 3000,
    **dict(it.split("=", 1) for it in sys.argv[3:]),
}
PREFIX = sys.argv[2] if len(sys.argv) > 2 else ""
PLAIN = PREFIX + "plain"
ATOMIC = PREFIX + "atomic"
PARTITIONS = range(2)
stopping = threading.Event()
sent = {PLAIN: 0, ATOMIC: 0}


def fail(reason: object) -> None:
    print("failed:", reason, flush=True)
    os._exit(1)


def confirm(error: KafkaError | None, record: Message) -> None:
    # A batch has no offset if only the success of the next one has confirmed it.
    if error or record.offset() not in (int(record.value()), None, -1):
        fail(f"{record.value()} got the offset {record.offset()} and the error {error}")


def produce() -> None:
    producer = Producer({**COMMON, "enable.idempotence": True, "linger.ms": 0})
    while not stopping.wait(0.02):
        for partition in PARTITIONS:
            producer.produce(PLAIN, str(sent[PLAIN]), partition=partition, on_delivery=confirm)
        sent[PLAIN] += 1
        producer.poll(0)
    producer.flush()


def retry(call: Callable[[], object]) -> None:
    while True:
        try:
            call()
            return
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def transact() -> None:
    transactions = {"transactional.id": PREFIX + "t", "transaction.timeout.ms": 300_000}
    producer = Producer({**COMMON, **transactions})
    retry(producer.init_transactions)
    while not stopping.is_set():
        for commits in (False, True, True):
            producer.begin_transaction()
            for number in range(sent[ATOMIC], sent[ATOMIC] + 3):
                for partition in PARTITIONS:
                    producer.produce(ATOMIC, str(number if commits else -1), partition=partition)
                time.sleep(0.02)
            producer.flush()
            retry(producer.commit_transaction if commits else producer.abort_transaction)
            sent[ATOMIC] += 3 * commits


def consume(producers: list[threading.Thread]) -> None:
    group = {"group.id": PREFIX + "g", "session.timeout.ms": 120_000}
    reading = {"auto.offset.reset": "earliest", "isolation.level": "read_committed"}
    consumer = Consumer({**COMMON, **group, **reading, "enable.auto.commit": False})
    assignments: list[object] = []
    consumer.subscribe(list(sent), on_assign=lambda _, partitions: assignments.append(partitions))
    read = {(topic, partition): 0 for topic in sent for partition in PARTITIONS}
    goal = dict(sent)
    while any(it.is_alive() for it in producers) or any(read[it] < sent[it[0]] for it in read):
        for record in consumer.consume(1000, 0.2):
            assert record.error() is None, record.error()
            place = (record.topic(), record.partition())
            assert int(record.value()) == record.offset() == read[place], (place, record.value())
            read[place] += 1
        assert len(assignments) <= 1, "the group has rebalanced"
        if all(read[it] > goal[it[0]] for it in read):
            try:
                if not any(it.error for it in consumer.commit(asynchronous=False)):
                    goal = dict(sent)
                    print("progress", flush=True)
            except KafkaException as error:
                print("commit:", error, flush=True)
    consumer.close()


signal.signal(signal.SIGTERM, lambda *_: stopping.set())
threading.excepthook = lambda it: fail("".join(traceback.format_exception(it.exc_value)))
threads = [threading.Thread(target=it, daemon=True) for it in (produce, transact)]
for thread in threads:
    thread.start()
consume(threads)
print("records:", len(PARTITIONS) * sum(sent.values()), flush=True)
