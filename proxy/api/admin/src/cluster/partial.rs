//! The results of requests that succeeded on only some servers.

use admin::cluster::Outcome;
use admin::masters::MissingBroker;
use api::{Error, Missing, Result};

pub(crate) fn missing(brokers: Vec<MissingBroker>) -> Vec<Missing> {
    brokers.into_iter().map(|MissingBroker { broker, error }| Missing { broker, error }).collect()
}

/// Fails unless every server made the change. The error names the servers that did.
pub(crate) fn applied(outcome: Outcome) -> Result<()> {
    let Some(error) = outcome.errors.into_iter().next() else { return Ok(()) };
    if outcome.changed.is_empty() {
        return Err(error.into());
    }
    let changed = outcome.changed.join(", ");
    let message = format!(
        "the change was made only on {changed}; repeat it when this error is resolved: {error}"
    );
    Err(Error::unavailable(message).code("partlyApplied").with("changed", outcome.changed))
}
