//! The key of a record, and its form in the log.

use protocol::fnv;
use serde::{Deserialize, Serialize};

use super::version::Version;

/// Masters compare their records in this many portions.
pub(super) const BUCKETS: usize = 64;

/// Roles come before users, because the deletion of a user also changes its roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Quota,
    Role,
    User,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    pub kind: Kind,
    pub name: String,
}

impl Key {
    pub fn new(kind: Kind, name: &str) -> Self {
        Self { kind, name: name.to_owned() }
    }

    pub(super) fn bucket(&self) -> usize {
        fnv::hash32(self.name.bytes()) as usize % BUCKETS
    }
}

/// A record as an event of the log has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    pub key: Key,
    pub version: Version,
    /// The JSON text of a record that has no events of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}
