"""Restarts a Kafka Streams application. The case is `windows` or `exactly-once`."""

import sys
import time

from support import (
    BOOTSTRAP,
    HERE,
    Process,
    ask_caller,
    assert_equal,
    committed,
    create,
    java,
    open_transactions,
    read,
    send,
    wait_until,
)

WORDS = "abcdef"
# All records are in one window, so none is late.
TIME_MS = int(time.time()) * 1000
rounds = 0


def start(name: str, state: str, *settings: str) -> Process:
    common = [f"bootstrap.servers={BOOTSTRAP}", f"state.dir={state}", "commit.interval.ms=100"]
    return java(name, "kafka", str(HERE / "Counts.java"), *common, *settings)


def send_words() -> None:
    global rounds
    send("orders", ((str(key), word) for key in range(10) for word in WORDS), timestamp=TIME_MS)
    rounds += 10


def expect_each_count_once() -> None:
    count = rounds * len(WORDS)
    wait_until("the group's offsets", lambda: committed("app", "orders") == count)
    wait_until(f"{count} results", lambda: len(read("spending")) >= count)
    results = read("spending")
    for word in WORDS:
        found = [int(value) for key, value in results if key.decode() == word]
        assert_equal(found, list(range(1, rounds + 1)))


def stored(store: str) -> list[int]:
    """The latest count of each key in a changelog."""
    return [int.from_bytes(it) for it in dict(read(f"app-{store}-changelog")).values()]


def windows() -> None:
    send_words()
    application = start("first", "one")
    expect_each_count_once()
    application.stop()
    assert_equal(stored("short"), [10] * len(WORDS))
    ask_caller("delete the log files")
    assert_equal(stored("short"), [])
    ask_caller("restart the brokers")
    send_words()
    application = start("second", "two")
    expected = {"short": [10] * len(WORDS), "long": [20] * len(WORDS), "total": [20] * len(WORDS)}
    wait_until("the new counts", lambda: {it: stored(it) for it in expected} == expected)
    application.kill()


def send_until_progress(application: Process) -> None:
    """Returns while the application has work in progress."""
    wait_until("the restore", lambda: "state RUNNING" in application.log())
    before = rounds * len(WORDS)

    def has_progressed() -> bool:
        count = len(read("spending"))
        send_words()
        return count > before

    wait_until("new results", has_progressed)


def is_writing() -> bool:
    send_words()
    return bool(open_transactions())


def exactly_once() -> None:
    guarantee = "processing.guarantee=exactly_once_v2"
    application = start("first", "one", guarantee)
    send_until_progress(application)
    ask_caller("restart the brokers")
    send_until_progress(application)
    application.kill()

    # The state folder determines the transactional id, so the third run fences the second.
    rarely = ["commit.interval.ms=600000", "producer.transaction.timeout.ms=900000"]
    application = start("second", "one", guarantee, *rarely)
    wait_until("the restore", lambda: "state RUNNING" in application.log())
    wait_until("an open transaction", is_writing)
    application.kill()
    application = start("third", "one", guarantee)
    send_until_progress(application)
    application.kill()

    # This run has another id, so an open transaction of the third run must time out.
    send_words()
    application = start("fourth", "two", guarantee)
    expect_each_count_once()
    wait_until("the end of all transactions", lambda: not open_transactions())
    wait_until("the windows", lambda: stored("long") == [rounds] * len(WORDS))
    application.kill()


create("orders")
create("spending")
{"windows": windows, "exactly-once": exactly_once}[sys.argv[3]]()
