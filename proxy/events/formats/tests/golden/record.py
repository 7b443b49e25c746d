"""Prints bodies that the official libraries write, each with the JSON that they read from it.

    pip install -r requirements.txt
    python record.py 4 1 > cases.jsonl      # rounds, seed

Bodies come from `protobuf` (with classes from the `protoc` of `grpcio-tools`), from `avro`, and from the serializers of
`confluent-kafka` with their in-memory registry. Python has no writer for the single-object encoding, so its header is
the marker and a fingerprint from `fastavro`. The canonical form of `avro` departs from the specification: it keeps
`{"type":"int"}` for a logical type, and repeats the definition of a `fixed`.

The JSON of Protobuf is that of `json_format`, with original names, default values, and 64-bit integers as numbers.
The JSON of Avro is the value that `avro` reads, with ISO 8601 for times, Base64 for bytes, and numbers for decimals.
`exact` lists the digits of the decimals, which JSON parsers would round.
"""

import base64
import datetime
import decimal
import io
import json
import pathlib
import random
import re
import sys
import tempfile

import avro.io
import avro.schema
import fastavro.schema
import grpc_tools.protoc
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format

HERE = pathlib.Path(__file__).resolve().parent
EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.timezone.utc)
rng = random.Random(int(sys.argv[2]))
registry = SchemaRegistryClient.new_client({"url": "mock://"})
decimal.getcontext().prec = 60
json_format._INT64_TYPES = frozenset()

with tempfile.TemporaryDirectory() as generated:
    well_known = pathlib.Path(grpc_tools.protoc.__file__).parent / "_proto"
    flags = [f"-I{HERE}", f"-I{well_known}", f"--python_out={generated}"]
    assert grpc_tools.protoc.main(["protoc", *flags, "order.proto", "legacy.proto", "shop/money.proto"]) == 0
    sys.path.insert(0, generated)
    import legacy_pb2
    import order_pb2


def signed(bits):
    top = 1 << bits - 1
    return rng.choice([0, -1, top - 1, -top, rng.randrange(-top, top), rng.randrange(1000)])


def text():
    return rng.choice(["", "Köln", "杭州 🏮", 'a"\\\n\x00', "x" * 130])


def several(make):
    return [make() for _ in range(rng.randrange(4))]


def money():
    return {"currency": "EUR", "cents": signed(64)}


def item():
    return {"sku": text(), "count": signed(32) % 2**32, "price": rng.choice([None, money()])}


def order(depth=0):
    fields = {
        "order_id": signed(64),
        "city": text(),
        "total": rng.choice([19.9, 1e300, -5e-7, 3.0, float("inf"), float("nan")]),
        "state": rng.choice([0, 1, -1, 7]),
        "items": several(item),
        "counters": dict(several(lambda: (text(), signed(64)))),
        "slots": dict(several(lambda: (signed(32), item()))),
        **rng.choice([{"card": text()}, {"cash": money()}]),
        "is_gift": rng.random() < 0.5,
        "token": rng.randbytes(5),
        "serial": signed(64) % 2**64,
        "weight": rng.choice([0.1, 2.5, float("-inf")]),
        "packed": several(lambda: signed(32)),
        "loose": several(lambda: signed(32)),
        "f32": signed(32) % 2**32,
        "f64": signed(64) % 2**64,
        "s32": signed(32),
        "s64": several(lambda: signed(64)),
        "paid_at": {"seconds": rng.choice([-62135596800, 253402300799, signed(32)]), "nanos": rng.choice([0, 10**8, 1000, 1])},
        "wait": rng.choice([{"seconds": 90}, {"nanos": -500000000}, {"seconds": -1, "nanos": -1}]),
        "points": {"value": signed(64)},
        "changed": {"paths": ["city", "items.sku"]},
        "parent": order(depth + 1) if depth < 1 else None,
    }
    message = order_pb2.Order(**{name: value for name, value in fields.items() if rng.random() < 0.7})
    if rng.random() < 0.5:
        message.extra.update({"a": [1, 2.5, None, True, text()], "b": {}})
        for detail in [order_pb2.Refund(order_id=signed(64)), message.wait]:
            message.details.add().Pack(detail)
    return message


def legacy():
    message = legacy_pb2.Legacy(id=signed(64), name=rng.choice([None, text()]), line=several(lambda: {"count": signed(32)}))
    message.Extensions[legacy_pb2.note] = text()
    return message


