//! The copies of both sites' schema registries that the tasks of a mirror share.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

use backend::Failed;
use parking_lot::Mutex;
use protocol::reply::ReplyCode;
use registry::Registry;
use worker::ConfigStore;

use crate::followers::cache::{Cached, NAMES};
use crate::site::{Site, unless_denied};

#[derive(Debug, Default)]
pub(crate) struct Schemas {
    /// The lock lets concurrent tasks share one comparison.
    pub(super) state: tokio::sync::Mutex<State>,
    /// The ids whose messages may be copied, each with the time of its comparison.
    pub(super) admitted: Mutex<HashMap<u32, Instant>>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) source: Replica,
    pub(super) target: Replica,
    /// The start of the last comparison, and its outcome.
    pub(super) tried: Option<Instant>,
    pub(super) failure: Option<worker::Error>,
    pub(super) warnings: Vec<String>,
    pub(super) has_copied: bool,
}

/// The registry of one site, as of the last reading that has succeeded.
#[derive(Debug, Default)]
pub(super) struct Replica {
    cached: Cached,
    /// `None` if the site has no records.
    pub(super) store: Option<Arc<ConfigStore>>,
    pub(super) registry: Arc<Registry>,
    pub(super) is_read: bool,
    /// Whether subjects or buses have changed since the last transfer.
    pub(super) is_changed: bool,
}

impl State {
    pub(super) fn has_both(&self, id: u32) -> bool {
        self.source.has(id) && self.target.has(id)
    }

    pub(super) fn lacks_any(&self, ids: &BTreeSet<u32>) -> bool {
        ids.iter().any(|id| self.source.has(*id) && !self.target.has(*id))
    }
}

impl Replica {
    /// The store of a site without records. The first write creates its topic.
    pub(super) fn empty_store(site: &Site) -> worker::Result<Arc<ConfigStore>> {
        Ok(Arc::new(ConfigStore::new(site.backend()?, NAMES)))
    }

    pub(super) fn has_subjects(&self) -> bool {
        self.registry.subjects().len() > 0
    }

    fn has(&self, id: u32) -> bool {
        self.registry.subjects_with(id).next().is_some()
    }

    /// Reads the changes. Returns false if the mirror's user may not read them.
    pub(super) async fn read(&mut self, site: &Site) -> worker::Result<bool> {
        let outcome = match unless_denied(self.cached.read(site).await) {
            // Apache RocketMQ and its proxies have further codes for a missing topic or permission.
            Err(failed @ Failed::Refused { .. })
                if self.store.is_none() && !failed.has_code(ReplyCode::ServiceNotAvailable) =>
            {
                if !site.capable_brokers().await?.is_empty() {
                    return Err(site.describe(&failed));
                }
                None
            }
            outcome => outcome.map_err(|it| site.describe(&it))?,
        };
        let is_allowed = outcome.is_some();
        let store = outcome.flatten();
        if store.as_ref().map(Arc::as_ptr) != self.store.as_ref().map(Arc::as_ptr) {
            (self.registry, self.store, self.is_changed) = (Arc::default(), store, true);
        }
        for (key, record) in self.store.iter().flat_map(|it| it.changes()) {
            self.is_changed |= Registry::has_key(&key) || key.starts_with("bus/");
            // The registry remembers the records that it cannot read.
            let _ = Arc::make_mut(&mut self.registry).change(&key, record.as_ref());
        }
        self.is_read = true;
        Ok(is_allowed)
    }
}
