//! Selects the messages of a pop, and the queues they come from.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_state::deliveries;
use broker_state::error::{invalid, unreadable};
use broker_state::metrics::tiered;
use broker_state::pops::event::{Event, Popped};
use broker_state::pops::ledger::{Ledger, Offer, Run, Runs, runs};
use broker_state::pops::pulled::HELD_MS;
use broker_state::pops::wait_queues::WaitQueue;
use broker_state::pops::{Kind, PopQueue, PopSubscription};
use broker_state::topics::Topic;
use bytes::Bytes;
use protocol::body::Passage;
use protocol::header::pop::{PopMessage, PopMessageReply};
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use protocol::{light, name, perm};
use remoting::blocking::spawn_blocking;
use remoting::clock;
use store::{Access, Filter, Limits, QueueRef, Read, Status};

use super::batch::{Cold, Dead, Message, OffsetInfo, Part, PopBatch, Taken, delivered_again};
use super::handle::ORDER_REVIVE_QUEUE;
use crate::access::quotas;
use crate::broker::Broker;
use crate::consume::cold::{self, Allowance};
use crate::consume::filter::MessageFilter;
use crate::consume::readable::{self, Readable};
use crate::consume::start::Starter;
use crate::consume::subscribed;
use crate::consume::whole_batch;
use crate::deleted_unread::met_by_pop;
use crate::moved::progress::Progress;
use crate::traces;

/// Limit (Consuming): Messages in one pop response.
pub const MESSAGES_MAX: i32 = 32;
/// Messages of a queue looked at for one request that filters.
pub(super) const SCAN_MAX: usize = 4096;
/// The allowed range of the invisible time.
pub(super) const INVISIBLE_MS: std::ops::RangeInclusive<i64> = 1..=30 * 24 * 3_600_000;
/// How long a request may wait, whatever it asks for.
pub(super) const WAIT_MS_MAX: i64 = 300_000;
/// A client that waits gets its answer this long before it gives up.
pub(super) const ANSWER_EARLIER_MS: i64 = 50;
/// The invisible time of a message while the broker moves it to the dead-letter queue.
const DEAD_LETTER_INVISIBLE_MS: i64 = 60_000;

/// A request that may be served.
#[derive(Debug)]
pub struct Pop {
    pub(super) broker: Arc<Broker>,
    pub(super) subscription: Arc<PopSubscription>,
    pub(super) topic: Arc<Topic>,
    pub(super) filter: MessageFilter,
    pub(super) passage: Passage,
    pub(super) queue_id: i32,
    pub(super) max: usize,
    pub(super) invisible_ms: i64,
    pub(super) wait_ms: i64,
    pub(super) from_start: bool,
    pub(super) order: bool,
    pub(super) attempt: u32,
    pub(super) retry_max: i32,
    /// So many of 100 looks go by priority.
    pub(super) priority_percent: u32,
}

/// What a consumer gets.
#[derive(Debug)]
pub struct PopReply {
    /// Success, or why there is nothing: nobody came in time, or too many wait.
    pub code: ReplyCode,
    pub header: PopMessageReply,
    /// The records, one after another.
    pub slices: Vec<Bytes>,
    /// The same, one by one.
    pub messages: Vec<Message>,
}

/// The result of one attempt to take messages.
#[derive(Debug)]
pub enum Attempt {
    Found(PopReply),
    /// No message, and the time until an invisible message can be redelivered.
    Nothing {
        due_in_ms: Option<i64>,
        /// Not everything was looked at that there is.
        more: bool,
        reply: PopReply,
    },
    /// The disk has to be waited for before it makes sense to look again.
    Cold(Cold),
}

/// Retries that came from one topic.
struct OfTopic<'t>(&'t str);

impl Filter for OfTopic<'_> {
    fn by_tags(&mut self, _tags_code: i64) -> bool {
        true
    }

    fn wants_records(&self) -> bool {
        true
    }

    fn by_record(&mut self, record: &[u8]) -> bool {
        Record::decode(record).is_ok_and(|(record, _)| {
            properties::get_str(record.properties, property::RETRY_TOPIC) == Some(self.0)
        })
    }
}