def emit(schema, framing, body, value):
    written = json.dumps(value, ensure_ascii=False, sort_keys=True, separators=",:")
    marked = r'"decimal:([-.0-9]+)"'
    case = {"schema": schema, "framing": framing, "base64": base64.b64encode(body).decode()}
    print(json.dumps({**case, "json": re.sub(marked, r"\1", written), "exact": re.findall(marked, written)}))


def emit_protobuf(schema, framing, body, kind, plain):
    options = {"preserving_proto_field_name": True, "always_print_fields_with_no_presence": True}
    emit(schema, framing, body, json_format.MessageToDict(kind.FromString(plain), **options))


def context(subject):
    return SerializationContext(subject, MessageField.VALUE)


def record_protobuf():
    # Two concatenated messages are one message, whose fields are merged.
    first, second = order(), order()
    # Merged durations could have two signs, which the library refuses to print.
    second.ClearField("wait")
    second.parent.ClearField("wait")
    for parts in [[order()], [first, second]]:
        body = b"".join(part.SerializeToString(deterministic=True) for part in parts)
        emit_protobuf("order.proto", "none", body, order_pb2.Order, body)
    body = legacy().SerializeToString()
    emit_protobuf("legacy.proto", "none", body, legacy_pb2.Legacy, body)
    for message in [order(), order_pb2.Refund(order_id=signed(64), amount=money()), order_pb2.Order.Item(**item())]:
        kind = type(message)
        body = ProtobufSerializer(kind, registry)(message, context(kind.__name__))
        emit_protobuf("order.proto", "confluent", body, kind, message.SerializeToString())


def payment(depth=0):
    moment = EPOCH + datetime.timedelta(microseconds=rng.randrange(-(10**15), 4 * 10**15))
    rounded = moment.replace(microsecond=moment.microsecond // 1000 * 1000)
    return {
        "payment_id": signed(64),
        "note": rng.choice([None, text()]),
        "address": {"city": text()},
        "state": rng.choice(["OPEN", "SETTLED"]),
        "is_test": rng.random() < 0.5,
        "attempts": signed(32),
        "weight": rng.randrange(-99, 99) / 4,
        "rate": rng.choice([19.9, 1e300, -5e-7]),
        "token": rng.randbytes(rng.randrange(6)),
        "digest": rng.randbytes(4),
        "history": several(lambda: "SETTLED"),
        "counters": dict(several(lambda: (text(), rng.choice([signed(64), rng.randbytes(4)])))),
        "amount": decimal.Decimal(rng.choice([0, -5, rng.randrange(-(10**37), 10**37)])).scaleb(-9),
        "fee": decimal.Decimal(rng.randrange(-(10**9), 10**9)).scaleb(-2),
        "day": moment.date(),
        "time_millis": rounded.time(),
        "time_micros": moment.time(),
        "at_millis": rounded,
        "at_micros": moment,
        "previous": payment(depth + 1) if depth < 2 and rng.random() < 0.3 else None,
    }


def shown(value, name=""):
    if isinstance(value, dict):
        return {key: shown(inner, key) for key, inner in value.items()}
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, decimal.Decimal):
        return f"decimal:{value:f}"
    if isinstance(value, (datetime.datetime, datetime.time)):
        return value.isoformat(timespec=name.split("_")[1] + "econds").replace("+00:00", "Z")
    return value.isoformat() if isinstance(value, datetime.date) else value


def record_avro():
    address = (HERE / "address.avsc").read_text()
    newest = (HERE / "payment.avsc").read_text().replace('"geo.Address"', address)
    earlier = (HERE / "payment-v1.avsc").read_text()
    for subject, source, value in [("new", newest, payment()), ("old", earlier, {"payment_id": signed(64), "note": text()})]:
        schema, buffer = avro.schema.parse(source), io.BytesIO()
        avro.io.DatumWriter(schema).write(value, avro.io.BinaryEncoder(buffer))
        plain = buffer.getvalue()
        read = shown(avro.io.DatumReader(schema).read(avro.io.BinaryDecoder(io.BytesIO(plain))))
        emit("payment.avsc", "none", plain, read)
        fingerprint = fastavro.schema.fingerprint(fastavro.schema.to_parsing_canonical_form(json.loads(source)), "CRC-64-AVRO")
        emit("payment.avsc", "single", b"\xc3\x01" + bytes.fromhex(fingerprint) + plain, read)
        emit("payment.avsc", "confluent", AvroSerializer(registry, source)(value, context(subject)), read)


for _ in range(int(sys.argv[1])):
    record_protobuf()
    record_avro()
