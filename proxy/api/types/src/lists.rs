//! The lists of buses, connections and rules.

use events::rule::{Bus, Connection, Rule};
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
