"""Processes, records and conditions for the tests of engines.

Each test is run as `python SCRIPT BOOTSTRAP FOLDER [CASE]`. See `ask_caller` for its input.
"""

import atexit
import contextlib
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from kafka import KafkaAdminClient
from kafka.errors import CoordinatorLoadInProgressError

BOOTSTRAP, FOLDER = sys.argv[1], Path(sys.argv[2])
HERE = Path(__file__).absolute().parent
TARGET = HERE.parent / "target"
SERVER = {"bootstrap.servers": BOOTSTRAP}
if "FERROMQ_ACCESS_KEY" in os.environ:
    SERVER["security.protocol"], SERVER["sasl.mechanism"] = "SASL_PLAINTEXT", "PLAIN"
    SERVER["sasl.username"] = os.environ["FERROMQ_ACCESS_KEY"]
    SERVER["sasl.password"] = os.environ["FERROMQ_SECRET_KEY"]
JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", f"-Djava.io.tmpdir={FOLDER}"]
PATIENCE_S = 300

admin = AdminClient(SERVER)
producer = Producer({**SERVER, "enable.idempotence": True, "partitioner": "murmur2"})
running: list[Process] = []
# The default action would leave the child processes running.
signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))


class Process:
    """A program that writes to the file NAME.log, and does not outlive the test."""

    def __init__(self, name: str, command: list[str]) -> None:
        self.path = FOLDER / f"{name}.log"
        with self.path.open("w") as log:
            self.child = subprocess.Popen(
                command, cwd=FOLDER, stdin=subprocess.PIPE, stdout=log, stderr=log, process_group=0
            )
        running.append(self)

    def log(self) -> str:
        return self.path.read_text(errors="replace")

    def kill(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.child.pid, signal.SIGKILL)
        self.child.wait()
        running.remove(self)

    def stop(self) -> None:
        self.child.terminate()
        self.child.wait(PATIENCE_S)
        self.kill()

    def output(self) -> str:
        """Waits for the program, which must succeed."""
        assert self.child.wait(PATIENCE_S) == 0, f"{self.path.stem} has failed"
        self.kill()
        return self.log()


@atexit.register
def report_and_kill() -> None:
    for process in running.copy():
        process.kill()
        print(f"The end of {process.path.name}:\n{process.log()[-10_000:]}", file=sys.stderr)


def java(name: str, libraries: str, *arguments: str) -> Process:
    options = ["-Xmx768m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
    return Process(name, ["java", *JVM, *options, "-cp", f"{TARGET / libraries}/*", *arguments])


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


def wait_until(what: str, holds: Callable[[], object]) -> None:
    print(time.strftime("%X"), "waiting for", what, file=sys.stderr)
    deadline = time.monotonic() + PATIENCE_S
    while not holds():
        for process in running:
            assert process.child.poll() is None, f"{process.path.stem} ended before {what}"
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.5)


def ask_caller(action: str) -> None:
    """The caller owns the servers. It performs the action, and answers with an empty line."""
    print(action, flush=True)
    input()


def examples(page: str, language: str) -> list[str]:
    """The code blocks of a page of the manual, with the address of the test."""
    text = (HERE.parents[2] / "docs" / page).read_text().replace("127.0.0.1:8081", BOOTSTRAP)
    return [it.removeprefix(language) for it in text.split("```")[1::2] if it.startswith(language)]


def create(topic: str, policy: str = "delete") -> None:
    """Creates a topic with two partitions, unless the caller has created it."""
    if topic not in admin.list_topics(timeout=PATIENCE_S).topics:
        admin.create_topics([NewTopic(topic, 2, config={"cleanup.policy": policy})])[topic].result()


def send(topic: str, records: Iterable[tuple[str, str | None]], **options: object) -> None:
    errors: list[KafkaError | None] = []
    for key, value in records:
        producer.produce(topic, value, key, on_delivery=lambda it, _: errors.append(it), **options)
    assert producer.flush(PATIENCE_S) == 0 and not any(errors), errors


def read(topic: str) -> list[tuple[bytes, bytes]]:
    """The keys and values of all committed records. A missing topic has none."""
    found = admin.list_topics(timeout=PATIENCE_S).topics.get(topic)
    unfinished, records = set(found.partitions if found else []), []
    settings = {"enable.partition.eof": True, "enable.auto.commit": False, "fetch.wait.max.ms": 100}
    with contextlib.closing(Consumer({**SERVER, **settings, "group.id": "test"})) as consumer:
        consumer.assign([TopicPartition(topic, it, OFFSET_BEGINNING) for it in unfinished])
        while unfinished:
            record = consumer.poll(PATIENCE_S)
            assert record is not None, f"the partitions {unfinished} of {topic} have no end"
            if record.error():
                assert record.error().code() == KafkaError._PARTITION_EOF, record.error()
                unfinished.discard(record.partition())
            else:
                records.append((record.key(), record.value()))
    return records


def committed(group: str, topic: str) -> int:
    """The sum of a group's offsets."""
    partitions = admin.list_topics(timeout=PATIENCE_S).topics[topic].partitions
    settings = {**SERVER, "group.id": group, "isolation.level": "read_uncommitted"}
    with contextlib.closing(Consumer(settings)) as consumer:
        found = consumer.committed([TopicPartition(topic, it) for it in partitions], PATIENCE_S)
    return sum(max(it.offset, 0) for it in found)


def open_transactions() -> set[str]:
    deadline = time.monotonic() + PATIENCE_S
    with contextlib.closing(KafkaAdminClient(bootstrap_servers=BOOTSTRAP)) as client:
        # Unlike Java's client, this one does not retry while the coordinator starts.
        while time.monotonic() < deadline:
            with contextlib.suppress(CoordinatorLoadInProgressError):
                nodes = client.list_transactions(state_filters=["Ongoing"])
                return {it.transactional_id for listed in nodes.values() for it in listed}
            time.sleep(0.5)
    raise TimeoutError("the coordinator is still loading")


def assert_equal(found: object, expected: object) -> None:
    assert found == expected, f"found {found}, expected {expected}"
