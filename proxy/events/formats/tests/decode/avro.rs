//! Avro schemas of the registry: versions, encoding, identity and compatibility.

use std::collections::BTreeMap;

use events::schema::{Checker, Compatibility, list};
use formats::{Codec, FormatKind};
use serde_json::{Value, json};

use crate::{cases, format, is_damaged};

fn codec(schema: &Value) -> Codec {
    let address = ("geo.Address".to_owned(), include_str!("../golden/address.avsc").to_owned());
    Codec::new(FormatKind::Avro, &schema.to_string(), &BTreeMap::from([address])).unwrap()
}

fn record(name: &str, kind: Value) -> Value {
    json!({"type": "record", "name": name, "fields": [{"name": "f", "type": kind}]})
}

fn with_default(kind: Value, default: Value) -> Value {
    json!({"type": "record", "name": "A", "fields": [{"name": "f", "type": kind, "default": default}]})
}

fn logical(kind: &str, name: &str) -> Value {
    json!({"type": kind, "logicalType": name, "precision": 4, "scale": 2})
}

fn fixed(size: u64, name: &str) -> Value {
    json!({"type": "fixed", "name": "F", "size": size, "logicalType": name, "precision": 4})
}

fn symbols(symbols: &[&str]) -> Value {
    json!({"type": "enum", "name": "E", "symbols": symbols})
}

