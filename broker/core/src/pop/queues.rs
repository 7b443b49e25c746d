//! One attempt of a pop: chooses the order of the queues, and the start of a group in a new queue.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_state::pops::pulled::HELD_MS;
use broker_state::pops::{Kind, PopQueue, PopSubscription};
use broker_state::topics::Topic;
use protocol::reply::Refusal;
use remoting::blocking::spawn_blocking;
use store::{Access, QueueRef};

use super::batch::{ColdRead, Dead, Part, PopBatch};
use super::take::{Attempt, Pop};
use super::{broadcast, deliver, selection};
use crate::consume::start::Starter;
use crate::consume::subscribed;
use crate::moved::progress::Progress;

impl Pop {
    /// Takes the messages that are available now. `access` says whether this thread may block on
    /// the disk.
    pub fn try_take(&self, access: Access) -> Result<Attempt, Refusal> {
        let PopSubscription { group, topic, .. } = &*self.subscription;
        let mut batch = PopBatch::within_quota(&self.broker, group, topic, access);
        if self.is_outdated() {
            return Ok(Attempt::Nothing { due_in_ms: None, more: false, reply: self.reply(batch) });
        }

        batch.selection = selection::of(self, batch.now_ms);
        // While members have different filters, a queue is delivered in sequence.
        batch.is_by_group =
            self.is_by_group() && batch.selection.as_ref().is_none_or(|it| !it.filters_differ());
        let turn = self.subscription.turn.fetch_add(1, Ordering::Relaxed);
        // One attempt in five starts with the retries, so that neither kind of message starves.
        let retries_first = turn.is_multiple_of(5);

        let outcome = if turn % 100 < self.priority_percent {
            self.by_priority(&mut batch, turn)
        } else if retries_first {
            self.retries(&mut batch, turn).and_then(|()| self.queues(&mut batch, turn))
        } else {
            self.queues(&mut batch, turn).and_then(|()| self.retries(&mut batch, turn))
        };

        // Messages that are recorded as delivered must be returned, even if another queue has
        // failed.
        let is_partial = outcome.is_err() || !batch.cold.is_empty();
        if batch.messages.is_empty() {
            outcome?;
        } else if is_partial {
            // The skipped queues may have messages, and this request will not wake a waiter for
            // them.
            self.wait_queue().wake();
        }
        self.dead_letter(std::mem::take(&mut batch.dead));

        if batch.messages.is_empty() && !batch.cold.is_empty() {
            return Ok(Attempt::Cold(batch.cold));
        }

        let due_in_ms = batch.due_ms.map(|due_ms| due_ms - batch.now_ms);
        let more = batch.more;
        let reply = self.reply(batch);
        Ok(if reply.messages.is_empty() {
            Attempt::Nothing { due_in_ms, more, reply }
        } else {
            Attempt::Found(reply)
        })
    }

    /// Visits the queues from the highest priority to the lowest. Redeliveries come either before
    /// or after all new messages.
    fn by_priority(&self, batch: &mut PopBatch, turn: u32) -> Result<(), Refusal> {
        let config = self.broker.config.load();
        let ascending = config.priority_ascending;
        let parts = if turn % 100 < config.priority_retry_percent {
            [Part::Again, Part::Fresh]
        } else {
            [Part::Fresh, Part::Again]
        };

        let count = self.topic.readable_count().max(0);
        for part in parts {
            batch.part = part;
            for step in 0..count {
                let queue_id = if ascending { count - 1 - step } else { step };
                batch.is_held_back = false;
                self.queue(batch, Kind::Topic, &self.topic, queue_id)?;
                if batch.is_held_back {
                    break;
                }
            }

            if part == Part::Again {
                // Queues that are no longer readable may still have messages in flight.
                for pop_queue in self.subscription.pop_queues_from(Kind::Topic, count) {
                    deliver::take(self, batch, &pop_queue, false)?;
                }
                batch.part = Part::All;
                self.retries(batch, turn)?;
            }
        }
        Ok(())
    }

    fn queues(&self, batch: &mut PopBatch, turn: u32) -> Result<(), Refusal> {
        if self.queue_id >= 0 {
            return self.queue(batch, Kind::Topic, &self.topic, self.queue_id);
        }
        self.all_queues(batch, Kind::Topic, &self.topic, turn)
    }

    fn retries(&self, batch: &mut PopBatch, turn: u32) -> Result<(), Refusal> {
        match self.retry_topic() {
            Some(topic) => self.all_queues(batch, Kind::Retry, &topic, turn),
            None => Ok(()),
        }
    }

    pub(super) fn retry_topic(&self) -> Option<Arc<Topic>> {
        super::retries::topic(&self.broker, &self.subscription.group, &self.topic.name, self.order)
    }

    /// Visits every queue of a topic. `turn` selects the first one, so that all queues get their
    /// share.
    fn all_queues(
        &self,
        batch: &mut PopBatch,
        kind: Kind,
        topic: &Arc<Topic>,
        turn: u32,
    ) -> Result<(), Refusal> {
        let count = topic.readable_count().max(0).unsigned_abs();
        // A damaged message in one queue must not hold back the others.
        let mut outcome = Ok(());
        for step in 0..count {
            let queue_id = (turn.wrapping_add(step) % count).cast_signed();
            let popped = self.queue(batch, kind, topic, queue_id);
            outcome = outcome.and(popped);
        }
        outcome?;

        // Queues that are no longer readable may still have messages in flight.
        for pop_queue in self.subscription.pop_queues_from(kind, count.cast_signed()) {
            deliver::take(self, batch, &pop_queue, false)?;
        }
        Ok(())
    }

