//! What `docs/reference/event-patterns.md` says holds.

use events::event::Event;
use events::filter::{Filter, Language};
use events::pattern::{Dialect, Pattern};
use events::rule::Parameter;
use events::transform::edit::{Edit, Edits};

const PAGE: &str = include_str!("../../../docs/reference/event-patterns.md");

/// The rows of the tables whose first column has this name.
fn rows(column: &str) -> Vec<Vec<&'static str>> {
    let mut rows = Vec::new();
    let mut within = false;
    for line in PAGE.lines() {
        let cells: Vec<_> = line.trim_matches('|').split(" | ").map(str::trim).collect();
        if !line.starts_with('|') {
            within = false;
        } else if cells[0] == column {
            within = true;
        } else if within && !line.starts_with("| ---") {
            rows.push(cells);
        }
    }
    assert!(!rows.is_empty(), "no table of {column}");
    rows
}

/// What stands in backticks, and dashes.
fn codes(cell: &str) -> Vec<Option<&str>> {
    let mut codes: Vec<_> = cell.split('`').skip(1).step_by(2).map(Some).collect();
    if cell.split('`').step_by(2).any(|between| between.contains('–')) {
        codes.push(None);
    }
    codes
}

#[test]
fn patterns_match_as_the_page_says() {
    let mut tried = 0;
    for row in rows("pattern") {
        let pattern = codes(row[0])[0].expect("a pattern");
        let short = pattern.starts_with('[');
        let text = if short { format!("{{\"a\": {pattern}}}") } else { pattern.into() };
        let pattern = Pattern::parse(&text, Dialect::Ferro).expect(&text);
        for (cell, expected) in [(row[1], true), (row[2], false)] {
            for value in codes(cell) {
                let document = match value {
                    Some(value) if short => format!("{{\"a\": {value}}}"),
                    value => value.unwrap_or("{}").into(),
                };
                let matched = pattern.matches_document(document.as_bytes()).expect(&document);
                assert_eq!(matched, expected, "{text} on {document}");
                let explanation = pattern.explain_document(document.as_bytes()).expect(&document);
                assert_eq!(explanation.matched, expected);
                tried += 1;
            }
        }
    }
    assert!(tried > 80, "{tried}");
}

fn event() -> Event {
    let start = PAGE.find("{\"specversion\"").expect("an event");
    let document = PAGE[start..].split("```").next().expect("its end").trim();
    Event::from_json(&document.into()).expect("an event")
}

#[test]
fn parameters_come_out_as_the_page_says() {
    for row in rows("parameter") {
        let parameter = codes(row[0])[0].expect("a parameter");
        let parameter: Parameter = serde_json::from_str(parameter).expect(parameter);
        let transform = parameter.interpreted().transform(Dialect::Ferro);
        let output = transform.and_then(|transform| transform.apply(&event()));
        let output = output.expect(row[0]);
        match codes(row[1])[..] {
            [Some(expected)] => assert_eq!(output.text, expected),
            _ => assert_eq!(Event::from_json(&output.text.into()), Ok(event())),
        }
    }
}

#[test]
fn conditions_come_out_as_the_page_says() {
    for row in rows("`expr`") {
        let filter = Filter::parse(row[0].trim_matches('`'), Language::Expr).expect(row[0]);
        let outcome = match (filter.matches(&event()), filter.failure(&event())) {
            (true, Some(_)) => "fails",
            (true, None) => "matches",
            (false, _) => "does not match",
        };
        assert_eq!(outcome, row[1], "{}", row[0]);
    }
}

#[test]
fn fields_are_changed_as_the_page_says() {
    let edits = rows("change").into_iter().map(|row| {
        let edit = codes(row[0])[0].expect("a change");
        serde_json::from_str::<Edit>(edit).expect(edit).interpreted()
    });
    let edits = Edits::parse(&edits.collect::<Vec<_>>()).expect("changes");
    let changed = edits.apply(&event()).expect("a changed event").into_owned();
    let expected = PAGE.split("produce the data `").nth(1).and_then(|rest| rest.split('`').next());
    assert_eq!(changed.data.as_deref().map(String::from_utf8_lossy).as_deref(), expected);
}

#[test]
fn the_pattern_of_the_page_matches_its_event() {
    let start = PAGE.find("{\"type\": [").expect("a pattern");
    let text = PAGE[start..].lines().next().expect("a line");
    assert!(Pattern::parse(text, Dialect::Ferro).expect(text).matches(&event()));
}
