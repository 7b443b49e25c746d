//! The types that openraft is instantiated with. Their JSON is stored and sent; `golden.rs` pins it.

use std::fmt;

use openraft::type_config::alias::{LogIdOf, SnapshotOf, StoredMembershipOf, VoteOf};
use serde::{Deserialize, Serialize};

use crate::groups::{Change, Refused};

openraft::declare_raft_types!(pub(crate) Types: D = Change, R = Outcome, Node = Member);

pub(crate) type NodeId = u64;
pub(super) type LogId = LogIdOf<Types>;
pub(super) type Vote = VoteOf<Types>;
pub(super) type StoredMembership = StoredMembershipOf<Types>;
/// The bytes of the snapshot file, and the position in the log that they cover.
pub(super) type Snapshot = SnapshotOf<Types, Vec<u8>>;

/// A controller, as the log knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) address: String,
}

/// The result of applying a committed change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcome(pub(crate) Result<(), Refused>);

/// For openraft's log lines.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
