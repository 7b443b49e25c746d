"""Sends and reads an order with one of Confluent's serializers. Arguments: PROXY FORMAT [enforced].

The topic is `shop.FORMAT`, and the user `shop` has permissions only for such topics and groups.
"""

import json
import sys
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, message_factory

PROXY, FORMAT = sys.argv[1:3]
TOPIC = f"shop.{FORMAT}"
SERVER: dict[str, str] = {
    "bootstrap.servers": PROXY,
    "security.protocol": "sasl_plaintext",
    "sasl.mechanism": "PLAIN",
    "sasl.username": "shop",
    "sasl.password": "secret",
}


def codec(registry: SchemaRegistryClient) -> tuple[Any, Any, Any]:
    """Returns the serializer, the deserializer and the order."""
    if FORMAT == "avro":
        schema = json.dumps(
            {"type": "record", "name": "Order", "fields": [{"name": "city", "type": "string"}]}
        )
        return AvroSerializer(registry, schema), AvroDeserializer(registry), {"city": "Bern"}
    if FORMAT == "json":
        schema = json.dumps({"title": "Order", "type": "object", "required": ["city"]})
        return (
            JSONSerializer(schema, registry),
            JSONDeserializer(None, None, registry),
            {"city": "Bern"},
        )
    file = descriptor_pb2.FileDescriptorProto(name="order.proto", syntax="proto3")
    file.message_type.add(name="Order").field.add(
        name="city", number=1, type="TYPE_STRING", label="LABEL_OPTIONAL"
    )
    order = message_factory.GetMessages([file])["Order"]
    return ProtobufSerializer(order, registry), ProtobufDeserializer(order), order(city="Bern")


def send(producer: Producer, value: bytes) -> int | None:
    """Returns the error code."""
    codes: list[int | None] = []
    producer.produce(
        TOPIC, value, on_delivery=lambda error, _: codes.append(error and error.code())
    )
    assert producer.flush(120) == 0
    return codes[0]


def main() -> None:
    # The two runs of a format must find the same schema at both URLs.
    path = "/v1/schema-registry" if "enforced" in sys.argv else ""
    registry = SchemaRegistryClient(
        {"url": f"http://{PROXY}{path}", "basic.auth.user.info": "shop:secret"}
    )
    serialize, deserialize, order = codec(registry)
    context, producer = SerializationContext(TOPIC, MessageField.VALUE), Producer(SERVER)
    value = serialize(order, context)
    assert f"{TOPIC}-value" in registry.get_subjects()
    if "enforced" in sys.argv:
        for invalid in [value[:-2], b"\0\0\0\0\1" + value[5:], b"{}"]:
            assert send(producer, invalid) == KafkaError.INVALID_RECORD, invalid
    assert send(producer, value) is None
    consumer = Consumer({**SERVER, "group.id": TOPIC, "auto.offset.reset": "earliest"})
    consumer.subscribe([TOPIC])
    assert deserialize(consumer.poll(120).value(), context) == order
    consumer.close()
    print("ok")


main()
