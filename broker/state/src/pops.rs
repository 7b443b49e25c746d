//! The pop state: one [`ledger::Ledger`] for each group, topic and queue, and the journal that
//! persists them.
//!
//! # States
//!
//! A ledger has `next`, the first offset that was never delivered, and a [`ledger::Hold`] for each
//! run of messages in flight. A message of the queue is in one of these states:
//!
//! | state | in the ledger | next state, and its [`event::Event`] |
//! | --- | --- | --- |
//! | new | at or after `next` | invisible, or done if filtered out (`Popped`) |
//! | invisible | in a hold that ends later | done (`Acked`), early (`AckedInOrder`), due |
//! | due | in a hold that has ended | invisible (`Popped`); done or early, as above |
//! | early | in a hold marked `early` | done; due if an earlier one is redelivered |
//! | done | before `next`, in no hold | none |
//!
//! `InvisibleTimeChanged` gives a message in flight a new end of its invisible time. It also makes a
//! message due, with no attempt used, that a pop has left for members with other filters. A message is
//! early if an ordered consumer has acknowledged it before an earlier one; it is done when all
//! earlier ones are; [`message_groups`] narrows that to its message group. `Advanced` makes all messages before an offset done. `Moved` drops all holds
//! and sets `next`, as a reset of the group does; it can make a done message new again.
//!
//! # Invariant
//!
//! A message before `next` is either done or in exactly one hold, and the group's committed offset
//! is the first one in a hold, or `next`. An acknowledgement counts only if it names the pop time
//! of that hold, so the handle of an earlier delivery acknowledges nothing.
//!
//! [`Pops::record`] adds an event to the journal and then applies it, both under the lock of the
//! ledger. The journal therefore has the events of a ledger in their order, and a replay gives the
//! same ledger.
//!
//! # After a crash
//!
//! [`replay::load`] applies the [`journal`] from its newest complete sweep on. Only the newest
//! events can be missing, which can repeat a delivery but cannot skip a message.
//!
//! - If the process ends, every answered acknowledgement and change of an invisible time is kept,
//!   because its answer waits for [`journal::Journal::keep`]. A delivery does not wait for that, so
//!   its messages may be delivered again before their invisible time ends.
//! - After a power loss or a failover, the events that were not yet flushed or replicated in the
//!   log may be lost too, and acknowledged messages are then delivered again.
//! - After a damaged record, the ledgers ignore their events until the journal declares them again.
//! - A ledger that is ahead of its queue drops its holds, and continues at its committed offset or
//!   at the end of the queue, whichever is lower.

pub mod cancellations;
pub mod event;
pub mod instances;
pub mod journal;
pub mod last_request;
pub mod ledger;
pub mod merge;
pub mod message_groups;
#[cfg(test)]
mod model;
pub mod pulled;
pub mod replay;
pub mod wait_queues;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, Hasher, RandomState};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering, fence};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use protocol::header::pop::INSTANCE_REVIVE_QUEUES;
use protocol::reply::{Refusal, ReplyCode};
use protocol::{light, name};
use store::{QueueRef, Store};
use tracing::warn;

use crate::deliveries::Deliveries;
use crate::error::unwritten;
use crate::filters::PopFilters;
use crate::journal::JournalError;
use crate::lanes::{LaneMembers, Passed};
use cancellations::Cancellations;
use event::{Event, put, put_signed};
use instances::{Instance, Instances};
use journal::Journal;
use last_request::LastRequest;
use ledger::Ledger;
use message_groups::MessageGroups;
use pulled::Pulled;
use wait_queues::WaitQueues;

/// Limit (Consuming): Combinations of group and queue with pop state on one broker.
pub const LEDGERS_MAX: usize = 4_000_000;
/// Limit (Consuming): Waiting pop requests on one broker. Further pops get code 209.
///
/// `popPollingSize` limits the requests in one wait queue.
pub const WAITING_MAX: usize = 100_000;

/// The pop state of all groups on a broker.
#[derive(Debug)]
pub struct Pops {
    /// By group, then topic.
    groups: RwLock<HashMap<Box<str>, Topics>>,
    /// The subscriptions by topic, so that an append finds the requests to wake.
    by_topic: RwLock<HashMap<Box<str>, Vec<Arc<PopSubscription>>>>,
    last_id: AtomicU32,
    ledgers: AtomicUsize,
    pub waiting: Arc<AtomicUsize>,
    pub cancellations: Cancellations,
    /// Groups that have acknowledged retries since their retry offsets were last committed.
    pub acked_retries: Mutex<BTreeSet<Box<str>>>,
    pub journal: Journal,
}

