//! Adds a broker group to a cluster, retires one, and removes brokers.
//! The runbooks are `scaling.md`, `retiring.md` and `replacing.md` in `docs/operate/`.

mod absent;
mod add;
mod archives;
mod compacted;
mod copy;
mod flow_tasks;
pub(crate) mod flows;
mod followers;
pub(crate) mod group;
mod kafka;
pub(crate) mod kafka_tables;
mod left_behind;
mod mirror_queues;
mod mirror_readers;
mod mirror_state;
mod mirrors;
mod partitions;
mod producers;
mod relocations;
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
pub use report::{Dependent, DependentKind, Handling, RetireReport};
pub use retire::{DEFAULT_GRACE, RetireOptions, RetirePlan};

/// Receives the description of each step of a long operation.
pub type Progress<'a> = &'a (dyn Fn(&str) + Sync);
