"""Topics of special kinds: priorities and lite topics."""

from rocketmq.v5.consumer import LitePushConsumer, LiteSimpleConsumer
from stage import Listener, Received, equal, eventually, everything, nothing_more, take, text, texts


def priority(stage):
    producer = stage.producer()
    for level in (1, 0, 2):
        producer.send(stage.message(f"p{level}", priority=level))
    consumer = stage.simple()
    equal(["p2", "p1", "p0"], texts(take(consumer, 3)), "received")
    nothing_more(consumer)


def subscribe(consumer, *lite_topics):
    for lite_topic in lite_topics:
        consumer.subscribe_lite(lite_topic)
    # This client sends each letter of a name as a lite topic. Its full list, which follows after 30 s, is right.
    consumer.subscribe_lite_all()


def send(stage, producer, *labels):
    """Sends the message of each label, which has the form `lite topic:body`."""
    for label in labels:
        lite_topic, body = label.split(":")
        producer.send(stage.message(body, lite_topic=lite_topic))


def labels(messages):
    return sorted(f"{message.lite_topic}:{text(message)}" for message in messages)


def lite(stage):
    received = Received()
    listener = Listener(received, everything)
    consumer = stage.start(LitePushConsumer(stage.config(), stage.group, stage.topic, listener, tls_enable=stage.tls))
    producer = stage.producer()
    subscribe(consumer, "red", "green")
    send(stage, producer, "red:1", "red:2", "blue:1", "green:1")
    eventually("the messages of both lite topics", lambda: received.count() >= 3)
    consumer.unsubscribe_lite("red")
    send(stage, producer, "red:3", "green:2")
    eventually("the message of the remaining lite topic", lambda: received.count() >= 4)
    equal(["green:1", "green:2", "red:1", "red:2"], labels(received.all()), "received")


def lite_simple(stage):
    consumer = stage.start(
        LiteSimpleConsumer(stage.topic, stage.config(), stage.group, await_duration=5, tls_enable=stage.tls)
    )
    producer = stage.producer()
    subscribe(consumer, "red")
    send(stage, producer, "red:1", "blue:1", "red:2")
    equal(["red:1", "red:2"], labels(take(consumer, 2)), "received")
    nothing_more(consumer)


CASES = {"priority": priority, "lite": lite, "lite-simple": lite_simple}
