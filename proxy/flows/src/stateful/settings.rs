//! The settings that stateful steps share: keys, values, durations and order.

use std::borrow::Cow;

use crate::error::Failure;
use crate::expression::Expression;
use crate::field::{Checked, Field};
use crate::path::View;

/// The expression that groups events.
#[derive(Debug, Clone)]
pub(super) struct Key {
    pub(super) expression: Expression,
    pub(super) fingerprint: u64,
    /// See [`crate::Definition::has_literal_keys`].
    pub(super) is_literal: bool,
}

impl Key {
    pub(super) fn compile(field: &Field<'_>) -> Checked<Self> {
        Ok(Self {
            expression: value(field)?,
            fingerprint: fingerprint_of(field.node),
            is_literal: false,
        })
    }

    /// The key of an event. Every part of it must have a value, because unrelated events would otherwise share a key.
    pub(super) fn of(&self, view: &View<'_>) -> Result<Vec<u8>, Failure> {
        let found = match &self.expression {
            Expression::Path(path) => path.require(view)?,
            Expression::Sql(sql) => sql.require(view)?,
            other => other.check_complete(view).and_then(|()| other.require(view))?,
        };
        flow_state::value::key(&self.comparable(&found.json())).map_err(Failure::new)
    }

    /// The form of a JSON value in which equal numbers have equal text.
    pub(super) fn comparable<'j>(&self, json: &'j str) -> Cow<'j, str> {
        if self.is_literal { json.into() } else { flow_state::value::with_plain_numbers(json) }
    }

    /// Like [`Self::of`], for a step in which the key identifies something.
    pub(super) fn identity_of(&self, view: &View<'_>) -> Result<Vec<u8>, Failure> {
        match self.of(view)? {
            key if key == b"null" => Err(Failure::new("the key of the event is null")),
            key => Ok(key),
        }
    }
}

/// Reads an expression that depends on the event. A constant is usually a path without its `$.`.
pub(super) fn value(field: &Field<'_>) -> Checked<Expression> {
    let expression = match field.node.as_str() {
        Some("$") => Expression::Path(field.as_path()?),
        _ => Expression::compile(field)?,
    };
    if expression.paths().is_empty() {
        return Err(field.error("must be a path such as `$.data.id`, or contain one"));
    }
    Ok(expression)
}

pub(super) fn period_ms(field: &Field<'_>) -> Checked<i64> {
    match field.duration_ms()? {
        0 => Err(field.error("must be longer than zero")),
        period_ms => Ok(period_ms),
    }
}

/// Fails if a step has one of these settings.
pub(super) fn refuse(step: &Field<'_>, keys: &[&str], reason: &str) -> Checked<()> {
    keys.iter().find_map(|key| step.get(key)).map_or(Ok(()), |found| Err(found.error(reason)))
}

/// Whether a step has `order: time`.
pub(super) fn is_ordered(step: &Field<'_>) -> Checked<bool> {
    let order = step.optional("order", |it| it.choice(&[("arrival", false), ("time", true)]))?;
    Ok(order.unwrap_or(false))
}

/// A hash of a setting that does not depend on the order of keys. Stored state depends on it, so it must never change.
pub(super) fn fingerprint_of(node: &json::node::Node) -> u64 {
    let digest = ring::digest::digest(&ring::digest::SHA256, node.to_sorted_json().as_bytes());
    digest.as_ref().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// Hashes the description of the settings that give stored state its meaning.
pub(super) fn fingerprint(description: &str) -> u64 {
    let hash = flow_state::hash(&[description.as_bytes()]);
    (hash >> 64) as u64 ^ hash as u64
}
