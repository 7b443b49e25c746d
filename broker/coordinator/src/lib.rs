#![doc = include_str!("../README.md")]

mod classic;
pub mod consumer;
mod group;
pub mod heartbeats;
mod messages;
mod modern;
mod notes;
#[cfg(test)]
mod tests;
mod timing;
pub mod transactions;

use std::collections::{BTreeMap, BTreeSet};

pub use group::Group;
pub use messages::*;
pub use notes::Notes;
pub use timing::Timing;

/// The body of a request. For groups, the body of its response is a `Result<Reply, Error>`.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Call {
    /// Lists a page of the groups whose stored names follow this one.
    List {
        after: String,
    },
    /// A request for the group with this Kafka name.
    Group(String, Box<Request>),
    Transactions(transactions::Call),
    /// Any master answers this with a list: the keys of the producer states for which it has staged
    /// batches.
    Staged,
    /// Any master takes this report, and keeps it in memory for the quotas of groups.
    Consumers {
        /// A random number that identifies the proxy or broker until it ends.
        node: u64,
        /// The stored names of the groups, by the identity that each client has in its reads.
        groups: BTreeMap<String, BTreeSet<String>>,
    },
}
