//! The pop state of one group for one topic: its queues, its waiting requests and its instances.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use protocol::header::pop::INSTANCE_REVIVE_QUEUES;
use protocol::reply::{Refusal, ReplyCode};

use super::instances::{Instance, Instances};
use super::last_request::LastRequest;
use super::queue::{Kind, PopQueue};
use super::wait_queues::WaitQueues;
use crate::filters::PopFilters;
use crate::lanes::LaneMembers;

/// The pop state of one group for one topic.
#[derive(Debug)]
pub struct PopSubscription {
    pub group: Box<str>,
    pub topic: Box<str>,
    /// A part of every receipt handle. It changes when the topic is recreated.
    pub nonce: i32,
    pub(super) pop_queues: RwLock<BTreeMap<(Kind, i32), Arc<PopQueue>>>,
    /// The subscription is deleted, and gets no more queues. Changes under the lock of the queues.
    pub(super) gone: AtomicBool,
    /// Counts the attempts, so that each starts at another queue.
    pub turn: AtomicU32,
    /// Where requests wait for messages.
    pub wait_queues: WaitQueues,
    pub last_request: Mutex<LastRequest>,
    pub filters: Mutex<PopFilters>,
    /// Set if this is the state of one instance of a broadcasting group.
    pub instance: Option<Box<Instance>>,
    /// The instances, once the group has had any.
    pub(super) instances: OnceLock<Box<Instances<Self>>>,
    pub lanes: OnceLock<Box<Mutex<LaneMembers>>>,
    pub(super) generation: AtomicU32,
    /// The topic records its deliveries. Each pop sets it, so that an acknowledgement need not look up the topic.
    pub is_recorded: AtomicBool,
}

impl PopSubscription {
    #[inline]
    pub fn instance_named(&self, name: &str) -> Option<Arc<Self>> {
        self.instances.get()?.named(name)
    }

    #[inline]
    pub fn instance_with_nonce(&self, nonce: i32) -> Option<Arc<Self>> {
        self.instances.get()?.with_nonce(nonce)
    }

    pub fn instances(&self) -> Vec<Arc<Self>> {
        let mut all = Vec::new();
        if let Some(instances) = self.instances.get() {
            instances.for_each(|instance| all.push(instance.clone()));
        }
        all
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
        let first = INSTANCE_REVIVE_QUEUES.start;
        let drawn = std::iter::repeat_with(|| first | random().cast_signed() & (first - 2));
        let make = |instance, nonce| {
            if self.is_gone() {
                let remark = "the group's pop state for this topic was just deleted; try again";
                return Err(Refusal::new(ReplyCode::SystemBusy, remark));
            }
            Ok(Self::new(&self.group, &self.topic, nonce, Some(instance)))
        };
        self.instances.get_or_init(Box::default).add(instance, nonce.into_iter().chain(drawn), make)
    }

    pub(super) fn new(group: &str, topic: &str, nonce: i32, instance: Option<Instance>) -> Self {
        Self {
            group: group.into(),
            topic: topic.into(),
            nonce,
            pop_queues: RwLock::default(),
            gone: AtomicBool::new(false),
            turn: AtomicU32::new(0),
            wait_queues: WaitQueues::default(),
            last_request: Mutex::default(),
            filters: Mutex::default(),
            instance: instance.map(Box::new),
            instances: OnceLock::new(),
            lanes: OnceLock::new(),
            generation: AtomicU32::new(0),
            is_recorded: AtomicBool::new(false),
        }
    }

    /// Counts the changes of the group's attributes. A pop that waits across one ends without messages.
    #[inline]
    pub fn generation(&self) -> u32 {
        self.generation.load(Ordering::SeqCst)
    }

    #[inline]
    pub fn pop_queue(&self, key: (Kind, i32)) -> Option<Arc<PopQueue>> {
        self.pop_queues.read().get(&key).cloned()
    }

    pub fn pop_queues(&self) -> Vec<Arc<PopQueue>> {
        self.pop_queues.read().values().cloned().collect()
    }

    /// The queues of this kind whose id is at least `queue_id`.
    #[inline]
    pub fn pop_queues_from(&self, kind: Kind, queue_id: i32) -> Vec<Arc<PopQueue>> {
        let pop_queues = self.pop_queues.read();
        pop_queues
            .range((kind, queue_id)..=(kind, i32::MAX))
            .map(|(_, pop_queue)| pop_queue.clone())
            .collect()
    }

    /// Whether the subscription is deleted.
    pub fn is_gone(&self) -> bool {
        self.gone.load(Ordering::Relaxed)
    }
}

fn random() -> u32 {
    RandomState::new().build_hasher().finish() as u32
}

/// The number drawn for a group and a topic. Clients send it back as the revive queue of a receipt
/// handle.
pub(super) fn new_nonce() -> i32 {
    // The result is above the ids that stock brokers give their revive queues.
    (random() & 0x3fff_ffff).cast_signed() | 0x4000_0000
}
