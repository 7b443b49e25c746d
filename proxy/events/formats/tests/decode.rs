//! Decodes the bodies of the official libraries, damaged copies of them, and bodies that claim too much.
#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

#[path = "decode/avro.rs"]
mod avro;
#[path = "decode/avro_pairs.rs"]
mod avro_pairs;
#[path = "decode/json_schema.rs"]
mod json_schema;
#[path = "decode/protobuf.rs"]
mod protobuf;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use formats::{Decoder, Format};
use rand::prelude::*;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Debug, Deserialize)]
struct Case {
    schema: String,
    framing: String,
    base64: String,
    json: String,
    exact: Vec<String>,
}

fn cases() -> Vec<(Case, Vec<u8>)> {
    let cases = include_str!("golden/cases.jsonl")
        .lines()
        .map(|it| serde_json::from_str::<Case>(it).unwrap());
    cases
        .map(|it| (BASE64_STANDARD.decode(&it.base64).unwrap(), it))
        .map(|(body, it)| (it, body))
        .collect()
}

fn format(fields: Value) -> Format {
    serde_json::from_value(fields).unwrap()
}

fn golden(schema: &str, framing: &str) -> Decoder {
    let mut fields = match schema {
        "order.proto" => json!({
            "protobuf": include_str!("golden/order.proto"),
            "message": "Order",
            "imports": {"shop/money.proto": include_str!("golden/shop/money.proto")},
        }),
        "legacy.proto" => json!({"protobuf": include_str!("golden/legacy.proto")}),
        _ => json!({
            "avro": include_str!("golden/payment.avsc"),
            "earlier": [include_str!("golden/payment-v1.avsc")],
            "imports": {"address": include_str!("golden/address.avsc")},
        }),
    };
    fields["framing"] = framing.into();
    format(fields).compile().unwrap()
}

fn avro(schema: Value) -> Decoder {
    format(json!({"avro": schema.to_string(), "framing": "none"})).compile().unwrap()
}

fn protobuf(text: &str) -> Decoder {
    format(json!({"protobuf": format!("syntax = 'proto3'; {text}")})).compile().unwrap()
}

fn varint(value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::encode_varint(value, &mut bytes);
    bytes
}

fn long(value: i64) -> Vec<u8> {
    varint(((value << 1) ^ (value >> 63)) as u64)
}

/// A Protobuf field with a length.
fn field(number: u64, content: &[u8]) -> Vec<u8> {
    [&varint((number << 3) | 2), &varint(content.len() as u64), content].concat()
}

#[track_caller]
fn is_damaged(decoder: &Decoder, body: &[u8], part: &str) {
    let reason = decoder.decode(body).unwrap_err();
    assert!(reason.contains(part), "{reason}");
}

#[test]
fn the_bodies_of_the_official_libraries_give_their_json() {
    assert_eq!(cases().len(), 48);
    for (case, body) in cases() {
        for framing in ["auto", &case.framing.replace("single", "auto")] {
            let json = golden(&case.schema, framing).decode(&body);
            let json = json.unwrap_or_else(|why| panic!("{why}: {case:?}"));
            let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap();
            assert_eq!(parse(&json), parse(&case.json), "{case:?}");
            assert!(case.exact.iter().all(|it| json.contains(&format!(":{it},"))), "{json}");
        }
    }
}

#[test]
fn a_damaged_body_gives_an_error_or_valid_json() {
    let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |it| it.parse().unwrap());
    println!("SEED={seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let mut outcomes = [0, 0];
    for (case, body) in cases() {
        let decoder = golden(&case.schema, "auto");
        for _ in 0..300 {
            let mut damaged = body.clone();
            let at = rng.random_range(0..body.len());
            match rng.random_range(0..5) {
                0 => damaged.truncate(at),
                1 => damaged[at] ^= 1 << rng.random_range(0..8),
                2 => drop(
                    damaged.splice(at..=at, varint(rng.random::<u64>() >> rng.random_range(0..64))),
                ),
                3 => drop(damaged.remove(at)),
                _ => rng.fill(&mut damaged[at..]),
            }
            let result = decoder.decode(&damaged);
            outcomes[usize::from(result.is_ok())] += 1;
            if let Ok(json) = result {
                assert!(json::parse(json.as_bytes()).is_ok(), "{json}");
            }
        }
    }
    assert!(outcomes[0] > 5000 && outcomes[1] > 500, "{outcomes:?}");
}