impl Pop {
    /// Validates a pop request and records it for the group's figures.
    pub fn check(broker: &Arc<Broker>, request: &PopMessage) -> Result<Self, Refusal> {
        let pop = Self::validate(broker, request)?;
        pop.subscription.last_request.lock().record(request, clock::now_ms());
        Ok(pop)
    }

    /// The stock broker's rules, in its order. `bornTime` is ignored, because it comes from the client's clock.
    pub(super) fn validate(broker: &Arc<Broker>, request: &PopMessage) -> Result<Self, Refusal> {
        let config = broker.config.load();
        let ip = config.advertised_ip;
        let PopMessage { consumer_group: group, topic: topic_name, queue_id, .. } = request;
        let deny = |remark: String| Err(Refusal::new(ReplyCode::NoPermission, remark));
        if !perm::may_read(config.permission) {
            return deny(format!("the broker[{ip}] pop message is forbidden"));
        }
        if request.max_msg_nums > MESSAGES_MAX {
            let remark = format!("the broker[{ip}] pop message's num is greater than 32");
            return Err(Refusal::new(ReplyCode::InvalidParameter, remark));
        }
        let topic = broker.topic(topic_name)?;
        if !perm::may_read(topic.config.perm) {
            return deny(format!("the topic[{topic_name}] peeking message is forbidden"));
        }
        let readable = topic.readable_count();
        if *queue_id >= readable {
            let remark = format!(
                "queueId[{queue_id}] is illegal, topic:[{topic_name}] \
                 topicConfig.readQueueNums:[{readable}]"
            );
            return Err(Refusal::new(ReplyCode::InvalidParameter, remark));
        }
        if *queue_id >= 0 {
            topic.check_holds(*queue_id)?;
        }
        name::check_group(group).map_err(invalid)?;
        let group_config = broker.group(group)?;
        if !group_config.consume_enable {
            return deny(format!("subscription group no permission, {group}"));
        }
        let kind = request.exp_type.as_deref().unwrap_or("TAG");
        let text = request.exp.as_deref().unwrap_or("*");
        let filter = MessageFilter::parse(kind, text, config.property_filter)?;
        let attempt = request.attempt_id.as_deref().filter(|attempt| !attempt.is_empty());
        let order = request.order == Some(true);
        let by_priority = topic.by_priority && !order && *queue_id < 0;
        let factor = group_config.attributes.get("priority.factor");
        let factor = factor.and_then(|factor| factor.parse().ok()).unwrap_or(100);
        let priority_percent = if by_priority { factor } else { 0 };
        Ok(Self {
            subscription: broker.state.pops.subscription(group, topic_name),
            broker: broker.clone(),
            topic,
            filter,
            passage: deliveries::read_with(kind, text),
            queue_id: *queue_id,
            max: usize::try_from(request.max_msg_nums).unwrap_or(0).max(1),
            invisible_ms: request.invisible_time.clamp(*INVISIBLE_MS.start(), *INVISIBLE_MS.end()),
            wait_ms: request.poll_time.min(WAIT_MS_MAX).saturating_sub(ANSWER_EARLIER_MS),
            from_start: request.init_mode == 0,
            order,
            attempt: attempt.map_or(0, |attempt| crc32fast::hash(attempt.as_bytes()).max(1)),
            retry_max: group_config.retry_max_times,
            priority_percent,
        })
    }

