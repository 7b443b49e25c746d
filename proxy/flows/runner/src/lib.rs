//! Runs the tasks of flows in a proxy. All durable state is stored in brokers, so any proxy can take over any task.
//!
//! A task reads queues, processes their messages, and commits its output, its state and its positions together with one
//! conditional group append. [`Runner`] is the entry point.

mod ahead;
mod batch;
mod brokers;
mod census;
mod check;
mod checkpoint;
mod clocks;
mod compacted;
mod copies;
mod dead_letters;
mod delivery;
mod draft;
mod emitter;
mod feed;
mod home;
mod host;
mod input;
mod inspect;
mod journal;
mod keyed;
mod lanes;
mod large;
mod leftovers;
mod links;
mod log;
mod lookup;
mod meter;
mod names;
mod outbox;
mod outside;
mod parcel;
mod partition;
mod processor;
mod report;
mod router;
mod runner;
mod send;
mod senders;
mod services;
mod shared;
mod shuffle;
mod snapshots;
mod source;
mod source_log;
mod standby;
mod status;
mod steps;
mod store;
mod stream;
mod supervisor;
mod tally;
mod task;
mod threads;
mod topology;
mod verify;
mod wire;
mod writers;

pub use host::{BusMessage, Flow, Host, Identity, Lineage, Settings, Skip, is_inside};
pub use names::{consumer_group, dead_letter_topic};
pub use report::{Metrics, Status};
pub use runner::Runner;
pub use standby::{Namesake, Snapshot, Translation};
pub use worker::Error;
