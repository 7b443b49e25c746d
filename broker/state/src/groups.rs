//! The consumer groups of this broker, and their permissions.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use protocol::body::{DataVersion, SubscriptionGroupConfig};
use protocol::broadcast;

use crate::names::Names;

/// Limit (Topics and groups): Consumer groups on one broker. System groups count too.
pub const GROUPS_MAX: usize = 1_000_000;
/// The bit of "may not read" in a forbidden entry.
pub const FORBIDDEN_READ: i32 = 1 << 2;

/// All groups of this broker.
#[derive(Debug, Default)]
pub struct Groups {
    by_name: RwLock<HashMap<Arc<str>, Arc<SubscriptionGroupConfig>>>,
    pub names: Names,
    forbidden: RwLock<BTreeMap<String, BTreeMap<String, i32>>>,
    version: Mutex<DataVersion>,
    /// The groups that clients have created by using them since the start, and whose settings no one has chosen.
    automatic: Mutex<HashSet<String>>,
    /// The broadcasting groups, each with the time of that change, or 0 if it precedes this master.
    broadcasting: Mutex<HashMap<Arc<str>, i64>>,
}

impl Groups {
    #[inline]
    pub fn get(&self, name: &str) -> Option<Arc<SubscriptionGroupConfig>> {
        self.by_name.read().get(name).cloned()
    }

    pub fn all(&self) -> Vec<Arc<SubscriptionGroupConfig>> {
        self.by_name.read().values().cloned().collect()
    }

    pub fn len(&self) -> usize {
        self.by_name.read().len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.read().is_empty()
    }

    pub fn version(&self) -> DataVersion {
        *self.version.lock()
    }

    pub fn set_version(&self, version: DataVersion) {
        *self.version.lock() = version;
    }

    pub fn is_automatic(&self, name: &str) -> bool {
        self.automatic.lock().contains(name)
    }

    pub fn set_automatic(&self, name: &str, is_automatic: bool) {
        if is_automatic {
            self.automatic.lock().insert(name.to_owned());
        } else {
            self.automatic.lock().remove(name);
        }
    }

    pub fn broadcasting(&self) -> Vec<Arc<str>> {
        self.broadcasting.lock().keys().cloned().collect()
    }

    /// The time of a replayed change is unknown, and must not hide messages from a new instance.
    pub(crate) fn forget_switch_times(&self) {
        self.broadcasting.lock().values_mut().for_each(|since_ms| *since_ms = 0);
    }

    pub fn forget_switch_time(&self, name: &str) {
        self.broadcasting.lock().get_mut(name).into_iter().for_each(|since_ms| *since_ms = 0);
    }

    pub fn broadcasts_since_ms(&self, name: &str) -> Option<i64> {
        self.broadcasting.lock().get(name).copied()
    }

    pub fn insert(&self, config: SubscriptionGroupConfig, now_ms: i64) {
        let name: Arc<str> = config.group_name.as_str().into();
        if broadcast::is_on(&config.attributes) {
            self.broadcasting.lock().entry(name.clone()).or_insert(now_ms);
        } else {
            self.broadcasting.lock().remove(&name);
        }
        self.by_name.write().insert(name.clone(), Arc::new(config.normalized()));
        self.names.insert(name);
        self.version.lock().next_version(0, now_ms);
    }

    pub fn remove(&self, name: &str, now_ms: i64) {
        if self.by_name.write().remove(name).is_some() {
            self.set_automatic(name, false);
            self.broadcasting.lock().remove(name);
            self.names.remove(name);
            self.forbidden.write().remove(name);
            self.version.lock().next_version(0, now_ms);
        }
    }

    pub fn forbidden(&self, group: &str, topic: &str) -> i32 {
        self.forbidden.read().get(group).and_then(|topics| topics.get(topic)).copied().unwrap_or(0)
    }

    pub fn forbidden_of(&self, group: &str) -> Option<BTreeMap<String, i32>> {
        self.forbidden.read().get(group).cloned()
    }

    pub fn all_forbidden(&self) -> BTreeMap<String, BTreeMap<String, i32>> {
        self.forbidden.read().clone()
    }

    pub fn set_forbidden(&self, group: &str, topic: &str, bits: i32, now_ms: i64) {
        let mut forbidden = self.forbidden.write();
        if bits == 0 {
            if let Some(topics) = forbidden.get_mut(group) {
                topics.remove(topic);
            }
        } else {
            forbidden.entry(group.to_owned()).or_default().insert(topic.to_owned(), bits);
        }
        self.version.lock().next_version(0, now_ms);
    }
}
