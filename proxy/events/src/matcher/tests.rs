use super::*;
use crate::filter::Language;
use crate::pattern::{Dialect, Pattern};

fn pattern(text: &str) -> Pattern {
    Pattern::parse(text, Dialect::Ferro).unwrap()
}

fn event(data: &str) -> Event {
    let mut event = Event::new("1", "s", "t");
    event.data = Some(data.to_owned().into());
    event
}

#[test]
fn what_goes_leaves_nothing_behind() {
    let mut matcher = Matcher::new();
    let kinds = [
        r#"["x"]"#,
        r#"["x", 1, null, {"prefix": "a"}]"#,
        r#"[{"suffix": "a"}]"#,
        r#"[{"wildcard": "*abcde*"}]"#,
        r#"[{"numeric": [">", 1]}]"#,
        r#"[{"cidr": "10.0.0.0/8"}]"#,
        r#"[{"anything-but": 1}, {"exists": false}]"#,
    ];
    for round in 0..2 {
        for (id, kind) in kinds.iter().enumerate() {
            let text = format!(r#"{{"data": {{"a": {kind}, "b": {{"c": ["{round}"]}}}}}}"#);
            matcher.insert(id, &pattern(&text));
            matcher.insert(id + 100, &pattern(&format!(r#"{{"subject": {kind}}}"#)));
        }
    }
    assert_eq!(matcher.len(), 2 * kinds.len());
    for id in 0..kinds.len() {
        assert!(matcher.remove(&id) && matcher.remove(&(id + 100)));
        assert!(!matcher.remove(&id));
    }
    assert!(matcher.is_empty() && matcher.ferro.index.is_empty() && matcher.ferro.paths.is_empty());
    assert_eq!((matcher.unselective(), matcher.ferro.combinations.len()), (0, 0));
}

/// The product of the paths and the elements exceeds 32 bits.
#[test]
fn a_long_array_under_many_paths_is_scanned_to_its_end() {
    let mut matcher = Matcher::new();
    for id in 0..4000 {
        matcher.insert(id, &pattern(&format!(r#"{{"data": {{"k{id}": [1]}}}}"#)));
    }
    let data = format!(r#"[{}{{"k1": 2, "k2": 1}}, {{"k3": 1}}]"#, "0,".repeat(1_100_000));
    let mut found = matcher.matches(&event(&data));
    found.sort_unstable();
    assert_eq!(found, [2, 3]);
}

#[test]
fn languages_mix() {
    let mut matcher = Matcher::new();
    matcher.insert("all", &Pattern::everything());
    matcher.insert("pattern", &pattern(r#"{"data": {"a": [1]}}"#));
    for (id, text, language) in [
        ("cesql", "type = 't'", Language::Cesql),
        ("other", "type = 'u'", Language::Cesql),
        ("sql", "type IN ('t')", Language::Sql),
        ("other sql", "type IN ('u')", Language::Sql),
    ] {
        matcher.insert(id, Filter::parse(text, language).unwrap());
    }
    let mut found = matcher.matches(&event(r#"{"a": 1}"#));
    found.sort_unstable();
    assert_eq!(found, ["all", "cesql", "pattern", "sql"]);
}

/// The event contains both values of every rule, but only one rule has both in the same array
/// element.
#[test]
fn long_arrays_are_judged_element_by_element() {
    let mut matcher = Matcher::new();
    for id in 0..2_000 {
        let other = if id == 700 { id } else { id + 1 };
        let text = format!(r#"{{"data": {{"e": {{"f": ["{id}"], "g": ["{other}"]}}}}}}"#);
        matcher.insert(id, &pattern(&text));
    }
    let elements = (0..20_000).map(|id| format!(r#"{{"f": "{id}", "g": "{id}"}}"#));
    let data = format!(r#"{{"e": [{}]}}"#, elements.collect::<Vec<_>>().join(","));
    assert_eq!(matcher.matches(&event(&data)), [700]);
}

#[test]
fn many_ranges_are_found_while_some_come_and_go() {
    let range = |id: u32| (id * 37 % 500, id * 37 % 500 + if id == 7 { 200 } else { 1 + id % 9 });
    let mut matcher = Matcher::new();
    for id in 0..300 {
        let (from, to) = range(id);
        matcher.insert(
            id,
            &pattern(&format!(
                r#"{{"data": {{"n": [{{"numeric": [">=", {from}, "<=", {to}]}}]}}}}"#
            )),
        );
    }
    assert!((200..300).all(|id| matcher.remove(&id)));
    for n in 0..520 {
        let expected: Vec<u32> =
            (0..200).filter(|id| range(*id).0 <= n && n <= range(*id).1).collect();
        assert_eq!(matcher.matches(&event(&format!(r#"{{"n": {n}}}"#))), expected, "{n}");
    }
}

#[test]
fn amazons_patterns_see_the_event_that_amazons_targets_receive() {
    let many_dots = format!(r#"{{"a{}": 1, "a.b": 1}}"#, ".a".repeat(100_000));
    let both = r#"{"detail": {"a.b": [1], "a": {"c": [2]}}}"#;
    for (text, data, expected) in [
        (r#"{"version": ["0"]}"#, "{}", true),
        (r#"{"version": [{"exists": false}]}"#, "{}", false),
        (r#"{"replay-name": ["monday"], "detail-type": ["t"]}"#, "{}", true),
        (r#"{"replay-name": [{"exists": false}]}"#, "{}", false),
        (r#"{"subject": ["door"], "type": ["t"], "data": {"a": [1]}}"#, r#"{"a": 1}"#, true),
        (r#"{"detail": {"a.b": [1]}}"#, r#"{"a.b": 1}"#, true),
        (r#"{"detail": {"a.b": [1]}}"#, r#"{"a": {"b": 1}}"#, true),
        (r#"{"detail": {"a.b": [1]}}"#, r#"{"a": {"b": 2}, "a\u002eb": 1}"#, true),
        (r#"{"detail": {"a.b": [1]}}"#, r#"{"a.b": {"b": 1}}"#, false),
        (r#"{"detail": {"a.b": [1]}}"#, &many_dots, true),
        (r#"{"detail": {"a\\.b": [1]}}"#, r#"{"a.b": 1}"#, true),
        (r#"{"detail.a": {"b.c": [1]}}"#, r#"{"a.b": {"c": 1}}"#, true),
        (r#"{"detail": {"a.b": [{"exists": false}]}}"#, r#"{"a.b": 1}"#, false),
        (r#"{"detail": {"a.b": [{"exists": false}]}}"#, r#"{"a.c": 1}"#, true),
        (both, r#"{"a.b": 1, "a.c": 2}"#, true),
        (both, r#"{"a": {"b": 1}, "a.c": 2}"#, true),
        (both, r#"{"a": [{"b": 1}, {"c": 2}], "a.d": 3}"#, false),
        (r#"{"detail": {"x": {"a.b": [1], "c": [2]}}}"#, r#"{"x": [{"a.b": 1, "c": 2}]}"#, true),
        (r#"{"detail": {"x": {"a.b": [1], "c": [2]}}}"#, r#"{"x": [{"a.b": 1}, {"c": 2}]}"#, false),
    ] {
        let mut event = event(data);
        event.set("subject", "door").unwrap();
        event.set(crate::event::REPLAY, "monday").unwrap();
        let pattern = Pattern::parse(text, Dialect::Aws).unwrap();
        let mut matcher = Matcher::new();
        matcher.insert((), &pattern);
        let found = [
            !matcher.matches(&event).is_empty(),
            pattern.matches(&event),
            pattern.explain(&event).matched,
        ];
        assert_eq!(found, [expected; 3], "{text} on {data:.80}");
        if !text.contains("subject") {
            let delivered = crate::view::aws(&event).to_text();
            assert_eq!(pattern.matches_document(delivered.as_bytes()), Ok(expected), "{text}");
        }
    }
}

#[test]
fn a_rule_that_changes_its_dialect_matches_only_in_the_new_one() {
    let text = r#"{"version": ["0"]}"#;
    let mut matcher = Matcher::new();
    matcher.insert("r", &Pattern::parse(text, Dialect::Aws).unwrap());
    assert_eq!(matcher.matches(&event("{}")), ["r"]);
    matcher.insert("r", &pattern(text));
    assert_eq!((matcher.len(), matcher.matches(&event("{}")).len()), (1, 0));
}
