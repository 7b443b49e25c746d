"""Follows the guide "Moving from Kafka" while a producer and a consumer run, and then goes back.

Run as `python moving.py BOOTSTRAP FOLDER OLD_REGISTRY PROGRAM`. Both servers have the super user
of the environment. MIRROR_MAKER can name a folder with the libraries of another release.
"""

import base64
import json
import os
import re
import shlex
import subprocess
import sys
import textwrap
import time
import urllib.request
from collections import Counter
from datetime import UTC, datetime
from typing import Any

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
)
from shop import (
    KAFKA,
    LEDGER,
    ORDERS,
    PARTITIONS,
    PRICES,
    Billing,
    Record,
    Shop,
    bookkeeper,
    by_partition,
    entries,
    login,
    next_orders,
    orders,
    post,
    read,
    start_kafka,
    write,
)
from support import (
    BOOTSTRAP,
    FOLDER,
    JVM,
    TARGET,
    Process,
    assert_equal,
    examples,
    java,
    wait_until,
)

PAGE = "migrate/kafka.md"
HEARTBEATS = "shop.device-heartbeats"
OLD_REGISTRY, PROGRAM = sys.argv[3:5]
# The guide's bound on the records that a group without lag repeats.
REPEATED_MS_MAX = 10_000

# MirrorMaker copies the first two, weakens the third, and leaves out the others.
ACLS = [
    AclBinding("topic", ORDERS, "literal", "User:billing", "*", "read", "allow"),
    AclBinding("topic", PRICES, "literal", "User:billing", "*", "read", "deny"),
    AclBinding("topic", LEDGER, "literal", "User:billing", "*", "all", "allow"),
    AclBinding("topic", PRICES, "literal", "User:shop", "*", "write", "allow"),
    AclBinding("topic", "shop.", "prefixed", "User:shop", "*", "write", "allow"),
    AclBinding("group", "billing", "prefixed", "User:billing", "*", "read", "allow"),
    AclBinding("transactional_id", "ledger", "literal", "User:billing", "*", "write", "allow"),
]


def for_test(example: str) -> str:
    """An example with the addresses and passwords of the test, which has no certificates."""
    for written, used in [
        ("kafka.example.com:9092", KAFKA),
        ("https://registry.example.com", f"http://{OLD_REGISTRY}/v1/schema-registry"),
        ("SASL_SSL", "SASL_PLAINTEXT"),
        ("tls: true", "tls: false"),
        ("SECRET", "secret"),
    ]:
        example = example.replace(written, used)
    return textwrap.dedent(example)


COMMANDS = [
    line for block in examples(PAGE, "text") for line in for_test(block).split("\n") if line
]
unused_commands = set(COMMANDS)


def commands(start: str) -> list[str]:
    found = [line for line in COMMANDS if line.startswith(start)]
    assert found, f"the guide has no command `{start}`"
    unused_commands.difference_update(found)
    return found


def shell(line: str) -> str:
    programs = (
        f'ferromq() {{ {shlex.quote(PROGRAM)} "$@"; }}; python3() {{ {sys.executable} "$@"; }}'
    )
    return subprocess.check_output(["bash", "-c", f"{programs}; {line}"], cwd=FOLDER, text=True)


def run(start: str, more: str = "") -> str:
    """Runs the guide's commands that begin with a text, and returns their output."""
    return "".join(shell(f"{line} {more}") for line in commands(start))


def registry(server: str, method: str, path: str, body: object = None) -> Any:
    user = f"{os.environ['FERROMQ_ACCESS_KEY']}:{os.environ['FERROMQ_SECRET_KEY']}"
    headers = {"authorization": f"Basic {base64.b64encode(user.encode()).decode()}"}
    data = None if body is None else json.dumps(body).encode()
    url = f"http://{server}/v1/schema-registry/{path}"
    request = urllib.request.Request(url, data, headers, method=method)
    request.add_header("content-type", "application/json")
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return json.load(response)


def register(schema_id: int) -> None:
    """Each schema is a record with one text, whose name tells the id."""
    fields = [{"name": f"number{schema_id}", "type": "string"}]
    schema = json.dumps({"type": "record", "name": "Order", "fields": fields})
    path = f"subjects/{ORDERS}-value/versions"
    registry(OLD_REGISTRY, "POST", path, {"id": schema_id, "schema": schema})


