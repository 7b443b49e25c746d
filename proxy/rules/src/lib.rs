//! The event bridge of a proxy: clients publish events to buses, rules select targets for them, and the proxy delivers
//! them. All durable state is stored in brokers: the configuration in a topic, read positions as consumer offsets, and
//! pending retries as delayed messages.

mod api;
mod archives;
mod bridge;
mod bus;
mod catalog;
mod control;
mod delivery;
mod dispatch;
mod flows;
mod health;
mod metrics;
mod mirrors;
mod names;
mod plan;
mod problem;
mod settings;
pub mod tables;
mod tracking;
mod webhook_counts;

pub use crate::api::routes;
pub use crate::api::webhook_requests::with_webhooks;
pub use archives::ArchiveContents;
pub use bridge::{Bridge, CatalogApi, FlowApi, MirrorApi, SavedDeclaration, SavedMirror, Settings};
pub use bus::shown::{CloudEvent, sample_event};
pub use metrics::METRICS;
pub use plan::configuration::{FlowRecords, MirrorRecords};
pub use plan::vault::{Vault, make_key};
pub use settings::KEYS;
pub use tracking::{
    Attempt, AttemptOutcome, DeadLetterIndex, RuleDeadLetter, RuleTrace, TargetDeadLetters,
};
