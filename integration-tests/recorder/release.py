#!/usr/bin/env python3
"""Records a golden store with every kind of state: release.py PROGRAM ARCHIVE [kafka].

With the last word, it records only the state of Kafka's protocol.

It needs the package confluent-kafka and libfaketime. The server runs 60 days in the past, so that
the test finds on its first day the ages that it will find in later years.
tests/kafka/earlier_release.rs has the expected values.
"""

import http.server
import itertools
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition

PROGRAM = Path(sys.argv[1]).resolve()
ARCHIVE = Path(sys.argv[2]).resolve()
ONLY_KAFKA = sys.argv[3:] == ["kafka"]
FAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
PAST = {"LD_PRELOAD": str(FAKETIME), "FAKETIME": "-60d", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
ADMIN = ("admin", "secret-of-admin")
MEMBERS = {"accessKey": "cluster", "secretKey": "secret-of-cluster"}
SETTINGS = {
    "httpPort": "0",
    "mappedFileSizeCommitLog": "1048576",
    "maxMessageSize": "262144",
    "timerMaxDelaySec": "2000000000",
    "auth.enabled": "true",
    "innerClientAuthenticationCredentials": json.dumps(MEMBERS),
    "initAuthenticationUser": json.dumps({"username": ADMIN[0], "password": ADMIN[1]}),
}
BY_HAND = {"auto.offset.reset": "earliest", "enable.auto.commit": False}
ORDER = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}
COUNT = """export function onEvent(event, key) {
  key.state = [...(key.state ?? []), event.data.id];
  return {data: key.state};
}"""


def until(what, check):
    deadline = time.monotonic() + 120
    while not (found := check()):
        if time.monotonic() > deadline:
            sys.exit(f"waited in vain for {what}")
        time.sleep(0.5)
    return found


class Server:
    def __init__(self, data, **more):
        self.data = data
        ports = [f"--{role}-port=0" for role in ("nameserver", "broker", "proxy")]
        keys = [f"--set={key}={value}" for key, value in (SETTINGS | more).items()]
        self.env = os.environ | PAST | {"NO_COLOR": "1", "FERROMQ_CONTEXTS": "/nonexistent"}
        log = data / "server.log"
        with log.open("w") as out:
            command = [PROGRAM, "server", "standalone", "--data", data, *ports, *keys]
            self.process = subprocess.Popen(command, env=self.env, stdout=out, stderr=out)

        def address(role):
            return until(role, lambda: re.search(rf"^ *{role} +(\S+)", log.read_text(), re.M))[1]

        self.proxy = address("proxy")
        self.env |= {"NAMESRV_ADDR": address("nameserver")}
        self.env |= {"FERROMQ_ACCESS_KEY": ADMIN[0], "FERROMQ_SECRET_KEY": ADMIN[1]}

    def __enter__(self):
        until("the first user", lambda: self.attempt("user list").returncode == 0)
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def attempt(self, line, text=""):
        command = [PROGRAM, *line.split(), "--proxy", self.proxy]
        return subprocess.run(command, env=self.env, input=text, text=True, capture_output=True)

    def run(self, line, text=""):
        done = self.attempt(line, text)
        if done.returncode:
            sys.exit(f"{line}: {done.stderr}")
        return done.stdout

    def apply(self, **lists):
        self.run("apply -f -", json.dumps(lists))

    def wait_for(self, topic, count):
        line = f"sub {topic} --since start --no-follow"
        until(topic, lambda: len(self.attempt(line).stdout.splitlines()) == count)


class Receiver(http.server.BaseHTTPRequestHandler):
    """Refuses the event `dead`, and asks for a later retry of any other."""

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        self.send_response(400 if b"dead" in body else 503)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


def kept_files(server):
    server.run("topic create ledger --queues 1 --retention unlimited")
    server.run("pub ledger", "".join(f"{number}\n" for number in range(20)))
    # A short retention lets the first log file go at once.
    server.run("topic create filler --queues 1 --retention 1s")
    server.run("pub filler", ("x" * 4000 + "\n") * 300)
    first = server.data / "store/commitlog" / ("0" * 20)
    until("the deletion of the first log file", lambda: not first.exists())
    server.run("pub ledger 20")


