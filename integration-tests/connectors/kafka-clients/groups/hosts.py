"""Starts the programs that host the members of groups, and runs checks side by side."""

import itertools
import os
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic

SERVER = sys.argv[1]
HERE = Path(__file__).parent
TARGET = HERE / "../../target"
JVM = ["-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
QUIET = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"
CLASS_PATH = f"{TARGET}/kafka-members:{TARGET}/kafka/*"
PROGRAMS = {
    "java": ["java", *JVM, QUIET, "-cp", CLASS_PATH, "Members", SERVER],
    "confluent": [sys.executable, HERE / "members.py", SERVER],
    "franz": [TARGET / "kafka-go/clients", SERVER, "members"],
}
PATIENCE_SECONDS = 120

Listener = Callable[[str, list[str]], None]

admin = AdminClient({"bootstrap.servers": SERVER, "log_level": 2})
producer = Producer({"bootstrap.servers": SERVER, "log_level": 2, "enable.idempotence": True})


class Host:
    """A process with the members of one library. It ends when its input is closed."""

    def __init__(self, library: str) -> None:
        self.library = library
        self.numbers = itertools.count()
        self.listeners: dict[str, Listener] = {}
        self.is_killed = False

        pipe = subprocess.PIPE
        self.process = subprocess.Popen(PROGRAMS[library], stdin=pipe, stdout=pipe, bufsize=0)
        start(library, self.listen)

    def add(self, listener: Listener) -> str:
        """Returns the name of a new member."""
        name = f"{self.library}{next(self.numbers)}"
        self.listeners[name] = listener
        return name

    def tell(self, *words: str) -> None:
        self.process.stdin.write(" ".join(words).encode() + b"\n")

    def listen(self) -> None:
        with open(self.process.stdout.fileno(), closefd=False) as lines:
            for line in lines:
                name, event, *words = line.split()
                self.listeners[name](event, words)
        assert self.is_killed, "the program has ended"

    def kill(self) -> None:
        self.is_killed = True
        self.process.kill()


def start(name: str, work: Callable[..., None], *arguments: object) -> threading.Thread:
    """Starts a thread whose failure ends the program."""

    def run() -> None:
        try:
            work(*arguments)
        except Exception:
            print(f"{name} failed: {traceback.format_exc()}", file=sys.stderr, flush=True)
            os._exit(1)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    return thread


def run_checks(libraries: list[str], checks: list[Callable[[Host, str], None]]) -> None:
    """Runs the checks that the arguments name. Each gets a name for its group and its topics."""
    by_name = {check.__name__: check for check in checks}
    threads = []
    for host in map(Host, libraries):
        for check in sys.argv[2:]:
            name = f"{host.library}-{check}"
            threads.append(start(name, by_name[check], host, name))

    for thread in threads:
        thread.join()
    print("ok", flush=True)
    os._exit(0)


def wait_until(holds: Callable[[], object], subject: object) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not holds():
        assert time.monotonic() < deadline, f"timed out: {subject}"
        time.sleep(0.1)


def create_topic(topic: str, partitions: int) -> None:
    admin.create_topics([NewTopic(topic, partitions, 1)])[topic].result()
    await_partitions(topic, partitions)


def await_partitions(topic: str, count: int) -> None:
    def is_listed() -> bool:
        listed = admin.list_topics(timeout=PATIENCE_SECONDS).topics.get(topic)
        return listed is not None and len(listed.partitions) == count

    wait_until(is_listed, f"the partitions of {topic}")
    producer.list_topics(topic, PATIENCE_SECONDS)


def send(topic: str, partition: int, value: object) -> None:
    def confirm(error: KafkaError | None, _: Message) -> None:
        assert error is None, error

    producer.produce(topic, str(value), partition=partition, on_delivery=confirm)
    producer.poll(0)


class Rounds:
    """Keeps the libraries in step during faults, and prints `progress` after each round."""

    def __init__(self, libraries: list[str]) -> None:
        self.barrier = threading.Barrier(len(libraries), self.report)
        self.is_signalled = False
        self.is_last = False
        signal.signal(signal.SIGTERM, lambda *_: setattr(self, "is_signalled", True))

    def report(self) -> None:
        self.is_last = self.is_signalled
        print("progress", flush=True)

    def has_next(self) -> bool:
        """Waits for the other libraries. The rounds end at SIGTERM."""
        self.barrier.wait()
        return not self.is_last
