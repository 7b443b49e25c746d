#!/usr/bin/env python3
"""Records the formats that a program of storage format 23 stores: formats.py PROGRAM FILE.

tests/streams/catalog/migration.rs stores the records again, and expects the same answers.
"""

import json
import re
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

PROGRAM = Path(sys.argv[1]).resolve()
FILE = Path(sys.argv[2])
PATHS = [
    "/v1/catalog/formats",
    "/v1/catalog/declarations",
    "/v1/schema-registry/schemas",
    "/v1/schema-registry/schemas?deleted=true",
]


def avro(name, **fields):
    fields = [{"name": field, "type": kind} for field, kind in fields.items()]
    return json.dumps({"type": "record", "name": name, "fields": fields}, separators=(",", ":"))


def proto(text):
    return f"syntax = 'proto3'; {text}"


FIRST = avro("Order", id="int", total="int")
IMPORTS = {"a.avsc": avro("Outer", inner="Inner"), "b.avsc": avro("Inner", n="int")}
PAID = {
    "protobuf": proto("import 'b.proto'; message X {} message A { B b = 1; }"),
    "message": "A",
    "imports": {"b.proto": proto("message B {}"), "c.proto": proto("message C {}")},
}
FORMATS = [
    ("bus:shop", None, {"avro": avro("Removed", n="long")}),
    ("bus:shop", None, {"avro": '["null","Outer"]', "imports": IMPORTS}),
    ("topic:clash", None, {"avro": '"string"'}),
    ("topic:orders", None, {"avro": avro("Order", id="int"), "earlier": [FIRST]}),
    ("topic:orders", "paid/late", PAID | {"protobuf": proto("message A {}"), "imports": {}}),
    ("topic:orders", "paid/late", PAID | {"framing": "none"}),
]


def proxy(log):
    for _ in range(240):
        if found := re.search(r"^ *proxy +(\S+)", log.read_text(), re.M):
            return found[1]
        time.sleep(0.5)
    sys.exit("the proxy has not started")


def record(log):
    def send(method, path, body=None):
        data = body and json.dumps(body).encode()
        url = f"http://{proxy(log)}{path}"
        request = urllib.request.Request(url, data, {"content-type": "application/json"})
        request.method = method
        with urllib.request.urlopen(request) as response:
            return response.read()

    send("PUT", "/v1/buses/shop", {"name": "shop"})
    for subject in ("orders-value", "clash-value"):
        send("PUT", f"/v1/subjects/{subject}", {"format": "avro", "schema": FIRST})
    for channel, kind, fields in FORMATS:
        send("PUT", "/v1/catalog/formats", {"channel": channel, "type": kind, "format": fields})

    messages = map(json.loads, send("GET", "/v1/topics/EVENTBRIDGE_RULES/export").splitlines())
    values = {it["keys"][0]: json.loads(it["body"])["value"] for it in messages}
    del values["bus/shop"]
    # The declarations come last, so that a running proxy sees them only with their subjects.
    keys = sorted(values, key=lambda key: key.startswith(("catalog/channel/", "catalog/type/")))
    return {
        "records": [{"key": key, "value": values[key]} for key in keys],
        "answers": {path: json.loads(send("GET", path)) for path in PATHS},
    }


with tempfile.TemporaryDirectory() as data:
    log = Path(data) / "server.log"
    ports = [f"--{role}-port=0" for role in ("nameserver", "broker", "proxy")]
    settings = ["--set=httpPort=0", "--set=mappedFileSizeCommitLog=16777216"]
    with log.open("w") as out:
        command = [PROGRAM, "server", "standalone", "--data", data, *ports, *settings]
        server = subprocess.Popen(command, stdout=out, stderr=out)
    try:
        FILE.write_text(json.dumps(record(log), indent=1) + "\n")
    finally:
        server.kill()
        server.wait()