    /// Takes the messages of one queue. The group's first pop of a queue creates its ledger.
    pub(super) fn queue(
        &self,
        batch: &mut PopBatch,
        kind: Kind,
        topic: &Arc<Topic>,
        queue_id: i32,
    ) -> Result<(), Refusal> {
        let pop_queue = match self.subscription.pop_queue((kind, queue_id)) {
            Some(pop_queue) => Some(pop_queue),
            // A request for all queues gets only those that this broker holds.
            None if !topic.holds(queue_id) => return Ok(()),
            None => self.open(kind, topic, queue_id, batch.access, batch.now_ms)?,
        };
        if let Some(pop_queue) = pop_queue {
            return deliver::take(self, batch, &pop_queue, true);
        }

        // There is nothing to read ahead, but the request moves to a thread that may block.
        let store = &self.broker.store;
        let queue = topic.queue(store, queue_id)?;
        batch.cold.push(ColdRead { queue, offset: store.max_offset(queue), count: 1 });
        Ok(())
    }

    /// Finds or creates the ledger of a queue. Returns `None` if that needs a thread that may block.
    pub(super) fn open(
        &self,
        kind: Kind,
        topic: &Arc<Topic>,
        queue_id: i32,
        access: Access,
        now_ms: i64,
    ) -> Result<Option<Arc<PopQueue>>, Refusal> {
        let broker = &self.broker;
        let key = (kind, queue_id);
        if let Some(known) = self.subscription.pop_queue(key) {
            return Ok(Some(known));
        }
        let queue = topic.queue(&broker.store, queue_id)?;
        let Some(from) = self.begin(topic, kind, queue_id, queue, access)? else { return Ok(None) };

        let known = || broker.state.topics.get(&topic.name);
        let is_gone = || known().is_none_or(|known| !Arc::ptr_eq(&known.life, &topic.life));
        let pop_queue =
            broker.state.pops.pop_queue(&self.subscription, key, queue, now_ms, from, is_gone)?;

        let mut ledger = pop_queue.ledger.lock();
        if kind == Kind::Topic
            && self.subscription.instance.is_none()
            && let Some(next) = self.recently_pulled_to(queue_id, now_ms)
        {
            broker.state.pops.hold(&pop_queue, &mut ledger, next, now_ms);
        }
        // Offset queries, and members that switch to pulling, see the position from the first pop
        // on.
        deliver::commit_offset(broker, &self.subscription, &pop_queue, &ledger);
        drop(ledger);
        Ok(Some(pop_queue))
    }

    /// The offset up to which members of the group have recently pulled this queue. They may still
    /// be processing these messages.
    fn recently_pulled_to(&self, queue_id: i32, now_ms: i64) -> Option<i64> {
        let PopSubscription { group, topic, .. } = &*self.subscription;
        let (next, at_ms) = self.broker.state.offsets.answers(group, topic, queue_id).last?;
        (now_ms - at_ms < HELD_MS).then_some(next)
    }

    /// Like [`Pop::start`], and records that the group consumes the queue.
    fn begin(
        &self,
        topic: &Topic,
        kind: Kind,
        queue_id: i32,
        queue: QueueRef,
        access: Access,
    ) -> Result<Option<i64>, Refusal> {
        let broker = &*self.broker;
        let group = &*self.subscription.group;
        subscribed::record_start(broker, group, &topic.name);
        if topic.mapping.is_some() && self.subscription.instance.is_none() {
            // The queue may have moved while this request waited.
            let topic = &*broker.topic(&topic.name)?;
            let progress = Progress { broker, topic, queue_id, group };
            if topic.has_moved(queue_id) && progress.committed().is_none() {
                if access != Access::Blocking {
                    return Ok(None);
                }
                Starter { broker, group, topic, queue_id, queue }.settle(self.from_start)?;
            }
            progress.begin_popping()?;
        }
        self.start(topic, kind, queue_id, queue, access)
    }

    /// The start offset of a group that has never popped this queue, or `None` if finding it needs
    /// a thread that may block.
    pub(super) fn start(
        &self,
        topic: &Topic,
        kind: Kind,
        queue_id: i32,
        queue: QueueRef,
        access: Access,
    ) -> Result<Option<i64>, Refusal> {
        let broker = &*self.broker;
        if let Some(instance) = &self.subscription.instance {
            let end = broker.store.max_offset(queue);
            return broadcast::start(self.readable(kind, queue), end, instance, access);
        }

        let group = &*self.subscription.group;
        // Consumers over gRPC cannot ask for the start, and a compacted topic is useful only with
        // all its keys.
        let from_start = self.from_start || kind == Kind::Retry || self.topic.is_compacted;

        let offset = match broker.state.offsets.committed(group, &topic.name, queue_id) {
            Some(committed) => committed,
            None if from_start => 0,
            None => {
                let starter = Starter { broker, group, topic, queue_id, queue };
                let Some(start) = starter.decide(access)? else { return Ok(None) };
                starter.of_pop(start)
            }
        };

        if self.room_in_order(kind, queue_id, offset) == 0 {
            // The message is on another broker, and an ordered group must read that part first.
            return Ok(Some(offset));
        }

        let min = self.readable(kind, queue).min_offset();
        let max = broker.store.max_offset(queue);
        // Retention must not take an ordered group past the segments of other brokers.
        Ok(Some(offset.max(min.min(self.end_in_order(kind, queue_id, offset))).min(max)))
    }

    /// Moves messages that were delivered too often to the dead-letter queue, on a thread that may
    /// read the disk.
    pub(super) fn dead_letter(&self, dead: Vec<Dead>) {
        if dead.is_empty() {
            return;
        }

        let broker = self.broker.clone();
        let subscription = self.subscription.clone();
        spawn_blocking(move || {
            for message in &dead {
                let _logged = super::ack::dead_letter(&broker, &subscription, message);
            }
        });
    }
}
