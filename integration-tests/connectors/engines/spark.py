"""Runs the programs of the Spark guide."""

import json
import os
import time

from support import (
    FOLDER,
    JVM,
    TARGET,
    Process,
    ask_caller,
    assert_equal,
    create,
    examples,
    read,
    send,
    wait_until,
)

COMMON, STREAM, BATCH, TABLE = examples("develop/spark.md", "python")
(HOME,) = TARGET.glob("pyspark/lib/*/site-packages/pyspark")
SETTINGS = {
    "master": "local[2]",
    "ui.enabled": "false",
    "driver.host": "127.0.0.1",
    "driver.extraClassPath": f"{HOME}/jars/*:{TARGET}/spark/*",
    "driver.extraJavaOptions": " ".join(JVM),
    "sql.shuffle.partitions": "2",
    "log.level": "WARN",
}
os.environ.update(
    SPARK_HOME=str(HOME), SPARK_LOCAL_IP="127.0.0.1", PYSPARK_PYTHON=f"{TARGET}/pyspark/bin/python"
)


def submit(name: str, code: str) -> Process:
    (FOLDER / f"{name}.py").write_text(COMMON + code)
    options = [f"--conf=spark.{key}={value}" for key, value in SETTINGS.items()]
    return Process(name, [f"{HOME}/bin/spark-submit", *options, f"{name}.py"])


def order(customers: str, total: int, tag: str = "paid", age_s: int = 0) -> None:
    orders = ((it, json.dumps({"customer": it, "total": total})) for it in customers)
    send("orders", orders, headers={"TAGS": tag}, timestamp=int(time.time() - age_s) * 1000)


def stream() -> None:
    order("abcd" * 10, 1)
    job = submit("first", STREAM)
    wait_until("the first checkpoint", (FOLDER / "checkpoints/totals/commits/0").exists)
    order("bcd" * 10, 2)
    wait_until("the start of the next batch", (FOLDER / "checkpoints/totals/offsets/1").exists)
    job.kill()
    ask_caller("restart the brokers")
    order("cd" * 10, 4)
    job = submit("second", STREAM)
    expected = {b"a": b"10", b"b": b"30", b"c": b"70", b"d": b"70"}
    wait_until("the totals", lambda: dict(read("totals")) == expected)
    # A query that had started from the beginning would have written this total again.
    assert_equal(read("totals").count((b"a", b"10")), 1)
    job.kill()


def batch() -> None:
    # The compacted topic gets gaps in its offsets, one of them at the end of a partition.
    send("totals", [("d", None)])
    ask_caller("delete the log files")
    order("abcd", 101, age_s=7200)
    order("abcd", 102)
    order("abcd", 103, tag="cancelled")
    order("abcd", 100)
    output = submit("batch", BATCH + TABLE).output()
    found = sorted((key.decode(), json.loads(value)) for key, value in read("big-orders"))
    assert_equal(found, [(it, {"customer": it, "total": 102}) for it in "abcd"])
    rows = [it.replace("|", " ").split() for it in output.splitlines() if it.startswith("|")]
    assert_equal(rows[1:], [["a", "10"], ["b", "30"], ["c", "70"]])


create("orders")
create("totals", "compact")
stream()
batch()
