//! Protobuf schemas of the registry.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use events::schema::{Checker, Compatibility};
use formats::{Codec, FormatKind};
use serde_json::{Value, json};

use crate::{cases, field, format};

const ORDER: &str = include_str!("../golden/order.proto");
const LEGACY: &str = include_str!("../golden/legacy.proto");

fn compile(text: &str) -> Result<Codec, String> {
    let money =
        ("shop/money.proto".to_owned(), include_str!("../golden/shop/money.proto").to_owned());
    Codec::new(FormatKind::Protobuf, text, &BTreeMap::from([money])).map_err(|it| it.to_string())
}

fn proto3(text: &str) -> Codec {
    compile(&format!("syntax = 'proto3'; {text}")).unwrap()
}

#[test]
fn the_text_and_the_descriptor_of_a_file_are_one_schema() {
    let rare = r#"package a.b; import public 'shop/money.proto'; option optimize_for = CODE_SIZE; option go_package = 'x';
        message A {
          message First {} map<string, E> m = 1; message Second {}
          oneof o { int32 i = 3; group G = 2 { optional double d = 1 [default = -inf]; } }
          optional string s = 4 [default = "é\n\"\\", json_name = "S", deprecated = true];
          optional bytes b = 5 [default = "\377\"a"]; optional E e = 6 [default = Y];
          reserved 7, 9 to 11; reserved "old"; extensions 100 to max;
        }
        enum E { option allow_alias = true; X = 0; Y = 0 [deprecated = true]; reserved -2, 5 to max; }
        service S { rpc Call(stream A) returns (A) { option deprecated = true; } }"#;
    for text in [ORDER, LEGACY, rare, "enum Only { A = 0; }"] {
        let given = compile(text).unwrap();
        let printed = compile(&given.serialized().unwrap()).unwrap();
        assert_eq!(given.text(), text);
        assert_eq!(given.canonical(), printed.canonical());
        assert_eq!(
            given.serialized(),
            compile(printed.text()).unwrap().serialized(),
            "{}",
            printed.text()
        );
    }
}

#[test]
fn the_canonical_form_is_fixed_and_ignores_only_the_layout() {
    let expected = "syntax = \"proto3\";\nmessage A {\n  map<string, .A.B> m = 1;\n  optional bool is_on = 2;\n  \
                    message B {\n  }\n}\nA(B())";
    for body in [
        "message B {} /* comment */ optional bool is_on = 2 [json_name = 'isOn']; map<string, B> m = 1;",
        // The client for Java prints a map like this.
        "repeated .A.MEntry m = 1; optional bool is_on = 2; \
         message MEntry { option map_entry = true; string key = 1; .A.B value = 2; } message B {}",
    ] {
        assert_eq!(proto3(&format!("message A {{ {body} }}")).canonical(), expected);
    }
    for other in ["message B {} message A {}", "message A { reserved 1; } message B {}"] {
        assert_ne!(proto3("message A {} message B {}").canonical(), proto3(other).canonical());
    }
}

/// A file with definitions of options, whose message `M` has this body.
fn with_options(body: &str) -> Codec {
    let head = r#"package a.b; import "confluent/meta.proto"; import "google/protobuf/descriptor.proto";
        enum Level { LOW = 0; HIGH = 1; }
        message Range { optional float least = 1; optional sint64 most = 2; repeated Level levels = 3; optional bytes key = 4; }
        extend google.protobuf.FieldOptions { optional Range range = 5000; repeated string labels = 5001; }
        extend google.protobuf.OneofOptions { optional bool is_needed = 5000; }
        extend google.protobuf.ExtensionRangeOptions { optional double weight = 5000; }"#;
    compile(&format!("{head} message M {{ {body} }}")).unwrap()
}

