//! The event bridge of a proxy: clients publish events to buses, rules select targets for them, and the proxy delivers
//! them. All durable state is stored in brokers: the configuration in a topic, read positions as consumer offsets, and
//! pending retries as delayed messages.

mod access;
mod adoption;
mod api;
mod archives;
mod authors;
mod bridge;
mod bus;
mod control;
mod conversion;
mod delivery;
mod dispatch;
mod enforcement;
mod health;
mod marker;
mod metrics;
mod migration;
mod names;
mod plan;
mod records;
mod settings;
pub mod tables;
mod tracking;
mod webhook_counts;

pub use crate::api::apply::resources;
pub use crate::api::routes;
pub use crate::api::webhook_requests::with_webhooks;
pub use adoption::Adopter;
pub use archives::ArchiveContents;
pub use bridge::{Bridge, Extension, Settings};
pub use bus::shown::{CloudEvent, sample_event};
pub use control::dead_letters::{Redirection, Settled, Settlement};
pub use control::subjects::{may_read_subject, refused, require_subject};
pub use conversion::{encode_body, subject_encoder};
pub use enforcement::{Rejection, SendCheck};
pub use metrics::METRICS;
pub use plan::configuration::Snapshot;
pub use plan::standby::Sources;
pub use plan::vault::{Vault, make_key};
pub use records::{ATTEMPTS_MAX, Records, Slot};
pub use settings::KEYS;
pub use tracking::{
    Attempt, AttemptOutcome, DeadLetterIndex, RuleDeadLetter, RuleTrace, TargetDeadLetters,
};
pub use worker::{Queue, Versioned};
