//! Keeps the records of the whole cluster, such as users, the same in all broker groups.
//!
//! Any master makes a change, gives it a version, and stores both in its log. Every broker compares its versions with
//! those of each master of its cluster: after its start, after a change, and every few seconds. Merging is the same in
//! any order, so a crash or a lost message only delays it. [`broker_state::records::Version`] has the rule.

mod change;
mod content;
mod exchange;
pub(crate) mod first_user;
mod rounds;

pub use change::set_value;
pub(crate) use change::{Change, is_from_other_group, record, record_unlogged, seed};
pub(crate) use content::{Content, SECRET, STATUS, TYPE};
pub(crate) use exchange::serve;
pub(crate) use rounds::{are_shared, begin, run};
