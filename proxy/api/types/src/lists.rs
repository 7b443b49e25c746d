//! The lists of buses, connections, rules and webhook sources.

use events::rule::{Bus, Connection, Rule};
use events::webhook::Source;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BusList {
    pub buses: Vec<Bus>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionList {
    pub connections: Vec<Connection>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RuleList {
    pub rules: Vec<Rule>,
    /// The value of `after` for the next page, or null on the last page.
    pub next: Option<String>,
    /// The number of rules on all pages.
    pub total: usize,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct WebhookSourceList {
    pub webhooks: Vec<Source>,
}

/// A broker that did not answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Missing {
    /// The name of the broker, or its address if the name is unknown.
    pub broker: String,
    pub error: String,
}
