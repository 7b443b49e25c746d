//! The form in which a pattern is evaluated: alternatives, each a tree of conditions that must hold
//! together.
//!
//! An array matches if one of its elements satisfies all conditions below the array's path. If
//! those conditions are only absences and negations, every element must satisfy them.

use std::sync::Arc;

use json::{Json, Value};

use super::expr::{Expr, Field};
use super::predicate::{Predicate, Scalar};

/// Limit (Patterns): Combinations into which the `$or` branches of a pattern expand.
pub const COMBINATIONS_MAX: usize = 1000;

/// The maximum number of terms in all combinations together.
const TERMS_MAX: usize = 50_000;

/// One condition of a combination.
#[derive(Debug, Clone)]
pub(crate) enum Term {
    /// One of the field's predicates holds.
    Is(Arc<Field>),
    /// The field's path has no value.
    Absent(Arc<Field>),
    /// The value at the path matches none of these trees.
    Not(Arc<[Box<str>]>, Arc<[Tree]>),
}

impl Term {
    /// A term that requires one exact string at a path.
    pub(crate) fn text(path: Box<[Box<str>]>, text: &str) -> Self {
        let any = [Predicate::Text(text.into())].into();
        let shown = Box::default();
        let wanted = Box::default();
        Self::Is(Arc::new(Field { path, any, absent: false, shown, wanted }))
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Tree {
    children: Vec<(Box<str>, Tree)>,
    is: Vec<Arc<Field>>,
    absent: bool,
    nots: Vec<Arc<[Tree]>>,
    /// Whether a term in this subtree requires a value to be present.
    positive: bool,
}

#[derive(Debug)]
pub(crate) struct TooMany;

/// Expands an expression into combinations, each a list of terms that must all hold.
pub(crate) fn combinations(expr: &Expr) -> Result<Vec<Vec<Term>>, TooMany> {
    match expr {
        Expr::Field(field) => {
            let mut all = Vec::new();
            if !field.any.is_empty() {
                all.push(vec![Term::Is(Arc::clone(field))]);
            }
            if field.absent {
                all.push(vec![Term::Absent(Arc::clone(field))]);
            }
            Ok(all)
        }
        Expr::Not(path, inner) => {
            let trees: Vec<_> = combinations(inner)?.iter().map(|terms| Tree::new(terms)).collect();
            Ok(vec![vec![Term::Not(Arc::clone(path), trees.into())]])
        }
        Expr::Any(branches) => {
            let mut all = Vec::new();
            for branch in branches {
                all.extend(combinations(branch)?);
                if all.len() > COMBINATIONS_MAX {
                    return Err(TooMany);
                }
            }
            Ok(all)
        }
        Expr::All(parts) => {
            let mut all = vec![Vec::new()];
            for part in parts {
                let part = combinations(part)?;
                let terms = |list: &[Vec<Term>]| list.iter().map(Vec::len).sum::<usize>();
                let size = terms(&all) * part.len() + terms(&part) * all.len();
                if all.len() * part.len() > COMBINATIONS_MAX || size > TERMS_MAX {
                    return Err(TooMany);
                }
                let mut joined = Vec::with_capacity(all.len() * part.len());
                for left in &all {
                    for right in &part {
                        joined.push([&left[..], &right[..]].concat());
                    }
                }
                all = joined;
            }
            Ok(all)
        }
    }
}

impl Tree {
    pub(crate) fn new(terms: &[Term]) -> Self {
        let mut root = Self::default();
        for term in terms {
            match term {
                Term::Is(field) => root.node(&field.path, true).is.push(Arc::clone(field)),
                Term::Absent(field) => root.node(&field.path, false).absent = true,
                Term::Not(path, trees) => root.node(path, false).nots.push(Arc::clone(trees)),
            }
        }
        root
    }

    /// Nests this tree under a path.
    pub(crate) fn below(self, path: &[Box<str>]) -> Self {
        path.iter().rev().fold(self, |tree, key| Self {
            positive: tree.positive,
            children: vec![(key.clone(), tree)],
            ..Self::default()
        })
    }

    fn node(&mut self, path: &[Box<str>], positive: bool) -> &mut Self {
        self.positive |= positive;
        let Some((key, rest)) = path.split_first() else { return self };
        let at = match self.children.iter().position(|(known, _)| known == key) {
            Some(at) => at,
            None => {
                self.children.push((key.clone(), Self::default()));
                self.children.len() - 1
            }
        };
        self.children[at].1.node(rest, positive)
    }

    /// Whether the tree matches a value. `None` stands for a missing value.
    pub(crate) fn holds(&self, json: Option<&Json<'_>>) -> bool {
        match json.map(|json| &json.value) {
            Some(Value::Array(items)) => self.one_of(items),
            Some(Value::Object(members)) => {
                self.is.is_empty()
                    && self.children.iter().all(|(key, child)| {
                        let mut values = members.iter().filter(|member| member.key == **key);
                        match (values.next(), values.next()) {
                            (None, _) => child.holds(None),
                            (Some(member), None) => child.holds(Some(&member.value)),
                            // A duplicate key is treated as an array of its values.
                            _ => {
                                let same = members.iter().filter(|member| member.key == **key);
                                child.one_of(same.map(|member| &member.value))
                            }
                        }
                    })
                    && self.nots_hold(json)
            }
            scalar => {
                let fits = match scalar.and_then(Scalar::of) {
                    Some(value) => {
                        !self.absent
                            && self.is.iter().all(|field| {
                                field.any.iter().any(|predicate| predicate.holds(value))
                            })
                    }
                    None => self.is.is_empty(),
                };
                fits && self.children.iter().all(|(_, child)| child.holds(None))
                    && self.nots_hold(json)
            }
        }
    }

    fn nots_hold(&self, json: Option<&Json<'_>>) -> bool {
        !self.nots.iter().any(|trees| trees.iter().any(|tree| tree.holds(json)))
    }

    fn one_of<'j, 'a: 'j>(&self, items: impl IntoIterator<Item = &'j Json<'a>>) -> bool {
        let mut items = items.into_iter();
        if self.positive {
            items.any(|item| self.holds(Some(item)))
        } else {
            items.all(|item| self.holds(Some(item)))
        }
    }
}
