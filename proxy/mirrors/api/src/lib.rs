//! The stored definitions of mirrors and their HTTP API. [`Mirrors`] follows the configuration of the event bridge, and
//! passes the mirrors to the runner.

mod metrics;
mod parse;
mod record;
mod resource;
mod routes;
mod save;
mod service;

pub use metrics::METRICS;
pub use resource::{MirrorReferences, resource};
pub use routes::routes;
pub use service::Mirrors;
