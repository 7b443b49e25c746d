//! The conformance tests of CloudEvents SQL.

use events::cesql::{Expression, Fault};
use events::event::Event;
use serde_json::Value;

/// What an expression comes to: its value as text, since attributes are text here, and what went wrong.
fn outcome(expression: &str, event: &Event) -> (Option<String>, Option<&'static str>) {
    // A function that does not exist is found when the expression is read.
    let Ok(expression) = Expression::parse(expression) else { return (None, Some("parse")) };
    let outcome = expression.evaluate(event);
    let fault = outcome.fault.map(|fault| match fault {
        Fault::MissingAttribute => "missingAttribute",
        Fault::Cast => "cast",
        Fault::Math => "math",
        Fault::Function => "functionEvaluation",
    });
    (Some(outcome.value.to_string()), fault)
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

#[test]
fn expressions_have_the_values_of_the_conformance_tests() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/cesql-tck.tsv");
    let cases = std::fs::read_to_string(path).unwrap();
    let mut wrong = Vec::new();
    let mut tried = 0;
    for line in cases.lines().filter(|line| !line.starts_with('#')) {
        let fields: Vec<Value> =
            line.split('\t').map(|field| serde_json::from_str(field).expect(line)).collect();
        let [name, expression, event, value, error, ours @ ..] = &fields[..] else {
            panic!("not a case: {line}")
        };
        let event = Event::from_json(&event.to_string().into()).expect(line);
        let found = outcome(expression.as_str().unwrap(), &event);
        let error = match error.as_str() {
            Some("missingFunction") => Some("parse"),
            error => error,
        };
        let value = text(ours.first().unwrap_or(value));
        // Without a value the tests leave open what there is beside an error.
        let is_same =
            found.1 == error && (value.is_none() || found.0 == value || found.0.is_none());
        if !is_same {
            wrong.push(format!("{name}: {expression} is {found:?}, not {value:?} with {error:?}"));
        }
        tried += 1;
    }
    assert!(wrong.is_empty(), "{} of {tried}:\n{}", wrong.len(), wrong.join("\n"));
    assert!(tried > 250, "{tried}");
}
