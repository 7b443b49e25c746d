//! The generated code, against golden files and for single schemas.
#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

use std::path::Path;

use bindings::{Error, Event, Language, Request, TYPES_MAX, generate};
use serde_json::{Map, Value, json};

const LANGUAGES: [Language; 5] =
    [Language::Java, Language::Go, Language::Python, Language::TypeScript, Language::Rust];

fn request(language: Language, schemas: &[(&str, &Value)]) -> Request {
    let event = |&(kind, schema): &(&str, &Value)| Event {
        kind: kind.to_owned(),
        tag: kind.to_owned(),
        version: 3,
        id: "0123".to_owned(),
        schema: schema.clone(),
        ..Event::default()
    };
    let package = "events".to_owned();
    let bus = "shop".to_owned();
    let topic = "orders".to_owned();
    Request { language, package, bus, topic, events: schemas.iter().map(event).collect() }
}

/// The file with the type definitions.
fn types(language: Language, schema: &Value) -> Result<String, Error> {
    Ok(generate(&request(language, &[("e", schema)]))?.files.remove(0).content)
}

#[test]
fn the_types_equal_the_golden_files() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    let schema = serde_json::from_str(include_str!("golden/order.json")).unwrap();
    for language in LANGUAGES {
        let code = generate(&request(language, &[("order.created", &schema)])).unwrap();
        let file = &code.files[0];
        let path = folder.join(format!("{}.txt", file.path.rsplit('/').next().unwrap()));
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(&path, &file.content).unwrap();
        }
        let golden = std::fs::read_to_string(&path).unwrap();
        assert_eq!(file.content, golden, "run the test with UPDATE_GOLDEN=1 to accept a change");
        assert!(code.files.iter().all(|it| !it.content.contains("@@") && !it.path.contains('@')));
    }
}

#[test]
fn the_order_of_the_types_affects_only_the_examples() {
    let schema = json!({"properties": {"a": {"enum": ["x"]}}});
    let one = ("a.b", &schema);
    let other = ("a_b", &schema);
    for language in LANGUAGES {
        let library = |schemas: &[(&str, &Value)]| {
            let mut code = generate(&request(language, schemas)).unwrap();
            code.files.retain(|file| !file.starter);
            code
        };
        assert_eq!(library(&[one, other]), library(&[other, one, other]));
    }
}

#[test]
fn schemas_become_the_expected_types() {
    let record = json!({"properties": {"a": {"type": "string"}}});
    let cases = [
        (json!(true), "serde_json::Value"),
        (json!({"type": ["integer", "null"]}), "Option<i64>"),
        (json!({"type": ["integer", "number"]}), "serde_json::Number"),
        (json!({"allOf": [{"type": "number"}, {"type": "integer"}]}), "i64"),
        (json!({"type": "integer", "maximum": u64::MAX}), "serde_json::Number"),
        (json!({"type": "integer", "minimum": i64::MIN, "maximum": i64::MAX}), "i64"),
        (json!({"enum": [1, 2]}), "i64"),
        (json!({"enum": [1, 2.5]}), "serde_json::Number"),
        (json!({"anyOf": [{"const": "a"}, {"type": "string"}]}), "String"),
        (json!({"anyOf": [{"type": "string"}, {}]}), "serde_json::Value"),
        (json!({"anyOf": [record, {"type": "null"}]}), "Option<E>"),
        (json!({"items": record}), "Vec<EItem>"),
        (json!({"items": {"$ref": "#/$defs/line"}, "$defs": {"line": record}}), "Vec<ELine>"),
        (json!({"items": {"$ref": "#"}}), "Vec<Vec<serde_json::Value>>"),
        (json!({"prefixItems": [{"type": "string"}]}), "Vec<serde_json::Value>"),
        (
            json!({"additionalProperties": {"type": "boolean"}}),
            "std::collections::BTreeMap<String, bool>",
        ),
        (
            json!({"$schema": "http://json-schema.org/draft-07/schema#", "$ref": "#/definitions/a",
                "type": "string", "definitions": {"a": {"type": "boolean"}}}),
            "bool",
        ),
    ];
    for (schema, expected) in cases {
        let code = types(Language::Rust, &schema).unwrap();
        assert!(code.contains(&format!(": EventType<{expected}> =")), "{schema}: {code}");
    }
}