/// The subscriptions of one group, by topic.
type Topics = HashMap<Box<str>, Arc<PopSubscription>>;

/// The pop state of one group for one topic.
#[derive(Debug)]
pub struct PopSubscription {
    pub group: Box<str>,
    pub topic: Box<str>,
    /// A part of every receipt handle. It changes when the topic is recreated.
    pub nonce: i32,
    pop_queues: RwLock<BTreeMap<(Kind, i32), Arc<PopQueue>>>,
    /// The subscription is deleted, and gets no more queues. Changes under the lock of the queues.
    gone: AtomicBool,
    /// Counts the attempts, so that each starts at another queue.
    pub turn: AtomicU32,
    /// Where requests wait for messages.
    pub wait_queues: WaitQueues,
    pub last_request: Mutex<LastRequest>,
    pub filters: Mutex<PopFilters>,
    /// Set if this is the state of one instance of a broadcasting group.
    pub instance: Option<Box<Instance>>,
    /// The instances, once the group has had any.
    instances: OnceLock<Box<Instances<Self>>>,
    pub lanes: OnceLock<Box<Mutex<LaneMembers>>>,
    generation: AtomicU32,
    /// The topic records its deliveries. Each pop sets it, so that an acknowledgement need not look up the topic.
    pub is_recorded: AtomicBool,
}

/// The pop state of one group for one queue.
#[derive(Debug)]
pub struct PopQueue {
    id: u32,
    pub kind: Kind,
    pub queue_id: i32,
    pub queue: QueueRef,
    pub ledger: Mutex<Ledger>,
    /// The number of the ledger's events since the start. Changes under its lock.
    revision: AtomicU64,
    /// Only the queues of ordered groups have it. Lock it after the ledger.
    pub message_groups: Mutex<Option<Box<MessageGroups>>>,
    /// Only the queues of unordered groups with lanes have it. Lock it after the ledger.
    pub passed: Mutex<Option<Box<Passed>>>,
    pub deliveries: Mutex<Deliveries>,
    /// The holds that belong to members that pull instead.
    pulled: Mutex<Pulled>,
    /// The ledger is deleted, and its events are no longer recorded. Changes under its lock.
    gone: AtomicBool,
}

/// Whether a queue belongs to the popped topic or to the group's retry topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Topic,
    Retry,
}

/// Takes the place of the ledger's id in a journal entry that declares or deletes a ledger.
const CONTROL: u64 = 0;
const DECLARED: u8 = 1;
const FORGOTTEN: u8 = 2;
const DECLARED_FOR_INSTANCE: u8 = 3;

impl Pops {
    pub fn open(store: &Store, root: &Path, host: SocketAddr) -> Result<Self, JournalError> {
        Ok(Self {
            groups: RwLock::default(),
            by_topic: RwLock::default(),
            last_id: AtomicU32::new(0),
            ledgers: AtomicUsize::new(0),
            waiting: Arc::default(),
            cancellations: Cancellations::default(),
            acked_retries: Mutex::default(),
            journal: Journal::open(store, root, host)?,
        })
    }

    #[inline]
    pub fn find(&self, group: &str, topic: &str) -> Option<Arc<PopSubscription>> {
        self.groups.read().get(group)?.get(topic).cloned()
    }

    /// The subscription of a group to a topic, which is created if there is none.
    #[inline]
    pub fn subscription(&self, group: &str, topic: &str) -> Arc<PopSubscription> {
        if let Some(known) = self.find(group, topic) {
            return known;
        }
        self.insert(group, topic, nonce(random()))
    }

    fn insert(&self, group: &str, topic: &str, nonce: i32) -> Arc<PopSubscription> {
        let mut groups = self.groups.write();
        let topics = groups.entry(group.into()).or_default();
        if let Some(known) = topics.get(topic) {
            return known.clone();
        }

        let subscription = Arc::new(PopSubscription::new(group, topic, nonce, None));
        topics.insert(topic.into(), subscription.clone());

        let mut by_topic = self.by_topic.write();
        by_topic.entry(topic.into()).or_default().push(subscription.clone());
        // A group may have many lite topics, and none of them has retries.
        if light::lite_topic(topic).is_none() {
            let retries = name::retry_topic(group);
            by_topic.entry(retries.into()).or_default().push(subscription.clone());
        }
        subscription
    }

