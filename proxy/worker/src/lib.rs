//! Background work that the proxies of a cluster share. All durable state is stored in brokers.
//!
//! A [`ConfigStore`] holds the definitions of the work. An [`Assignment`] runs each task on one
//! live proxy. A task usually reads its queue with a [`QueueReader`], so that another proxy can
//! resume from the committed offset.
//!
//! For exactly-once work, a [`Supervisor`] runs named tasks, which commit their output through a
//! [`CheckpointTable`].

mod assignment;
mod checkpoints;
mod config_store;
mod error;
mod members;
mod migration;
pub mod offsets;
mod reader;
mod supervisor;
pub mod topics;
mod truncation;

pub use assignment::{Assignment, Membership, Task, WorkerGroup, Workload};
pub use checkpoints::{CheckpointTable, Commit, CommitError, Committed, Outcome, Output, Row};
pub use config_store::{ConfigNames, ConfigStore, PutError, Versioned};
pub use error::{Error, Result};
pub use members::{Members, Seat};
pub use reader::{Batch, Progress, QueueReader, ReaderOptions};
pub use supervisor::{SharedTask, Stop, Supervisor};
pub use topics::Queue;
pub use truncation::first_replaced;
