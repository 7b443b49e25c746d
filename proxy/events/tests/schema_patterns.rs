//! The regular expressions of JSON Schemas that need backtracking.

use events::schema::{Checker, Compatibility, incompatibilities, list};
use serde_json::{Value, json};

/// It needs 2^60 steps for [`hard_text`].
const EXPONENTIAL: &str = r"^(a|a)*\1b$";

fn hard_text() -> String {
    "a".repeat(60)
}

fn faults(schema: &Value, data: &Value) -> String {
    let checker = Checker::new(schema).unwrap_or_else(|invalid| panic!("{schema}: {invalid}"));
    list(&checker.check_data(data))
}

#[test]
fn patterns_match_as_in_javascript() {
    for (pattern, matching, other) in [
        (r"^(?!0+$)[0-9]+$", "010", "00"),
        (r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$", "-12.50", "-."),
        (r"^(?=.*[A-Z])(?=.*\d).{4,8}$", "abC1", "abcd1"),
        (r"(?<=\$\d+\.)\d\d", "$10.25", "10.25"),
        (r"(?<!é|ab)c", "bc", "éc abc"),
        (r"^(\w+)-\1$", "ab-ab", "ab-a"),
        (r"^(?<quote>['x]).*?\k<quote>$", "'a'", "'ax"),
        (r"^(?:(a)|b)*\1$", "ab", "ba"),
        (r"^(a*)*(?=b)b$", "aab", "aa"),
        (r"\b(?!no\b)\w+\b", "no yes", "no no"),
        (r"^(?!x)(?i:ab)$", "Ab", "Ac"),
        (r"^[^]+$", "a\nb", ""),
        (r"^a[]?$", "a", "ab"),
        (r"^[\w-.]+$", "a-b.c", "a,b"),
        (r"^{\w+}$", "{a}", "a"),
        (r"^\uD83D\uDE00$", "😀", "a"),
        (r"^[^\uD800-\uDFFF!]$", "a", "!"),
    ] {
        for draft in [
            "http://json-schema.org/draft-07/schema#",
            "https://json-schema.org/draft/2020-12/schema",
        ] {
            let of_values = json!({"$schema": draft, "items": {"pattern": pattern}});
            assert_eq!(faults(&of_values, &json!([matching, 1])), "", "{pattern}");
            let fault = faults(&of_values, &json!([matching, other]));
            assert!(fault.starts_with("`data[1]` does not match \""), "{pattern}: {fault}");
        }
    }
}

#[test]
fn the_names_of_fields_match_such_patterns_too() {
    for (pattern, matching, other) in [
        ("^(?!x-)", "a", "x-a"),
        ("(?<!_)id$", "uid", "_id"),
        (r"^(.)\1$", "aa", "ab"),
        (r"^[\w-.]+$", "a.b", "a,b"),
    ] {
        let schema = json!({"patternProperties": {pattern: {"type": "integer"}}});
        assert_eq!(faults(&schema, &json!({matching: 1, other: "text"})), "", "{pattern}");
        assert!(faults(&schema, &json!({matching: "text"})).contains("integer"), "{pattern}");
    }
}

#[test]
fn long_texts_and_large_counts_are_within_the_limits() {
    let not_blank = json!({"items": {"pattern": r"^(?!\s*$).+$"}});
    assert_eq!(faults(&not_blank, &json!(["x".repeat(500_000)])), "");
    assert_eq!(faults(&not_blank, &json!(vec!["some text"; 100_000])), "");
    assert_eq!(faults(&json!({"pattern": r"^\p{L}[\p{L} ]{1,255}$"}), &json!("Zoë B")), "");
}

#[test]
fn a_pattern_that_reaches_its_limit_never_lets_data_pass() {
    let text = json!(hard_text());
    let nested_scans = "^(?:(?=(?:(?=.*$).)*$).)*$";
    for (schema, data) in [
        (json!({"pattern": EXPONENTIAL}), text.clone()),
        (json!({"not": {"pattern": EXPONENTIAL}}), text.clone()),
        (json!({"if": {"pattern": EXPONENTIAL}, "then": false}), text),
        (json!({"patternProperties": {EXPONENTIAL: false}}), json!({hard_text(): 1})),
        (json!({"pattern": nested_scans}), json!("a".repeat(10_000))),
        // Each of these texts alone is within the limit.
        (json!({"items": {"not": {"pattern": EXPONENTIAL}}}), json!(vec!["a".repeat(14); 1000])),
    ] {
        let fault = faults(&schema, &data);
        assert!(fault.contains("reaches the limit of 2000000 steps"), "{schema}: {fault}");
    }
    assert_eq!(faults(&json!({"pattern": EXPONENTIAL}), &json!("aab")), "");
}

#[test]
fn versions_are_compared_with_such_patterns() {
    let compare = |name: &str, pattern: &str| {
        let old = json!({"properties": {name: {"type": "string"}}, "additionalProperties": false});
        let new = json!({"patternProperties": {pattern: {"type": "integer"}}});
        list(&incompatibilities(Compatibility::Backward, &old, &new))
    };
    assert_eq!(compare("x-a", "^(?!x-)"), "");
    assert!(compare("a", "^(?!x-)").starts_with("`data.a`"));
    assert!(compare(&hard_text(), EXPONENTIAL).contains("reaches the limit"));
}
