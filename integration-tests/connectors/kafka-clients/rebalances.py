"""Checks the rebalances of eager, cooperative and static groups on a topic with four partitions."""

import sys

from confluent_kafka import Consumer, TopicPartition

SERVER, TOPIC = sys.argv[1:]


class Member:
    def __init__(self, group: str, strategy: str, instance: str | None = None) -> None:
        self.revoked = 0
        self.consumer = Consumer(
            {
                "bootstrap.servers": SERVER,
                "group.id": group,
                "partition.assignment.strategy": strategy,
                "heartbeat.interval.ms": 200,
                "session.timeout.ms": 120_000,
                **({"group.instance.id": instance} if instance else {}),
            }
        )
        self.consumer.subscribe([TOPIC], on_revoke=self.revoke)

    def revoke(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        self.revoked += len(partitions)


def settle(*members: Member) -> None:
    """Polls until each member has its share, and checks that no partition ever has two owners."""
    while any(len(it.consumer.assignment()) != 4 // len(members) for it in members):
        for member in members:
            member.consumer.poll(0.05)
            owned = [part.partition for it in members for part in it.consumer.assignment()]
            assert len(owned) == len(set(owned)), owned


for name, assignor, revoked in [
    ("eager", "range", 4),
    ("cooperative", "cooperative-sticky", 2),
    ("static", "range", 4),
]:
    first = Member(name, assignor)
    settle(first)
    second = Member(name, assignor, "second" if name == "static" else None)
    settle(first, second)
    assert first.revoked == revoked, (name, first.revoked)
    second.consumer.close()
    if name == "static":
        second = Member(name, assignor, "second")
        settle(first, second)
        second.consumer.close()
    else:
        settle(first)
    assert first.revoked == revoked + 2 * (name == "eager"), (name, first.revoked)
    first.consumer.close()
print("ok")
