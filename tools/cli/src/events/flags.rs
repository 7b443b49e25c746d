//! The flags that several event commands share.

use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use clap::Args;
use remoting::clock;
use serde_json::Value;

use super::numbers;
use super::server::Server;
use crate::progress;
use crate::time::Moment;

/// The flags of a command that works on one bus.
#[derive(Debug, Clone, Args)]
pub(super) struct OnBus {
    /// The event bus.
    #[arg(short, long, global = true, default_value = "default")]
    pub(super) bus: String,
    #[command(flatten)]
    pub(super) server: Server,
}

/// Reads a UTF-8 or UTF-16 file; `-` reads standard input.
pub(super) fn read_text(file: &Path) -> Result<String> {
    let bytes = if file == Path::new("-") {
        let mut bytes = Vec::new();
        progress::prompting(|| std::io::stdin().read_to_end(&mut bytes))?;
        bytes
    } else {
        std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?
    };
    let text = protocol::text::decode(&bytes);
    Ok(text.with_context(|| format!("cannot read {}", file.display()))?.into_owned())
}

pub(super) fn json_of(text: &str, what: &str) -> Result<Value> {
    serde_json::from_str(text).with_context(|| format!("the {what} is not valid JSON"))
}

/// Like [`json_of`], with the digits of all numbers; see [`numbers`].
pub(super) fn exact_json_of(text: &str, what: &str) -> Result<Value> {
    numbers::parse(text).with_context(|| format!("the {what} is not valid JSON"))
}

/// Serializes `object` with one more member, whose JSON text is inserted verbatim to keep its key order and all digits.
pub(super) fn with_json(object: &Value, name: &str, json: &str) -> String {
    let mut text = numbers::to_json(object);
    let comma = if text == "{}" { "" } else { "," };
    text.insert_str(text.len() - 1, &format!(r#"{comma}"{name}":{json}"#));
    text
}

/// Serializes a request, and adds the value of `--pattern` if it was given.
pub(super) fn with_pattern(request: &Value, pattern: Option<&str>) -> Result<String> {
    let Some(pattern) = pattern else { return Ok(numbers::to_json(request)) };
    json_of(pattern, "pattern")?;
    Ok(with_json(request, "pattern", pattern))
}

/// The start of a time range.
#[derive(Debug, Clone, Args)]
pub(super) struct Since {
    /// Start at this time, such as 2026-07-30T12:00:00, or this long ago, such as 1h30m
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    since: Option<Moment>,
}

impl Since {
    /// The given time in milliseconds since 1970.
    pub(super) fn given(&self) -> Option<i64> {
        self.since.map(|moment| moment.at(clock::now_ms()))
    }

    pub(super) fn or_hours_ago(&self, hours: i64) -> i64 {
        self.given().unwrap_or_else(|| clock::now_ms() - hours * 3_600_000)
    }
}
