//! SQL expressions over an event, such as `$.data.price * 0.908`.
//!
//! The syntax is SQLite's. The operators are evaluated here, because SQLite computes with floats.

pub(crate) mod correction;
mod functions;
mod node;
mod parser;
pub(crate) mod tokens;

use std::sync::Arc;

use crate::failure::Failure;
use crate::path::{Found, Path, View};
pub use functions::function_names;
use node::{Evaluator, Node, Operation};

/// A compiled SQL expression. Its value depends only on the event.
#[derive(Debug, Clone)]
pub struct Sql {
    text: Arc<str>,
    root: Arc<Node>,
}

impl Sql {
    /// Reads the expression at the start of `text`, which `end` must follow. Returns the text after `end`.
    pub fn parse<'t>(text: &'t str, end: &str) -> Result<(Self, &'t str), String> {
        let (root, length) = parser::parse(text, end).map_err(|reason| {
            let meant = correction::corrected(text, &|_| false);
            match meant.filter(|meant| !text.trim_start().starts_with(meant)) {
                Some(meant) => format!("{reason}; did you mean `{meant}`?"),
                None => reason,
            }
        })?;
        let sql = Self { text: text[..length].trim().into(), root: root.into() };
        Ok((sql, &text[length + end.len()..]))
    }

    /// Reads the field `expr`. Its text may be enclosed in `${{` and `}}`.
    pub fn parse_condition(text: &str) -> Result<Self, String> {
        let Some(inner) = text.strip_prefix("${{") else { return Ok(Self::parse(text, "")?.0) };
        let (sql, rest) = Self::parse(inner, "}}")?;
        if !rest.trim().is_empty() {
            return Err("a condition must be one `${{ … }}` without other text".to_owned());
        }
        Ok(sql)
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn evaluate(&self, view: &View<'_>) -> Result<Found<'static>, Failure> {
        let value = Evaluator::new(view).value(&self.root).map_err(|why| self.failure(&why))?;
        Ok(Found::Json(value.to_json().into()))
    }

    /// Like [`Self::evaluate`], but NULL is a failure.
    pub fn require(&self, view: &View<'_>) -> Result<Found<'static>, Failure> {
        let found = Some(self.evaluate(view)?).filter(|found| !found.is_null());
        found.ok_or_else(|| self.failure(&Failure::new("the value is NULL; use `coalesce`")))
    }

    /// Whether the value is true. NULL is not.
    pub fn holds(&self, view: &View<'_>) -> Result<bool, Failure> {
        let truth = Evaluator::new(view).truth(&self.root).map_err(|why| self.failure(&why))?;
        Ok(truth == Some(true))
    }

    /// Whether the value could be true if the event had fields in its data.
    pub fn may_hold(&self, view: &View<'_>) -> Result<bool, Failure> {
        may_hold(&self.root, &mut Evaluator::new(view)).map_err(|why| self.failure(&why))
    }

    pub fn paths(&self) -> Vec<&Path> {
        self.root.paths()
    }

    fn failure(&self, cause: &Failure) -> Failure {
        Failure::new(format!("in `{:.100}`: {cause}", self.text))
    }
}

fn may_hold(node: &Node, evaluator: &mut Evaluator<'_, '_>) -> Result<bool, Failure> {
    Ok(match node {
        Node::Call { operation: Operation::And, arguments, .. } => {
            may_hold(&arguments[0], evaluator)? && may_hold(&arguments[1], evaluator)?
        }
        Node::Call { operation: Operation::Or, arguments, .. } => {
            may_hold(&arguments[0], evaluator)? || may_hold(&arguments[1], evaluator)?
        }
        _ if node.paths().iter().any(|it| it.reads_data() && it.text() != "$.data") => true,
        _ => evaluator.truth(node)? != Some(false),
    })
}
