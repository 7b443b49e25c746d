//! Parses requests to Apache's API, and paginates its lists.

use api::{Error, Result};
use serde_json::{Map, Value, json};

/// The JSON members of a request. A member name may start in lower or upper case, because the SDKs use both.
pub(super) struct Input(pub(super) Map<String, Value>);

impl Input {
    pub(super) fn value(&self, name: &str) -> Option<&Value> {
        let capital = |name: &str| name[..1].to_uppercase() + &name[1..];
        self.0.get(name).or_else(|| self.0.get(&capital(name))).filter(|value| !value.is_null())
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.value(name)?.as_str().filter(|text| !text.is_empty())
    }

    pub(super) fn need(&self, name: &str) -> Result<&str> {
        self.text(name).ok_or_else(|| Error::invalid(format!("{name} is missing")))
    }

    pub(super) fn of(value: &Value) -> Self {
        Self(value.as_object().cloned().unwrap_or_default())
    }
}

/// Returns up to `maxResults` items starting at `nextToken`.
pub(super) fn page(name: &str, all: Vec<Value>, input: &Input) -> Value {
    let number = |name: &str| {
        let value = input.value(name)?;
        value
            .as_u64()
            .or_else(|| value.as_str()?.parse().ok())
            .and_then(|n| usize::try_from(n).ok())
    };
    let from = number("nextToken").unwrap_or(0);
    let count = number("maxResults").unwrap_or(10).max(1);
    let total = all.len();
    let next = from.saturating_add(count);
    let page: Vec<Value> = all.into_iter().skip(from).take(count).collect();
    let next = (next < total).then(|| next.to_string());
    json!({ name: page, "nextToken": next, "total": total, "maxResults": count })
}
