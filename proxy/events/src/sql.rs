//! SQL expressions over an event, such as `$.data.price * 0.908`.
//!
//! The syntax is SQLite's. The operators are evaluated here, because SQLite computes with floats.

pub(crate) mod correction;
mod functions;
mod node;
mod parser;
pub(crate) mod tokens;

use std::collections::BTreeSet;
use std::sync::Arc;

use sql_functions::value::Value;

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

    /// Whether the value could be true if the paths that `is_unknown` selects had other values.
    pub fn may_hold(
        &self,
        view: &View<'_>,
        is_unknown: fn(&Path) -> bool,
    ) -> Result<bool, Failure> {
        may_hold(&self.root, &mut Evaluator::new(view), is_unknown)
            .map_err(|why| self.failure(&why))
    }

    /// The only texts of an attribute with which the value can be true, if `=` and `IN` list them.
    pub fn values_of(&self, attribute: &str) -> Option<BTreeSet<String>> {
        values_of(&self.root, attribute)
    }

    pub fn paths(&self) -> Vec<&Path> {
        self.root.paths()
    }

    fn failure(&self, cause: &Failure) -> Failure {
        Failure::new(format!("in `{:.100}`: {cause}", self.text))
    }
}

fn may_hold(
    node: &Node,
    evaluator: &mut Evaluator<'_, '_>,
    is_unknown: fn(&Path) -> bool,
) -> Result<bool, Failure> {
    Ok(match node {
        Node::Call { operation: Operation::And, arguments, .. } => {
            may_hold(&arguments[0], evaluator, is_unknown)?
                && may_hold(&arguments[1], evaluator, is_unknown)?
        }
        Node::Call { operation: Operation::Or, arguments, .. } => {
            may_hold(&arguments[0], evaluator, is_unknown)?
                || may_hold(&arguments[1], evaluator, is_unknown)?
        }
        _ if node.paths().into_iter().any(is_unknown) => true,
        _ => evaluator.truth(node)? != Some(false),
    })
}

fn values_of(node: &Node, attribute: &str) -> Option<BTreeSet<String>> {
    let Node::Call { operation, arguments, is_equality, .. } = node else { return None };
    let of_argument = |index: usize| values_of(&arguments[index], attribute);
    let is_attribute =
        |node: &Node| matches!(node, Node::Path(path) if path.keys() == Some(vec![attribute]));
    let text = |node: &Node| match node {
        Node::Constant(Value::Text(text)) => Some(text.to_string()),
        _ => None,
    };

    match (operation, &arguments[..]) {
        (Operation::Or, _) => Some(&of_argument(0)? | &of_argument(1)?),
        (Operation::And, _) => match (of_argument(0), of_argument(1)) {
            (Some(left), Some(right)) => Some(&left & &right),
            (left, right) => left.or(right),
        },
        _ if !is_equality => None,
        (_, [first, rest @ ..]) if is_attribute(first) => rest.iter().map(text).collect(),
        (_, [first, second]) if is_attribute(second) => Some(BTreeSet::from([text(first)?])),
        _ => None,
    }
}
