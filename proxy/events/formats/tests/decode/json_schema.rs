//! JSON Schemas that refer to other subjects.

use events::schema::{Compatibility, list};
use formats::{Codec, FormatKind};
use serde_json::{Value, json};

const DRAFTS: [&str; 4] = [
    "",
    "http://json-schema.org/draft-04/schema#",
    "http://json-schema.org/draft-07/schema#",
    "https://json-schema.org/draft/2020-12/schema",
];

fn text(schema: &Value, draft: &str) -> String {
    let mut schema = schema.clone();
    if !draft.is_empty() {
        schema["$schema"] = draft.into();
    }
    schema.to_string()
}

#[test]
fn references_are_followed_in_validation_and_in_compatibility() {
    let leaf = json!({"type": "LEAF"});
    let to = |url: &str| json!({"$ref": url});
    for (reference, imports) in [
        ("a.json", json!({"a.json": leaf})),
        ("金额 1", json!({"金额 1": leaf})),
        ("../a.json", json!({"https://example.com/a.json": leaf})),
        ("https://example.com/s/a.json", json!({"a.json": leaf})),
        ("a#/definitions/n", json!({"a": {"$id": "urn:other", "definitions": {"n": leaf}}})),
        ("a", json!({"a": {"$ref": "#/definitions/n", "definitions": {"n": leaf}}})),
        ("d/a", json!({"d/a": to("b"), "b": leaf})),
        ("d/a", json!({"d/a": to("b"), "d/b": leaf})),
        (
            "a",
            json!({"a": {"$id": "urn:x", "allOf": [to("b")]}, "b": {"$id": "urn:x", "type": "LEAF"}}),
        ),
    ] {
        let root = json!({"$id": "https://example.com/s/root", "properties": {"n": to(reference)}});
        for (outer, inner) in DRAFTS.iter().flat_map(|outer| DRAFTS.map(|inner| (outer, inner))) {
            let case = format!("{imports} {outer} {inner}");
            let [narrow, wide] = ["integer", "number"].map(|kind| {
                let imports = imports.as_object().unwrap().iter();
                let imports =
                    imports.map(|(name, it)| (name.clone(), text(it, inner).replace("LEAF", kind)));
                Codec::new(FormatKind::Json, &text(&root, outer), &imports.collect()).expect(&case)
            });
            assert_eq!(narrow.text(), text(&root, outer));
            assert_eq!(narrow.encode(1, r#"{"n":1}"#, None).unwrap(), b"\0\0\0\0\x01{\"n\":1}");
            assert!(narrow.encode(1, r#"{"n":1.5}"#, None).expect_err(&case).contains("`data.n`"));
            assert_eq!(wide.incompatibilities(Compatibility::Backward, &narrow), [], "{case}");
            assert!(
                list(&narrow.incompatibilities(Compatibility::Backward, &wide))
                    .contains("`data.n`"),
                "{case}"
            );
        }
    }
}

#[test]
fn a_reference_keeps_the_meaning_of_its_own_draft() {
    let beside =
        json!({"$ref": "#/definitions/n", "definitions": {"n": {"minimum": 0}}, "minimum": 5});
    for (inner, schema, good, bad) in [
        (1, &json!({"minimum": 1, "exclusiveMinimum": true}), "2", "1"),
        (3, &json!({"exclusiveMinimum": 1}), "2", "1"),
        (0, &json!({"items": [{"type": "null"}]}), "[null,1]", "[1]"),
        (2, &beside, "1", "-1"),
        (3, &beside, "5", "1"),
    ] {
        for outer in DRAFTS {
            let imports = [("a".to_owned(), text(schema, DRAFTS[inner]))].into();
            let codec = Codec::new(FormatKind::Json, &text(&json!({"$ref": "a"}), outer), &imports)
                .expect(outer);
            assert_eq!(
                [good, bad].map(|it| codec.violations(it.as_bytes()).len()),
                [0, 1],
                "{schema} {outer}"
            );
            assert!(codec.decode(b"{").is_err() && codec.decode(b"\"\xff\"").is_err());
        }
    }
}
