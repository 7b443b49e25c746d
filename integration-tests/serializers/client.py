"""Runs the jobs of tests/streams/serializers.rs with Confluent's client for Python."""

import base64
import json
import sys

from confluent_kafka.schema_registry import Metadata, MetadataProperties, Schema, SchemaRegistryClient, ServerConfig
from confluent_kafka.schema_registry import avro, json_schema, protobuf
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format, symbol_database
from shop import order_pb2  # noqa: F401


def message_class(job):
    return symbol_database.Default().GetSymbol(job["kind"])


def write(client, job):
    config = {"auto.register.schemas": job["mode"] == "register", "use.latest.version": job["mode"] == "latest"}
    value = job["value"]
    if job["kind"] == "avro":
        serializer = avro.AvroSerializer(client, Schema.from_dict(job["schema"]), conf=config)
    elif job["kind"] == "json":
        serializer = json_schema.JSONSerializer(Schema.from_dict(job["schema"]), client, conf=config)
    else:
        serializer = protobuf.ProtobufSerializer(message_class(job), client, config)
        value = json_format.ParseDict(value, message_class(job)())
    job["body"] = base64.b64encode(serializer(value, SerializationContext(job["topic"], MessageField.VALUE))).decode()
    read(client, job)
    return job["body"]


def read(client, job):
    given = base64.b64decode(job["body"]), SerializationContext(job["topic"], MessageField.VALUE)
    if job["kind"] == "avro":
        return avro.AvroDeserializer(client)(*given)
    if job["kind"] == "json":
        return json_schema.JSONDeserializer(None, schema_registry_client=client)(*given)
    message = protobuf.ProtobufDeserializer(message_class(job), {}, client)(*given)
    return json_format.MessageToDict(message, preserving_proto_field_name=True)


def administer(client, job):
    subject = job["subject"]
    first = Schema('"int"', metadata=Metadata(None, MetadataProperties({"major": "1"}), None))
    first_id = client.register_schema(subject, first)
    client.register_schema(subject, Schema('"long"'))
    client.clear_caches()
    assert sorted(client.get_schema_types()) == ["AVRO", "JSON", "PROTOBUF"]
    assert client.get_contexts() == ["."]
    assert client.get_subjects_by_schema_id(first_id) == [subject]
    assert [it.version for it in client.get_schema_versions(first_id)] == [1]
    assert client.get_referenced_by(subject) == []
    assert client.test_compatibility_all_versions(subject, Schema('"double"'), verbose=True)
    assert client.update_mode(subject, "READONLY") == client.get_mode(subject) == client.delete_mode(subject)
    assert client.get_global_mode() == "READWRITE"
    client.set_config(subject, ServerConfig.from_dict({"compatibility": "NONE"}))
    assert client.get_config(subject) == client.delete_config(subject)
    client.set_compatibility(subject, "FULL")
    return [
        client.get_subjects(),
        client.get_versions(subject),
        client.lookup_schema(subject, first).version,
        client.get_latest_version(subject).version,
        client.get_latest_with_metadata(subject, {"major": "1"}).version,
        client.get_compatibility(),
        client.get_compatibility(subject),
        client.test_compatibility(subject, Schema('"double"')),
        client.delete_version(subject, 2),
        client.delete_subject(subject),
        client.delete_subject(subject, permanent=True),
    ]


for job in json.loads(sys.argv[3]):
    client = SchemaRegistryClient({"url": sys.argv[1], "basic.auth.user.info": sys.argv[2]})
    try:
        print(json.dumps({"write": write, "read": read, "administer": administer}[job["action"]](client, job)))
    except SchemaRegistryError as error:
        print(json.dumps({"error": error.error_code}))