#[test]
fn an_avro_body_cannot_claim_memory_time_or_stack() {
    let huge = long(i64::MAX);
    is_damaged(&avro(json!("bytes")), &huge, "ends in the middle");
    is_damaged(&avro(json!("string")), &long(-1), "negative");
    let nulls = avro(json!({"type": "array", "items": "null"}));
    for count in [i64::MAX, i64::MIN, 200_000] {
        is_damaged(&nulls, &[long(count), vec![0, 0]].concat(), "exceeds its limit");
    }
    let record = |name: &str, kinds: &[Value]| {
        let fields =
            kinds.iter().zip(0..).map(|(kind, at)| json!({"name": format!("f{at}"), "type": kind}));
        json!({"type": "record", "name": name, "fields": Vec::from_iter(fields)})
    };
    is_damaged(&avro(record("A", &[json!(["null", "A"])])), &[2; 100_000], "100 levels");
    is_damaged(&avro(record("A", &[json!("A")])), &[], "100 levels");
    let doubled = (1..40).fold(record("R0", &[]), |inner, level| {
        record(&format!("R{level}"), &[inner, json!(format!("R{}", level - 1))])
    });
    is_damaged(&avro(doubled), &[], "exceeds its limit");
    let decimal = avro(json!({"type": "bytes", "logicalType": "decimal", "precision": 9}));
    is_damaged(&decimal, &[long(513), vec![1; 513]].concat(), "512 bytes");
}

