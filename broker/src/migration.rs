//! Moving from a stock broker. Everything in its store is imported, or named in a refusal that changes nothing.

pub(crate) mod compacted;
pub mod export;
pub mod import;
pub mod inspect;
pub mod layout;
pub mod log_sizes;
mod obstacles;
pub mod plain_acl;
pub mod pops;
pub(crate) mod proxies;
mod rocksdb;
pub(crate) mod settings;
pub(crate) mod tables;
pub(crate) mod takeover;
#[cfg(test)]
mod tests;
pub mod timers;

use anyhow::{Context as _, Result, bail};
use broker_state::config::Config;
use tracing::warn;

use layout::{Layout, Status};

/// Refuses a store with data that the broker would not serve. Call it before the store is opened; it only reads.
pub fn check(config: &Config) -> Result<()> {
    let layout = Layout::new(&config.store_root, |key| config.values.get(key).cloned());
    let root = layout.root.display();
    let found = obstacles::find(&layout, layout.was_opened());
    let mut refused = Vec::new();
    for finding in found.with_context(|| format!("cannot inspect {root}"))? {
        match finding.status {
            Status::Refused => refused.push(finding.to_string()),
            _ => warn!("{finding}"),
        }
    }
    if !refused.is_empty() {
        bail!("cannot use the store in {root}; nothing was changed. {}", refused.join(" "));
    }
    Ok(())
}
