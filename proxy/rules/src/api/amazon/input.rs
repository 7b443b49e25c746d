//! Parses requests to Amazon's API, and converts its pagination, timestamps and ARNs.

use api::{Error, Result};
use definitions::IfExists;
use events::rule::DEFAULT_BUS;
use serde_json::{Map, Value, json};

/// The top-level JSON members of a request.
pub(super) struct Input(pub(super) Map<String, Value>);

impl Input {
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str().filter(|text| !text.is_empty())
    }

    pub(super) fn need(&self, name: &str) -> Result<&str> {
        self.text(name).ok_or_else(|| Error::invalid(format!("`{name}` is missing")))
    }

    /// An optional member that must have one of the `allowed` values.
    pub(super) fn one_of(&self, name: &str, allowed: &[&str]) -> Result<Option<&str>> {
        match self.text(name) {
            Some(text) if !allowed.contains(&text) => Err(Error::invalid(format!(
                "`{name}` must be one of {}, not `{text}`",
                allowed.join(", ")
            ))),
            text => Ok(text),
        }
    }

    pub(super) fn list(&self, name: &str) -> &[Value] {
        self.0.get(name).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }

    /// Whether the request's optional `EventSourceArn` filter accepts the bus or archive `name`.
    pub(super) fn wants_source(&self, name: &str) -> bool {
        self.text("EventSourceArn").is_none_or(|arn| last(arn) == name)
    }

    /// The bus that a member gives by name or ARN; the default bus if the member is absent.
    pub(super) fn bus(&self, name: &str) -> &str {
        self.text(name).map_or(DEFAULT_BUS, last)
    }
}

/// A `Create` operation must not replace an existing resource.
pub(super) fn if_exists(operation: &str) -> IfExists {
    if operation.starts_with("Create") { IfExists::Fail } else { IfExists::Replace }
}

/// The resource name at the end of an ARN. A plain name is returned unchanged.
pub(crate) fn last(arn: &str) -> &str {
    arn.rsplit(['/', ':']).next().unwrap_or(arn)
}

/// Returns up to `Limit` items starting at `NextToken`, with the token of the next page if there is one.
pub(super) fn page(input: &Input, name: &str, all: impl Iterator<Item = Value>) -> Result<Value> {
    let from: usize = match input.text("NextToken") {
        Some(token) => token.parse().map_err(|_| {
            Error::invalid("`NextToken` is invalid; use the token from the previous page")
        })?,
        None => 0,
    };
    let limit = input.0.get("Limit").and_then(Value::as_u64);
    if limit == Some(0) {
        return Err(Error::invalid("`Limit` must be at least 1"));
    }
    let limit = limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    let mut rest = all.skip(from);
    let some: Vec<Value> = rest.by_ref().take(limit).collect();
    let next = from + some.len();
    let mut page = json!({ name: some });
    if rest.next().is_some() {
        page["NextToken"] = next.to_string().into();
    }
    Ok(page)
}

/// Converts milliseconds to the fractional seconds that Amazon's API uses for timestamps.
pub(super) fn seconds(ms: i64) -> f64 {
    ms as f64 / 1000.0
}

pub(super) fn milliseconds(value: Option<&Value>, name: &str) -> Result<i64> {
    let seconds = value.and_then(Value::as_f64);
    seconds
        .map(|seconds| (seconds * 1000.0) as i64)
        .ok_or_else(|| Error::invalid(format!("`{name}` is missing")))
}