#[test]
fn a_protobuf_body_cannot_claim_memory_time_or_stack() {
    let decoder = protobuf(
        "import 'google/protobuf/any.proto'; message A { A a = 1; google.protobuf.Any any = 2; repeated A list = 3; }",
    );
    is_damaged(&decoder, &[&[0x0a][..], &varint(u64::MAX)].concat(), "ends in the middle");
    is_damaged(&decoder, &(0..200).fold(Vec::new(), |inner, _| field(1, &inner)), "100 levels");
    let any = |inner: Vec<u8>, _| [field(1, b"/google.protobuf.Any"), field(2, &inner)].concat();
    is_damaged(&decoder, &field(2, &(0..200).fold(Vec::new(), any)), "100 levels");
    is_damaged(&decoder, &[0x7b; 100_000], "100 levels");
    is_damaged(&decoder, &field(3, &[]).repeat(1_100_000), "exceeds its limit");
    let own = "package google.protobuf; message Value { Value inner = 1; }";
    assert_eq!(protobuf(own).decode(&field(1, &[])).unwrap(), r#"{"inner":{}}"#);
}

#[test]
fn a_protobuf_schema_cannot_crash_or_stall_the_compiler() {
    let refusal = |fields: Value| format(fields).compile().unwrap_err().to_string();
    let options = "package google.protobuf; option java_package = 5; \
                   message FileOptions { optional int32 java_package = 1; }";
    assert!(refusal(json!({"protobuf": options})).contains("is built in"));
    // Each file imports all earlier ones, which doubles the number of paths.
    let earlier =
        |count: u32| String::from_iter((0..count).map(|at| format!("import public 'f{at}';")));
    let imports =
        serde_json::Map::from_iter((0..50).map(|at| (format!("f{at}"), json!(earlier(at)))));
    let reason = refusal(json!({"protobuf": earlier(50), "imports": imports}));
    assert!(reason.contains("repeat too often"), "{reason}");
    let public = json!({
        "protobuf": "syntax = 'proto3'; import 'a'; message A { reserved 2 to 9; B b = 1; }",
        "imports": {"a": "import public 'b';", "b": "message B {}"},
    });
    assert_eq!(format(public).compile().unwrap().decode(&field(1, &[])).unwrap(), r#"{"b":{}}"#);
}

#[test]
fn a_descriptor_set_cannot_crash_the_compiler() {
    let read = |parts: &[Vec<u8>]| formats::read_descriptor_set(&field(1, &parts.concat()));
    let message = field(4, &field(1, b"A"));
    let reason = read(&[field(1, b"a"), message, field(12, b"editions")]).unwrap_err();
    assert!(reason.contains("use proto2 or proto3"), "{reason}");
    // The file imports itself, and the field 10 makes that import public.
    let reason = read(&[field(1, b"a"), field(3, b"a"), vec![0x50, 0]]).unwrap_err();
    assert!(reason.contains("form a cycle"), "{reason}");
    for default in [r"\777", r"\x1é"] {
        // An optional field with the number 1 and the type `bytes`.
        let bytes =
            [field(1, b"b"), vec![0x18, 1, 0x20, 1, 0x28, 12], field(7, default.as_bytes())];
        let message = [field(1, b"A"), field(2, &bytes.concat())].concat();
        assert!(read(&[field(1, b"a"), field(4, &message)]).is_ok(), "{default}");
    }
    let pool = read(&[field(1, b"google/protobuf/descriptor.proto")]).unwrap();
    assert!(pool.get_message_by_name("google.protobuf.FileOptions").is_some());
}

#[test]
fn a_protobuf_body_of_another_version_is_read_and_one_of_another_schema_is_not() {
    let decoder = protobuf(
        "import 'google/protobuf/any.proto'; message A { int64 id = 1; string name = 2; google.protobuf.Any any = 3; }",
    );
    let newer = [field(9, b"new"), vec![0x08, 0x07]].concat();
    assert_eq!(decoder.decode(&newer).unwrap(), r#"{"id":7,"name":""}"#);
    let unknown = field(3, &[field(1, b"x/Other"), field(2, &[1])].concat());
    assert!(decoder.decode(&unknown).unwrap().ends_with(r#"{"@type":"x/Other","value":"AQ=="}}"#));
    is_damaged(&decoder, &field(1, b"text"), "another type than in the schema (in the field `id`)");
    is_damaged(&decoder, &field(2, &[0xff]), "not UTF-8 (in the field `name`)");
    is_damaged(&decoder, &[0, 0, 0, 0, 1, 2, 2], "names a message");
    is_damaged(&golden("order.proto", "confluent"), &newer, "does not begin with");
}

#[test]
fn the_other_logical_types_of_avro_are_written_as_text_or_exact_numbers() {
    let fixed = |size: u64| json!({"type": "fixed", "name": "F", "size": size});
    let plain = |name: &str| json!({"type": name});
    for (mut schema, logical, body, expected) in [
        (plain("long"), "timestamp-nanos", long(-1), r#""1969-12-31T23:59:59.999999999Z""#),
        (plain("long"), "local-timestamp-millis", long(1500), r#""1970-01-01T00:00:01.500""#),
        (plain("long"), "timestamp-millis", long(i64::MAX), "9223372036854775807"),
        (plain("int"), "time-millis", long(86_400_000), "86400000"),
        (plain("int"), "date", long(2_932_896), r#""9999-12-31""#),
        (plain("int"), "timestamp-millis", long(5), "5"),
        (plain("bytes"), "decimal", vec![2, 1], r#""AQ==""#),
        (plain("bytes"), "big-decimal", vec![6, 2, 0xff, 4], "-0.01"),
        (plain("bytes"), "big-decimal", vec![6, 2, 7, 3], "7e2"),
        (fixed(16), "uuid", (0..16).collect(), r#""00010203-0405-0607-0809-0a0b0c0d0e0f""#),
        (
            fixed(12),
            "duration",
            vec![1, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0],
            r#"{"months":1,"days":2,"milliseconds":3}"#,
        ),
    ] {
        schema["logicalType"] = logical.into();
        assert_eq!(avro(schema).decode(&body).unwrap(), expected, "{logical}");
    }
    // A negative count is followed by the size of its block.
    let list = avro(json!({"type": "array", "items": "int"}));
    assert_eq!(list.decode(&[3, 4, 2, 4, 2, 6, 0]).unwrap(), "[1,2,3]");
}

#[test]
fn an_avro_body_whose_prefix_is_unclear_is_not_guessed() {
    let schema = json!({"type": "record", "name": "A", "fields": [{"name": "n", "type": "int"}, {"name": "s", "type": "string"}]});
    let decoder =
        |framing: &str| format(json!({"avro": schema, "framing": framing})).compile().unwrap();
    let both = b"\0\x0cabc\x02\x02d";
    is_damaged(&decoder("auto"), both, "set the format's `framing`");
    assert_eq!(decoder("confluent").decode(both).unwrap(), r#"{"n":1,"s":"d"}"#);
    assert!(decoder("none").decode(both).unwrap().starts_with(r#"{"n":0,"s":"abc"#));
    assert_eq!(decoder("auto").decode(b"\0\x08abcd").unwrap(), r#"{"n":0,"s":"abcd"}"#);
    is_damaged(&decoder("auto"), b"\xc3\x0112345678\x02\x02d", "fingerprint of another schema");
}

#[test]
fn an_earlier_avro_schema_can_have_its_own_version_of_an_imported_type() {
    let record = |name: &str, field: &str, kind: Value| json!({"type": "record", "name": name, "fields": [{"name": field, "type": kind}]});
    let fields = json!({
        "avro": record("A", "place", json!("Place")),
        "imports": {"place": record("Place", "city", json!("string")).to_string()},
        "earlier": [record("A", "place", record("Place", "zip", json!("int"))).to_string()],
    });
    let decoder = format(fields).compile().unwrap();
    assert_eq!(decoder.decode(b"\x02x").unwrap(), r#"{"place":{"city":"x"}}"#);
    assert_eq!(decoder.decode(&long(7)).unwrap(), r#"{"place":{"zip":7}}"#);
}

#[test]
fn a_mistake_in_a_format_is_explained() {
    let proto = |text: &str| json!({"protobuf": format!("syntax = 'proto3';\n{text}")});
    let chain = (0..150).map(|at| json!({"type": "record", "name": format!("R{at}"), "fields": [{"name": "f", "type": format!("R{}", (at + 1) % 150)}]}));
    for (fields, expected) in [
        (json!({}), "either `protobuf` or `avro`"),
        (proto("message {"), "schema:2:"),
        (proto("message A { B b = 1; }"), "'B' is not defined"),
        (proto("import 'Cargo.toml';"), "not found; add it to `imports`"),
        (proto("enum E { A = 0; }"), "defines no message"),
        (proto("package p; message A {} message B {}"), "the file has: p.A, p.B"),
        (proto(&"message A {".repeat(20_000)), "schema:2:"),
        (json!({"protobuf": "import 'a';", "imports": {"a": "import 'a';"}}), "cycle"),
        (json!({"protobuf": " ".repeat(300_000)}), "limit is 262144"),
        (json!({"protobuf": "message A {}", "earlier": ["x"]}), "only for Avro"),
        (json!({"avro": "\"int\"", "earlier": vec!["\"int\""; 17]}), "limit is 16"),
        (json!({"avro": "\"int\"", "earlier": ["{"]}), "format.earlier[0]"),
        (json!({"avro": "[".repeat(100_000)}), "not valid JSON"),
        (json!({"avro": {"type": "array", "items": "lnog"}}), "`lnog` is not defined"),
        (json!({"avro": [["null"]]}), "must not contain a union"),
        (json!({"avro": {"type": "record", "name": "A"}}), "needs a list of `fields`"),
        (json!({"avro": Vec::from_iter(chain)}), "more than 100 levels"),
    ] {
        let reason = format(fields).compile().unwrap_err().to_string();
        assert!(reason.contains(expected), "{expected}: {reason}");
    }
}
