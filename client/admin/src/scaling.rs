//! Adds a broker group to a cluster, retires one, and removes brokers.
//! The runbooks are `scaling.md`, `retiring.md` and `replacing.md` in `docs/operate/`.

mod absent;
mod add;
mod compacted;
pub mod copy;
pub mod group;
mod kafka;
pub mod kafka_tables;
mod left_behind;
pub mod mirror_readers;
pub mod owner;
pub mod partitions;
mod remove;
mod report;
mod retained;
mod retire;
mod spread;
mod static_topics;
mod topic_records;

pub use add::{AddOptions, AddPlan};
pub use protocol::body::scaling::Phase;
pub use remove::{Removal, RemoveOptions, RemovePlan};
pub use report::{Dependent, DependentKind, Handling, RetireReport, Rows};
pub use retire::{DEFAULT_GRACE, RetireOptions, RetirePlan};

/// Receives the description of each step of a long operation.
pub type Progress<'a> = &'a (dyn Fn(&str) + Sync);
