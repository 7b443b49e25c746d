//! The settings for deduplication, recorded deliveries, broadcasting and lanes, as people write them.
//!
//! Brokers store them as attributes. In a change, `None` keeps the current value.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use protocol::attributes::{self, Changes, RECORD_DELIVERIES};
use protocol::{broadcast, dedup, duration, lanes};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::retention::difference;

type Attributes = BTreeMap<String, String>;

/// A duration such as `10m`, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Span(pub i64);

/// The time for which a topic recognizes a repeated send: a duration such as `10m`, or `off`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct DedupWindow(pub Option<Span>);

/// How the consumers of a group share its messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Model {
    /// Each message goes to one consumer.
    Clustering,
    /// Each message goes to every instance.
    Broadcasting,
}

/// A part of a group's messages, and the consumers that get it. It has either `share` or `filter`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Lane {
    pub name: String,
    /// The percentage of the keys, from 0 to 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<u8>,
    /// An SQL92 expression over the properties of a message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// The users whose consumers enter the lane. `*` matches any text.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<String>,
    /// The client ids that enter the lane. `*` matches any text.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicDelivery {
    pub dedup_window: Option<DedupWindow>,
    /// The property that identifies a send. An empty text selects the message id.
    pub dedup_key: Option<String>,
    pub record_deliveries: Option<bool>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupDelivery {
    pub model: Option<Model>,
    pub instance_expiry: Option<Span>,
    pub lanes: Option<Vec<Lane>>,
}

impl TopicDelivery {
    pub(crate) const KEYS: [&str; 3] = [dedup::WINDOW_MS, dedup::KEY, RECORD_DELIVERIES];

    /// The settings that differ from the defaults.
    pub(crate) fn of(stored: &Attributes) -> Self {
        let window = attributes::number(stored, dedup::WINDOW_MS);
        Self {
            dedup_window: window.map(|ms| DedupWindow(Some(Span(ms)))),
            dedup_key: stored.get(dedup::KEY).cloned(),
            record_deliveries: attributes::is_true(stored, RECORD_DELIVERIES).then_some(true),
        }
    }

    pub(crate) fn apply(&self, stored: &mut Attributes) {
        if let Some(key) = &self.dedup_key {
            set(stored, dedup::KEY, (!key.is_empty()).then(|| key.clone()));
        }
        if let Some(DedupWindow(window)) = self.dedup_window {
            set(stored, dedup::WINDOW_MS, window.map(|Span(ms)| ms.to_string()));
            if window.is_none() && self.dedup_key.is_none() {
                stored.remove(dedup::KEY);
            }
        }
        if let Some(is_on) = self.record_deliveries {
            set(stored, RECORD_DELIVERIES, is_on.then(|| true.to_string()));
        }
    }

    /// The signed edits for a topic with these attributes. They name only what changes.
    pub(crate) fn edits(&self, stored: &Attributes) -> Changes {
        let mut wanted = stored.clone();
        self.apply(&mut wanted);
        difference(stored, &wanted)
    }
}

impl GroupDelivery {
    pub(crate) const KEYS: [&str; 3] = [broadcast::MODEL, broadcast::EXPIRY_MS, lanes::ATTRIBUTE];

    /// The settings that differ from the defaults.
    pub(crate) fn of(stored: &Attributes) -> Self {
        let lanes = lanes::Lanes::of(stored);
        Self {
            model: broadcast::is_on(stored).then_some(Model::Broadcasting),
            instance_expiry: attributes::number(stored, broadcast::EXPIRY_MS).map(Span),
            lanes: lanes.map(|lanes| lanes.definitions().iter().cloned().map(Lane::from).collect()),
        }
    }

