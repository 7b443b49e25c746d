//! The `fields` of a window.

use flow_state::{Aggregate, FIELDS_MAX, Function, PARTIAL_FIELD, PERCENT_UNIT, RESERVED_FIELDS};
use json::node::Value;

use super::inputs::Inputs;
use super::settings::refuse;
use crate::field::{Checked, Field, listed};

const FUNCTIONS: [(&str, Function); 12] = [
    ("count", Function::Count),
    ("sum", Function::Sum),
    ("min", Function::Min),
    ("max", Function::Max),
    ("avg", Function::Avg),
    ("first", Function::First),
    ("last", Function::Last),
    ("collect", Function::Collect),
    ("distinct", Function::Distinct),
    ("countDistinct", Function::CountDistinct),
    ("median", Function::Percentile(50 * PERCENT_UNIT)),
    ("percentile", Function::Percentile(0)),
];

/// The entries of `fields` or `columns`.
pub(super) fn named<'a>(field: &Field<'a>) -> Checked<Vec<(&'a str, Field<'a>)>> {
    let entries = field.entries()?;
    if !(1..=FIELDS_MAX).contains(&entries.len()) {
        let count = entries.len();
        return Err(field.error(format!("has {count} entries, but must have 1 to {FIELDS_MAX}")));
    }
    Ok(entries)
}

/// Reads `fields`. They are sorted by name, so that stored state stays valid when the user reorders them, and the `added`
/// ones follow. `refusal` gives the reason why the window cannot have a function.
pub(super) fn compile(
    fields: &Field<'_>,
    added: &[&str],
    inputs: &mut Inputs,
    refusal: impl Fn(Function) -> Option<&'static str>,
) -> Checked<Vec<Aggregate>> {
    let mut entries: Vec<_> = named(fields)?.into_iter().enumerate().collect();
    entries.sort_by_key(|(_, (name, _))| (added.iter().position(|it| it == name), *name));
    let mut aggregates = Vec::new();
    for (position, (name, field)) in entries {
        if RESERVED_FIELDS.contains(&name) || name == PARTIAL_FIELD && !added.is_empty() {
            return Err(field.error(format!("every result has a field `{name}`; use another name")));
        }
        let (function, input) = if field.node.as_str() == Some("count") {
            (Function::Count, None)
        } else {
            let (function, value) = function_call(&field)?;
            let counts_events = function == Function::Count && value.node.as_str() == Some("*");
            let value = (!counts_events).then_some(&value);
            (function, Some(inputs.share(name, value, field.get("when").as_ref())?))
        };
        if let Some(reason) = refusal(function) {
            return Err(field.error(reason));
        }
        aggregates.push(Aggregate { name: name.to_owned(), function, input, position });
    }
    Ok(aggregates)
}

fn function_call<'a>(field: &Field<'a>) -> Checked<(Function, Field<'a>)> {
    let mut entries = field.entries().unwrap_or_default();
    entries.retain(|(name, _)| !matches!(*name, "when" | "p"));
    if entries.len() > 1 {
        field.only(&[&FUNCTIONS.map(|(name, _)| name)[..], &["when", "p"]].concat())?;
    }
    let call = match &entries[..] {
        [(name, value)] => {
            FUNCTIONS.iter().find(|(it, _)| it == name).map(|it| (it, value.clone()))
        }
        _ => None,
    };
    let (&(name, function), value) = call.ok_or_else(|| {
        field.error(format!(
            "must be `count`, or one aggregate with a path, such as `{{sum: $.data.total}}`; the aggregates are {}",
            listed(&FUNCTIONS.map(|(name, _)| name))
        ))
    })?;
    if name == "percentile" {
        return Ok((Function::Percentile(percentage(&field.required("p")?)?), value));
    }
    refuse(field, &["p"], "requires the aggregate `percentile`").map(|()| (function, value))
}

fn percentage(field: &Field<'_>) -> Checked<u32> {
    let number = if let Value::Number(text) = &field.node.value { text.parse().ok() } else { None };
    let parts =
        number.filter(|it| (0.0..=100.0).contains(it)).map(|it| it * f64::from(PERCENT_UNIT));
    let parts = parts.filter(|it: &f64| (it - it.round()).abs() < 1e-6).map(|it| it.round() as u32);
    parts.ok_or_else(|| {
        field.error("must be a number from 0 to 100, with at most three decimal places")
    })
}
