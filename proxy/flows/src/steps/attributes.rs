//! The step `set`, which sets and removes attributes.

use events::event::Event;
use json::scan;

use crate::data;
use crate::error::Failure;
use crate::expression::Expression;
use crate::field::{Checked, Field};
use crate::path::{Found, View};

/// Limit (Flow steps): Attributes in one `set`.
const ATTRIBUTES_MAX: usize = 100;
/// The attributes that every event has.
pub(super) const REQUIRED: [&str; 4] = ["id", "source", "type", "specversion"];

#[derive(Debug)]
pub(crate) struct Attributes(Vec<(String, Expression)>);

impl Attributes {
    pub(super) fn compile(field: &Field<'_>) -> Checked<Self> {
        let entries = field.entries()?;
        if entries.len() > ATTRIBUTES_MAX {
            return Err(field.error(format!("can set at most {ATTRIBUTES_MAX} attributes")));
        }
        let mut attributes = Vec::new();
        for (name, value) in entries {
            let expression = Expression::compile(&value)?;
            check(name, Some(&expression)).map_err(|reason| value.error(reason))?;
            attributes.push((name.to_owned(), expression));
        }
        Ok(Self(attributes))
    }

    /// All values are computed from the event as it was before the step.
    pub(crate) fn apply(&self, event: &Event) -> Result<Event, Failure> {
        let view = View::new(event);
        let mut result = event.clone();
        for (name, expression) in &self.0 {
            if data::is_deletion(event) && expression.reads_data() {
                continue;
            }
            if let Some(value) = expression.evaluate(&view)? {
                assign(&mut result, name, &value)?;
            }
        }
        Ok(result)
    }
}

/// Checks the name of an attribute, and its value if that is a constant.
pub(super) fn check(name: &str, value: Option<&Expression>) -> Result<(), Failure> {
    let sample = match (value, name) {
        (Some(Expression::Constant(json)), _) => Found::Json(json.into()),
        (Some(Expression::List(_) | Expression::Map(_)), _) => {
            return Err(Failure::new(
                "an attribute must be a string, a number or a boolean; use `map` or `edits` to change the data",
            ));
        }
        (_, "time") => Found::Text("1970-01-01T00:00:00Z"),
        _ => Found::Text("x"),
    };
    assign(&mut Event::default(), name, &sample)
}

/// Sets an attribute, or a property that a plain message already has. The value `null` removes it.
pub(super) fn assign(event: &mut Event, name: &str, value: &Found<'_>) -> Result<(), Failure> {
    if value.is_null() {
        return remove(event, name);
    }
    let text = match value {
        // The attribute `time` also accepts milliseconds since 1970.
        Found::Json(json) if name == "time" && scan::string(json).is_none() => {
            json.parse().map_or_else(|_| value.text(), |ms| crate::time::format(ms).into())
        }
        _ => value.text(),
    };
    event.forget_header(name);
    match event.others.iter_mut().find(|(key, _)| key == name) {
        Some(_) if text.contains(['\u{1}', '\u{2}']) => {
            Err(Failure::new(format!("the property `{name}` contains a control character")))
        }
        Some((_, old)) => {
            *old = text.into_owned();
            Ok(())
        }
        None => event.set(name, &text).map_err(Failure::new),
    }
}

pub(super) fn remove(event: &mut Event, name: &str) -> Result<(), Failure> {
    if REQUIRED.contains(&name) {
        return Err(Failure::new(format!(
            "`{name}` cannot be removed, because every event has it"
        )));
    }
    event.unset(name);
    event.forget_header(name);
    event.others.retain(|(key, _)| key != name);
    Ok(())
}