    pub(crate) fn apply(&self, stored: &mut Attributes) {
        if let Some(model) = self.model {
            let is_on = model == Model::Broadcasting;
            set(stored, broadcast::MODEL, is_on.then(|| broadcast::BROADCASTING.to_owned()));
        }
        if let Some(Span(ms)) = self.instance_expiry {
            let is_default = ms == broadcast::EXPIRY_MS_DEFAULT;
            set(stored, broadcast::EXPIRY_MS, (!is_default).then(|| ms.to_string()));
        }
        if let Some(all) = &self.lanes {
            let all = Vec::from_iter(all.iter().cloned().map(lanes::Lane::from));
            set(stored, lanes::ATTRIBUTE, (!all.is_empty()).then(|| lanes::encode(&all)));
        }
    }

    /// The signed edits for a group with these attributes. They name only what changes.
    pub(crate) fn edits(&self, stored: &Attributes) -> Changes {
        let mut wanted = stored.clone();
        self.apply(&mut wanted);
        difference(stored, &wanted)
    }
}

fn set(stored: &mut Attributes, name: &str, value: Option<String>) {
    match value {
        Some(value) => stored.insert(name.to_owned(), value),
        None => stored.remove(name),
    };
}

impl From<lanes::Lane> for Lane {
    fn from(lanes::Lane { name, share, filter, users, clients }: lanes::Lane) -> Self {
        Self { name, share, filter, users, clients }
    }
}

impl From<Lane> for lanes::Lane {
    fn from(Lane { name, share, filter, users, clients }: Lane) -> Self {
        Self { name, share, filter, users, clients }
    }
}

impl Span {
    fn parse(text: &str, range: std::ops::RangeInclusive<i64>) -> Result<Self, String> {
        duration::parse_ms(text).filter(|ms| range.contains(ms)).map(Self).ok_or_else(|| {
            let [min, max] = [range.start(), range.end()].map(|ms| duration::text(*ms));
            format!("expected a duration from {min} to {max}, such as 10m")
        })
    }
}

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text, broadcast::EXPIRY_MS_RANGE)
    }
}

impl FromStr for DedupWindow {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let range = dedup::WINDOW_MS_MIN..=dedup::WINDOW_MS_MAX;
        let window = (text != "off").then(|| Span::parse(text, range)).transpose();
        window.map(Self).map_err(|expected| format!("{expected}, or `off`"))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&duration::text(self.0))
    }
}

impl fmt::Display for DedupWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(span) => span.fmt(f),
            None => f.write_str("off"),
        }
    }
}

/// Makes a type with `FromStr` and `Display` a text in files and in the HTTP API.
macro_rules! as_text {
    ($name:ident, $description:literal) => {
        impl TryFrom<String> for $name {
            type Error = String;

            fn try_from(text: String) -> Result<Self, String> {
                text.parse()
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.to_string()
            }
        }

        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({"type": "string", "description": $description})
            }
        }
    };
}

as_text!(Span, "A duration from `10s` to `7d`, such as `10m`.");
as_text!(DedupWindow, "A duration from `1s` to `7d`, such as `10m`, or `off`.");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_edits_only_what_differs() {
        let window = |text: &str| Some(text.parse().unwrap());
        let on = TopicDelivery {
            dedup_window: window("10m"),
            dedup_key: Some("KEYS".into()),
            record_deliveries: Some(false),
        };
        let mut stored = Attributes::new();
        assert_eq!(
            Vec::from_iter(on.edits(&stored).into_keys()),
            ["+dedup.key", "+dedup.window.ms"]
        );

        on.apply(&mut stored);
        assert!(on.edits(&stored).is_empty());
        assert_eq!(TopicDelivery::of(&stored), TopicDelivery { record_deliveries: None, ..on });

        let off = TopicDelivery { dedup_window: window("off"), ..TopicDelivery::default() };
        assert_eq!(
            Vec::from_iter(off.edits(&stored).into_keys()),
            ["-dedup.key", "-dedup.window.ms"]
        );
        assert!(off.edits(&Attributes::new()).is_empty());
        assert!("8d".parse::<DedupWindow>().unwrap_err().contains("from 1s to 7d"));
    }
}
