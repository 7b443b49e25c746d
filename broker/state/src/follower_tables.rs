//! The tables of a follower, handed to its next role, so that a failover does not read them from the log again.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::events::Event;
use super::journal::Reading;
use super::offsets::Offsets;
use super::records::Key;
use super::topics::Topics;
use crate::stats::Stats;

/// Valid while the store that it was read from stays open: a log that is cut says something else.
#[derive(Debug)]
pub struct FollowerTables {
    /// Topics count into these.
    pub stats: Arc<Stats>,
    /// Whether the follower had the cluster's current users, so that the next role need not wait for them.
    pub has_caught_up: bool,
    pub(super) topics: Arc<Topics>,
    pub(super) offsets: Arc<Offsets>,
    /// The small tables, as a snapshot has them.
    pub(super) others: Vec<Event>,
    pub(super) reading: Reading,
    pub(super) unlogged: BTreeSet<Key>,
}