    /// Takes what there is now, on a thread that may wait for the disk or on one that may not.
    pub fn try_take(&self, access: Access) -> Result<Attempt, Refusal> {
        let mut batch = PopBatch::new(&self.broker, access);
        let turn = self.subscription.turn.fetch_add(1, Ordering::Relaxed);
        // Retries get the first look in one of five, so that neither side waits for the other to run dry.
        let retries_first = turn.is_multiple_of(5);
        let outcome = if turn % 100 < self.priority_percent {
            self.by_priority(&mut batch, turn)
        } else if retries_first {
            self.retries(&mut batch, turn).and_then(|()| self.queues(&mut batch, turn))
        } else {
            self.queues(&mut batch, turn).and_then(|()| self.retries(&mut batch, turn))
        };
        // What was handed out is handed out: it comes with the answer even if another queue had a problem.
        let is_partial = outcome.is_err() || !batch.cold.is_empty();
        if batch.messages.is_empty() {
            outcome?;
        } else if is_partial {
            // Nobody knows what is left there, and whoever is served wakes no others.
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

    /// The queues from the highest priority to the lowest; what is delivered again comes before all that or after it.
    fn by_priority(&self, batch: &mut PopBatch, turn: u32) -> Result<(), Refusal> {
        let config = self.broker.config.load();
        let ascending = config.priority_ascending;
        let again = config.priority_retry_percent;
        let parts = match turn % 100 < again {
            true => [Part::Again, Part::Fresh],
            false => [Part::Fresh, Part::Again],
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
                // Queues that cannot be read any more may have something that was taken while they could.
                for pop_queue in self.subscription.pop_queues_from(Kind::Topic, count) {
                    self.take(batch, &pop_queue, false)?;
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

    fn all_queues(
        &self,
        batch: &mut PopBatch,
        kind: Kind,
        topic: &Arc<Topic>,
        turn: u32,
    ) -> Result<(), Refusal> {
        let count = topic.readable_count().max(0).unsigned_abs();
        for step in 0..count {
            let queue_id = (turn.wrapping_add(step) % count).cast_signed();
            self.queue(batch, kind, topic, queue_id)?;
        }
        // Queues that cannot be read any more may have something that was taken while they could.
        for pop_queue in self.subscription.pop_queues_from(kind, count.cast_signed()) {
            self.take(batch, &pop_queue, false)?;
        }
        Ok(())
    }

    pub(super) fn queue(
        &self,
        batch: &mut PopBatch,
        kind: Kind,
        topic: &Arc<Topic>,
        queue_id: i32,
    ) -> Result<(), Refusal> {
        let broker = &self.broker;
        let pop_queue = match self.subscription.pop_queue((kind, queue_id)) {
            Some(pop_queue) => pop_queue,
            // Whoever asks for all queues gets those that are here.
            None if !topic.holds(queue_id) => return Ok(()),
            None => {
                let queue = topic.queue(&broker.store, queue_id)?;
                let Some(from) = self.begin(topic, kind, queue_id, queue, batch.access)? else {
                    // There is nothing to read ahead, but the request moves to a thread that may block.
                    batch.cold.push((queue, broker.store.max_offset(queue), 1));
                    return Ok(());
                };
                let known = || broker.state.topics.get(&topic.name);
                let is_gone = || known().is_none_or(|known| !Arc::ptr_eq(&known.life, &topic.life));
                let pop_queue = broker.state.pops.pop_queue(
                    &self.subscription,
                    (kind, queue_id),
                    queue,
                    batch.now_ms,
                    from,
                    is_gone,
                )?;
                let mut ledger = pop_queue.ledger.lock();
                if kind == Kind::Topic
                    && let Some(next) = self.given_to_pulls(queue_id, batch.now_ms)
                {
                    broker.state.pops.hold(&pop_queue, &mut ledger, next, batch.now_ms);
                }
                // Whoever asks where the group is, or goes over to pulling, is told from the first pop on.
                self.publish(&pop_queue, &ledger);
                drop(ledger);
                pop_queue
            }
        };
        self.take(batch, &pop_queue, true)
    }

    /// How far members of the group have pulled this queue a moment ago, who may still work on it.
    fn given_to_pulls(&self, queue_id: i32, now_ms: i64) -> Option<i64> {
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
        subscribed::note(broker, group, &topic.name);
        if topic.mapping.is_some() {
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

    /// Where a group that never popped this queue begins; `None` if that takes a thread that may block.
    pub(super) fn start(
        &self,
        topic: &Topic,
        kind: Kind,
        queue_id: i32,
        queue: QueueRef,
        access: Access,
    ) -> Result<Option<i64>, Refusal> {
        let broker = &*self.broker;
        let group = &*self.subscription.group;
        // Consumers over gRPC cannot ask for the start, and a part of the keys is of no use.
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

    fn take(
        &self,
        batch: &mut PopBatch,
        pop_queue: &Arc<PopQueue>,
        is_readable: bool,
    ) -> Result<(), Refusal> {
        let store = &self.broker.store;
        let mut ledger = pop_queue.ledger.lock();
        if pop_queue.is_gone() {
            return Ok(());
        }
        // Not before the lock: what others have taken lies before it.
        let max_offset = store.max_offset(pop_queue.queue);
        let now_ms = batch.now_ms;
        let committed = ledger.committed();
        self.follow_pulls(pop_queue, &mut ledger, max_offset, now_ms)?;
        if ledger.next() > max_offset {
            // Somebody has put the group beyond the end.
            let event = Event::Moved { to: max_offset, at_ms: now_ms };
            self.broker.state.pops.record(pop_queue, &mut ledger, &event, now_ms)?;
        }
        let want = self.max - batch.messages.len();
        let mut offer = match batch.part {
            Part::Fresh => ledger.offer_fresh(now_ms, want),
            Part::All | Part::Again => self.offer(&ledger, now_ms, want),
        };
        if batch.part == Part::Again {
            offer.fresh = 0;
        }
        if !is_readable || self.room_in(pop_queue, &ledger) == 0 {
            offer.fresh = 0;
        }
        // A pop visits every queue, and most of them have nothing for it.
        if !offer.again.is_empty() || offer.fresh > 0 && ledger.next() < max_offset {
            self.hand_out(batch, pop_queue, &mut ledger, &offer, max_offset)?;
        }
        if let Some(due_ms) = ledger.due_ms(now_ms) {
            batch.due_ms = Some(batch.due_ms.map_or(due_ms, |earlier| earlier.min(due_ms)));
        }
        if is_readable && !(self.order && ledger.is_blocked(now_ms, 0)) {
            batch.rest += (max_offset - ledger.next()).max(0);
        }
        if ledger.committed() != committed {
            self.publish(pop_queue, &ledger);
        }
        Ok(())
    }

    /// Reads the messages of an offer into `batch`, and records their delivery.
    fn hand_out(
        &self,
        batch: &mut PopBatch,
        pop_queue: &Arc<PopQueue>,
        ledger: &mut Ledger,
        offer: &Offer,
        max_offset: i64,
    ) -> Result<(), Refusal> {
        let now_ms = batch.now_ms;
        let mut taken = Taken::default();
        for (run, attempts) in &offer.again {
            if self.order && !batch.cold.is_empty() {
                break;
            }
            self.again(batch, pop_queue, *run, *attempts, offer.retaken, &mut taken)?;
        }
        let full = batch.bytes + taken.bytes >= batch.bytes_max;
        let mut next = ledger.next();
        if offer.fresh > 0 && next < max_offset && !full && batch.cold.is_empty() {
            next = self.fresh(batch, pop_queue, ledger, offer.fresh, &mut taken)?;
        }
        if !taken.gone.is_empty() {
            self.report_gap(pop_queue, ledger);
            let gone = Event::Acked(std::mem::take(&mut taken.gone));
            self.broker.state.pops.record(pop_queue, ledger, &gone, now_ms)?;
        }
        let from = ledger.next();
        if next != from || !taken.again.is_empty() || !taken.fresh.is_empty() {
            let event = Event::Popped(Popped {
                at_ms: now_ms,
                invisible_ms: self.invisible_ms,
                attempt: if self.order { self.attempt } else { 0 },
                retaken: offer.retaken,
                again: std::mem::take(&mut taken.again),
                fresh: std::mem::take(&mut taken.fresh),
                next,
            });
            self.broker.state.pops.record(pop_queue, ledger, &event, now_ms)?;
            let passage = if pop_queue.kind == Kind::Topic { &self.passage } else { &Passage::All };
            pop_queue.deliveries.lock().record(from..next, passage);
        }
        self.keep_dead(batch, pop_queue, ledger, std::mem::take(&mut taken.dead))?;
        batch.put(pop_queue, taken);
        Ok(())
    }

    /// The broker takes for itself what was delivered too often, until it is among the dead letters.
    fn keep_dead(
        &self,
        batch: &mut PopBatch,
        pop_queue: &Arc<PopQueue>,
        ledger: &mut Ledger,
        dead: Vec<(i64, i32)>,
    ) -> Result<(), Refusal> {
        let now_ms = batch.now_ms;
        for (offset, times) in dead {
            let event = Event::Popped(Popped {
                at_ms: now_ms,
                invisible_ms: DEAD_LETTER_INVISIBLE_MS,
                attempt: ledger.attempt(),
                retaken: true,
                again: Runs::from_slice(&[Run { first: offset, bits: 1 }]),
                fresh: Runs::new(),
                next: ledger.next(),
            });
            self.broker.state.pops.record(pop_queue, ledger, &event, now_ms)?;
            batch.dead.push(Dead {
                pop_queue: pop_queue.clone(),
                offset,
                times,
                popped_ms: now_ms,
            });
        }
        Ok(())
    }

    fn report_gap(&self, pop_queue: &PopQueue, ledger: &Ledger) {
        if pop_queue.kind == Kind::Topic {
            met_by_pop(&self.broker, &self.subscription.group, pop_queue.queue, ledger);
        }
    }

    fn publish(&self, pop_queue: &PopQueue, ledger: &Ledger) {
        if pop_queue.kind == Kind::Topic && !pop_queue.is_gone() {
            let PopSubscription { group, topic, .. } = &*self.subscription;
            self.broker.state.offsets.popped(group, topic, pop_queue.queue_id, ledger.committed());
        }
    }

    /// What members of the group have pulled of its retries is not popped once more.
    fn follow_pulls(
        &self,
        pop_queue: &PopQueue,
        ledger: &mut Ledger,
        max_offset: i64,
        now_ms: i64,
    ) -> Result<(), Refusal> {
        if pop_queue.kind == Kind::Topic {
            return Ok(());
        }
        let group = &self.subscription.group;
        let (retries, _) = self.broker.store.queue_name(pop_queue.queue);
        let pulled = self.broker.state.offsets.committed(group, retries, pop_queue.queue_id);
        let pulled = pulled.map(|pulled| pulled.min(max_offset));
        match pulled.filter(|pulled| *pulled > ledger.committed()) {
            Some(to) => {
                self.broker.state.pops.record(pop_queue, ledger, &Event::Advanced { to }, now_ms)
            }
            None => Ok(()),
        }
    }

    /// Messages that were delivered before: copies that say how often.
    fn again(
        &self,
        batch: &mut PopBatch,
        pop_queue: &PopQueue,
        run: Run,
        attempts: u16,
        retaken: bool,
        taken: &mut Taken,
    ) -> Result<(), Refusal> {
        let mut run = run;
        let read = loop {
            let span = usize::try_from(run.last() - run.first + 1).unwrap_or(64);
            let limits = Limits { messages: span, bytes: usize::MAX, scan: span };
            let read = self.read(batch, pop_queue, run.first, limits, store::All, Some(run))?;
            match read.status {
                Status::Found => break read,
                Status::Cold => {
                    batch.cold.push((pop_queue.queue, run.first, span));
                    return Ok(());
                }
                // Retention was here; what it has left is still to be had.
                Status::BelowMin | Status::NoMatch => {
                    let (gone, left) = run.split_at(read.next_offset);
                    taken.gone.extend(gone);
                    let Some(left) = left else { return Ok(()) };
                    run = left;
                }
                Status::AtEnd | Status::BeyondEnd | Status::Empty => {
                    taken.gone.push(run);
                    return Ok(());
                }
            }
        };
        let mut found = 0u64;
        let mut again = 0u64;
        for (offset, record) in read.records() {
            let bit = match offset - run.first {
                bit @ 0..64 => 1u64 << bit,
                _ => continue,
            };
            if run.bits & bit == 0 || batch.bytes + taken.bytes >= batch.bytes_max {
                found |= bit;
                continue;
            }
            found |= bit;
            let before = i32::from(attempts) - i32::from(retaken);
            let Some(copy) = delivered_again(record, before) else { continue };
            if !retaken && copy.1 > self.retry_max {
                taken.dead.push((offset, copy.1));
                continue;
            }
            again |= bit;
            taken.push(offset, copy.0, copy.1);
        }
        taken.again.extend(run.pieces(again));
        let missing = Run::new(run.first, run.bits & !found);
        taken.gone.extend(missing.and_then(|missing| missing.split_at(read.next_offset).0));
        Ok(())
    }

    /// Messages that were never handed out, as they lie in the log. Returns where they end.
    fn fresh(
        &self,
        batch: &mut PopBatch,
        pop_queue: &PopQueue,
        ledger: &mut Ledger,
        count: usize,
        taken: &mut Taken,
    ) -> Result<i64, Refusal> {
        let bytes = batch.bytes_max - (batch.bytes + taken.bytes).min(batch.bytes_max);
        let broker = &self.broker;
        let group = &self.subscription.group;
        // A second and a third time when retention was here.
        for _ in 0..3 {
            let allowance = cold::allowance(broker, group, pop_queue.queue, ledger.next());
            let bytes = match allowance {
                Allowance::Unlimited => bytes,
                Allowance::Bytes(allowed) => bytes.min(allowed),
                Allowance::Wait(wait_ms) => {
                    batch.hold_back(wait_ms);
                    return Ok(ledger.next());
                }
            };
            let scan = self.room_in(pop_queue, ledger).min(SCAN_MAX);
            if scan == 0 {
                break;
            }
            let end = self.end_in_order(pop_queue.kind, pop_queue.queue_id, ledger.next());
            let limits = Limits { messages: count, bytes: bytes.max(1), scan };
            let mut read = match pop_queue.kind {
                Kind::Topic => {
                    self.read(batch, pop_queue, ledger.next(), limits, &self.filter, None)?
                }
                Kind::Retry => self.read(
                    batch,
                    pop_queue,
                    ledger.next(),
                    limits,
                    OfTopic(&self.subscription.topic),
                    None,
                )?,
            };
            readable::cut(&mut read, end);
            match read.status {
                Status::Found => {
                    if allowance != Allowance::Unlimited {
                        cold::popped(broker, group, pop_queue.queue, &read);
                    }
                    let next = read.next_offset.min(end);
                    taken.fresh = runs(read.entries.iter().map(|entry| entry.queue_offset));
                    taken.whole(read);
                    return Ok(next);
                }
                Status::NoMatch => {
                    batch.more |= read.next_offset < read.max_offset;
                    return Ok(read.next_offset.min(end));
                }
                Status::Cold => {
                    batch.cold.push((pop_queue.queue, ledger.next(), count));
                    return Ok(ledger.next());
                }
                // Of a compacted topic nothing may be left between here and the end.
                Status::AtEnd => return Ok(read.next_offset),
                Status::BeyondEnd | Status::Empty => return Ok(ledger.next()),
                Status::BelowMin => {
                    self.report_gap(pop_queue, ledger);
                    let event = Event::Advanced { to: read.next_offset.min(end) };
                    self.broker.state.pops.record(pop_queue, ledger, &event, batch.now_ms)?;
                }
            }
        }
        Ok(ledger.next())
    }

    fn readable(&self, kind: Kind, queue: QueueRef) -> Readable<'_> {
        match kind {
            Kind::Topic => Readable::of(&self.broker, &self.topic, queue),
            Kind::Retry => Readable::new(&self.broker, queue),
        }
    }

    fn read(
        &self,
        batch: &PopBatch,
        pop_queue: &PopQueue,
        offset: i64,
        limits: Limits,
        filter: impl Filter,
        again: Option<Run>,
    ) -> Result<Read, Refusal> {
        let begun = tiered::begin(batch.access == Access::Blocking);
        let read = self.readable(pop_queue.kind, pop_queue.queue).read(
            offset,
            limits,
            batch.access,
            filter,
        );
        let read = read.map(|read| whole_batch::split_read(read, limits.messages));
        if let Ok(Read { is_remote: true, entries, status: Status::Found, .. }) = &read {
            let PopSubscription { group, topic, .. } = &*self.subscription;
            let took = begun.map_or(Duration::ZERO, |begun| begun.elapsed());
            // Between messages that are delivered again lie others that were acknowledged.
            let is_given = |offset| again.is_none_or(|run| run.offsets().any(|it| it == offset));
            let given = entries.iter().filter(|entry| is_given(entry.queue_offset)).count();
            self.broker.stats.tiered.add(topic, group, given, took);
        }
        read.map_err(unreadable)
    }

    /// Moves what was delivered too often to the dead letters, on a thread that may read the disk.
    pub(super) fn dead_letter(&self, dead: Vec<Dead>) {
        if dead.is_empty() {
            return;
        }
        let broker = self.broker.clone();
        let subscription = self.subscription.clone();
        spawn_blocking(move || {
            dead.iter().for_each(|dead| super::ack::dead_letter(&broker, &subscription, dead));
        });
    }

    fn reply(&self, mut batch: PopBatch) -> PopReply {
        let info = OffsetInfo::of(&batch.messages, &self.topic.name, self.order);
        let found = !batch.messages.is_empty();
        if found {
            let PopSubscription { group, topic, .. } = &*self.subscription;
            count(&self.broker, group, topic, batch.messages.len(), batch.bytes);
            traces::received(&self.subscription.group, &batch.slices);
            if light::is_light(topic) {
                batch.locate_in_light_queue();
            }
        }
        let header = PopMessageReply {
            pop_time: batch.now_ms,
            invisible_time: self.invisible_ms,
            revive_qid: if self.order { ORDER_REVIVE_QUEUE } else { self.subscription.nonce },
            rest_num: batch.rest,
            start_offset_info: Some(info.starts),
            msg_offset_info: Some(info.offsets),
            order_count_info: Some(info.order_counts).filter(|counts| !counts.is_empty()),
        };
        let code = if found { ReplyCode::Success } else { ReplyCode::PollingTimeout };
        PopReply { code, header, slices: batch.slices, messages: batch.messages }
    }

    /// Whether its group has to wait before it may take more.
    pub(super) fn comes_too_soon(&self) -> bool {
        quotas::group_waits(&self.broker, &self.subscription.group).is_some()
    }

    /// Whether the client wants to wait for messages.
    pub fn waits(&self) -> bool {
        self.wait_ms > 0
    }

    /// Where this request waits with others of its kind.
    pub(super) fn wait_queue(&self) -> Arc<WaitQueue> {
        self.subscription.wait_queues.wait_queue(self.queue_id, self.order)
    }

    /// What a ledger has for this request.
    pub(super) fn offer(&self, ledger: &Ledger, now_ms: i64, want: usize) -> Offer {
        if self.order {
            ledger.offer_in_order(now_ms, want, self.attempt)
        } else {
            ledger.offer(now_ms, want)
        }
    }

    /// Lets others who wait know of what is left.
    pub(super) fn wake_next(&self, reply: &PopReply) {
        // Those in other wait queues heard of it themselves when it came.
        if reply.header.rest_num > 0 && self.subscription.wait_queues.waiting() > 0 {
            self.wait_queue().wake();
        }
    }

    /// The next messages, which stay where they are. May wait for the disk.
    pub fn peek(&self) -> Result<PopReply, Refusal> {
        let mut batch = PopBatch::new(&self.broker, Access::Blocking);
        let count = self.topic.readable_count();
        let queues = if self.queue_id >= 0 { self.queue_id..self.queue_id + 1 } else { 0..count };
        for queue_id in queues.filter(|queue_id| self.topic.holds(*queue_id)) {
            let queue = self.topic.queue(&self.broker.store, queue_id)?;
            let pop_queue = self.subscription.pop_queue((Kind::Topic, queue_id));
            let next = match pop_queue {
                Some(pop_queue) => pop_queue.ledger.lock().next(),
                None => {
                    let start =
                        self.start(&self.topic, Kind::Topic, queue_id, queue, Access::Blocking)?;
                    start.ok_or_else(broker_state::error::defect)?
                }
            };
            let store = &self.broker.store;
            batch.rest += (store.max_offset(queue) - next).max(0);
            let messages = self.max - batch.messages.len().min(self.max);
            if messages == 0 || batch.bytes >= batch.bytes_max {
                continue;
            }
            let limits = Limits { messages, bytes: batch.bytes_max - batch.bytes, scan: SCAN_MAX };
            let readable = self.readable(Kind::Topic, queue);
            let read = readable.read(next, limits, Access::Blocking, store::All);
            let mut read = read.map_err(unreadable)?;
            if read.status == Status::BelowMin {
                let again = readable.read(read.next_offset, limits, Access::Blocking, store::All);
                read = again.map_err(unreadable)?;
            }
            let read = whole_batch::split_read(read, messages);
            let message = |entry: &store::Entry| Message {
                retry: false,
                queue_id,
                offset: entry.queue_offset,
                bytes: entry.size,
                times: 0,
            };
            batch.messages.extend(read.entries.iter().map(message));
            batch.bytes += read.bytes;
            batch.slices.extend(read.slices);
        }
        Ok(self.reply(batch))
    }
}

/// Counts what a group was given of a topic.
pub(super) fn count(broker: &Broker, group: &str, topic: &str, messages: usize, bytes: usize) {
    broker.stats.flow.pulled(messages);
    broker.stats.given(group, topic, messages, bytes);
    quotas::given(broker, group, messages, bytes);
}
