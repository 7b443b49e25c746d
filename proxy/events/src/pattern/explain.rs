//! Explains why an event matches a pattern or not: each predicate with the values that it tested.

use json::decimal::Decimal;
use json::{Json, Value};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Pattern;
use super::expr::{Expr, Field};
use super::tree::{Term, Tree};
use crate::event::{DataForm, Event};

/// Values shown for one predicate.
const SEEN_MAX: usize = 10;
/// Bytes shown of one value.
const SEEN_BYTES_MAX: usize = 1024;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Explanation {
    pub matched: bool,
    /// One sentence.
    pub reason: String,
    pub predicates: Vec<Finding>,
}

/// The result for one path of the pattern.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Predicate")]
pub struct Finding {
    /// As the pattern names it: `data.order.state`.
    pub path: String,
    /// The alternatives of the pattern.
    pub wanted: serde_json::Value,
    /// The event's values at the path, ten at the most; none if there is nothing.
    pub seen: Vec<serde_json::Value>,
    /// Whether this predicate holds by itself.
    pub matched: bool,
    /// The enclosing operator, if the predicate need not hold by itself: `$or[1]`, `$not`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub within: String,
}

impl Explanation {
    /// Whether the pattern reads the data, and no attribute alone excludes the event.
    pub(crate) fn depends_on_data(&self) -> bool {
        let reads_data =
            |it: &Finding| matches!(it.path.split('.').next(), Some("data" | "detail"));
        self.predicates.iter().any(reads_data)
            && self
                .predicates
                .iter()
                .all(|it| it.matched || !it.within.is_empty() || reads_data(it))
    }
}

pub(super) fn explain(pattern: &Pattern, event: &Json<'_>) -> Explanation {
    let matched = pattern.holds(event);
    let mut findings = Findings { event, all: Vec::new() };
    if let Some(expr) = &pattern.expr {
        findings.add(expr, &[], "");
    }
    let predicates = findings.all;
    let reason = match (matched, &pattern.expr) {
        (true, None) => "The pattern matches every event.".into(),
        (true, _) => "The event matches.".into(),
        (false, _) => refusal(&predicates),
    };
    Explanation { matched, reason, predicates }
}

/// Adds the cause where a pattern finds no fields because the data is not read as JSON.
pub(super) fn note_data(explanation: &mut Explanation, event: &Event) {
    if let Some(reason) = event.decode_error().filter(|_| explanation.depends_on_data()) {
        explanation.reason += &format!(" The data cannot be decoded: {reason}.");
        return;
    }
    let is_opaque = matches!(event.data_form(), DataForm::Text(_) | DataForm::Bytes(_));
    let is_missed = |finding: &Finding| !finding.matched && finding.path.starts_with("data.");
    if explanation.matched || !is_opaque || !explanation.predicates.iter().any(is_missed) {
        return;
    }
    explanation.reason += &match &event.datacontenttype {
        Some(kind) if !event.says_json() => {
            format!(" The data is not parsed as JSON, because its content type is {kind}.")
        }
        _ => " The data is not valid JSON.".to_owned(),
    };
}

fn refusal(predicates: &[Finding]) -> String {
    let outside = predicates.iter().find(|finding| finding.within.is_empty() && !finding.matched);
    if let Some(finding) = outside {
        let seen = match &*finding.seen {
            [] => "is missing".into(),
            [one] => format!("is {one}"),
            [first, ..] => format!("has {first} and other values"),
        };
        return format!("`{}` {seen}; the pattern requires {}.", finding.path, finding.wanted);
    }
    if predicates.iter().all(|finding| finding.matched && finding.within.is_empty()) {
        return "Each condition matches some array element, but no single element matches all of them."
            .into();
    }
    "Either no branch of `$or` matches together with the rest of the pattern, or a `$not` condition excludes the event.".into()
}

struct Findings<'e, 'a> {
    event: &'e Json<'a>,
    all: Vec<Finding>,
}

impl Findings<'_, '_> {
    fn add(&mut self, expr: &Expr, base: &[Box<str>], within: &str) {
        let inside = |part: &str| match within {
            "" => part.to_owned(),
            _ => format!("{within}.{part}"),
        };
        match expr {
            Expr::All(parts) => parts.iter().for_each(|part| self.add(part, base, within)),
            Expr::Any(branches) => {
                for (index, branch) in branches.iter().enumerate() {
                    self.add(branch, base, &inside(&format!("$or[{index}]")));
                }
            }
            Expr::Not(path, inner) => self.add(inner, &[base, &path[..]].concat(), &inside("$not")),
            Expr::Field(field) => {
                let path = [base, &field.path[..]].concat();
                let mut seen = Vec::new();
                collect(self.event, &path, &mut seen);
                self.all.push(Finding {
                    path: field.shown.to_string(),
                    wanted: serde_json::from_str(&field.wanted).unwrap_or_default(),
                    seen,
                    matched: alone(field, base, self.event),
                    within: within.into(),
                });
            }
        }
    }
}

/// Whether a field matches when it is evaluated without the rest of the pattern.
fn alone(field: &std::sync::Arc<Field>, base: &[Box<str>], event: &Json<'_>) -> bool {
    let is = (!field.any.is_empty()).then(|| Term::Is(field.clone()));
    let absent = field.absent.then(|| Term::Absent(field.clone()));
    let mut terms = is.into_iter().chain(absent);
    terms.any(|term| Tree::new(&[term]).below(base).holds(Some(event)))
}

/// Collects the scalar values at a path, including those inside arrays.
fn collect(json: &Json<'_>, path: &[Box<str>], seen: &mut Vec<serde_json::Value>) {
    match (&json.value, path) {
        _ if seen.len() >= SEEN_MAX => {}
        (Value::Array(items), _) => items.iter().for_each(|item| collect(item, path, seen)),
        (Value::Object(members), [key, rest @ ..]) => {
            for member in members.iter().filter(|member| member.key == **key) {
                collect(&member.value, rest, seen);
            }
        }
        (value, []) if value.is_scalar() => seen.push(shown(value)),
        _ => {}
    }
}

/// Converts a value for an explanation. A number that JSON parsers would round becomes a string.
fn shown(value: &Value<'_>) -> serde_json::Value {
    match value {
        Value::Number(number) => match serde_json::from_str::<serde_json::Number>(number) {
            Ok(read) if Decimal::parse(&read.to_string()) == Decimal::parse(number) => read.into(),
            _ => cut(number).into(),
        },
        Value::Text(text) => cut(text).into(),
        Value::Bool(truth) => (*truth).into(),
        _ => serde_json::Value::Null,
    }
}

fn cut(text: &str) -> String {
    if text.len() <= SEEN_BYTES_MAX {
        return text.into();
    }
    format!("{}…", &text[..json::boundary(text, SEEN_BYTES_MAX)])
}