#[test]
fn a_body_that_versions_read_differently_is_not_guessed() {
    let both = |new: Value, old: Value| {
        format(json!({"avro": new, "earlier": [old.to_string()]})).compile().unwrap()
    };
    let states = both(symbols(&["NEW", "CANCELLED", "PAID"]), symbols(&["NEW", "PAID"]));
    assert_eq!(states.decode(&[0]).unwrap(), r#""NEW""#);
    assert_eq!(states.decode(&[4]).unwrap(), r#""PAID""#);
    is_damaged(&states, &[2], "several versions");
    is_damaged(&states, &[0, 0, 0, 0, 1, 2], "several versions");
    let single = [&[0xc3, 1][..], &8_247_732_601_305_521_295_u64.to_le_bytes(), &[2]].concat();
    assert_eq!(both(symbols(&["A", "B"]), json!("int")).decode(&single).unwrap(), "1");
    is_damaged(&both(logical("int", "date"), json!("int")), &single, "several versions");
}

#[test]
fn encoding_restores_the_bodies_of_the_official_libraries() {
    let codec = codec(&include_str!("../golden/payment.avsc").parse().unwrap());
    let checker = Checker::new(&codec.json_schema(None).unwrap()).unwrap();
    let mut count = 0;
    assert_eq!(codec.mistakes(), [""; 0]);
    for (_, body) in cases() {
        let Ok(json) = codec.decode_plain(&body) else { continue };
        assert!(body.ends_with(&codec.encode(1, &json, None).unwrap()[5..]), "{json}");
        assert_eq!(checker.check_bytes(json.as_bytes()), [], "{json}");
        count += 1;
    }
    assert!(count > 3, "{count}");
}

#[test]
fn an_encoded_value_is_decoded_to_the_same_value() {
    let time = || logical("long", "timestamp-millis");
    for (schema, given, changed) in [
        (json!("long"), "-9223372036854775808", None),
        (json!("int"), "1.20e1", Some("12")),
        (json!("float"), "0.1", None),
        (json!("float"), "0.10000000149011612", Some("0.1")),
        (json!("double"), r#""-Infinity""#, None),
        (json!(["double", "long"]), "5", None),
        (json!(["long", "double"]), "5.0", None),
        (json!(["null", "geo.Address"]), r#"{"city":"北京"}"#, None),
        (json!("geo.Address"), r#"{"city":""}"#, None),
        (time(), r#""9999-12-31T23:59:59.999Z""#, None),
        (time(), r#""1970-01-01T07:00:00+08:00""#, Some(r#""1969-12-31T23:00:00.000Z""#)),
        (time(), "1", Some(r#""1970-01-01T00:00:00.001Z""#)),
        (json!([time(), "string"]), r#""1970-01-01T07:00:00+08:00""#, None),
        (logical("long", "local-timestamp-nanos"), r#""1969-01-01T00:00:00.000000001""#, None),
        (logical("bytes", "decimal"), r#""-12.3""#, Some("-12.30")),
        (json!([logical("bytes", "decimal"), "string"]), r#""12""#, None),
        (logical("bytes", "big-decimal"), "123456789012345678901234567890.10", None),
        (logical("bytes", "big-decimal"), "7e2", None),
        (fixed(4, "decimal"), "-129", None),
        (fixed(16, "uuid"), r#""00010203-0405-0607-0809-0a0b0c0d0e0f""#, None),
        (fixed(12, "duration"), r#"{"months":1,"days":2,"milliseconds":3}"#, None),
        (with_default(logical("bytes", "decimal"), json!("\u{ff}")), "{}", Some(r#"{"f":-0.01}"#)),
        (with_default(json!(["null", "string"]), json!("x")), "{}", Some(r#"{"f":"x"}"#)),
    ] {
        let codec = codec(&schema);
        let body = codec.encode(1, given, None).unwrap_or_else(|why| panic!("{given}: {why}"));
        assert_eq!(codec.decode(&body[5..]).unwrap(), changed.unwrap_or(given), "{schema}");
    }
    let encode = |schema, given| codec(&schema).encode(1, given, None).unwrap().split_off(5);
    assert_eq!(encode(json!("bytes"), r#""YWI=""#), b"ab");
    assert_eq!(encode(json!(["bytes", "string"]), r#""abcd""#), b"\x02\x08abcd");
    assert_eq!(
        encode(json!([record("A", json!("int")), record("B", json!("int"))]), r#"{"B":{"f":3}}"#),
        [2, 6]
    );
}

#[test]
fn a_value_that_would_change_is_refused_with_its_path() {
    let time = || logical("long", "timestamp-millis");
    let nested = format!("{}1{}", r#"{"f":"#.repeat(60), "}".repeat(60));
    for (kind, given, expected) in [
        (json!("int"), "2147483648", "`data.f` is not an integer"),
        (json!("long"), "1.5", "not an integer"),
        (json!("long"), "1e999999999", "not an integer"),
        (json!("float"), "16777217", "would be rounded"),
        (json!("double"), "9007199254740993", "would be rounded"),
        (json!("double"), "1e999", "would be rounded"),
        (json!("double"), "1e-999", "would be rounded"),
        (json!({"type": "array", "items": "string"}), r#"["",1]"#, "`data.f[1]` is a number"),
        (json!(["null", "geo.Address"]), "{}", "`data.f.city` is missing"),
        (json!("geo.Address"), r#"{"city":"","zip":1}"#, "`data.f.zip` is not in the schema"),
        (json!("geo.Address"), r#"{"city":"","city":""}"#, "occurs twice"),
        (logical("bytes", "decimal"), "0.125", "the scale 2"),
        (logical("bytes", "decimal"), "100", "the precision 4"),
        (fixed(u64::MAX, "decimal"), "1", "instead of"),
        (time(), r#""2026-01-01T00:00:00.0001Z""#, "more precise"),
        (time(), r#""2026-01-01T00:00:00""#, "such as"),
        (logical("int", "date"), r#""2026-01-01T10:00""#, "more precise"),
        (json!([record("A", json!("int")), record("B", json!("int"))]), r#"{"f":1}"#, "name one"),
        (json!(["R", record("B", json!(["R", "B"]))]), &nested, "limit of work"),
        (with_default(json!("A"), json!({})), "{}", "100 levels"),
    ] {
        let reason =
            codec(&record("R", kind)).encode(1, &format!(r#"{{"f":{given}}}"#), None).unwrap_err();
        assert!(reason.contains(expected), "{given}: {reason}");
    }
}

#[test]
fn a_schema_that_clients_refuse_is_readable_but_not_valid() {
    for (schema, expected) in [
        (with_default(json!("string"), Value::Null), "the default of `A.f`"),
        (with_default(symbols(&["A"]), json!("B")), "not a symbol"),
        (json!(["int", logical("int", "date")]), "`int` twice"),
        (symbols(&["A", "A"]), "a symbol twice"),
    ] {
        let reason = codec(&schema).mistakes().concat();
        assert!(reason.contains(expected), "{reason}");
    }
}

#[test]
fn the_canonical_text_ignores_spelling_and_keeps_properties() {
    let short = json!({"type": "record", "name": "A", "namespace": "n", "aliases": ["C", "B"], "doc": "d", "fields": [
        {"name": "f", "type": [{"type": "double"}, "A", {"type": "int", "x": 1}], "default": 1.0, "order": "ascending"}]});
    let full = r#"{"name":"n.A","type":"record","aliases":["n.B","n.C"],"doc":"d","fields":[{"name":"f","default":1,"type":["double","n.A",{"type":"int","x":1}]}]}"#;
    assert_eq!(codec(&short).canonical(), full);
    assert_eq!(codec(&full.parse().unwrap()).canonical(), full);
}

#[test]
fn an_incompatible_change_is_named_with_its_path() {
    // Two cycles of these lengths form a chain of 1,640 pairs.
    let cycle =
        |length| (0..length).rfold(json!("n0.A"), |inner, at| record(&format!("n{at}.A"), inner));
    let optional = |kind| json!(["null", record("A", kind)]);
    let empty = || json!({"type": "record", "name": "A", "fields": []});
    for (new, old, expected) in [
        (optional(json!("long")), record("A", json!("int")), ""),
        (with_default(json!("int"), json!(1)), empty(), ""),
        (
            optional(json!("int")),
            optional(json!("long")),
            "`data.f` is `int` in the new version, but can be `long`",
        ),
        (optional(json!("int")), empty(), "`data.f` is missing in the old version"),
        (symbols(&["A"]), symbols(&["A", "B"]), "`data` can be `B` in the old version"),
        (cycle(40), cycle(41), "`data` cannot be compared"),
    ] {
        let faults = list(&codec(&new).incompatibilities(Compatibility::Backward, &codec(&old)));
        assert!(
            faults.starts_with(expected) && faults.is_empty() == expected.is_empty(),
            "{faults}"
        );
    }
}
