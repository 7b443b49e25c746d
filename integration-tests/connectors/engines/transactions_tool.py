"""Inspects and ends an open transaction with the program behind kafka-transactions.sh."""

from confluent_kafka import KafkaError, KafkaException, Producer
from support import BOOTSTRAP, PATIENCE_S, SERVER, assert_equal, create, java, read


def tool(arguments: str) -> list[dict[str, str]]:
    """Returns the rows of the printed table."""
    command = f"org.apache.kafka.tools.TransactionsCommand --bootstrap-server {BOOTSTRAP}"
    output = java("tool", "kafka", *command.split(), *arguments.split()).output()
    rows = [it.split() for it in output.splitlines() if "\t" in it]
    return [dict(zip(rows[0], it, strict=True)) for it in rows[1:]]


create("shop.orders")
writer = Producer({**SERVER, "transactional.id": "writer", "transaction.timeout.ms": 900_000})
writer.init_transactions(PATIENCE_S)
writer.begin_transaction()
writer.produce("shop.orders", "aborted", partition=1)
assert writer.flush(PATIENCE_S) == 0

(listed,) = tool("list")
assert_equal((listed["TransactionalId"], listed["TransactionState"]), ("writer", "Ongoing"))
(described,) = tool("describe --transactional-id writer")
assert_equal(described["TopicPartitions"], "shop.orders-1")
assert_equal(described["TransactionTimeoutMs"], "900000")
(active,) = tool("describe-producers --topic shop.orders --partition 1")
assert_equal({active["ProducerId"], described["ProducerId"]}, {listed["ProducerId"]})
assert_equal(tool("find-hanging --topic shop.orders --max-transaction-timeout 0"), [])

tool("forceTerminateTransaction --transactionalId writer")
try:
    writer.commit_transaction(PATIENCE_S)
except KafkaException as error:
    assert_equal(error.args[0].code(), KafkaError._FENCED)
else:
    raise AssertionError("a terminated transaction was committed")
assert_equal(read("shop.orders"), [])
