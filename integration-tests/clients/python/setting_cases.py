"""FerroMQ's own settings of topics and groups: broadcasting, deduplication, lanes and recorded deliveries."""

import csv
import os
import subprocess

from push_cases import failing
from relay import Relay
from stage import PATIENCE, equal, eventually, nothing_more, numbered, once_each, receive, take, text, texts, that


def broadcast(stage):
    ferromq(f"group update {stage.group} --model broadcasting")
    producer = stage.producer()
    stage.send(producer, "before", 8)
    _, early_push = stage.push(failing("early3", 1))
    early_simple = stage.simple()
    early = stage.send(producer, "early", 20)
    _, late_push = stage.push()
    late_simple = stage.simple()
    late = stage.send(producer, "late", 20)

    take_exactly(early + late, early_simple)
    take_exactly(late, late_simple)
    once_each([*early, *late, "early3"], early_push)
    once_each(late, late_push)


def dedup_key(stage):
    ferromq(f"topic update {stage.topic} --dedup-window 10m --dedup-key KEYS")
    producer = stage.producer()
    first = producer.send(keyed(stage, "order-1"))
    # The producers take the queues in turn.
    for sender in producer, producer, stage.producer():
        equal(first.message_id, sender.send(keyed(stage, "order-1")).message_id, "the id of a repetition")
    producer.send(keyed(stage, "order-2"))
    take_exactly(["order-1", "order-2"], stage.simple())


def dedup_retry(stage):
    ferromq(f"topic update {stage.topic} --dedup-window 10m")
    consumer = stage.simple()
    relay = Relay(stage.endpoints)
    stage.endpoints = relay.address
    producer = stage.producer()

    relay.mute()
    receipt = producer.send_async(stage.message("charge"))
    [stored] = take(consumer, 1)
    that(not receipt.done(), "the first response has arrived")
    relay.reset()
    equal(stored.message_id, receipt.result(PATIENCE).message_id, "the id")
    nothing_more(consumer)


def lane_share(stage):
    set_share(stage, 25)
    _, canary = in_lane(stage, stage.push)
    _, main = stage.push()
    producer = stage.producer()
    keys = numbered("order-", 40)
    for key in 2 * keys:
        producer.send(keyed(stage, key))

    eventually("all arrive", lambda: canary.count() + main.count() >= 80)
    share = set(texts(canary.all()))
    equal(11, len(share), "keys whose hash is in the share")
    once_each(2 * list(share), canary)
    once_each(2 * list(set(keys) - share), main)


def lane_fifo(stage):
    set_share(stage, 100)
    canary = in_lane(stage, stage.simple)
    _, main = stage.push()
    producer = stage.producer()
    stage.send_in_group(producer, "a", 4)
    [held] = receive(canary, 1, 300)
    equal("a0", text(held), "the first message")

    set_share(stage, 0)
    stage.send_in_group(producer, "b", 4)
    once_each(numbered("b", 4), main)
    canary.ack(held)
    eventually("the rest", lambda: main.count() >= 7)
    equal(["b0", "b1", "b2", "b3", "a1", "a2", "a3"], texts(main.all()), "the main lane")
    nothing_more(canary)


def lane_fallback(stage):
    set_share(stage, 100)
    canary = in_lane(stage, stage.simple)
    _, main = stage.push()
    producer = stage.producer()
    waiting = list(set(stage.send(producer, "m", 20)) - set(texts(take(canary, 5))))
    equal([], texts(main.all()), "the main lane beside a connected canary")

    stage.stop(canary)
    once_each(waiting, main)
    once_each(waiting + stage.send(producer, "after", 5), main)


def recorded_deliveries(stage):
    ferromq(f"topic update {stage.topic} --record-deliveries")
    key = f"{stage.topic}-order"
    stage.producer().send(keyed(stage, key))
    stage.access_key = stage.user
    push_consumer, received = stage.push(failing(key, 1))
    once_each([key, key], received)

    find = f"message find -k {key}"
    eventually("a recorded acknowledgement", lambda: "acknowledged" in columns(ferromq(find), "outcome"))
    consumer = f"{stage.group} {push_consumer.client_id} {stage.user}"
    deliveries = columns(ferromq(find), "group", "client", "user", "attempt", "outcome")
    equal([f"{consumer} 1 returned", f"{consumer} 2 acknowledged"], deliveries, "deliveries")


def set_share(stage, percent):
    ferromq(f"group lane update {stage.group} canary --share {percent} --for-user {stage.user}")


def in_lane(stage, start):
    """Starts a consumer as the user of the lane, and waits until the brokers know it."""
    usual, stage.access_key = stage.access_key, stage.user
    consumer = start()
    stage.access_key = usual
    lanes = f"group lane list {stage.group}"
    eventually("a member of the lane", lambda: "canary 1" in columns(ferromq(lanes), "lane", "members"))
    return consumer


def keyed(stage, key):
    return stage.message(key, keys=key)


def take_exactly(expected, consumer):
    equal(sorted(expected), sorted(texts(take(consumer, len(expected)))), "received")
    nothing_more(consumer)


def ferromq(line):
    """Runs a command of FerroMQ and returns the lines that it prints as CSV."""
    flags = ["--yes", "--output", "csv", "--namesrv", os.environ["NAMESRV_ADDR"]]
    ended = subprocess.run([os.environ["CARGO_BIN_EXE_ferromq"], *line.split(), *flags], capture_output=True, text=True)
    that(ended.returncode == 0, f"{line}: {ended.stderr}")
    return ended.stdout.splitlines()


def columns(lines, *names):
    """These columns of each row, joined by spaces."""
    return [" ".join(row[name] for name in names) for row in csv.DictReader(lines)]


CASES = {
    "broadcast": broadcast,
    "dedup-key": dedup_key,
    "dedup-retry": dedup_retry,
    "lane-share": lane_share,
    "lane-fifo": lane_fifo,
    "lane-fallback": lane_fallback,
    "recorded-deliveries": recorded_deliveries,
}
