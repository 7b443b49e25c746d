"""Checks groups with `group.protocol=consumer`. README.md describes the arguments."""

import time
from collections import Counter
from functools import partial
from typing import NamedTuple

import hosts
from confluent_kafka import ConsumerGroupState, ConsumerGroupTopicPartitions, ConsumerGroupType
from confluent_kafka.admin import NewPartitions
from hosts import Host, admin, wait_until

LIBRARIES = ["java", "confluent", "franz"]
# A server that wrongly moves a partition does so within two heartbeats.
TWO_HEARTBEATS_SECONDS = 11


class Partition(NamedTuple):
    topic: str
    number: int

    @staticmethod
    def parse(word: str) -> Partition:
        topic, number = word.split(":")
        return Partition(topic, int(number))


class Group:
    """Follows the members' events. The values of each partition are the numbers from 0."""

    def __init__(self, host: Host, name: str) -> None:
        self.host = host
        self.name = name
        self.members: list[Member] = []
        self.owners: dict[Partition, Member] = {}
        self.sent: dict[Partition, int] = {}
        self.read: Counter[Partition] = Counter()
        self.may_repeat = False

    def __str__(self) -> str:
        owned = {member.name: sorted(member.owned()) for member in self.members}
        return f"{self.name} with the owners {owned}, sent {self.sent}, read {dict(self.read)}"

    def create_topic(self, suffix: str, partitions: int) -> str:
        topic = self.name + suffix
        hosts.create_topic(topic, partitions)
        self.sent |= {Partition(topic, number): 0 for number in range(partitions)}
        return topic

    def send(self, partitions: set[Partition]) -> None:
        for partition in partitions:
            for _ in range(3):
                hosts.send(partition.topic, partition.number, self.sent[partition])
                self.sent[partition] += 1

    def exchange(self, partitions: set[Partition]) -> None:
        """Sends records, and waits until the members have read them."""
        self.send(partitions)
        wait_until(lambda: all(self.read[part] == self.sent[part] for part in partitions), self)

    def is_balanced(self) -> bool:
        share = len(self.sent) // len(self.members)
        return all(len(member.owned()) == share for member in self.members)

    def settle(self) -> None:
        wait_until(self.is_balanced, self)
        self.exchange(set(self.sent))

    def check_description(self, assignor: str) -> None:
        """franz-go would use the classic protocol without an error, so the type is checked."""
        found = admin.describe_consumer_groups([self.name])[self.name].result()
        assert found.type == ConsumerGroupType.CONSUMER, found.type
        assert found.partition_assignor == assignor, found.partition_assignor

        described = [
            sorted((part.topic, part.partition) for part in member.assignment.topic_partitions)
            for member in found.members
        ]
        assert sorted(described) == sorted(sorted(member.owned()) for member in self.members)

    def finish(self) -> None:
        for member in list(self.members):
            member.leave()

        request = [ConsumerGroupTopicPartitions(self.name)]
        found = admin.list_consumer_group_offsets(request, require_stable=True)[self.name].result()
        offsets = {(part.topic, part.partition): part.offset for part in found.topic_partitions}
        assert offsets == self.sent, (offsets, self.sent)


class Member:
    def __init__(self, group: Group, topics: str, *options: str) -> None:
        self.group = group
        self.revoked: set[Partition] = set()
        self.is_slow = False
        self.revoking: set[Partition] = set()
        self.has_left = False

        self.name = group.host.add(self.on_event)
        group.members.append(self)
        group.host.tell(self.name, "join", group.name, topics, *options)

    def owned(self) -> set[Partition]:
        return {part for part, owner in self.group.owners.copy().items() if owner is self}

    def on_event(self, event: str, words: list[str]) -> None:
        group = self.group
        if event == "assigned":
            for partition in map(Partition.parse, words):
                owner = group.owners.setdefault(partition, self)
                assert owner is self, f"{self.name} is the second owner of {partition} in {group}"
        elif event == "revoking":
            self.revoking = set(map(Partition.parse, words))
            if not (self.is_slow and self.revoking):
                self.give_up()
        elif event == "record":
            self.on_record(Partition.parse(words[0]), int(words[1]))
        elif event == "left":
            assert not self.owned(), f"{self.name} has left with partitions of {group}"
            self.has_left = True
        else:
            assert event == "lost" and not words, f"{self.name}: {event} {words} in {group}"

    def on_record(self, partition: Partition, value: int) -> None:
        group = self.group
        assert group.owners.get(partition) is self, f"{self.name} reads {partition} in {group}"

        is_repeated = group.may_repeat and value < group.read[partition]
        if not is_repeated:
            assert value == group.read[partition], f"{partition} has {value} in {group}"
            group.read[partition] += 1

    def give_up(self) -> None:
        """Lets the client return from its callback, after which it informs the server."""
        for partition in self.revoking & self.owned():
            del self.group.owners[partition]
            self.revoked.add(partition)

        self.group.host.tell(self.name, "continue")

    def leave(self) -> None:
        self.group.host.tell(self.name, "leave")
        wait_until(lambda: self.has_left, self.group)
        self.group.members.remove(self)


