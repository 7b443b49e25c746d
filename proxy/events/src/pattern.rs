//! Event patterns, which select the events of a rule. `docs/reference/event-patterns.md` describes the grammar.

mod exact;
mod explain;
pub(crate) mod expr;
pub(crate) mod fold;
mod parse;
pub(crate) mod predicate;
pub(crate) mod tree;

use std::sync::Arc;

pub use exact::keep_exact;
pub use explain::{Explanation, Finding};
pub use parse::{PATTERN_BYTES_MAX, PatternError, REGEX_BYTES_MAX, REGEXES_MAX};
pub use tree::COMBINATIONS_MAX;

use json::{Json, JsonError, Value};

use crate::event::Event;
use crate::view;
use expr::Expr;
use tree::{Term, Tree};

/// The syntax and meaning of a pattern.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Hash,
    Default,
    serde::Serialize,
    serde::Deserialize,
    schemars::JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Dialect {
    #[default]
    Ferro,
    /// As Amazon EventBridge reads them: its operators alone, keys with dots are paths, addresses are compared
    /// as addresses, and `detail-type` and `detail` are the event's type and data.
    Aws,
}

impl Dialect {
    /// The form of an event that a pattern of this dialect is matched against.
    pub(crate) fn view(self, event: &Event) -> Json<'_> {
        match self {
            Self::Ferro => view::of(event),
            Self::Aws => view::for_aws_pattern(event),
        }
    }
}

/// A parsed pattern.
#[derive(Debug, Clone)]
pub struct Pattern {
    dialect: Dialect,
    text: Arc<str>,
    /// None for the pattern that every event matches.
    expr: Option<Arc<Expr>>,
    trees: Arc<[Tree]>,
}

impl Pattern {
    /// Parses a pattern. In FerroMQ's dialect, `null` matches every event.
    pub fn parse(text: &str, dialect: Dialect) -> Result<Self, PatternError> {
        let (expr, combinations) = parse::parse(text, dialect)?;
        let trees = combinations.iter().map(|terms| Tree::new(terms)).collect();
        Ok(Self { dialect, text: text.into(), expr: expr.map(Arc::new), trees })
    }

    /// The pattern that every event matches.
    pub fn everything() -> Self {
        let text = "null".into();
        let trees = [Tree::default()].into();
        Self { dialect: Dialect::Ferro, text, expr: None, trees }
    }

    pub fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// The pattern as it was written.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns `None` for the pattern that every event matches.
    pub(crate) fn expr(&self) -> Option<&Expr> {
        self.expr.as_deref()
    }

    pub fn matches(&self, event: &Event) -> bool {
        self.holds(&self.dialect.view(event))
    }

    /// Whether the result for an event depends on data that cannot be decoded.
    pub fn is_undecided(&self, event: &Event) -> bool {
        event.decode_error().is_some() && self.explain(event).depends_on_data()
    }

    /// Whether a JSON document matches. The document is treated as an event in structured form.
    pub fn matches_document(&self, document: &[u8]) -> Result<bool, JsonError> {
        Ok(self.holds(&self.read(document)?))
    }

    /// Why an event matches or does not.
    pub fn explain(&self, event: &Event) -> Explanation {
        let mut explanation = explain::explain(self, &self.dialect.view(event));
        explain::note_data(&mut explanation, event);
        explanation
    }

    pub fn explain_document(&self, document: &[u8]) -> Result<Explanation, JsonError> {
        Ok(explain::explain(self, &self.read(document)?))
    }

    /// Expands the pattern into combinations. It matches if all terms of any combination hold.
    pub(crate) fn combinations(&self) -> Vec<Vec<Term>> {
        let expr = self.expr.as_ref();
        // This cannot fail, because parsing rejects a pattern with too many combinations.
        expr.map_or_else(|| vec![Vec::new()], |expr| tree::combinations(expr).unwrap_or_default())
    }

    fn holds(&self, json: &Json<'_>) -> bool {
        self.trees.iter().any(|tree| tree.holds(Some(json)))
    }

    fn read<'a>(&self, document: &'a [u8]) -> Result<Json<'a>, JsonError> {
        let mut json = json::parse(document)?;
        if self.dialect == Dialect::Aws {
            view::nest_dotted_keys(&mut json.value, 0);
        }
        let Value::Object(members) = &mut json.value else {
            return Err(JsonError { at: json.at, what: "an event must be an object" });
        };
        if self.dialect == Dialect::Aws {
            for member in members {
                if let Some(name) = parse::aws_name(&member.key) {
                    member.key = name.into();
                }
            }
        }
        Ok(json)
    }
}

#[cfg(test)]
mod tests;
