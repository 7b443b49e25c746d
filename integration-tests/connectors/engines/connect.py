"""Restarts distributed Kafka Connect with Debezium. The case is `history` or `exactly-once`."""

import contextlib
import json
import subprocess
import sys
from http.client import HTTPConnection
from typing import Any

from support import (
    BOOTSTRAP,
    FOLDER,
    PATIENCE_S,
    TARGET,
    Process,
    ask_caller,
    assert_equal,
    free_port,
    java,
    open_transactions,
    read,
    wait_until,
)

CASE, DATABASE_PORT, REST_PORT = sys.argv[3], free_port(), free_port()
WORKER = f"""
bootstrap.servers={BOOTSTRAP}
group.id=connect
config.storage.topic=connect-configs
offset.storage.topic=connect-offsets
status.storage.topic=connect-status
config.storage.replication.factor=-1
offset.storage.replication.factor=-1
status.storage.replication.factor=-1
key.converter=org.apache.kafka.connect.json.JsonConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
value.converter.schemas.enable=false
listeners=http://127.0.0.1:{REST_PORT}
plugin.path={FOLDER}/plugins
plugin.discovery=service_load
scheduled.rebalance.max.delay.ms=0
task.shutdown.graceful.timeout.ms=120000
exactly.once.source.support={"enabled" if CASE == "exactly-once" else "disabled"}
"""
CONNECTOR = {
    "name": "shop",
    "connector.class": "io.debezium.connector.mariadb.MariaDbConnector",
    "database.hostname": "127.0.0.1",
    "database.port": str(DATABASE_PORT),
    "database.user": "debezium",
    "database.password": "secret",
    "database.server.id": "2",
    "database.include.list": "shop",
    "topic.prefix": "db",
    "schema.history.internal.kafka.bootstrap.servers": BOOTSTRAP,
    "schema.history.internal.kafka.topic": "db-history",
    # The defaults are 3 seconds and 10 seconds, which a busy machine can exceed.
    "schema.history.internal.kafka.query.timeout.ms": "60000",
    "schema.history.internal.kafka.recovery.attempts": "1000",
}


def sql(statements: str) -> None:
    client = ["mariadb", "--no-defaults", "--skip-ssl", "-uroot", f"--socket={FOLDER}/socket"]
    subprocess.run(client, input=statements, text=True, check=True)


def start_database() -> Process:
    common = ["--no-defaults", "--user=root", f"--datadir={FOLDER}/data", f"--tmpdir={FOLDER}"]
    common += ["--innodb-log-file-size=16M", "--skip-name-resolve"]
    Process("install", ["mariadb-install-db", *common, "--skip-test-db"]).output()
    common += ["--bind-address=127.0.0.1", f"--port={DATABASE_PORT}", f"--socket={FOLDER}/socket"]
    common += ["--log-bin=b", "--binlog-format=ROW", "--server-id=1"]
    server = Process("mariadb", ["/usr/sbin/mariadbd", *common])
    wait_until("the database", lambda: "ready for connections" in server.log())
    sql("""CREATE USER debezium IDENTIFIED BY 'secret'; GRANT ALL ON *.* TO debezium;
           CREATE DATABASE shop; CREATE TABLE shop.orders (id INT PRIMARY KEY);
           INSERT INTO shop.orders VALUES (0)""")
    return server


def rest(method: str, path: str, body: object = None) -> Any:
    """Returns None while the worker starts or rebalances."""
    connection = HTTPConnection("127.0.0.1", REST_PORT, timeout=PATIENCE_S)
    with contextlib.closing(connection), contextlib.suppress(ConnectionError):
        text = json.dumps(body) if body else None
        connection.request(method, path, text, {"Content-Type": "application/json"})
        response = connection.getresponse()
        assert response.status != 400, response.read()
        return json.load(response) if response.status < 300 else None
    return None


def start_worker(name: str, commit_interval_ms: int = 500) -> Process:
    (FOLDER / "worker").write_text(f"{WORKER}offset.flush.interval.ms={commit_interval_ms}")
    worker = java(name, "kafka", "org.apache.kafka.connect.cli.ConnectDistributed", "worker")
    wait_until("the worker", lambda: rest("GET", "/health"))
    return worker


def expect(changes: list[tuple[str, dict[str, int]]]) -> None:
    def has_arrived() -> bool:
        status = rest("GET", "/connectors/shop/status")
        assert "FAILED" not in str(status), status
        return len(read("db.shop.orders")) >= len(changes)

    wait_until(f"{len(changes)} changes", has_arrived)
    events = [json.loads(value) for _, value in read("db.shop.orders")]
    assert_equal([(it["op"], it["after"]) for it in events], changes)


def history() -> None:
    worker = start_worker("first")
    wait_until("the connector", lambda: rest("PUT", "/connectors/shop/config", CONNECTOR))
    expect([("r", {"id": 0})])
    sql("ALTER TABLE shop.orders ADD total INT; INSERT INTO shop.orders VALUES (1, 10)")
    expect([("r", {"id": 0}), ("c", {"id": 1, "total": 10})])
    worker.stop()
    definitions = read("db-history")
    # The second round deletes the files that the first round has written.
    for _ in range(2):
        ask_caller("delete the log files")
        ask_caller("restart the brokers")
    assert_equal(read("db.shop.orders"), [])
    assert_equal(read("db-history"), definitions)
    # After these statements, only the history knows the name of the second column in row 2.
    sql("""INSERT INTO shop.orders VALUES (2, 20); ALTER TABLE shop.orders CHANGE total price INT;
           INSERT INTO shop.orders VALUES (3, 30)""")
    worker = start_worker("second")
    expect([("c", {"id": 2, "total": 20}), ("c", {"id": 3, "price": 30})])
    assert_equal(rest("GET", "/connectors/shop/config"), CONNECTOR)
    worker.kill()


def exactly_once() -> None:
    changes = [("r", {"id": 0})]

    def insert() -> None:
        ids = range(len(changes), len(changes) + 50)
        sql("".join(f"INSERT INTO shop.orders VALUES ({it});" for it in ids))
        changes.extend(("c", {"id": it}) for it in ids)

    def is_writing() -> bool:
        insert()
        return "connect-shop-0" in open_transactions()

    settings = CONNECTOR | {"exactly.once.support": "required", "transaction.boundary": "interval"}
    worker = start_worker("first")
    wait_until("the connector", lambda: rest("PUT", "/connectors/shop/config", settings))
    expect(changes)
    insert()
    expect(changes)
    insert()
    worker.kill()

    # This worker never commits, so it is killed inside a transaction.
    worker = start_worker("second", commit_interval_ms=600_000)
    wait_until("the task", lambda: "Connected to 127.0.0.1" in worker.log())
    wait_until("an open transaction", is_writing)
    worker.kill()
    ask_caller("restart the brokers")
    assert len(read("db.shop.orders")) < len(changes)
    insert()
    worker = start_worker("third")
    expect(changes)
    worker.kill()


(FOLDER / "plugins").mkdir()
(FOLDER / "plugins/debezium").symlink_to(TARGET / "debezium")
database = start_database()
{"history": history, "exactly-once": exactly_once}[CASE]()
database.kill()
