//! Builds the queries of the catalogue's routes, and reads their answers.

use anyhow::Result;
use serde_json::Value;

use crate::events::print::{list, text};
use crate::events::server::{Server, encoded};
use crate::resources::stored::warn_of_unreadable;
use crate::terminal::notice;

pub(super) fn channel(name: &str) -> String {
    if name.contains(':') { name.to_owned() } else { format!("topic:{name}") }
}

/// `&NAME=VALUE` for a query, or nothing without a value.
pub(super) fn parameter(name: &str, value: Option<&str>) -> String {
    value.map(|value| format!("&{name}={}", encoded(value))).unwrap_or_default()
}

pub(super) fn only_channel(name: Option<&str>) -> String {
    parameter("channel", name.map(channel).as_deref())
}

/// Reads an answer of the catalogue, and warns about the brokers that it lacks.
pub(super) fn get(server: &Server, path: &str) -> Result<Value> {
    let answer = server.get(path)?;
    for it in list(&answer["missing"]) {
        let [broker, error] = ["broker", "error"].map(|field| text(&it[field]));
        notice(&format!("warning: the catalogue lacks the broker `{broker}`: {error}"));
    }
    warn_of_unreadable(&answer);
    Ok(answer)
}

/// The items of all pages of a list, and whether all brokers have contributed.
pub(crate) fn all(server: &Server, path: &str, query: &str) -> Result<(Value, bool)> {
    let path = format!("{path}?limit=1000{query}");
    let mut page = get(server, &path)?;
    let mut items = Vec::new();
    let mut is_complete = true;
    loop {
        items.extend(list(&page["items"]).cloned());
        is_complete &= list(&page["missing"]).next().is_none();
        let Some(next) = page["next"].as_str() else { return Ok((items.into(), is_complete)) };
        page = server.get(&format!("{path}&after={}", encoded(next)))?;
    }
}
