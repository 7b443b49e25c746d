use serde_json::json;

use super::*;
use crate::event::Event;

#[test]
fn an_id_depends_on_what_a_schema_says_and_not_on_how_it_is_written() {
    let read = |text: &str| id(&serde_json::from_str(text).unwrap());
    let one = read(r#"{"type": "object", "required": ["a", "b"], "x": {}, "y": []}"#);
    assert_eq!(one, read(r#"{"y":[],"x":{},"required":["a","b"],"type":"object"}"#));
    assert_ne!(one, read(r#"{"type": "object", "required": ["b", "a"], "x": {}, "y": []}"#));
    assert_eq!(id(&json!({})), "44136fa355b3678a1146ad16f7e8649e", "SHA-256 of {{}}");
}

#[test]
fn what_was_read_can_be_saved_again() {
    let shown = json!({"bus": "default", "type": "order", "version": 1, "id": "x", "schema": {},
        "versions": [{"version": 1}], "createdMs": 1, "modifiedMs": 2, "enforce": "tag"});
    let saving: Saving = serde_json::from_value(shown).unwrap();
    assert_eq!(saving.check(), Ok(()));
    assert_eq!(saving.enforce, Some(Enforce::Tag));
}

#[test]
fn a_schema_that_cannot_be_used_is_refused_with_its_place() {
    let nested = (0..DEPTH_MAX + 1).fold(json!({}), |inner, _| json!({ "not": inner }));
    let long = "x".repeat(PATTERN_BYTES_MAX + 1);
    let many: serde_json::Map<String, Value> =
        (0..=PATTERNS_MAX).map(|at| (format!("^{at}$"), json!(true))).collect();
    for (schema, field, reason) in [
        (json!(5), "schema", "must be an object"),
        (json!({"type": "strin"}), "schema/type", "strin"),
        (json!({"properties": {"a": {"minimum": "x"}}}), "schema/properties/a/minimum", "number"),
        (json!({"$ref": "#/$defs/none"}), "schema", "none"),
        (json!({"$ref": "http://127.0.0.1:1/a.json"}), "schema", "are not fetched"),
        (json!({"$ref": "file:///etc/hostname"}), "schema", "are not fetched"),
        (json!({"$schema": "http://json-schema.org/draft-03/schema#"}), "schema", "draft"),
        (json!({"pattern": "("}), "schema/pattern", "("),
        (json!({"pattern": "^(?=a"}), "schema/pattern", "(?=a"),
        (json!({"pattern": "(\\p{L}{1,100}){1,100}"}), "schema/pattern", ""),
        (json!({ "pattern": long }), "schema/pattern", "1024 bytes"),
        (json!({ "patternProperties": many }), "schema/patternProperties", "200 patterns"),
        (nested, "schema/not/not", "more than 64 levels"),
        (json!({"title": "x".repeat(SCHEMA_BYTES_MAX)}), "schema", "262144"),
    ] {
        let refused = Checker::new(&schema).map(|_| ()).unwrap_err();
        let text = schema.to_string().chars().take(100).collect::<String>();
        assert!(refused.field.starts_with(field), "{text}: {refused}");
        assert!(refused.reason.contains(reason), "{text}: {refused}");
    }
    // What only looks like a keyword is a value or a name.
    let fine = json!({"properties": {"pattern": {"type": "string"}, "$ref": {"type": "string"}},
        "enum": [{"pattern": "("}]});
    assert!(Checker::new(&fine).is_ok());
}

fn faults(schema: &Value, data: &str) -> Vec<String> {
    let mut event = Event::new("1", "/shop", "order");
    event.data = Some(data.to_owned().into());
    let faults = Checker::new(schema).unwrap().check(&event);
    faults.iter().map(Fault::to_string).collect()
}

#[test]
fn a_fault_names_its_place_in_the_data() {
    let schema = json!({"type": "object", "required": ["id"], "properties": {
        "items": {"items": {"properties": {"count": {"type": "integer", "minimum": 1}}}},
        "a.b": {"maxLength": 2}}});
    for (data, expected) in [
        (r#"{"id": 1, "items": [{"count": 2}]}"#, vec![]),
        (r#"{"items": []}"#, vec!["`data.id` is missing"]),
        (
            r#"{"id": 1, "items": [{}, {"count": "7"}]}"#,
            vec![r#"`data.items[1].count` is not of type "integer""#],
        ),
        (
            r#"{"id": 1, "items": [{"count": 0}], "a.b": "secret"}"#,
            vec![
                r#"`data["a.b"]` is longer than 2 characters"#,
                "`data.items[0].count` is less than the minimum of 1",
            ],
        ),
        ("[1]", vec![r#"`data` is not of type "object""#]),
        ("plain text", vec!["`data` is not JSON"]),
        (r#"{"id": 1, "id": 2}"#, vec!["`data` contains an object with a duplicate key"]),
    ] {
        assert_eq!(faults(&schema, data), expected, "{data}");
    }
    let checker = Checker::new(&schema).unwrap();
    assert_eq!(checker.check(&Event::new("1", "/shop", "order"))[0].error, "is missing");
}

#[test]
fn every_draft_is_read_by_its_own_rules() {
    // Whether 10 itself is too much was said in another way in draft 4.
    for (draft, schema, data, fits) in [
        (
            "http://json-schema.org/draft-04/schema#",
            json!({"maximum": 10, "exclusiveMaximum": true}),
            "10",
            false,
        ),
        ("http://json-schema.org/draft-06/schema#", json!({"exclusiveMaximum": 10}), "10", false),
        (
            "http://json-schema.org/draft-07/schema#",
            json!({"if": {"const": 1}, "then": false}),
            "1",
            false,
        ),
        ("http://json-schema.org/draft-07/schema#", json!({"format": "email"}), "\"x\"", false),
        (
            "https://json-schema.org/draft/2019-09/schema",
            json!({"dependentRequired": {"a": ["b"]}}),
            r#"{"a": 1}"#,
            false,
        ),
        (
            "https://json-schema.org/draft/2020-12/schema",
            json!({"prefixItems": [{"const": 1}]}),
            "[2]",
            false,
        ),
        ("https://json-schema.org/draft/2020-12/schema", json!({"format": "email"}), "\"x\"", true),
    ] {
        let mut schema = schema;
        schema["$schema"] = draft.into();
        assert_eq!(faults(&schema, data).is_empty(), fits, "{schema} on {data}");
    }
}

#[test]
fn a_key_with_an_escape_is_validated_like_its_plain_spelling() {
    let schema = json!({"required": ["名"], "properties": {"a/b": {"type": "integer"}}});
    assert_eq!(faults(&schema, r#"{"\u540d": 1, "a\/b": 2}"#), [""; 0]);
    assert_eq!(
        faults(&schema, r#"{"\u540d": 1, "a\/b": "2"}"#),
        [r#"`data["a/b"]` is not of type "integer""#]
    );
}

#[test]
fn a_schema_without_a_draft_can_use_the_syntax_of_draft_7() {
    let pair =
        json!({"properties": {"at": {"items": [{"type": "number"}], "additionalItems": false}}});
    assert_eq!(faults(&pair, r#"{"at": [1]}"#), [""; 0]);
    assert_eq!(faults(&pair, r#"{"at": ["1"]}"#), [r#"`data.at[0]` is not of type "number""#]);
    let anchor =
        json!({"allOf": [{"$ref": "#n"}], "definitions": {"n": {"$id": "#n", "type": "number"}}});
    assert_eq!(faults(&anchor, "true"), [r#"`data` is not of type "number""#]);
    // Other schemas keep draft 2020-12, in which `format` is only an annotation.
    assert_eq!(faults(&json!({"items": {"format": "email"}}), r#"["x"]"#), [""; 0]);
}

#[test]
fn a_reference_is_resolved_against_the_nearest_id() {
    let bundle = |sum: &str| {
        json!({"$id": "https://shop.test/order", "properties": {"price": {"$ref": "money"}},
            "$defs": {"sum": {"type": "string"}, "money": {"$id": "money",
                "properties": {"sum": {"$ref": "#/$defs/sum"}}, "$defs": {"sum": {"type": sum}}}}})
    };
    assert_eq!(faults(&bundle("number"), r#"{"price": {"sum": 1}}"#), [""; 0]);
    assert_eq!(
        faults(&bundle("number"), r#"{"price": {"sum": "1"}}"#),
        [r#"`data.price.sum` is not of type "number""#]
    );
    assert_eq!(
        incompatible(Compatibility::Backward, bundle("number"), bundle("integer")),
        ["`data.price.sum` can be number in the old version, but not in the new version"]
    );
    for (inner, reason) in [
        (json!({"$id": "b", "$ref": "a"}), "back to itself"),
        (json!({"$id": "b", "$ref": "c"}), "are not fetched"),
        // The static target ends the chain, but validation would select the root again.
        (
            json!({"$id": "b", "$dynamicRef": "#x", "$defs": {"x": {"$dynamicAnchor": "x"}}}),
            "back to itself",
        ),
    ] {
        let schema = json!({"$id": "https://shop.test/a", "$dynamicAnchor": "x", "$ref": "b", "$defs": {"b": inner}});
        let refused = Checker::new(&schema).map(|_| ()).unwrap_err();
        assert!(refused.reason.contains(reason), "{schema}: {refused}");
    }
}

fn incompatible(compatibility: Compatibility, old: Value, new: Value) -> Vec<String> {
    incompatibilities(compatibility, &old, &new).iter().map(Fault::to_string).collect()
}

#[test]
fn a_new_version_that_breaks_readers_is_told_where() {
    let object = |properties: Value, required: Value| json!({"type": "object", "properties": properties, "required": required});
    let old = object(
        json!({"id": {"type": "string"}, "sum": {"type": "integer", "minimum": 1}}),
        json!(["id"]),
    );
    for (new, backward, forward) in [
        (old.clone(), None, None),
        // A field more that may be missing hurts nobody.
        (
            object(
                json!({"id": {"type": "string"}, "sum": {"type": "integer", "minimum": 1}, "note": {"type": "string"}}),
                json!(["id"]),
            ),
            None,
            None,
        ),
        (
            object(
                json!({"id": {"type": "string"}, "sum": {"type": "integer", "minimum": 1}}),
                json!(["id", "sum"]),
            ),
            Some("`data.sum` is required in the new version, but not in the old version"),
            None,
        ),
        (
            object(
                json!({"id": {"type": "string"}, "sum": {"type": "number", "minimum": 1}}),
                json!(["id"]),
            ),
            None,
            Some("`data.sum` can be number in the new version, but not in the old version"),
        ),
        (
            object(
                json!({"id": {"type": "string"}, "sum": {"type": "integer", "minimum": 2}}),
                json!(["id"]),
            ),
            Some("`data.sum` has `minimum` 2 in the new version, but 1 in the old version"),
            None,
        ),
        (
            object(
                json!({"id": {"enum": ["a", "b"]}, "sum": {"type": "integer", "minimum": 1}}),
                json!(["id"]),
            ),
            Some(
                "`data.id` has `enum` [\"a\",\"b\"] in the new version, but none in the old version",
            ),
            None,
        ),
        (
            object(
                json!({"id": {"type": ["string", "null"]}, "sum": {"type": "integer", "minimum": 1}}),
                json!([]),
            ),
            None,
            Some("`data.id` is required in the old version, but not in the new version"),
        ),
    ] {
        for (compatibility, expected) in
            [(Compatibility::Backward, backward), (Compatibility::Forward, forward)]
        {
            let faults = incompatible(compatibility, old.clone(), new.clone());
            assert_eq!(faults.first().map(String::as_str), expected, "{compatibility:?} {new}");
        }
        assert_eq!(
            incompatible(Compatibility::Full, old.clone(), new.clone()).is_empty(),
            backward.or(forward).is_none()
        );
        assert!(incompatible(Compatibility::None, old.clone(), new).is_empty());
    }
}

#[test]
fn choices_references_and_parts_are_compared_by_what_they_mean() {
    let text = json!({"type": "string"});
    for (old, new, fault) in [
        (text.clone(), json!({"anyOf": [{"type": "string"}, {"type": "null"}]}), None),
        (
            json!({"type": ["string", "null"]}),
            json!({"oneOf": [{"type": "null"}, {"type": "string"}]}),
            None,
        ),
        (
            json!({"anyOf": [{"type": "string"}, {"type": "null"}]}),
            text.clone(),
            Some("`data` can be null in the old version, but not in the new version"),
        ),
        (text, json!({"$ref": "#/$defs/a", "$defs": {"a": {"type": "string"}}}), None),
        (
            json!({"allOf": [{"required": ["a"]}, {"required": ["b"]}]}),
            json!({"required": ["a", "b"]}),
            None,
        ),
        (
            json!({"required": ["a"]}),
            json!({"allOf": [{"required": ["a"]}, {"required": ["b"]}]}),
            Some("`data.b` is required in the new version, but not in the old version"),
        ),
        (
            json!({"enum": ["a", "b"]}),
            json!({"type": "string", "maxLength": 1, "pattern": "^[ab]$"}),
            None,
        ),
        (
            json!({"enum": ["a", "bb"]}),
            json!({"type": "string", "maxLength": 1}),
            Some("`data` has `maxLength` 1 in the new version, but none in the old version"),
        ),
        (json!({"items": {"type": "integer"}}), json!({"items": {"type": "number"}}), None),
        (
            json!({"items": {"type": "number"}}),
            json!({"items": {"type": "integer"}}),
            Some("`data[*]` can be number in the old version, but not in the new version"),
        ),
        (
            json!({"properties": {"a": {}}}),
            json!({"properties": {"b": {}}, "additionalProperties": false}),
            Some("`data.a` is not allowed in the new version"),
        ),
        (
            json!({"properties": {"a": {}}, "additionalProperties": true}),
            json!({"properties": {"a": {}, "b": {"type": "string"}}}),
            Some(
                "`data.b` can be null or boolean or integer or number or array or object in the old version, but not in the new version",
            ),
        ),
        (json!({"not": {"const": 1}}), json!({"not": {"const": 1}}), None),
        (
            json!({}),
            json!({"not": {"const": 1}}),
            Some("`data` has `not` {\"const\":1} in the new version, but none in the old version"),
        ),
        (
            json!({}),
            json!({"$ref": "#other"}),
            Some("`data` cannot be compared, because `#other` cannot be resolved"),
        ),
    ] {
        let faults = incompatible(Compatibility::Backward, old.clone(), new.clone());
        assert_eq!(faults.first().map(String::as_str), fault, "{old} {new}");
    }
}

#[test]
fn a_looser_constraint_is_backward_compatible_and_a_stricter_one_is_not() {
    let text = json!({"type": "string"});
    let number = json!({"type": "number"});
    for (strict, loose) in [
        (json!({"multipleOf": 6}), json!({"multipleOf": 1.5})),
        (json!({"not": {"enum": [1, 2]}}), json!({"not": {"const": 1}})),
        (json!({"contains": text, "minContains": 3}), json!({"contains": text, "minContains": 2})),
        (json!({"contains": text, "maxContains": 2}), json!({"contains": text, "maxContains": 3})),
        (
            json!({"dependentRequired": {"a": ["b", "c"]}}),
            json!({"dependentRequired": {"a": ["c"]}}),
        ),
        (json!({"dependentSchemas": {"a": {"required": ["b"]}}}), json!({"dependentSchemas": {}})),
        (
            json!({"properties": {"n_1": {"type": "integer"}}, "additionalProperties": false}),
            json!({"patternProperties": {"^n_": number}, "additionalProperties": false}),
        ),
        (
            json!({"prefixItems": [text], "unevaluatedItems": text}),
            json!({"prefixItems": [text, {"type": ["string", "null"]}], "unevaluatedItems": text}),
        ),
        (
            json!({"properties": {"a": {"type": "integer"}}, "unevaluatedProperties": number}),
            json!({ "unevaluatedProperties": number }),
        ),
    ] {
        assert_eq!(incompatible(Compatibility::Backward, strict.clone(), loose.clone()), [""; 0]);
        let faults = incompatible(Compatibility::Backward, loose.clone(), strict.clone());
        assert!(!faults.is_empty(), "{loose} to {strict}");
    }
}

#[test]
fn schemas_that_refer_to_themselves_are_compared() {
    let tree = |leaf: &str| {
        json!({"$ref": "#/$defs/t", "$defs": {"t": {"type": "object",
        "properties": {"left": {"$ref": "#/$defs/t"}, "right": {"$ref": "#/$defs/t"}, "leaf": {"type": leaf}}}}})
    };
    assert!(incompatible(Compatibility::Full, tree("string"), tree("string")).is_empty());
    assert_eq!(incompatible(Compatibility::Backward, tree("number"), tree("integer")).len(), 1);
}

/// Definitions `a0` to `aN`, each made from the reference to the next one.
fn chain(count: usize, link: impl Fn(Value) -> Value) -> Value {
    let mut definitions: serde_json::Map<String, Value> = (0..count)
        .map(|at| (format!("a{at}"), link(json!({"$ref": format!("#/$defs/a{}", at + 1)}))))
        .collect();
    definitions.insert(format!("a{count}"), json!({"type": "object"}));
    json!({"$ref": "#/$defs/a0", "$defs": definitions})
}

fn nested(depth: usize) -> Value {
    (0..depth).fold(json!({}), |inner, _| json!({ "x": inner }))
}

/// A thread of the proxy has 2 MiB of stack, and a check must leave a part of it to its callers.
#[test]
fn entangled_schemas_take_neither_the_stack_nor_the_day() {
    let thread = std::thread::Builder::new().stack_size(1536 * 1024);
    thread.spawn(check_entangled_schemas).unwrap().join().unwrap();
}

fn check_entangled_schemas() {
    let refused = |schema: &Value| Checker::new(schema).map(|_| ()).unwrap_err().reason;
    assert!(refused(&json!({"$ref": "#"})).contains("back to itself"));
    let circle = json!({"anyOf": [{"not": {"$ref": "#"}}, {"type": "string"}]});
    assert!(refused(&circle).contains("back to itself"));
    assert!(refused(&chain(5000, |next| json!({"allOf": [next]}))).contains("more than 32"));
    // Twice as many questions with each step.
    let twice = chain(15, |next| json!({"allOf": [next, next]}));
    let faults = Checker::new(&twice).unwrap().check_data(&json!(1));
    assert!(faults[0].error.contains("too many branches"), "{faults:?}");
    let wide = chain(100, |next| json!({"properties": {"x": next, "y": next}}));
    assert!(Checker::new(&wide).unwrap().check_data(&nested(100)).is_empty());
    let wide = chain(40, |next| json!({"properties": {"x": next, "y": next}}));
    assert!(incompatibilities(Compatibility::Full, &wide, &wide).is_empty());
    let long = chain(4800, |next| json!({"properties": {"x": next}}));
    assert!(Checker::new(&long).unwrap().check_data(&nested(120)).is_empty());
    assert!(!incompatibilities(Compatibility::Full, &long, &long).is_empty(), "not compared");
    // As deep as events can be, with as long a way as there may be at each step.
    let tree = json!({"$ref": "#/$defs/t", "$defs": {"t": (0..15).fold(
        json!({"type": "object", "properties": {"x": {"$ref": "#/$defs/t"}}}),
        |inner, _| json!({"allOf": [inner]}))}});
    let checker = Checker::new(&tree).unwrap();
    assert!(checker.check_data(&nested(126)).is_empty());
    let faults = |depth| checker.check_data(&(0..depth).fold(json!(1), |it, _| json!({ "x": it })));
    assert_eq!(faults(46)[0].path, format!("data{}", ".x".repeat(46)));
    assert!(faults(126)[0].error.contains("too many branches"));
}