    /// The ledger of a queue. If there is none, it is created at `from`, unless the topic
    /// `is_gone`.
    #[inline]
    pub fn pop_queue(
        &self,
        subscription: &PopSubscription,
        (kind, queue_id): (Kind, i32),
        queue: QueueRef,
        now_ms: i64,
        from: i64,
        is_gone: impl FnOnce() -> bool,
    ) -> Result<Arc<PopQueue>, Refusal> {
        if let Some(pop_queue) = subscription.pop_queues.read().get(&(kind, queue_id)) {
            return Ok(pop_queue.clone());
        }

        let mut pop_queues = subscription.pop_queues.write();
        if let Some(pop_queue) = pop_queues.get(&(kind, queue_id)) {
            return Ok(pop_queue.clone());
        }

        // If the topic is deleted after this check, the deletion finds the ledger and removes it.
        if subscription.is_gone() || is_gone() {
            let remark = "the group's pop state for this topic was just deleted; try again";
            return Err(Refusal::new(ReplyCode::SystemBusy, remark));
        }
        if self.ledgers.load(Ordering::Relaxed) >= LEDGERS_MAX {
            let remark =
                format!("the broker has reached its limit of {LEDGERS_MAX} queues with pop state");
            return Err(Refusal::new(ReplyCode::SystemBusy, remark));
        }

        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let pop_queue = PopQueue::new(id, (kind, queue_id), queue, Ledger::new(from, 0));
        self.declare(subscription, &pop_queue, &pop_queue.ledger.lock(), now_ms)?;
        self.ledgers.fetch_add(1, Ordering::Relaxed);
        let pop_queue = Arc::new(pop_queue);
        pop_queues.insert((kind, queue_id), pop_queue.clone());
        Ok(pop_queue)
    }

    /// Writes the whole state of a ledger to the journal, unless the ledger is deleted.
    fn declare(
        &self,
        subscription: &PopSubscription,
        pop_queue: &PopQueue,
        ledger: &Ledger,
        now_ms: i64,
    ) -> Result<(), Refusal> {
        if pop_queue.is_gone() {
            return Ok(());
        }
        self.journal.add(now_ms, |out, base_ms| {
            put(out, CONTROL);
            out.push(if subscription.instance.is_some() {
                DECLARED_FOR_INSTANCE
            } else {
                DECLARED
            });
            put(out, pop_queue.id.into());
            out.push(u8::from(pop_queue.kind == Kind::Retry));
            put(out, u64::from(pop_queue.queue_id.unsigned_abs()));
            put(out, u64::from(subscription.nonce.unsigned_abs()));
            let instance = subscription.instance.as_deref();
            let names = [&subscription.group, &subscription.topic];
            for name in names.into_iter().chain(instance.map(|instance| &instance.name)) {
                put(out, name.len() as u64);
                out.extend_from_slice(name.as_bytes());
            }
            if let Some(instance) = instance {
                put_signed(out, instance.since_ms);
            }
            put(out, pop_queue.id.into());
            Event::State(Box::new(ledger.clone())).write(out, ledger, base_ms);
        })
    }

