//! Reads the paths of a search, such as `$.order.items[0].name`, and the bodies to which they apply.

use json::Json;
use json::path::Path;

/// Reads the path at the start of `text`, and returns the rest of the text.
pub(crate) fn read_path(text: &str) -> Result<(Path, &str), String> {
    Path::parse_prefix(text).map_err(|_| {
        let word = text.split_whitespace().next().unwrap_or_default();
        format!(
            "`{word}` is not a valid path; use a form such as $.order.items[0].name or $[\"a b\"]"
        )
    })
}

/// Parses a body, which may begin with a byte-order mark.
pub(crate) fn document(body: &[u8]) -> Option<Json<'_>> {
    json::parse(protocol::text::unmarked(str::from_utf8(body).ok()?).as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use events::event::Event;
    use events::pattern::Dialect;
    use events::transform::{Transform, TransformError};
    use json::quoted;

    use super::*;

    const BODY: &str = r#"{"id":123456789012345678901234,"a b":1,"it's":2,"a-b":3,"名":4,"q\"":5,"o":{"x":6,"y":7},
        "items":[{"n":8},{"n":9},{"n":12345678901234567890.123}]}"#;

    /// The values that a search finds, separated by commas.
    fn search(path: &str, body: &str) -> String {
        let query = format!("{path} = 1");
        let (path, rest) = read_path(&query).unwrap();
        assert_eq!(rest, " = 1", "{query}");
        let body = document(body.as_bytes()).unwrap();
        path.search(&body).iter().map(|it| it.to_text()).collect::<Vec<_>>().join(",")
    }

    /// A flow that maps its input to `{"v": PATH}`, with a test that expects this data.
    fn flow(path: &str, expected: &str) -> Result<flow::Plan, flow::DefinitionError> {
        let path = quoted(path);
        flow::Plan::compile(&flow::Definition::from_json(&format!(
            r#"{{"name": "f", "source": {{"type": "rocketmq", "config": {{"topic": "in"}}}},
                "steps": [{{"map": {{"v": {path}}}}}], "targets": [{{"name": "out", "type": "stdout"}}],
                "tests": [{{"in": [{{"data": {BODY}}}], "out": [{{"data": {expected}}}]}}]}}"#
        ))?)
    }

    #[test]
    fn rules_flows_and_the_search_find_the_same_values() {
        let event = Event { data: Some(BODY.into()), ..Event::new("1", "/s", "t") };
        for (path, expected) in [
            ("$.id", "123456789012345678901234"),
            ("$['a b']", "1"),
            (r#"$[ "a b" ]"#, "1"),
            (r"$['it\'s']", "2"),
            ("$.a-b", "3"),
            ("$.名", "4"),
            (r#"$["q\""]"#, "5"),
            ("$.o['x']", "6"),
            ("$.items[0].n", "8"),
            ("$.items[-1]", r#"{"n":12345678901234567890.123}"#),
            ("$.items[*].n", "[8,9,12345678901234567890.123]"),
            ("$.items[:2].n", "[8,9]"),
            ("$.items[1::-1].n", "[9,8]"),
            ("$.items[1, 0].n", "[9,8]"),
            ("$.o.*", "[6,7]"),
            ("$..n", "[8,9,12345678901234567890.123]"),
            ("$.none[*]", "[]"),
            ("$.items[3]", ""),
            ("$.items[-4]", ""),
            ("$.id.x", ""),
        ] {
            assert_eq!(search(path, BODY), expected.trim_matches(['[', ']']), "{path}");
            let in_event = path.replacen('$', "$.data", 1);
            let by_rule = match Transform::path(&in_event, Dialect::Ferro).unwrap().apply(&event) {
                Err(TransformError::Missing(_)) => String::new(),
                found => found.unwrap().text,
            };
            assert_eq!(by_rule, expected, "{path}");
            let data = if expected.is_empty() {
                "{}".to_owned()
            } else {
                format!(r#"{{"v":{expected}}}"#)
            };
            let results = flow::run_tests(&flow(&in_event, &data).unwrap());
            assert!(results[0].failures.is_empty(), "{path}: {:?}", results[0].failures);
        }
        for path in
            ["$.data.", "$.data[", "$.data[x]", "$.data['a]", "$.data[?@.a]", "$.data..a..b"]
        {
            assert!(read_path(path).is_err(), "{path}");
            assert!(Transform::path(path, Dialect::Ferro).is_err(), "{path}");
            assert!(flow(path, "{}").is_err(), "{path}");
        }
    }

    #[test]
    fn a_search_applies_keys_to_elements_and_accepts_more_names() {
        let body = r#"{"@a:b/c":1,"a\\b":2,"a\"b":3,"d":4,"d":5,"l":[{"n":6},[{"n":7}]]}"#;
        for (path, expected) in [
            ("$.@a:b/c", "1"),
            (r#"$["a\b"]"#, "2"),
            (r#"$["a"b"]"#, "3"),
            ("$.d", "4,5"),
            ("$.l.n", "6,7"),
            ("$.l[+0].n", "6"),
            ("$.l[0,0].n", "6"),
            (&format!("$.{}", "x".repeat(2000)), ""),
        ] {
            assert_eq!(search(path, body), expected, "{path}");
        }
        let many = format!("[{}1]", "0,".repeat(20_000));
        assert!(search("$[*]", &many).ends_with('1'));
    }
}
