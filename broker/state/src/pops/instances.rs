//! The instances of a broadcasting group. Each has a subscription with ledgers of its own.
//!
//! An instance gets the messages that were stored after [`Instance::since_ms`]. That time is in the
//! journal with each of its ledgers, so it also decides the start in a queue that is added later.
//!
//! The group's own ledgers deliver nothing. They follow the slowest instance, so retention, figures,
//! backups and retirements treat the group like any other.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::RwLock;
use protocol::broadcast::INSTANCES_MAX;
use protocol::reply::{Refusal, ReplyCode};

#[derive(Debug)]
pub struct Instance {
    pub name: Box<str>,
    pub since_ms: i64,
    /// The running time of the broker until which the instance is known to be there.
    present_until_ms: AtomicI64,
}

/// The instances of one group in one topic. `S` is the subscription of an instance.
#[derive(Debug)]
pub(super) struct Instances<S>(RwLock<Table<S>>);

#[derive(Debug)]
struct Table<S> {
    by_name: HashMap<Box<str>, (i32, Arc<S>)>,
    by_nonce: HashMap<i32, Arc<S>>,
}

impl Instance {
    pub fn new(name: &str, since_ms: i64, running_ms: i64) -> Self {
        Self { name: name.into(), since_ms, present_until_ms: running_ms.into() }
    }

    #[inline]
    pub fn set_present_until(&self, running_ms: i64) {
        self.present_until_ms.fetch_max(running_ms, Ordering::Relaxed);
    }

    pub fn absent_ms(&self, running_ms: i64) -> i64 {
        (running_ms - self.present_until_ms.load(Ordering::Relaxed)).max(0)
    }
}

impl<S> Default for Instances<S> {
    fn default() -> Self {
        Self(RwLock::new(Table { by_name: HashMap::new(), by_nonce: HashMap::new() }))
    }
}

impl<S> Instances<S> {
    #[inline]
    pub(super) fn named(&self, name: &str) -> Option<Arc<S>> {
        self.0.read().by_name.get(name).map(|(_, known)| known.clone())
    }

    #[inline]
    pub(super) fn with_nonce(&self, nonce: i32) -> Option<Arc<S>> {
        self.0.read().by_nonce.get(&nonce).cloned()
    }

    #[inline]
    pub(super) fn for_each(&self, visit: impl FnMut(&Arc<S>)) {
        self.0.read().by_nonce.values().for_each(visit);
    }

    pub(super) fn remove(&self, is_meant: impl Fn(&S) -> bool) -> Vec<Arc<S>> {
        let Table { by_name, by_nonce } = &mut *self.0.write();
        let gone = by_name.extract_if(|_, (_, known)| is_meant(known));
        gone.filter_map(|(_, (nonce, _))| by_nonce.remove(&nonce)).collect()
    }

    /// Adds an instance under the first of `nonces` that is free, unless one has its name.
    pub(super) fn add(
        &self,
        instance: Instance,
        mut nonces: impl Iterator<Item = i32>,
        make: impl FnOnce(Instance, i32) -> Result<S, Refusal>,
    ) -> Result<Arc<S>, Refusal> {
        let Table { by_name, by_nonce } = &mut *self.0.write();
        if let Some((_, known)) = by_name.get(&instance.name) {
            return Ok(known.clone());
        }
        if by_name.len() >= INSTANCES_MAX {
            let remark = format!(
                "the group has reached its limit of {INSTANCES_MAX} instances; give each instance \
                 a lasting name, or shorten the expiry of absent ones"
            );
            return Err(Refusal::new(ReplyCode::NoPermission, remark));
        }

        let nonce = nonces.find(|nonce| !by_nonce.contains_key(nonce)).expect("nonces have no end");
        let name = instance.name.clone();
        let subscription = Arc::new(make(instance, nonce)?);
        by_name.insert(name, (nonce, subscription.clone()));
        by_nonce.insert(nonce, subscription.clone());
        Ok(subscription)
    }
}
