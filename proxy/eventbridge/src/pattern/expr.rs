//! The syntax tree of a pattern: conditions on fields, and how they are combined.

use std::sync::Arc;

use super::predicate::Predicate;

#[derive(Debug, Clone)]
pub(crate) enum Expr {
    All(Vec<Expr>),
    Any(Vec<Expr>),
    /// What is at the path is not like this; paths inside begin there.
    Not(Arc<[Box<str>]>, Box<Expr>),
    Field(Arc<Field>),
}

/// A path and what may stand there.
#[derive(Debug)]
pub(crate) struct Field {
    pub(crate) path: Box<[Box<str>]>,
    /// Any of these holds for the value.
    pub(crate) any: Box<[Predicate]>,
    /// Or there is none.
    pub(crate) absent: bool,
    /// As the user wrote it, for explanations.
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
