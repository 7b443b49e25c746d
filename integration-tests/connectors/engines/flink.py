"""Runs the Flink jobs of the manual. The case is `example`, or a way of naming transactions."""

import json
import re
import sys

from support import (
    FOLDER,
    HERE,
    Process,
    ask_caller,
    assert_equal,
    committed,
    create,
    examples,
    java,
    open_transactions,
    read,
    send,
    wait_until,
)

CASE = sys.argv[3]
CUSTOMERS = 10


def flink(name: str, statements: str) -> Process:
    return java(name, "flink", str(HERE / "FlinkSql.java"), statements)


def order(ids: range) -> None:
    orders = ({"id": it, "customer": f"c{it % CUSTOMERS}", "total": it} for it in ids)
    send("orders", ((str(it["customer"]), json.dumps(it)) for it in orders))


def short_example() -> None:
    order(range(99, 102))
    flink("example", examples("develop/kafka.md", "sql")[0]).output()
    assert_equal(read("big-orders"), [(None, b'{"id":101,"total":101}')])


def start(name: str, parallelism: int, pause: str) -> Process:
    """Starts the job of the guide, from its latest checkpoint if there is one."""
    settings, job, restore = examples("develop/flink.md", "sql")
    settings = settings.replace("/var/lib/flink", str(FOLDER))
    settings += f"SET 'parallelism.default' = '{parallelism}';"
    for key in ["interval", "min-pause"]:
        settings += f"SET 'execution.checkpointing.{key}' = '{pause}';"
    if found := [it.parent for it in FOLDER.glob("checkpoints/*/chk-*/_metadata")]:
        latest = max(found, key=lambda it: int(it.name.removeprefix("chk-")))
        settings += re.sub("file://[^']*", latest.as_uri(), restore)
    assert "POOLING" in job
    return flink(name, settings + job.replace("POOLING", CASE))


def expect(count: int) -> None:
    wait_until(f"{count} results", lambda: len(read("spending")) >= count)
    results = [json.loads(value) for _, value in read("spending")]
    # The sort is stable, so this also checks the order of each customer's results.
    found = [(it["id"], it["spent"]) for it in sorted(results, key=lambda it: it["customer"])]
    ids = sorted(range(count), key=lambda it: it % CUSTOMERS)
    assert_equal(found, [(it, sum(range(it, -1, -CUSTOMERS))) for it in ids])


def exactly_once() -> None:
    create("spending")
    order(range(100))
    job = start("first", 2, "2 s")
    expect(100)
    (FOLDER / "hold").touch()
    order(range(100, 200))
    wait_until("a checkpoint without its commit", lambda: "is held" in job.log())
    job.kill()
    (FOLDER / "hold").unlink()
    ask_caller("restart the brokers")
    held = set(re.findall(r"(\S+) is held", job.log()))
    assert held <= open_transactions(), held
    expect(100)

    # This run takes no checkpoint. It commits the held transactions, and leaves its own open.
    job = start("second", 2, "1 h")
    wait_until("the held commits", lambda: not held & open_transactions())
    wait_until("their results", lambda: len(read("spending")) > 100)
    order(range(200, 300))
    wait_until("a new transaction", open_transactions)
    job.kill()

    # This run repeats the commits, and aborts the open transactions of both subtasks.
    job = start("third", 1, "2 s")
    wait_until("the group's offsets", lambda: committed("spending", "orders") == 300)
    wait_until("the end of all transactions", lambda: not open_transactions())
    expect(300)
    assert "Unable to commit" not in job.log()
    job.kill()


create("orders")
if CASE == "example":
    short_example()
else:
    exactly_once()
