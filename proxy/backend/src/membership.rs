//! Tells the proxy's own cluster from the others that use the same nameservers.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use protocol::body::BrokerData;

use crate::directory::Brokers;

/// The clusters that the nameservers have listed since the proxy started.
#[derive(Debug, Default)]
pub(crate) struct Membership {
    name: Option<String>,
    /// Set once a broker of the own cluster has been listed.
    is_known: AtomicBool,
    others: Mutex<BTreeSet<String>>,
}

impl Membership {
    pub(crate) fn of(name: &str) -> Self {
        Self { name: Some(name.to_owned()), ..Self::default() }
    }

    pub(crate) fn observe(&self, table: &Brokers) {
        for group in table.values() {
            if Some(&group.cluster) == self.name.as_ref() {
                self.is_known.store(true, Ordering::Relaxed);
            } else {
                self.others.lock().insert(group.cluster.clone());
            }
        }
    }

    /// The own cluster; `None` if it has never been listed, in which case the proxy uses all
    /// groups.
    pub(crate) fn own(&self) -> Option<&str> {
        self.name.as_deref().filter(|_| self.is_known.load(Ordering::Relaxed))
    }

    pub(crate) fn others(&self) -> BTreeSet<String> {
        self.own().map(|_| self.others.lock().clone()).unwrap_or_default()
    }

    pub(crate) fn includes(&self, group: &BrokerData) -> bool {
        self.own().is_none_or(|name| name == group.cluster)
    }
}
