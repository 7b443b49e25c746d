//! The instances of a broadcasting group. Each has a [`PopSubscription`] with ledgers of its own.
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
use protocol::header::pop::INSTANCE_REVIVE_QUEUES;
use protocol::reply::{Refusal, ReplyCode};

use super::{Kind, PopSubscription, random};

#[derive(Debug)]
pub struct Instance {
    pub name: Box<str>,
    pub since_ms: i64,
    /// The running time of the broker until which the instance is known to be there.
    present_until_ms: AtomicI64,
}

/// The instances of one group in one topic.
#[derive(Debug, Default)]
pub(super) struct Instances(RwLock<Table>);

#[derive(Debug, Default)]
struct Table {
    by_name: HashMap<Box<str>, Arc<PopSubscription>>,
    by_nonce: HashMap<i32, Arc<PopSubscription>>,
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

impl Instances {
    #[inline]
    pub(super) fn wake(&self, kind: Kind, queue_id: i32) {
        for subscription in self.0.read().by_nonce.values() {
            subscription.wait_queues.wake(kind, queue_id);
        }
    }

    pub(super) fn remove(&self, is_meant: &dyn Fn(&Instance) -> bool) -> Vec<Arc<PopSubscription>> {
        let Table { by_name, by_nonce } = &mut *self.0.write();
        let gone = by_name.extract_if(|_, known| known.instance.as_deref().is_some_and(is_meant));
        gone.filter_map(|(_, known)| by_nonce.remove(&known.nonce)).collect()
    }
}

impl PopSubscription {
    #[inline]
    pub fn instance_named(&self, name: &str) -> Option<Arc<Self>> {
        self.instances.get()?.0.read().by_name.get(name).cloned()
    }

    #[inline]
    pub fn instance_with_nonce(&self, nonce: i32) -> Option<Arc<Self>> {
        self.instances.get()?.0.read().by_nonce.get(&nonce).cloned()
    }

    pub fn instances(&self) -> Vec<Arc<Self>> {
        let all = |all: &Instances| all.0.read().by_nonce.values().cloned().collect();
        self.instances.get().map_or_else(Vec::new, |instances| all(instances))
    }

    /// This subscription, and those of its instances.
    pub fn with_instances(self: Arc<Self>) -> impl Iterator<Item = Arc<Self>> {
        let instances = self.instances();
        std::iter::once(self).chain(instances)
    }

    /// Adds an instance, unless one has its name. Only a restored instance has a `nonce` already.
    pub fn add_instance(
        &self,
        instance: Instance,
        nonce: Option<i32>,
    ) -> Result<Arc<Self>, Refusal> {
        let Table { by_name, by_nonce } = &mut *self.instances.get_or_init(Box::default).0.write();
        if let Some(known) = by_name.get(&instance.name) {
            return Ok(known.clone());
        }
        if self.is_gone() {
            let remark = "the group's pop state for this topic was just deleted; try again";
            return Err(Refusal::new(ReplyCode::SystemBusy, remark));
        }
        if by_name.len() >= INSTANCES_MAX {
            let remark = format!(
                "the group `{}` has reached its limit of {INSTANCES_MAX} instances; give each \
                 instance a lasting name, or shorten the expiry of absent ones",
                self.group
            );
            return Err(Refusal::new(ReplyCode::NoPermission, remark));
        }

        let first = INSTANCE_REVIVE_QUEUES.start;
        let drawn = std::iter::repeat_with(|| first | random().cast_signed() & (first - 2));
        let nonce = nonce.into_iter().chain(drawn).find(|nonce| !by_nonce.contains_key(nonce));
        let nonce = nonce.expect("the iterator has no end");

        let name = instance.name.clone();
        let subscription = Arc::new(Self::new(&self.group, &self.topic, nonce, Some(instance)));
        by_name.insert(name, subscription.clone());
        by_nonce.insert(nonce, subscription.clone());
        Ok(subscription)
    }
}
