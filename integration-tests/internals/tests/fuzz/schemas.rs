//! The seeds for Avro and Protobuf: the bodies that the official libraries wrote, and their schemas.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use formats::{Codec, FormatKind};
use integration_tests::cluster::workspace;
use serde_json::{Value, json};

use crate::join;
use crate::targets::SEPARATOR;

/// The parts of the language that the golden schemas lack.
const SERVICE: &str = r#"syntax = "proto2"; package a.b; option java_package = "c";
    message A {
      optional bytes raw = 1 [default = "\001\xff"]; repeated int32 list = 2 [packed = true];
      map<string, A> more = 3; oneof either { E e = 4; double d = 5; } reserved 10 to 20; reserved "old";
    }
    enum E { option allow_alias = true; X = 0; Y = 0; reserved 5; }
    service S { rpc Call(A) returns (stream A); }"#;
/// Confluent's prefix for the first message of a file.
const PREFIX: &[u8] = &[0, 0, 0, 0, 1, 0];

/// The recorded bodies of the schemas whose names have this ending.
pub(crate) fn bodies(ending: &str) -> Vec<Vec<u8>> {
    let text = golden("cases.jsonl");
    let cases = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let wanted = cases.filter(|case| case["schema"].as_str().unwrap().ends_with(ending));
    wanted.map(|case| BASE64_STANDARD.decode(case["base64"].as_str().unwrap()).unwrap()).collect()
}

pub(crate) fn avro() -> Vec<Vec<u8>> {
    let recursive = json!({"type": "record", "name": "a.Node", "fields": [
        {"name": "next", "type": ["null", "Node"]},
        {"name": "nulls", "type": {"type": "array", "items": "null"}},
        {"name": "sum", "type": {"type": "bytes", "logicalType": "big-decimal"}},
        {"name": "id", "type": {"type": "fixed", "name": "Id", "size": 16, "logicalType": "uuid"}},
    ]});
    let node = b"\x06\0\x06\x02\xff\x040123456789abcdef";
    vec![
        with_body(&golden("payment.avsc"), &bodies(".avsc")[0]),
        with_body(&recursive.to_string(), &join(&[b"\x02\0", node, node])),
    ]
}

pub(crate) fn protobuf() -> Vec<Vec<u8>> {
    let more = b"\x0a\x01x\x12\x02\x01\x02\x1a\x07\x0a\x01k\x12\x02\x20\0";
    vec![
        with_body(&golden("order.proto"), &join(&[PREFIX, b"\x08\x07\x12\0"])),
        with_body(&golden("legacy.proto"), &join(&[PREFIX, b"\x08\x07\x1b\x20\x01\x1c"])),
        with_body(SERVICE, &join(&[PREFIX, more])),
    ]
}

pub(crate) fn subjects() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (digit, kind, name, import) in [
        (0, FormatKind::Avro, "payment.avsc", "address.avsc"),
        (1, FormatKind::Protobuf, "order.proto", "shop/money.proto"),
    ] {
        let codec =
            Codec::new(kind, &golden(name), &[(import.to_owned(), golden(import))].into()).unwrap();
        let decoded = bodies(name)
            .into_iter()
            .filter_map(|it| codec.decode(formats::split_prefix(&it)?.1).ok());
        let json = decoded.max_by_key(String::len).unwrap();
        for text in codec.serialized().into_iter().chain([golden(name)]) {
            seeds.push(with_body(&format!("{digit}{text}"), json.as_bytes()));
        }
    }
    let union = json!({"type": "record", "name": "A", "aliases": ["B"], "fields": [
        {"name": "a", "type": ["null", "A", {"type": "map", "values": "float"}], "default": null},
        {"name": "b", "type": {"type": "bytes", "logicalType": "big-decimal"}},
    ]});
    let referring = json!({"$id": "https://example.com/s/b", "$defs": {"n": {"type": "integer"}},
        "properties": {"n": {"$ref": "../s/a.json#/$defs/n", "minimum": 1}}});
    seeds.extend([
        with_body(&format!("0{union}"), br#"{"a":{"b":"1.5e3"},"b":-0.10}"#),
        with_body(&format!("1{SERVICE}"), br#"{"list":[1],"more":{"k":{"e":"X"}},"d":0.5}"#),
        with_body(&format!("2{referring}"), br#"{"n":1}"#),
    ]);
    seeds
}

pub(crate) fn descriptor_sets() -> Vec<Vec<u8>> {
    let imports = BTreeMap::from([("money".to_owned(), golden("shop/money.proto"))]);
    let compile =
        |text: &str| formats::compile_proto("main", text, &imports).unwrap().encode_to_vec();
    let public =
        "syntax = 'proto3'; import public 'money'; message A { optional string note = 1; }";
    vec![compile(&golden("legacy.proto")), compile(SERVICE), compile(public)]
}

fn with_body(schema: &str, body: &[u8]) -> Vec<u8> {
    join(&[schema.as_bytes(), SEPARATOR, body])
}

fn golden(name: &str) -> String {
    std::fs::read_to_string(workspace().join("proxy/events/formats/tests/golden").join(name))
        .unwrap()
}
