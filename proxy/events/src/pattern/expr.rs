//! The syntax tree of a pattern: conditions on fields, and how they are combined.

use std::sync::Arc;

use super::predicate::Predicate;

#[derive(Debug, Clone)]
pub(crate) enum Expr {
    All(Vec<Expr>),
    Any(Vec<Expr>),
    /// The value at the path must not match the inner expression, whose paths are relative to this
    /// path.
    Not(Arc<[Box<str>]>, Box<Expr>),
    Field(Arc<Field>),
}

/// A path and the conditions on its value.
#[derive(Debug)]
pub(crate) struct Field {
    pub(crate) path: Box<[Box<str>]>,
    /// The alternatives. The field matches if any of them holds for the value.
    pub(crate) any: Box<[Predicate]>,
    /// Whether the field also matches when the path has no value.
    pub(crate) absent: bool,
    /// The path and the alternatives as the user wrote them, for explanations.
    pub(super) shown: Box<str>,
    pub(super) wanted: Box<str>,
}

impl Field {
    /// The path as the pattern writes it: `data.order.state`.
    pub(crate) fn shown(&self) -> &str {
        &self.shown
    }

    /// The alternatives as the pattern writes them.
    pub(crate) fn wanted(&self) -> &str {
        &self.wanted
    }
}
