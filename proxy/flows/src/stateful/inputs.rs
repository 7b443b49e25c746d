//! The values that a window takes from an event. Only these travel through the shuffle.

use std::collections::BTreeMap;

use events::event::Event;
use flow_state::payload::Sample;
use json::quoted;

use super::settings::{self, Key};
use crate::condition::Condition;
use crate::error::Failure;
use crate::expression::Expression;
use crate::field::{Checked, Field};
use crate::path::{Found, View};

#[derive(Debug, Clone)]
pub(super) struct Inputs {
    pub(super) key: Option<Key>,
    values: Vec<Input>,
}

#[derive(Debug, Clone)]
struct Input {
    /// The name of the first field or column that uses the value.
    name: String,
    expression: Expression,
    /// The value of other events is absent.
    when: Option<Condition>,
    fingerprint: (u64, Option<u64>),
}

impl Inputs {
    pub(super) fn new(key: Option<Key>) -> Self {
        Self { key, values: Vec::new() }
    }

    /// Adds a value and returns its index. Without a field, the value is a constant.
    pub(super) fn add(
        &mut self,
        name: &str,
        field: Option<&Field<'_>>,
        when: Option<&Field<'_>>,
    ) -> Checked<usize> {
        let constant = || Ok(Expression::Constant("true".to_owned()));
        self.values.push(Input {
            name: name.to_owned(),
            expression: field.map_or_else(constant, settings::value)?,
            when: when.map(Condition::compile).transpose()?,
            fingerprint: fingerprint(field, when),
        });
        Ok(self.values.len() - 1)
    }

    /// Like [`Self::add`], but reuses an equal value, so that several aggregates of one path send it once.
    pub(super) fn share(
        &mut self,
        name: &str,
        field: Option<&Field<'_>>,
        when: Option<&Field<'_>>,
    ) -> Checked<usize> {
        let fingerprint = fingerprint(field, when);
        let index = self.values.iter().position(|input| input.fingerprint == fingerprint);
        index.map_or_else(|| self.add(name, field, when), Ok)
    }

    /// With `is_row`, an absent column is a failure, because a row of a table has all its columns.
    pub(super) fn evaluate<'a, 'e: 'a>(
        &'a self,
        view: &View<'e>,
        is_row: bool,
    ) -> Result<Vec<Option<Found<'a>>>, Failure> {
        for input in self.values.iter().filter(|_| is_row) {
            let mut paths = input.expression.paths();
            paths.extend(input.when.iter().flat_map(Condition::paths));
            paths.into_iter().try_for_each(|path| path.require_column(view))?;
        }
        let value = |input: &'a Input| match &input.when {
            Some(when) if !when.matches(view)? => Ok(None),
            _ => input.expression.evaluate(view),
        };
        self.values.iter().map(value).collect()
    }

    /// Puts the key and the values of a sample back at their paths, for a dead letter. A value that has no simple path
    /// becomes a member of the data, under the name of its field.
    pub(super) fn restore(&self, key: &str, sample: &Sample<'_>, event: &mut Event) {
        let key = self.key.iter().map(|it| ("key", &it.expression, key));
        let values = self.values.iter().zip(&sample.values);
        let values = values.filter_map(|(it, json)| Some((&*it.name, &it.expression, (*json)?)));
        let mut data = Vec::new();
        for (name, expression, json) in key.chain(values) {
            let keys = if let Expression::Path(path) = expression { path.keys() } else { None };
            match keys.as_deref() {
                Some(["data", inner @ ..]) => data.push((inner.to_vec(), json)),
                Some([attribute])
                    if event.set(attribute, &flow_state::value::unquoted(json)).is_ok() => {}
                _ => data.push((vec![name], json)),
            }
        }
        event.data = Some(nest(&data, 0).into());
    }
}

fn fingerprint(field: Option<&Field<'_>>, when: Option<&Field<'_>>) -> (u64, Option<u64>) {
    let of = |field: &Field<'_>| settings::fingerprint_of(field.node);
    (field.map_or(0, of), when.map(of))
}

/// Builds the JSON that has each value at its path. The paths agree in their first `depth` keys.
fn nest(values: &[(Vec<&str>, &str)], depth: usize) -> String {
    let mut members = BTreeMap::<&str, Vec<_>>::new();
    for value in values {
        match value.0.get(depth) {
            Some(key) => members.entry(key).or_default().push(value.clone()),
            None => return value.1.to_owned(),
        }
    }
    let members = members.iter().map(|(key, inner)| quoted(key) + ":" + &nest(inner, depth + 1));
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}