#[test]
fn alternatives_that_only_require_fields_make_no_union() {
    let schema = json!({"properties": {"a": {}, "b": {}}, "oneOf": [{"required": ["a"]}, {"required": ["b"]}]});
    let code = types(Language::TypeScript, &schema).unwrap();
    assert!(code.contains("interface E {\n  a?: unknown;\n  b?: unknown;\n}"), "{code}");
}

#[test]
fn only_integers_that_can_exceed_2_to_the_53_get_a_comment_in_typescript() {
    let has_comment = |schema| types(Language::TypeScript, &schema).unwrap().contains("2^53");
    assert!(has_comment(json!({"type": "integer", "minimum": 0})));
    assert!(has_comment(json!({"items": {"type": ["integer", "string"]}})));
    assert!(!has_comment(json!({"type": "integer", "minimum": 0, "maximum": 100})));
}

#[test]
fn a_long_chain_of_references_needs_no_deep_stack() {
    let link = |at: usize| {
        let next = json!({"$ref": format!("#/$defs/d{}", (at + 1) % 1500)});
        (format!("d{at}"), json!({"properties": {"next": next}}))
    };
    let schema = json!({"$ref": "#/$defs/d0", "$defs": (0..1500).map(link).collect::<Map<_, _>>()});
    assert_eq!(types(Language::Rust, &schema).unwrap().matches("Option<Box<").count(), 1500);
}

#[test]
fn schemas_that_expand_too_far_are_refused_or_left_untyped() {
    let choice = json!({"anyOf": [{"properties": {"a": {}}}, {"properties": {"b": {}}}]});
    let code = types(Language::Go, &json!({"allOf": vec![&choice; 40]})).unwrap();
    assert!(code.contains("too many alternatives") && code.contains("EventType[JSON]"), "{code}");

    // No combination allows a value, so the number of alternatives stays zero.
    let parts = [vec![json!({"type": "string"}), json!({"type": "null"})], vec![choice; 40]];
    assert_eq!(types(Language::Go, &json!({"allOf": parts.concat()})), Err(Error::TooMuchWork));

    let fields: Map<_, _> = (0..5001).map(|at| (format!("f{at}"), json!({"const": "a"}))).collect();
    assert_eq!(types(Language::Go, &json!({"properties": fields})), Err(Error::TooManyDefinitions));
}

#[test]
fn invalid_requests_are_refused() {
    let schema = json!({});
    for count in [0, TYPES_MAX + 1] {
        let request = request(Language::Go, &vec![("e", &schema); count]);
        assert_eq!(generate(&request), Err(Error::TypeCount(count)));
    }
    let with_package = |language, package: &str| {
        generate(&Request { package: package.to_owned(), ..request(language, &[("e", &schema)]) })
    };
    for package in ["", "..", "a/b", "a..b", "A", "1a", "a;b", "com.new", &"a".repeat(129)] {
        assert!(
            matches!(with_package(Language::Java, package), Err(Error::Package(_))),
            "{package}"
        );
    }
    for (language, package) in [
        (Language::Java, "java.shop"),
        (Language::Go, "log"),
        (Language::Python, "a.b"),
        (Language::Python, "types"),
        (Language::Rust, "core"),
    ] {
        assert!(matches!(with_package(language, package), Err(Error::Package(_))), "{package}");
    }
    let code = with_package(Language::Java, "com.shop").unwrap();
    assert_eq!(code.files[0].path, "src/main/java/com/shop/Events.java");
}