def users(server):
    server.run("user create ann", "secret-of-ann\n")
    server.run("user role create books --base reader --names ledger --user ann")
    server.run("user create bob", "secret-of-bob\n")
    server.run("user allow bob Topic:sales --actions Pub")


def subjects(server):
    wider = ORDER | {"fields": [*ORDER["fields"], {"name": "n", "type": "int", "default": 0}]}
    for subject, kind, text in [
        ("orders-value", "avro", json.dumps(ORDER)),
        ("orders-value", "avro", json.dumps(wider)),
        ("clicks-value", "protobuf", 'syntax = "proto3"; message Click { string page = 1; }'),
    ]:
        server.run(f"schema create --subject {subject} --schema-format {kind} -f -", text)
    paid = {"type": "object", "required": ["total"]}
    server.run(
        "schema create order.paid --schema-format json --enforce reject -f -", json.dumps(paid)
    )
    server.run("topic create orders --queues 1")
    server.run("pub orders --subject orders-value", '{"id": 7, "n": 2}\n')


def flows(server):
    def flow(name, step):
        return {
            "name": name,
            "source": {"type": "rocketmq", "config": {"topic": "sales", "start": "earliest"}},
            "time": {"path": "$.data.at"},
            "steps": [step],
            "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": f"{name}-out"}}],
        }

    key = {"key": "$.data.shop"}
    fields = {"fields": {"n": "count", "sum": {"sum": "$.data.total"}}}
    steps = {
        # Silence would close a window of time.
        "window": {"window": key | fields | {"count": 3}},
        "total": {"window": key | fields},
        "state": {"state": key | {"js": COUNT}},
    }
    for topic in ["sales", *(f"{name}-out" for name in steps)]:
        server.run(f"topic create {topic} --queues 1")
    server.apply(flows=[flow(name, step) for name, step in steps.items()])
    for number in (1, 2):
        sale = {
            "id": number,
            "shop": "a",
            "total": number / 10,
            "at": f"2026-01-31T08:00:0{number}Z",
        }
        server.run("pub sales", json.dumps(sale) + "\n")
        server.wait_for("total-out", number)
    server.wait_for("state-out", 2)


def events(server, port):
    target = {
        "name": "crm",
        "type": "http",
        "connection": "crm",
        "retry": {"profile": "BACKOFF_RETRY"},
        "config": {"url": f"http://127.0.0.1:{port}/", "body": "$.data"},
    }
    server.apply(
        buses=[{"name": "shop"}],
        connections=[{"name": "crm", "auth": {"type": "bearer", "token": "secret-of-crm"}}],
        archives=[{"name": "audit", "bus": "shop", "retentionDays": 36500}],
        rules=[{"bus": "shop", "name": "crm", "pattern": {"type": ["sold"]}, "targets": [target]}],
    )
    server.run('event put --bus shop --type sold --id dead "dead"')
    until("the dead letter", lambda: '"dead"' in server.run("dead list --bus shop -o json"))
    server.run('event put --bus shop --type sold --id retry "retry"')
    until("the retry", lambda: "EVENTBRIDGE_RETRY" in server.run("message timer list -o json"))
    # The test gives the target its own address before it resumes the rule.
    server.run("rule pause crm --bus shop")


def mirror(server):
    """Both sides are namespaces of this cluster."""

    def define(nameserver):
        source = {"site": "east", "namespace": "east", "nameserver": nameserver}
        sides = {
            "from": source | {"connection": "east"},
            "to": {"site": "west", "namespace": "west"},
        }
        server.apply(mirrors=[{"name": "standby", "topics": ["stock"], **sides}])

    server.run("topic create east%stock --queues 1")
    server.run("pub east%stock", "1\n2\n")
    keys = {"type": "rocketmq", "accessKey": ADMIN[0], "secretKey": ADMIN[1]}
    server.apply(connections=[{"name": "east", "auth": keys}])
    define(server.env["NAMESRV_ADDR"])
    server.wait_for("west%stock", 2)
    # Another program can have the port when the test runs.
    server.run("mirror pause standby")
    define("east.invalid:9876")