#[test]
fn options_count_by_their_values_in_text_and_in_descriptors() {
    let field = |options: &str| format!("optional string f = 1 [{options}];");
    let schemas = [
        vec!["optional string f = 1;".to_owned()],
        vec![
            field("(confluent.field_meta).tags = 'PII'"),
            field("(.confluent.field_meta) = { tags: ['PII'] /* { */ }"),
        ],
        vec![field(r#"(confluent.field_meta).tags = '密 "{'"#)],
        vec![
            field(
                "(confluent.field_meta) = { params: [{key: 'b', value: '2'}, {key: 'a', value: '1'}] }",
            ),
            field(
                "(confluent.field_meta).params = {key: 'a' value: '1'}, (confluent.field_meta).params = {value: '2' key: 'b'}",
            ),
        ],
        vec![
            field("(range).least = 1, (range).most = -2, (labels) = 'x'"),
            field("(labels) = 'x', (a.b.range) = { most: -0x2 least: 1.0 }"),
        ],
        vec![field(r"(range) = { least: -inf levels: [HIGH, LOW] key: '\377' }")],
        vec![field("(labels) = 'x', (labels) = 'y'")],
        vec![field("(labels) = 'y', (labels) = 'x'")],
        vec![field("debug_redact = true")],
        vec![field("targets = TARGET_TYPE_FILE")],
        vec!["oneof o { string f = 1; }".to_owned()],
        vec!["oneof o { option (is_needed) = true; string f = 1; }".to_owned()],
        vec!["extensions 5 to 9;".to_owned()],
        vec!["extensions 5 to 9 [(weight) = 0.1];".to_owned()],
        vec!["option (confluent.message_meta).doc = 'd'; extensions 5 to 9;".to_owned()],
    ];

    let identity = |codec: &Codec| (codec.canonical(), codec.details());
    let mut seen = BTreeSet::new();
    for spellings in schemas {
        let first = identity(&with_options(&spellings[0]));
        for spelling in &spellings {
            let given = with_options(spelling);
            let printed = compile(&given.serialized().unwrap()).unwrap();
            assert_eq!(identity(&given), first, "{spelling}");
            assert_eq!(identity(&printed), first, "{}", printed.text());
        }
        assert!(seen.insert(first), "{}", spellings[0]);
    }
}

#[test]
fn the_details_are_fixed_and_need_no_definitions() {
    let deep = format!("{}{}", "a { ".repeat(5000), "} ".repeat(5000));
    for (text, expected) in [
        ("message M { optional int32 f = 1 [deprecated = true]; }", ""),
        ("import weak 'shop/money.proto';", "import weak shop/money.proto"),
        ("enum E { A = 0 [(x).y = { z:1 }]; }", "EnumValueDescriptorProto E.A: (x).y = { z : 1 }"),
        (
            "import 'confluent/meta.proto'; option (confluent.file_meta).tags = 'a';",
            r#"FileDescriptorProto : (confluent.file_meta) = { tags: "a" }"#,
        ),
        (
            "message M { extensions 1; } extend M { optional bytes b = 1 [default = 'x']; }",
            r#"FieldDescriptorProto b: default = "x""#,
        ),
    ] {
        assert_eq!(compile(text).unwrap().details().concat(), expected);
    }

    let recursive = format!(
        "import 'google/protobuf/descriptor.proto'; message R {{ optional R a = 1; }} \
         extend google.protobuf.FileOptions {{ optional R r = 5000; }} option (r) = {{ {deep} }};"
    );
    assert_eq!(compile(&recursive).unwrap().details().len(), 1);
}

#[test]
fn a_descriptor_with_an_undefined_option_is_refused() {
    // The options of the file have the field 5000.
    let descriptor = BASE64_STANDARD.encode(field(8, &[0xc0, 0xb8, 0x02, 1]));
    let reason = compile(&descriptor).unwrap_err();
    assert!(reason.contains("no imported file defines its field 5000"), "{reason}");
}

#[test]
fn decoded_json_is_encoded_again_and_fits_its_json_schema() {
    let mut count = 0;
    for (case, body) in cases().into_iter().filter(|it| it.0.framing == "none") {
        let (codec, message, indexes) = match &*case.schema {
            "order.proto" => (compile(ORDER).unwrap(), Some("Order"), &[2, 2][..]),
            "legacy.proto" => (compile(LEGACY).unwrap(), None, &[0][..]),
            _ => continue,
        };
        let json = codec.decode(&[indexes, &body].concat()).unwrap();
        let encoded = codec.encode(1, &json, message).unwrap();
        assert_eq!(codec.decode(&encoded[5..]).unwrap(), json);
        let checker = Checker::new(&codec.json_schema(message).unwrap().rounded).unwrap();
        // The JSON Schema omits NaN, the infinities and the unknown values of enumerations.
        let mut faults = checker.check_bytes(json.as_bytes());
        faults
            .retain(|it| !["total", "weight", "state"].iter().any(|name| it.path.ends_with(name)));
        assert_eq!(faults, []);
        count += 1;
    }
    assert!(count > 5);
}

#[test]
fn encoding_keeps_a_value_or_names_its_path() {
    let codec = compile(ORDER).unwrap();
    let encode = |json: &str| codec.encode(1, json, Some("shop.Order"));
    assert_eq!(
        encode(r#"{"orderId":"150","city":"","cash":null}"#).unwrap()[5..],
        [2, 2, 8, 150, 1]
    );
    for (key, value) in [
        ("paid_at", json!("9999-12-31T23:59:59.999999999Z")),
        ("paid_at", json!("1969-12-31T23:59:59.250Z")),
        ("wait", json!("-0.500s")),
        ("weight", json!(0.1)),
        ("serial", json!(u64::MAX)),
        ("counters", json!({"": i64::MIN})),
    ] {
        let json = codec.decode(&encode(&json!({key: value}).to_string()).unwrap()[5..]).unwrap();
        assert_eq!(serde_json::from_str::<Value>(&json).unwrap()[key], value);
    }
    let deep = format!("{}{{}}{}", r#"{"parent":"#.repeat(120), "}".repeat(120));
    for (json, part) in [
        (r#"{"items":[{},{"size":1}]}"#, "`data.items[1].size` is not a field"),
        (r#"{"order_id":1.5}"#, "must be an integer"),
        (r#"{"f32":-1}"#, "from 0 to 4294967295"),
        (r#"{"weight":16777217}"#, "rounded"),
        (r#"{"total":1e999}"#, "rounded"),
        (r#"{"extra":{"a":9007199254740993}}"#, "`data.extra.a` would be rounded"),
        (r#"{"card":"a","cash":{}}"#, "second value"),
        (r#"{"order_id":1,"orderId":2}"#, "second value"),
        (r#"{"slots":{"1":{},"1.0":{}}}"#, "second value"),
        (r#"{"state":"GONE"}"#, "not a value of shop.Order.State"),
        (r#"{"paid_at":"2026-01-01T00:00:00"}"#, "must have the form"),
        (r#"{"wait":"0.0000000001s"}"#, "9 decimals"),
        (r#"{"details":[{"@type":"x/Unknown","a":1}]}"#, "not in the schema"),
        (&deep, "100 levels"),
    ] {
        let reason = encode(json).unwrap_err();
        assert!(reason.contains(part), "{json}: {reason}");
    }
    assert!(compile(LEGACY).unwrap().encode(1, "{}", None).unwrap_err().contains("`id`"));
    assert!(codec.encode(1, "{}", Some("Money")).unwrap_err().contains("does not define"));
}

#[test]
fn the_message_of_a_body_is_never_guessed() {
    let codec = proto3(
        "message O { map<bool, bool> m = 1; message A { int32 a = 1; } message B { int32 b = 1; } } message P {}",
    );
    let nested = |index: u8| codec.decode(&[4, 0, 2 * index, 8, 7]);
    assert_eq!(nested(0).unwrap(), r#"{"a":7}"#);
    assert!(nested(1).unwrap_err().contains("any of O.A, O.B"));
    assert_eq!(nested(2).unwrap(), r#"{"b":7}"#);
    assert!(nested(3).unwrap_err().contains("does not have"));
    assert!(codec.encode(1, "{}", Some("O.A")).unwrap_err().contains("top level"));
    assert!(codec.decode_plain(&[]).unwrap_err().contains("`message`"));
    let declared = format(json!({"protobuf": codec.text(), "message": "O.A"})).compile().unwrap();
    assert_eq!(declared.decode(&[0, 0, 0, 0, 1, 4, 0, 2, 8, 7]).unwrap(), r#"{"a":7}"#);
}

#[test]
fn a_change_is_compatible_if_the_old_bodies_stay_readable() {
    for (old, new, path) in [
        ("int32 a = 1; string b = 2; bool c = 3;", "uint64 x = 1; bytes b = 2; M d = 4;", ""),
        ("map<string, M> a = 1;", "map<string, M> b = 1;", ""),
        ("optional bool a = 1;", "oneof o { bool a = 1; bool b = 2; }", ""),
        ("oneof o { bool a = 1; } optional bool b = 2;", "", ""),
        ("int32 a = 1;", "repeated int32 a = 1;", ""),
        ("repeated int32 a = 1;", "int32 a = 1;", "M.a"),
        ("int32 a = 1;", "sint32 a = 1;", "M.a"),
        ("map<bool, float> a = 1;", "map<bool, double> a = 1;", "M.AEntry.value"),
        ("bool a = 1; bool b = 2;", "oneof o { bool a = 1; bool b = 2; }", "M.b"),
        ("oneof o { bool a = 1; bool b = 2; }", "oneof p { bool a = 1; }", "M.b"),
        ("message N {}", "", "M.N"),
    ] {
        let [old, new] = [old, new].map(|it| proto3(&format!("message M {{ {it} }}")));
        let faults = new.incompatibilities(Compatibility::Backward, &old);
        assert_eq!(String::from_iter(faults.iter().map(|it| &*it.path)), path, "{}", new.text());
    }
}

#[test]
fn the_files_that_clients_do_not_register_are_built_in() {
    let paths = include_str!("../../src/protobuf/common.txt")
        .lines()
        .filter_map(|it| it.strip_prefix("# "));
    let imports = String::from_iter(paths.map(|it| format!("import '{it}';")));
    let codec = proto3(
        &(imports + "message A { google.type.Fraction a = 1 [(confluent.field_meta).doc = 'x']; }"),
    );
    assert_eq!(
        codec.decode_plain(&field(1, &[8, 1, 16, 2])).unwrap(),
        r#"{"a":{"numerator":1,"denominator":2}}"#
    );
}

#[test]
fn editions_are_refused_by_name() {
    let text = "// comment\nedition = '2023'; message A { int32 a = 1; reserved b; }";
    let imported = format(json!({"protobuf": "import 'a';", "imports": {"a": text}}));
    for reason in [
        compile(text).unwrap_err(),
        compile(&BASE64_STANDARD.encode(field(12, b"editions"))).unwrap_err(),
        imported.compile().unwrap_err().to_string(),
    ] {
        assert!(reason.contains("editions, which are not supported"), "{reason}");
    }
}

#[test]
fn an_any_holds_the_messages_of_every_supplied_file() {
    let supplied = format(json!({
        "protobuf": "import 'google/protobuf/any.proto'; message A { optional google.protobuf.Any a = 1; }",
        "imports": {"again": "message A {}", "b": "message B { optional int32 b = 1; }"},
    }));
    let body = field(1, &[field(1, b"x/B"), field(2, &[8, 7])].concat());
    assert_eq!(
        supplied.compile().unwrap().decode(&body).unwrap(),
        r#"{"a":{"@type":"x/B","b":7}}"#
    );
}