def fill_kafka(admin: AdminClient) -> None:
    """Gives Kafka a history, after which its offsets differ from those of any copy."""
    topics = [
        NewTopic(ORDERS, 3, config={"retention.ms": "1209600000"}),
        NewTopic(PRICES, 2, config={"cleanup.policy": "compact"}),
        NewTopic(LEDGER, 1),
        NewTopic("_schemas", 1),
        NewTopic(HEARTBEATS, 1),
    ]
    for outcome in [*admin.create_topics(topics).values(), *admin.create_acls(ACLS).values()]:
        outcome.result()
    # Kafka's broker applies ACLs some time after its controller has confirmed them.
    wait_until("Kafka's ACLs", lambda: len(acls_of(admin)) == len(ACLS))

    create_user = f"ferromq user create mover --admin --proxy {OLD_REGISTRY}"
    shell(f"unset NAMESRV_ADDR; {create_user} < mover.secret")
    registry(OLD_REGISTRY, "PUT", "mode", {"mode": "IMPORT"})
    register(1)
    register(2)
    registry(OLD_REGISTRY, "DELETE", f"subjects/{ORDERS}-value/versions/1")

    producer = Producer(login(KAFKA, "shop"))
    write(producer, ORDERS, next_orders(300, 1))
    expired = [TopicPartition(ORDERS, partition, 100) for partition in range(3)]
    for outcome in admin.delete_records(expired).values():
        outcome.result()
    orders.extend(next_orders(3000, 1))
    write(producer, ORDERS, orders)

    prices = [(0, b"tea", b"3"), (1, b"rice", b"2"), (0, b"tea", b"4"), (1, b"rice", None)]
    write(producer, PRICES, [Record(*price, None, int(time.time() * 1000)) for price in prices])

    producer = bookkeeper(KAFKA)
    post(producer, entries(b"1", b"2"))
    post(producer, entries(b"aborted"), is_committed=False)
    post(producer, entries(b"3", b"4"))


def start_mirror_maker() -> Process:
    _, settings = commands("connect-mirror-maker.sh")[0].split()
    libraries = os.environ.get("MIRROR_MAKER", TARGET / "mirror-maker")
    options = ["-Xmx512m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{libraries}/*"]
    main = "org.apache.kafka.connect.mirror.MirrorMaker"
    return Process("mirror-maker", ["java", *JVM, *options, main, settings])


def setting(admin: AdminClient, topic: str, name: str) -> str:
    [outcome] = admin.describe_configs([ConfigResource("topic", topic)]).values()
    return str(outcome.result()[name].value)


def acls_of(admin: AdminClient) -> set[AclBinding]:
    every = AclBindingFilter("any", None, "any", None, None, "any", "any")
    return set(admin.describe_acls(every).result())


