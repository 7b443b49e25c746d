//! The reply to `GetQuotas`: the quotas of a master, and their use on its broker group.

use serde::{Deserialize, Serialize};

use super::Quota;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub quotas: Vec<Usage>,
    /// The rates in use, by which masters share them. The member of a team gets none.
    pub demands: Vec<Demand>,
}

/// A quota, and the current value for each of its limits. A prefix of users, topics or groups has
/// no values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Usage {
    pub quota: Quota,
    /// The quota is from the broker's key `quotas`.
    pub is_setting: bool,
    /// The names and prefixes of a team.
    pub names: Vec<String>,
    pub messages: u64,
    pub bytes: u64,
    pub delivered_messages: u64,
    pub delivered_bytes: u64,
    pub storage: u64,
    pub queues: u64,
}

/// The traffic that a rate limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Metered {
    User,
    Topic,
    Group,
    TeamSends,
    TeamDeliveries,
}

/// The part of a rate that one master has recently used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    pub of: Metered,
    pub name: String,
    pub permille: u32,
}