    /// Adds an event to the journal, and applies it to the ledger.
    pub fn record(
        &self,
        pop_queue: &PopQueue,
        ledger: &mut Ledger,
        event: &Event,
        now_ms: i64,
    ) -> Result<(), Refusal> {
        if !pop_queue.is_gone() {
            self.journal.add(now_ms, |out, base_ms| {
                put(out, pop_queue.id.into());
                event.write(out, ledger, base_ms);
            })?;
        }
        ledger.apply(event);
        pop_queue.revision.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// The subscriptions of one group.
    pub fn of_group(&self, group: &str) -> Vec<Arc<PopSubscription>> {
        self.groups.read().get(group).into_iter().flat_map(HashMap::values).cloned().collect()
    }

    /// The groups that pop a topic.
    pub fn groups_of(&self, topic: &str) -> Vec<String> {
        self.by_topic
            .read()
            .get(topic)
            .into_iter()
            .flatten()
            .map(|subscription| subscription.group.to_string())
            .collect()
    }

    /// All subscriptions.
    pub fn all(&self) -> Vec<Arc<PopSubscription>> {
        self.groups.read().values().flat_map(HashMap::values).cloned().collect()
    }

    fn all_with_instances(&self) -> Vec<Arc<PopSubscription>> {
        self.all().into_iter().flat_map(PopSubscription::with_instances).collect()
    }

    /// Ends the waiting pops of a group whose attributes have changed, and drops its instances unless it broadcasts.
    pub fn group_changed(&self, group: &str, broadcasts: bool, now_ms: i64) {
        for subscription in self.of_group(group) {
            subscription.generation.fetch_add(1, Ordering::SeqCst);
            subscription.wait_queues.wake_all();
            if !broadcasts {
                self.forget_instances(&subscription, now_ms, |_| true);
            }
        }
    }

    /// Deletes the pop state of the instances that `is_meant` selects.
    pub fn forget_instances(
        &self,
        subscription: &PopSubscription,
        now_ms: i64,
        is_meant: impl Fn(&Instance) -> bool,
    ) {
        let Some(instances) = subscription.instances.get() else { return };
        for of_instance in instances.remove(|it| it.instance.as_deref().is_some_and(&is_meant)) {
            self.forget_subscription(&of_instance, now_ms);
        }
    }

    /// Appends the pending events to the log if they are due, or with `all` at once. Writes a sweep
    /// if one is due.
    pub fn write(&self, store: &Store, now_ms: i64, all: bool) -> Result<(), JournalError> {
        if let Err(error) = self.journal.keep(store.appended_position()) {
            warn!(%error, "cannot save the latest pop state; messages may be redelivered early");
        }
        if all || self.journal.wants_flush(now_ms) {
            self.journal.flush(store, now_ms)?;
        }
        if self.journal.wants_sweep(store, now_ms) {
            let bytes = || self.bytes_of_a_sweep();
            self.journal.sweep(store, now_ms, bytes, || {
                for subscription in self.all_with_instances() {
                    for pop_queue in subscription.pop_queues() {
                        self.declare(&subscription, &pop_queue, &pop_queue.ledger.lock(), now_ms)?;
                        if self.journal.wants_flush(now_ms) {
                            let flushed = self.journal.flush(store, now_ms);
                            flushed.map_err(unwritten)?;
                        }
                    }
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Whether all changes are in the log.
    pub fn is_written(&self) -> bool {
        self.acked_retries.lock().is_empty() && self.journal.is_written()
    }

    /// An estimate of the bytes that all ledgers take in the log.
    fn bytes_of_a_sweep(&self) -> u64 {
        const LEDGER_BYTES: usize = 64;
        const HOLD_BYTES: usize = 20;

        let mut bytes = 0;
        for subscription in self.all_with_instances() {
            let instance = subscription.instance.as_ref().map_or(0, |instance| instance.name.len());
            let names = subscription.group.len() + subscription.topic.len() + instance;
            for pop_queue in subscription.pop_queues() {
                let holds = pop_queue.ledger.lock().holds().len();
                bytes += LEDGER_BYTES + names + holds * HOLD_BYTES;
            }
        }
        bytes as u64
    }

    /// Wakes the pops that wait for these queues.
    pub fn arrived(&self, store: &Store, queues: impl Iterator<Item = QueueRef>) {
        // This pairs with the fence in `Ticket::take`: either the append sees the waiting pop, or
        // the pop sees the message.
        fence(Ordering::SeqCst);
        if self.waiting.load(Ordering::SeqCst) == 0 {
            return;
        }

        let by_topic = self.by_topic.read();
        let mut last = None;
        for queue in queues {
            if last.replace(queue) == Some(queue) {
                continue;
            }
            let (topic, queue_id) = store.queue_name(queue);
            for subscription in by_topic.get(topic).into_iter().flatten() {
                let kind = if *subscription.topic == *topic { Kind::Topic } else { Kind::Retry };
                subscription.wait_queues.wake(kind, queue_id);
                if let Some(instances) = subscription.instances.get() {
                    instances.for_each(|instance| instance.wait_queues.wake(kind, queue_id));
                }
            }
        }
    }

    /// Records the `event` of a reset or a pull, if the group pops this queue. Returns whether
    /// there was one.
    pub fn moved(
        &self,
        group: &str,
        topic: &str,
        queue_id: i32,
        event: impl FnOnce(&Ledger) -> Option<Event>,
        now_ms: i64,
    ) -> Result<bool, Refusal> {
        if self.ledgers.load(Ordering::Relaxed) == 0 {
            return Ok(false);
        }
        let Some(subscription) = self.find(group, topic) else { return Ok(false) };
        let Some(pop_queue) = subscription.pop_queue((Kind::Topic, queue_id)) else {
            return Ok(false);
        };

        let mut ledger = pop_queue.ledger.lock();
        let Some(event) = event(&ledger) else { return Ok(false) };
        self.record(&pop_queue, &mut ledger, &event, now_ms)?;
        drop(ledger);
        subscription.wait_queues.wake(Kind::Topic, queue_id);
        Ok(true)
    }

    /// Deletes the pop state of a topic, a group, or both together. Returns whether there was any.
    pub fn forget(&self, group: Option<&str>, topic: Option<&str>, now_ms: i64) -> bool {
        let gone = self.take_out(group, topic);
        let any = !gone.is_empty() | topic.is_some_and(|topic| self.forget_retries(topic, now_ms));

        for subscription in gone {
            self.forget_subscription(&subscription, now_ms);
            self.forget_instances(&subscription, now_ms, |_| true);
        }
        any
    }

    fn forget_subscription(&self, subscription: &PopSubscription, now_ms: i64) {
        let pop_queues = subscription.pop_queues.write();
        subscription.gone.store(true, Ordering::SeqCst);
        for pop_queue in pop_queues.values() {
            self.forget_queue(pop_queue, now_ms);
        }
        drop(pop_queues);
        subscription.wait_queues.wake_all();
    }

    /// Removes subscriptions from the tables, without visiting those of other topics or groups.
    fn take_out(&self, group: Option<&str>, topic: Option<&str>) -> Vec<Arc<PopSubscription>> {
        let mut groups = self.groups.write();
        let mut by_topic = self.by_topic.write();
        let gone: Vec<Arc<PopSubscription>> = match (group, topic) {
            (_, Some(topic)) => {
                let of_topic = by_topic.get(topic).into_iter().flatten();
                let is_meant = |known: &&Arc<PopSubscription>| {
                    *known.topic == *topic && group.is_none_or(|group| *known.group == *group)
                };
                of_topic.filter(is_meant).cloned().collect()
            }
            (Some(group), None) => {
                groups.get(group).into_iter().flat_map(HashMap::values).cloned().collect()
            }
            (None, None) => groups.values().flat_map(HashMap::values).cloned().collect(),
        };

        for subscription in &gone {
            if let Some(topics) = groups.get_mut(&subscription.group) {
                topics.remove(&subscription.topic);
                if topics.is_empty() {
                    groups.remove(&subscription.group);
                }
            }
            let retries = name::retry_topic(&subscription.group);
            for topic in [&*subscription.topic, &retries] {
                if let Some(of_topic) = by_topic.get_mut(topic) {
                    of_topic.retain(|known| !Arc::ptr_eq(known, subscription));
                    if of_topic.is_empty() {
                        by_topic.remove(topic);
                    }
                }
            }
        }
        gone
    }

    /// Applies a commit of members that pull.
    pub fn pulled(&self, group: &str, topic: &str, queue_id: i32, to: i64, now_ms: i64) {
        if self.ledgers.load(Ordering::Relaxed) == 0 {
            return;
        }
        let Some(subscription) = self.find(group, topic) else { return };
        let Some(pop_queue) = subscription.pop_queue((Kind::Topic, queue_id)) else { return };
        let idle = subscription.wait_queues.waiting() == 0;

        let event = |ledger: &Ledger| match to.cmp(&ledger.committed()) {
            std::cmp::Ordering::Greater => {
                let of_pulls = Self::committed_by_pull(&pop_queue, ledger, to);
                Some(of_pulls.unwrap_or(Event::Advanced { to }))
            }
            // While other members pop, the commit of one that is behind does not rewind the group.
            std::cmp::Ordering::Less if idle && ledger.in_flight() == 0 => {
                Some(Event::Moved { to, at_ms: now_ms })
            }
            _ => None,
        };

        if let Err(error) = self.moved(group, topic, queue_id, event, now_ms) {
            warn!(
                group, topic, queue_id, to, %error,
                "cannot record a pull in the pop state; the pulled messages may also be delivered \
                 to pop consumers"
            );
        }
    }

    /// The first offset that was never delivered, if the group pops this queue.
    pub fn next(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        let pop_queue = self.find(group, topic)?.pop_queue((Kind::Topic, queue_id))?;
        let next = pop_queue.ledger.lock().next();
        Some(next)
    }

    /// If `topic` is the retry topic of a group, deletes the ledgers of its queues.
    fn forget_retries(&self, topic: &str, now_ms: i64) -> bool {
        let Some(group) = name::retry_group(topic) else { return false };
        let mut any = false;
        for subscription in
            self.of_group(group).into_iter().flat_map(PopSubscription::with_instances)
        {
            let mut pop_queues = subscription.pop_queues.write();
            pop_queues.retain(|(kind, _), pop_queue| {
                if *kind == Kind::Retry {
                    self.forget_queue(pop_queue, now_ms);
                    any = true;
                }
                *kind != Kind::Retry
            });
        }
        any
    }

    fn forget_queue(&self, pop_queue: &PopQueue, now_ms: i64) {
        let _ledger = pop_queue.ledger.lock();
        // A request that still has the queue must not record anything after the deletion.
        pop_queue.gone.store(true, Ordering::Relaxed);
        self.ledgers.fetch_sub(1, Ordering::Relaxed);
        self.forget_ledger(pop_queue.id.into(), now_ms);
    }

    fn forget_ledger(&self, id: u64, now_ms: i64) {
        let forgotten = self.journal.add(now_ms, |out, _| {
            put(out, CONTROL);
            out.push(FORGOTTEN);
            put(out, id);
        });
        if let Err(error) = forgotten {
            warn!(%error, "cannot record the removal of a queue's pop state");
        }
    }

    /// Wakes all waiting pops, at shutdown.
    pub fn wake_all(&self) {
        for subscription in &self.all_with_instances() {
            subscription.wait_queues.wake_all();
        }
    }
}

fn random() -> u32 {
    RandomState::new().build_hasher().finish() as u32
}

/// The number drawn for a group and a topic. Clients send it back as the revive queue of a receipt
/// handle.
fn nonce(random: u32) -> i32 {
    // The result is above the ids that stock brokers give their revive queues.
    (random & 0x3fff_ffff).cast_signed() | 0x4000_0000
}

impl PopQueue {
    fn new(id: u32, (kind, queue_id): (Kind, i32), queue: QueueRef, ledger: Ledger) -> Self {
        let ledger = Mutex::new(ledger);
        let gone = AtomicBool::new(false);
        let (revision, message_groups, passed, deliveries, pulled) = Default::default();
        Self {
            id,
            kind,
            queue_id,
            queue,
            ledger,
            revision,
            message_groups,
            passed,
            deliveries,
            pulled,
            gone,
        }
    }

    #[inline]
    pub fn revision(&self) -> u64 {
        self.revision.load(Ordering::Relaxed)
    }

    /// Whether its ledger is deleted. The answer holds while the ledger is locked.
    pub fn is_gone(&self) -> bool {
        self.gone.load(Ordering::Relaxed)
    }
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

    fn new(group: &str, topic: &str, nonce: i32, instance: Option<Instance>) -> Self {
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

#[cfg(test)]
mod tests {
    use super::journal::Part;
    use super::replay::Replay;
    use super::*;

    fn open(root: &Path) -> (Arc<Store>, Pops) {
        let clock = store::Clock::new(|| 0, || 0);
        let config = store::Config { maintenance: false, ..store::Config::new(root, clock) };
        let store = Store::open(config).unwrap();
        let pops = Pops::open(&store, root, ([127, 0, 0, 1], 1).into()).unwrap();
        (store, pops)
    }

    /// Groups whose ledgers the journal knows.
    fn known(store: &Store, pops: &Pops) -> Vec<String> {
        pops.journal.flush(store, 0).unwrap();
        let mut replay = Replay::default();
        pops.journal.load(store, 0, |part| replay.part(part)).unwrap();
        assert_eq!(replay.damaged, 0);
        let mut groups: Vec<String> = replay.known.into_values().map(|known| known.group).collect();
        groups.sort();
        groups
    }

    #[test]
    fn the_stored_form_of_an_instance_never_changes() {
        let dir = tempfile::tempdir().unwrap();
        let (store, pops) = open(dir.path());
        let instance = Instance::new("i", 300, 0);
        let added = pops.subscription("g", "t").add_instance(instance, Some(0x2000_0002)).unwrap();
        let queue = store.queue("t", 2).unwrap();
        pops.pop_queue(&added, (Kind::Topic, 2), queue, 0, 0, || false).unwrap();
        assert_eq!(known(&store, &pops), ["g"]);

        let mut bytes = Vec::<u8>::new();
        let see = |part: Option<&Part>| bytes.extend_from_slice(&part.unwrap().events);
        pops.journal.load(&store, 0, see).unwrap();
        // The state of the ledger follows, as for a group.
        let expected = b"\0\x03\x01\0\x02\x82\x80\x80\x80\x02\x01g\x01t\x01i\xd8\x04\x01";
        assert_eq!(bytes[..expected.len()], *expected);
    }

    #[test]
    fn a_ledger_some_of_whose_events_are_lost_stays_as_it_was_until_it_is_written_down_whole() {
        let dir = tempfile::tempdir().unwrap();
        let (store, pops) = open(dir.path());
        let queue = store.queue("t", 0).unwrap();
        let subscription = pops.subscription("g", "t");
        let pop_queue =
            pops.pop_queue(&subscription, (Kind::Topic, 0), queue, 0, 0, || false).unwrap();
        for to in 1..=4 {
            let mut ledger = pop_queue.ledger.lock();
            if to == 4 {
                pops.declare(&subscription, &pop_queue, &ledger, 0).unwrap();
            }
            pops.record(&pop_queue, &mut ledger, &Event::Advanced { to }, 0).unwrap();
            drop(ledger);
            pops.journal.flush(&store, 0).unwrap();
        }
        for (lost, expected) in [(0, 4), (1, 4), (3, 3)] {
            let mut replay = Replay::default();
            let mut number = 0;
            let mut before_last = None;
            let see = |part: Option<&Part>| {
                replay.part(part.filter(|_| number != lost));
                if number == 2 {
                    before_last = replay.known.values().next().map(|known| known.ledger.next());
                }
                number += 1;
            };
            pops.journal.load(&store, 0, see).unwrap();
            let next = replay.known.values().next().map(|known| known.ledger.next());
            assert_eq!(next, Some(expected), "part {lost} is lost");
            let frozen = [None, Some(1), None, Some(3)][lost];
            assert_eq!(before_last, frozen, "part {lost} is lost");
            assert_eq!(replay.damaged, 1);
        }
    }

    #[test]
    fn a_ledger_that_is_forgotten_while_all_are_written_down_does_not_come_back() {
        let dir = tempfile::tempdir().unwrap();
        let (store, pops) = open(dir.path());
        let queue = store.queue("t", 0).unwrap();
        let key = (Kind::Topic, 0);
        let take = |group| {
            let subscription = pops.subscription(group, "t");
            let pop_queue = pops.pop_queue(&subscription, key, queue, 0, 0, || false).unwrap();
            (subscription, pop_queue)
        };
        let (here, queue_here) = take("here");
        let (gone, queue_gone) = take("gone");
        assert_eq!(known(&store, &pops), ["gone", "here"]);
        assert!(pops.forget(Some("gone"), None, 0));
        // As a sweep that has seen the queues before, and a request that found them.
        for (subscription, pop_queue) in [(&here, &queue_here), (&gone, &queue_gone)] {
            pops.declare(subscription, pop_queue, &pop_queue.ledger.lock(), 0).unwrap();
            let event = Event::Advanced { to: 3 };
            pops.record(pop_queue, &mut pop_queue.ledger.lock(), &event, 0).unwrap();
        }
        for (subscription, topic_is_gone) in [(&gone, false), (&here, true)] {
            let key = (Kind::Topic, 1);
            let refused = pops.pop_queue(subscription, key, queue, 0, 0, || topic_is_gone);
            assert_eq!(refused.map(drop).unwrap_err().code, ReplyCode::SystemBusy);
        }
        assert_eq!(known(&store, &pops), ["here"]);
    }
}