def check_topics(old: AdminClient, new: AdminClient) -> None:
    wait_until("the topics", lambda: PARTITIONS.keys() <= new.list_topics().topics.keys())
    topics = new.list_topics().topics
    own = {name: len(topics[name].partitions) for name in topics if not name.endswith(".internal")}
    assert_equal(own, {**PARTITIONS, "heartbeats": 1})
    assert_equal(setting(new, ORDERS, "retention.ms"), "1209600000")
    assert_equal(setting(new, PRICES, "cleanup.policy"), "compact")
    assert_equal(setting(new, LEDGER, "retention.ms"), setting(old, LEDGER, "retention.ms"))

    change = ConfigEntry("retention.ms", "2419200000", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource("topic", ORDERS, incremental_configs=[change])
    old.incremental_alter_configs([resource])[resource].result()
    wait_until("the new setting", lambda: setting(new, ORDERS, "retention.ms") == change.value)


def copy_acls(new: AdminClient) -> None:
    weakened = AclBinding("topic", LEDGER, "literal", "User:billing", "*", "read", "allow")
    wait_until("MirrorMaker's ACLs", lambda: len(acls_of(new)) >= 3)
    assert_equal(acls_of(new), {*ACLS[:2], weakened})

    lines = run("python3 acls.py").splitlines()
    assert len(lines) == len(ACLS) and all(line.endswith("copied") for line in lines), lines
    assert_equal(acls_of(new), {*ACLS, weakened})


def wait_for_copy() -> None:
    """Compares the two commands of the guide, as it says. No producer may run."""
    arguments = commands("kafka-get-offsets.sh")[0].split()[1:]
    ends = java("ends", "kafka", "org.apache.kafka.tools.GetOffsetShell", *arguments).output()
    expected = {
        (topic, int(partition)): int(end) - (2 if topic == LEDGER else 1)
        for topic, partition, end in re.findall(r"^(\S+):(\d+):(\d+)$", ends, re.MULTILINE)
        if topic in PARTITIONS
    }
    assert_equal(len(expected), sum(PARTITIONS.values()))

    def copied() -> dict[tuple[str, int], int]:
        rows = run("ferromq sql", "-o csv").splitlines()[1:]
        cells = [row.split(",") for row in rows]
        return {(topic, int(partition)): int(offset) for topic, partition, offset in cells}

    wait_until("the copy", lambda: copied() == expected)


def wait_for_offsets(group: str, topic: str) -> None:
    """Waits ten seconds, and until the group has offsets that no longer change."""
    line = commands("ferromq group lag")[0].replace("billing", group)
    previous: list[str] = []

    def is_stable() -> bool:
        nonlocal previous
        time.sleep(10)
        rows = [row.split() for row in shell(f"{line} || true").splitlines()]
        before, previous = previous, [row[2] for row in rows if row and row[0] == topic]
        return len(previous) == PARTITIONS[topic] and previous == before

    wait_until(f"the offsets of {group}", is_stable)


def check_repeats(before: list[Record], after: list[Record]) -> None:
    """Each partition continues without a gap, and no earlier than the guide says."""
    for partition in range(PARTITIONS[ORDERS]):
        old, new, every = (
            [record for record in records if record.partition == partition]
            for records in [before, after, orders]
        )
        repeated = len(old) + len(new) - len(every)
        print(f"partition {partition}: {repeated} of {len(old)} repeated", file=sys.stderr)

        assert repeated >= 0, "the group has skipped records"
        assert old == every[: len(old)] and new == every[len(old) - repeated :]
        assert old[-1].timestamp - new[0].timestamp <= REPEATED_MS_MAX


def check_schemas() -> None:
    found = registry(BOOTSTRAP, "GET", "schemas?deleted=true")
    assert_equal(found, registry(OLD_REGISTRY, "GET", "schemas?deleted=true"))

    rows = shell(f"ferromq sql \"SELECT body FROM topic('{ORDERS}')\" -o csv")
    decoded = Counter(map(int, re.findall(r"number(\d)", rows)))
    assert_equal(decoded, Counter(order.value[4] for order in orders if order.value))


def compare_sides() -> None:
    rows = [line.split(" | ") for line in run("python3 compare.py").splitlines()]
    facts = {name: (old, new) for name, old, new in rows}
    assert_equal(facts["default offsets.retention.minutes"], ("10080", "10080"))
    assert_equal(facts[f"partition {PRICES}:0"], ("first 0, count 2", "first 0, count 2"))
    assert_equal(facts[f"group billing in {ORDERS}:0"][1], "lag 0")

    missing = [name for name, (_, new) in facts.items() if new == "MISSING"]
    assert_equal(missing, [f"partition {HEARTBEATS}:0"])


def go_back(moved_at: datetime, count_before: int) -> None:
    definition = for_test(examples(PAGE, "yaml")[0])
    (FOLDER / "back.yaml").write_text(re.sub(r"\d{4}-[\d:T-]+Z", moved_at.isoformat(), definition))
    run("ferromq apply")
    wait_until("the way back", lambda: len(read(KAFKA, ORDERS)) >= len(orders))
    run("ferromq flow show")

    # The flow chooses the partitions by the keys.
    returned = sorted(record[1:] for record in read(KAFKA, ORDERS))
    assert len(orders) > count_before and returned == sorted(order[1:] for order in orders)


def save_files() -> None:
    for user in ["mover", "shop", "billing"]:
        (FOLDER / f"{user}.secret").write_text("secret\n")
    settings = for_test(examples(PAGE, "properties")[0])
    (FOLDER / "mm2.properties").write_text(settings)
    security = re.findall(r"^(?:security|sasl)\..*\n", settings, re.MULTILINE)
    (FOLDER / "mover.properties").write_text("".join(security))
    (FOLDER / "acls.py").write_text(for_test(examples(PAGE, "python")[0]))
    (FOLDER / "compare.py").write_text(for_test(examples(PAGE, "python")[1]))


def main() -> None:
    save_files()
    kafka = start_kafka()
    old = AdminClient(login(KAFKA))
    fill_kafka(old)
    shop = Shop(KAFKA)
    billing = Billing(KAFKA, "billing", ORDERS)
    audit = Billing(KAFKA, "billing-audit", LEDGER)
    audit.wait_for(read(KAFKA, LEDGER))
    billing.wait_for(orders[-3:])

    run("ferromq cluster broker config")
    run("ferromq user create")
    run("ferromq schema import")
    mirror_maker = start_mirror_maker()
    new = AdminClient(login(BOOTSTRAP))
    check_topics(old, new)
    copy_acls(new)
    register(3)
    shop.schema_id = 3

    # One group moves while its producer writes, and the other at the end of its topic.
    billing.wait_for(orders[-3:])
    billing.stop()
    audit.stop()
    wait_for_offsets("billing", ORDERS)
    wait_for_offsets("billing-audit", LEDGER)
    run("ferromq schema import")
    moved_billing = Billing(BOOTSTRAP, "billing", ORDERS)
    moved_audit = Billing(BOOTSTRAP, "billing-audit", LEDGER)
    moved_billing.wait_for(orders[-3:])

    shop.stop()
    wait_for_copy()
    for topic in PARTITIONS:
        assert read(BOOTSTRAP, topic) == read(KAFKA, topic), f"the copy of {topic} differs"
    moved_at, count_before = datetime.now(UTC), len(orders)
    shop = Shop(BOOTSTRAP)
    later = entries(b"5")
    post(bookkeeper(BOOTSTRAP), later)
    wait_until("new orders", lambda: len(orders) > count_before + 100 or not shop.is_alive())
    shop.stop()

    moved_billing.wait_for(orders[-3:])
    moved_audit.wait_for(later)
    moved_billing.stop()
    moved_audit.stop()
    assert read(BOOTSTRAP, ORDERS) == by_partition(orders), "the orders differ"
    assert_equal(moved_audit.records, later)
    check_repeats(billing.records, moved_billing.records)
    check_schemas()
    compare_sides()

    log = mirror_maker.log()
    assert not re.search("Could not (create|sync)", log), log
    mirror_maker.kill()
    go_back(moved_at, count_before)
    kafka.kill()
    assert_equal(unused_commands, set())


main()