def kafka_client(server):
    return {
        "bootstrap.servers": server.proxy,
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.username": ADMIN[0],
        "sasl.password": ADMIN[1],
        "log_level": 0,
    }


def kafka(server):
    """Returns the producer of the open transaction, which must outlive the server."""
    client = kafka_client(server)
    server.run("topic create t --queues 1")
    for codec in ("none", "gzip", "lz4", "zstd"):
        producer = Producer(client | {"compression.type": codec, "linger.ms": 500})
        producer.list_topics("t")
        producer.produce("t", codec * 100, codec, headers=[("h", b"1"), ("h", None)], timestamp=7)
        producer.produce("t", None, codec, timestamp=8)
        assert producer.flush(60) == 0

    consumer = Consumer(client | {"group.id": "readers", **BY_HAND})
    consumer.subscribe(["t"])
    until("a record", lambda: consumer.poll(1))
    consumer.commit(offsets=[TopicPartition("t", 0, 3, metadata="note")], asynchronous=False)
    consumer.close()

    group = Consumer(client | {"group.id": "g"}).consumer_group_metadata()
    for offset, name in enumerate(("committed", "aborted", "open"), 1):
        producer = Producer(client | {"transactional.id": name, "transaction.timeout.ms": 900_000})
        producer.init_transactions()
        producer.begin_transaction()
        producer.produce("t", name, name, timestamp=9)
        assert producer.flush(60) == 0
        producer.send_offsets_to_transaction([TopicPartition("t", 0, offset)], group)
        if name == "committed":
            producer.commit_transaction()
        elif name == "aborted":
            producer.abort_transaction()
    return producer


def batches(server):
    """Batches of three records and single messages: in a kept file, a queue file and the log."""
    client = {"compression.type": "zstd", "enable.idempotence": True, "linger.ms": 500}
    producer = Producer(kafka_client(server) | client)
    numbers = itertools.count()

    def send(count):
        for _ in range(count):
            for _ in range(3):
                producer.produce("mixed", str(next(numbers)), partition=0)
            assert producer.flush(60) == 0
        server.run(f"pub mixed {next(numbers)}")

    server.run("topic create mixed --queues 1 --retention unlimited")
    producer.list_topics("mixed")
    send(2)
    kept_files(server)
    # A checkpoint writes a queue file once it finds 256 entries.
    send(300)
    queues = server.data / "store/ferromq/queues"
    magic = bytes.fromhex("fe440cb2")
    until("a queue file", lambda: any(magic in it.read_bytes() for it in queues.iterdir()))
    send(2)


def delayed(server):
    server.run("topic create reminders --queues 1")
    server.run("pub reminders -k due --delay 1d due")
    server.run("pub reminders -k cancelled --delay 1d cancelled")
    server.run("message timer cancel --topic reminders cancelled")
    server.run("pub reminders -k far --delay 20000d far")


def main():
    # A static program ignores the library, and would run with the real clock.
    if "INTERP" not in subprocess.check_output(["readelf", "-lW", PROGRAM], text=True):
        sys.exit("libfaketime cannot shift the clock of a static program; name another build")

    receiver = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    with tempfile.TemporaryDirectory() as folder:
        data = Path(folder)
        with Server(data, fileReservedTime=1000000) as server:
            batches(server)
            if not ONLY_KAFKA:
                for scene in (users, subjects, flows, mirror, delayed):
                    scene(server)
            producer = kafka(server)
            if not ONLY_KAFKA:
                events(server, receiver.server_port)
        del producer
        (data / "server.log").unlink()
        names = sorted(it.name for it in data.iterdir())
        subprocess.run(["tar", "-czf", ARCHIVE, *names], cwd=data, check=True)


main()
