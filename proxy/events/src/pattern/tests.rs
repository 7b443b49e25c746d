use super::*;

#[test]
fn errors_say_where_and_why() {
    for (pattern, line, column, sentence) in [
        (
            "{\"a\":\n  \"x\"}",
            2,
            3,
            "`a` is a string, but the values to match must be in an array, such as [\"x\"]",
        ),
        ("{}", 1, 1, "an empty object is not allowed"),
        (r#"{"ä":[{"prefx":"a"}]}"#, 1, 8, "unknown operator `prefx`"),
        (r#"{"a":["x"],"a":["y"]}"#, 1, 12, "`a` appears twice"),
        (r#"{"a":[{"regex":"(a"}]}"#, 1, 16, "unclosed group"),
        (r#"{"a":[{"regex":"(a{900}){900}"}]}"#, 1, 16, "too large"),
        (r#"{"a":[{"numeric":[">",9,"<",1]}]}"#, 1, 18, "no number is within this range"),
        (r#"{"a":["x"]}x"#, 1, 12, "unexpected data after the end"),
        (r#"{"$or":[{"a":[1]}]}"#, 1, 2, "`$or` requires at least two branches"),
    ] {
        let error = Pattern::parse(pattern, Dialect::Ferro).unwrap_err();
        assert_eq!((error.line, error.column), (line, column), "{pattern}: {error}");
        assert!(error.message.contains(sentence), "{pattern}: {error}");
    }
}

#[test]
fn data_that_is_not_read_as_json_is_named_as_the_cause() {
    let pattern = Pattern::parse(r#"{"data": {"a": [1]}}"#, Dialect::Ferro).unwrap();
    for (kind, data, end) in [
        ("text/plain", r#"{"a": 1}"#, "its content type is text/plain."),
        ("application/json", r#"{"a": 1,}"#, "The data is not valid JSON."),
        ("application/json", "{}", "the pattern requires [1]."),
    ] {
        let mut event = Event::new("1", "s", "t");
        (event.datacontenttype, event.data) = (Some(kind.to_owned()), Some(data.into()));
        let reason = pattern.explain(&event).reason;
        assert!(reason.ends_with(end), "{reason}");
    }
}

#[test]
fn anything_but_can_exclude_the_empty_string_by_an_operator() {
    for operator in ["wildcard", "equals-ignore-case"] {
        let text = format!(r#"{{"a": [{{"anything-but": {{"{operator}": ""}}}}]}}"#);
        let pattern = Pattern::parse(&text, Dialect::Aws).unwrap();
        assert!(pattern.matches_document(br#"{"a": "x"}"#).unwrap(), "{text}");
        assert!(!pattern.matches_document(br#"{"a": ""}"#).unwrap(), "{text}");
    }
    assert!(Pattern::parse(r#"{"a": [{"anything-but": {"prefix": ""}}]}"#, Dialect::Aws).is_err());
}