def uniform(host: Host, name: str) -> None:
    """Only the necessary partitions move, and a slow member delays only its own."""
    group = Group(host, name)
    topic = group.create_topic("", 6)
    slow = Member(group, topic)
    group.settle()
    quick = Member(group, topic)
    group.settle()
    assert len(slow.revoked) == 3, slow.revoked

    slow.revoked.clear()
    slow.is_slow = True
    slow.revoking = set()
    third = Member(group, topic)
    wait_until(lambda: slow.revoking and len(third.owned()) == 1, group)
    for _ in range(TWO_HEARTBEATS_SECONDS):
        group.exchange(quick.owned() | third.owned())
        time.sleep(1)

    slow.is_slow = False
    slow.give_up()
    group.settle()
    group.check_description("uniform")
    third.leave()
    group.settle()
    assert len(slow.revoked) == len(quick.revoked) == 1, (slow.revoked, quick.revoked)
    group.finish()


def ranges(host: Host, name: str) -> None:
    """A member gets the same range of each topic."""
    group = Group(host, name)
    topics = [group.create_topic(suffix, 4) for suffix in ("-a", "-b")]
    for _ in range(2):
        Member(group, ",".join(topics), "assignor=range")
        group.settle()

    group.check_description("range")
    for member in group.members:
        numbers = sorted(partition.number for partition in member.owned())
        assert numbers in ([0, 0, 1, 1], [2, 2, 3, 3]), group
    group.finish()


def static(host: Host, name: str) -> None:
    """The partitions of a static member wait for its return."""
    group = Group(host, name)
    topic = group.create_topic("", 4)
    staying = Member(group, topic, "instance=staying")
    group.settle()
    returning = Member(group, topic, "instance=returning")
    group.settle()

    kept = staying.owned()
    staying.revoked.clear()
    returning.leave()
    time.sleep(TWO_HEARTBEATS_SECONDS)
    group.exchange(kept)
    assert staying.owned() == kept, group

    Member(group, topic, "instance=returning")
    group.settle()
    group.check_description("uniform")
    assert not staying.revoked, staying.revoked
    group.finish()


def patterns(host: Host, name: str) -> None:
    """A regular expression selects existing and later topics."""
    group = Group(host, name)
    hosts.create_topic(f"{name}-other", 1)
    group.create_topic("-1", 2)
    member = Member(group, f"^{name}-[0-9]+")
    group.settle()

    group.create_topic("-22", 2)
    group.settle()
    group.check_description("uniform")
    assert not member.revoked, member.revoked
    group.finish()


def growth(host: Host, name: str) -> None:
    """Added partitions get owners, and no other partition moves."""
    group = Group(host, name)
    topic = group.create_topic("", 2)
    for _ in range(2):
        Member(group, topic)
        group.settle()

    for member in group.members:
        member.revoked.clear()
    admin.create_partitions([NewPartitions(topic, 4)])[topic].result()
    hosts.await_partitions(topic, 4)
    group.sent |= {Partition(topic, number): 0 for number in (2, 3)}

    group.settle()
    group.check_description("uniform")
    assert not any(member.revoked for member in group.members), group
    group.finish()


def transactions(host: Host, name: str) -> None:
    """Members copy each record once, while they abort transactions and others join and leave."""
    copiers = Group(host, name)
    source = copiers.create_topic("", 2)
    readers = Group(host, f"{name}-copy")
    target = readers.create_topic("", 2)
    Member(readers, target)

    def copy_some() -> bool:
        was_balanced = copiers.is_balanced()
        copiers.send(set(copiers.sent))
        for partition, count in copiers.sent.items():
            readers.sent[Partition(target, partition.number)] = count

        wait_until(lambda: readers.read == Counter(readers.sent), readers)
        return was_balanced

    first = Member(copiers, source, f"target={target}")
    wait_until(copy_some, copiers)
    Member(copiers, source, f"target={target}")
    wait_until(copy_some, copiers)
    copiers.check_description("uniform")
    first.leave()
    wait_until(copy_some, copiers)
    copiers.finish()


def roll(host: Host, name: str, assignor: str) -> None:
    """Restarts the members in turn with the consumer protocol, and then with the classic one."""
    group = Group(host, name)
    topic = group.create_topic("", 6)
    classic = [f"classic={assignor}"]
    for _ in range(2):
        Member(group, topic, *classic)
        group.settle()

    def has_type(expected: ConsumerGroupType) -> bool:
        found = admin.describe_consumer_groups([name])[name].result()
        return found.type == expected and found.state == ConsumerGroupState.STABLE

    for options, kind in [([], ConsumerGroupType.CONSUMER), (classic, ConsumerGroupType.CLASSIC)]:
        for _ in range(2):
            Member(group, topic, *options)
            group.settle()
            group.members[0].leave()
            group.settle()
        wait_until(partial(has_type, kind), group)
    group.finish()


def eager(host: Host, name: str) -> None:
    roll(host, name, "range")


def cooperative(host: Host, name: str) -> None:
    if host.library != "confluent":
        roll(host, name, "cooperative-sticky")


def sticky(host: Host, name: str) -> None:
    """Kafka refuses this change for librdkafka's cooperative assignor."""
    if host.library == "confluent":
        roll(host, name, "cooperative-sticky")


def faults(host: Host, name: str) -> None:
    """Members join and leave in turn until SIGTERM. No member may be fenced."""
    group = Group(host, name)
    # A member whose last commit has failed leaves its records to the next owner.
    group.may_repeat = True
    topic = group.create_topic("", 6)
    for _ in range(2):
        Member(group, topic)
    group.settle()

    while rounds.has_next():
        if len(group.members) == 2:
            Member(group, topic)
        else:
            group.members[0].leave()
        group.settle()

    group.check_description("uniform")
    group.finish()


rounds = hosts.Rounds(LIBRARIES)
CHECKS = [uniform, ranges, static, patterns, growth, transactions, faults]
hosts.run_checks(LIBRARIES, [*CHECKS, eager, cooperative, sticky])
