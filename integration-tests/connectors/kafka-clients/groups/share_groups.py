"""Checks share groups. README.md describes the arguments."""

import os
import queue
import signal
import subprocess
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from typing import NamedTuple

import hosts
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType
from hosts import Host, admin, send, wait_until

LIBRARIES = ["java", "franz"]
# The shortest lock that Kafka allows by default.
LOCK_SECONDS = 15
DEFAULT_LOCK_SECONDS = 30
EARLIEST = {"share.auto.offset.reset": "earliest"}
SHORT_LOCK = EARLIEST | {"share.record.lock.duration.ms": str(1000 * LOCK_SECONDS)}


class Delivery(NamedTuple):
    value: str
    offset: int
    number: int

    @staticmethod
    def parse(word: str) -> Delivery:
        value, offset, number = word.split(":")
        return Delivery(value, int(offset), int(number))


class Member:
    """A consumer of the topic that has its group's name."""

    def __init__(self, host: Host, group: str, *options: str) -> None:
        self.host = host
        self.replies: queue.Queue[list[str]] = queue.Queue()
        self.name = host.add(lambda _, words: self.replies.put(words))
        host.tell(self.name, "share", group, group, *options)

    def call(self, *words: str) -> list[str]:
        self.host.tell(self.name, *words)
        return self.replies.get(timeout=hosts.PATIENCE_SECONDS)

    def poll(self) -> list[Delivery]:
        return [Delivery.parse(word) for word in self.call("poll")]

    def receive(self) -> list[Delivery]:
        deliveries: list[Delivery] = []
        wait_until(lambda: deliveries.extend(self.poll()) or deliveries, "a record")
        return deliveries

    def acknowledge(self, *outcomes: str) -> None:
        errors = self.call("acknowledge", *outcomes)
        assert not errors, errors

    def consume(self, count: int, decide: Callable[[Delivery], str]) -> list[Delivery]:
        """Returns at least so many deliveries, sorted."""
        deliveries: list[Delivery] = []
        while len(deliveries) < count:
            received = self.receive()
            self.acknowledge(*map(decide, received))
            deliveries += received
        return sorted(deliveries)

    def expect_nothing(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            deliveries = self.poll()
            assert not deliveries, deliveries


def configure(group: str, settings: dict[str, str]) -> None:
    entries = [
        ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
        for key, value in settings.items()
    ]
    resource = ConfigResource(ResourceType.GROUP, group, incremental_configs=entries)
    admin.incremental_alter_configs([resource])[resource].result()


def prepare(name: str, settings: dict[str, str], *values: str) -> None:
    """Configures a group, and creates its topic with these values in one partition."""
    configure(name, settings)
    hosts.create_topic(name, 1)
    for value in values:
        send(name, 0, value)


def expect(actual: object, expected: object) -> None:
    assert actual == expected, f"{actual} instead of {expected}"


def accept(_: Delivery) -> str:
    return "accept"


def outcomes(host: Host, name: str) -> None:
    """Only a released record returns, at its offset, and at most five times."""
    prepare(name, SHORT_LOCK, "accept", "reject", "release", "third")
    member = Member(host, name)

    def decide(delivery: Delivery) -> str:
        if delivery.value == "third":
            return "accept" if delivery.number == 3 else "release"
        return delivery.value

    expected = [("accept", 0, 1), ("reject", 1, 1)]
    expected += [("release", 2, number) for number in range(1, 6)]
    expected += [("third", 3, number) for number in range(1, 4)]
    deliveries = member.consume(len(expected), decide)
    assert deliveries == expected, deliveries
    member.expect_nothing(LOCK_SECONDS + 3)


def limit(host: Host, name: str) -> None:
    """An expired lock counts towards the group's own delivery limit."""
    prepare(name, SHORT_LOCK | {"share.delivery.count.limit": "2"}, "a")
    holder = Member(host, name, "exact")
    expect(holder.consume(1, lambda _: "release"), [("a", 0, 1)])
    expect(holder.receive(), [("a", 0, 2)])

    other = Member(host, name)
    other.expect_nothing(LOCK_SECONDS + 5)
    send(name, 0, "b")
    # The holder's client may still be fetching in the background, and then has the first delivery.
    expect([(it.value, it.offset) for it in other.consume(1, accept)], [("b", 1)])


def expiry(host: Host, name: str) -> None:
    """Another member gets a record after its lock, and the late acknowledgement fails."""
    prepare(name, SHORT_LOCK)
    late = Member(host, name, "exact")
    late.poll()
    sent = time.monotonic()
    send(name, 0, "a")
    expect(late.receive(), [("a", 0, 1)])

    other = Member(host, name, "exact")
    expect(other.receive(), [("a", 0, 2)])
    assert time.monotonic() - sent >= LOCK_SECONDS

    errors = late.call("acknowledge", "accept")
    assert errors == ["INVALID_RECORD_STATE"], errors
    other.acknowledge("release")
    expect(other.consume(1, accept), [("a", 0, 3)])


def renewal(host: Host, name: str) -> None:
    """A renewed record stays with its member, and a renewal is no delivery."""
    prepare(name, SHORT_LOCK, "a")
    holder = Member(host, name, "exact")
    expect(holder.receive(), [("a", 0, 1)])

    other = Member(host, name, "exact")
    for _ in range(8):
        holder.acknowledge("renew")
        other.expect_nothing(LOCK_SECONDS / 5)

    holder.acknowledge("release")
    expect(other.consume(1, accept), [("a", 0, 2)])


def latest(host: Host, name: str) -> None:
    """A group without settings starts at the end."""
    hosts.create_topic(name, 1)
    send(name, 0, "old")
    hosts.producer.flush()

    member = Member(host, name)
    deliveries: list[Delivery] = []
    wait_until(lambda: send(name, 0, "new") or deliveries.extend(member.poll()) or deliveries, name)
    assert {delivery.value for delivery in deliveries} == {"new"}, deliveries


def killed(host: Host, name: str) -> None:
    """The record of a killed consumer goes to another one."""
    prepare(name, SHORT_LOCK, "a")
    doomed = Host(host.library)
    expect(Member(doomed, name).receive(), [("a", 0, 1)])

    doomed.kill()
    expect(Member(host, name).consume(1, accept), [("a", 0, 2)])


class Workers:
    """Members that release the first delivery of every third number, and accept the others."""

    def __init__(self, host: Host, name: str, count: int, partitions: int) -> None:
        self.name = name
        self.partitions = partitions
        self.sent = 0
        self.deliveries: defaultdict[int, list[int]] = defaultdict(list)
        self.processed: set[int] = set()
        self.active: set[str] = set()
        self.errors: list[str] = []

        hosts.create_topic(name, partitions)
        for _ in range(count):
            hosts.start(name, self.work, Member(host, name))

    def __str__(self) -> str:
        missing = sorted(set(range(self.sent)) - self.processed)
        return f"{self.name} with the active members {self.active} lacks {missing}"

    def work(self, member: Member) -> None:
        while True:
            accepted = []
            decisions = []
            for delivery in member.poll():
                value = int(delivery.value)
                self.deliveries[value].append(delivery.number)
                is_released = value % 3 == 0 and delivery.number == 1
                decisions.append("release" if is_released else "accept")
                accepted += [] if is_released else [value]

            if decisions:
                self.errors += member.call("acknowledge", *decisions)
                self.processed.update(accepted)
                self.active.add(member.name)

    def send(self) -> None:
        for _ in range(5):
            send(self.name, self.sent % self.partitions, self.sent)
            self.sent += 1

    def await_sent(self) -> None:
        values = set(range(self.sent))
        wait_until(lambda: values <= self.processed, self)


def crowd(host: Host, name: str) -> None:
    """Five members share two partitions, and no record goes to two of them at once."""
    configure(name, EARLIEST)
    workers = Workers(host, name, count=5, partitions=2)
    wait_until(lambda: workers.send() or (len(workers.active) == 5 and workers.sent > 300), workers)
    workers.await_sent()

    assert not workers.errors, workers.errors
    for value, numbers in workers.deliveries.items():
        assert numbers == ([1, 2] if value % 3 == 0 else [1]), (value, numbers)


def faults(host: Host, name: str) -> None:
    """Every record is processed, in rounds until SIGTERM."""
    configure(name, SHORT_LOCK)
    workers = Workers(host, name, count=3, partitions=4)

    def keep_sending() -> None:
        while not rounds.is_last:
            workers.send()
            time.sleep(0.1)

    sender = hosts.start(name, keep_sending)
    while rounds.has_next():
        time.sleep(1)
        workers.await_sent()

    sender.join()
    workers.await_sent()


def restart(host: Host, name: str) -> None:
    """Only the unfinished records return after the restart, whose end SIGHUP announces."""
    prepare(name, EARLIEST, "held")
    holder = Member(host, name, "exact")
    expect(holder.receive(), [("held", 0, 1)])

    # These records follow an unfinished one, so the group's offset does not cover them.
    for number in range(20):
        send(name, 0, "reject" if number == 10 else "accept")
    member = Member(host, name, "exact")
    offsets: list[int] = []
    while len(offsets) < 20:
        holder.acknowledge("renew")
        if deliveries := member.poll():
            member.acknowledge(*(delivery.value for delivery in deliveries))
            offsets += [delivery.offset for delivery in deliveries]
    expect(sorted(offsets), list(range(1, 21)))

    rounds.has_next()
    restarted.wait()
    send(name, 0, "new")
    values = [delivery.value for delivery in member.consume(2, accept)]
    assert values == ["held", "new"], values
    member.expect_nothing(DEFAULT_LOCK_SECONDS + 3)


def ferromq(*arguments: str) -> None:
    command = [os.environ["FERROMQ"], *arguments, "--proxy", hosts.SERVER]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def delayed(host: Host, name: str) -> None:
    """A delayed RocketMQ message arrives when it is due, and does not hold up a later record."""
    prepare(name, EARLIEST, "first")
    member = Member(host, name)
    member.consume(1, accept)

    before = time.monotonic()
    ferromq("pub", name, "--delay", "15s", "delayed")
    after = time.monotonic()
    send(name, 0, "prompt")
    expect(member.consume(1, accept), [("prompt", 1, 1)])
    expect(member.consume(1, accept), [("delayed", 2, 1)])
    assert before + 14 < time.monotonic() < after + 25


def redriven(host: Host, name: str) -> None:
    """A rejected and an exhausted record are dead letters, and a redrive delivers each once."""
    prepare(name, SHORT_LOCK, "accept", "reject", "release")
    member = Member(host, name)
    member.consume(7, lambda delivery: delivery.value)
    member.expect_nothing(3)

    ferromq("dead", "redrive", "--group", name, "--yes")
    deliveries = [(delivery.value, delivery.number) for delivery in member.consume(2, accept)]
    assert deliveries == [("reject", 1), ("release", 1)], deliveries
    member.expect_nothing(LOCK_SECONDS + 3)


rounds = hosts.Rounds(LIBRARIES)
restarted = threading.Event()
signal.signal(signal.SIGHUP, lambda *_: restarted.set())
COMMON = [outcomes, limit, expiry, renewal, latest, killed, crowd]
hosts.run_checks(LIBRARIES, [*COMMON, faults, restart, delayed, redriven])
