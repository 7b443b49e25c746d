//! The queues of a pop of many queues, and one attempt to take their messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use broker_state::error::invalid;
use broker_state::pops::wait_queues::{Ticket, WaitQueue};
use broker_state::pops::{Kind, PopQueue, PopSubscription};
use protocol::header::pop::PopMessage;
use protocol::lanes::MAIN;
use protocol::pop_queues::{Delivery, FailedQueue, Outcome, Part, PopQueues, TopicQueues};
use protocol::reply::Refusal;
use remoting::clock;
use store::Access;

use crate::access::waiting::is_disabled;
use crate::broker::Broker;
use crate::consume::cold::{self, Allowance};
use crate::consume::start::Starter;
use crate::consume::subscribed;
use crate::group_protocol::refuse_directed;
use crate::moved::progress::Progress;
use crate::pop::batch::{Cold, PopBatch};
use crate::pop::deliver;
use crate::pop::take::{self, Pop};
use crate::traces;

/// How soon a request looks again at an earlier segment for which the leader has yet to report the
/// offset of the group.
const REPORT_MS: i64 = 200;

/// The queues of one request.
pub(super) struct Sources {
    pub(super) broker: Arc<Broker>,
    pub(super) invisible_ms: i64,
    /// The queues that the request no longer visits.
    pub(super) failed: Vec<FailedQueue>,
    records_max: usize,
    earlier_records: usize,
    bytes_max: usize,
    start_age_ms: i64,
    /// One pop for each topic.
    pops: Vec<Pop>,
    /// The queues of the topics, without those of the retry topic.
    places: Vec<Place>,
    /// Selects the queue that comes first, so that every queue gets its share.
    turn: usize,
}

/// A queue of a topic, or a queue of the retry topic as the pop of that topic sees it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    /// The index in [`Sources::pops`].
    pop: usize,
    kind: Kind,
    queue_id: i32,
}

/// The result of visiting the queues once.
#[derive(Default)]
pub(super) struct Attempt {
    pub(super) now_ms: i64,
    pub(super) parts: Vec<Part>,
    /// A request that takes nothing has seen a message.
    pub(super) is_available: bool,
    /// The earliest time at which another attempt can find a message without an arrival.
    pub(super) due_ms: Option<i64>,
    /// A scan has stopped at its limit, so another attempt may find a message at once.
    pub(super) more: bool,
    /// The queue at which the attempt has stopped, because its messages are not in memory.
    pub(super) cold: Option<ColdQueue>,
    /// A late redelivery has limited the response.
    is_limited: bool,
    records: usize,
    bytes: usize,
}

pub(super) struct ColdQueue {
    pub(super) place: Place,
    pub(super) reads: Cold,
}

/// The registration of a request in the wait queues of all its queues.
pub(super) struct Waiting {
    pub(super) wait_queues: Vec<Arc<WaitQueue>>,
    pub(super) tickets: Vec<Ticket>,
    /// Too many pops wait, so some arrivals do not wake this request.
    pub(super) is_crowded: bool,
}

impl Attempt {
    pub(super) fn has_found(&self) -> bool {
        self.is_available || !self.parts.is_empty()
    }

    fn look_again_at(&mut self, due_ms: Option<i64>) {
        self.due_ms = self.due_ms.into_iter().chain(due_ms).min();
    }
}

impl Sources {
    pub(super) fn new(broker: &Arc<Broker>, mut request: PopQueues) -> Self {
        let mut sources = Self {
            broker: broker.clone(),
            invisible_ms: request.invisible_ms,
            failed: Vec::new(),
            records_max: request.records_max as usize,
            earlier_records: request.earlier_records as usize,
            bytes_max: request.bytes_max as usize,
            start_age_ms: request.start_age_ms,
            pops: Vec::new(),
            places: Vec::new(),
            turn: 0,
        };

        // The consumers of a paused group get no messages, and no error.
        if !is_disabled(broker, &request.group) {
            for topic in std::mem::take(&mut request.topics) {
                sources.add(&request, topic);
            }
        }
        if let Some(pop) = sources.pops.first().filter(|_| sources.records_max > 0) {
            sources.turn = pop.subscription.turn.fetch_add(1, Ordering::Relaxed) as usize;
        }
        sources
    }

    fn add(&mut self, request: &PopQueues, TopicQueues { topic, queue_ids }: TopicQueues) {
        let request = PopMessage {
            invisible_time: self.invisible_ms,
            client_id: Some(request.client.clone()),
            client_user: Some(request.user.clone()),
            ..PopMessage::plain(&*request.group, &*topic)
        };
        let pop = refuse_directed(&self.broker, &request.consumer_group)
            .and_then(|()| Pop::check(&self.broker, &request));

        for queue_id in queue_ids {
            match &pop {
                Ok(pop) if (0..pop.topic.readable_count()).contains(&queue_id) => {
                    self.places.push(Place { pop: self.pops.len(), kind: Kind::Topic, queue_id });
                }
                Ok(_) => {
                    let refusal =
                        invalid(format_args!("topic {topic} has no readable queue {queue_id}"));
                    self.failed.push(failed_queue(&topic, queue_id, &refusal));
                }
                Err(refusal) => self.failed.push(failed_queue(&topic, queue_id, refusal)),
            }
        }
        self.pops.extend(pop.ok().map(|pop| Pop { wants_replaced: true, ..pop }));
    }

    /// Reports the failure of a queue, and leaves it out of later attempts. The next request tries
    /// a queue of the retry topic again.
    pub(super) fn fail(&mut self, place: Place, refusal: &Refusal) {
        if place.kind == Kind::Topic {
            let topic = &self.pops[place.pop].topic.name;
            self.failed.push(failed_queue(topic, place.queue_id, refusal));
            self.places.retain(|other| *other != place);
        }
    }

    fn progress(&self, place: Place) -> Progress<'_> {
        let Pop { topic, subscription, .. } = &self.pops[place.pop];
        let queue_id = place.queue_id;
        Progress { broker: &self.broker, topic, queue_id, group: &subscription.group }
    }

    fn pop_queue(&self, place: Place) -> Option<Arc<PopQueue>> {
        self.pops[place.pop].subscription.pop_queue((place.kind, place.queue_id))
    }

    fn has_start(&self, place: Place) -> bool {
        place.kind == Kind::Retry
            || self.pop_queue(place).is_some()
            || self.progress(place).committed().is_some()
    }

    /// The queues in which this broker must decide where the group starts. The leader of a moved
    /// queue decides that for all its segments.
    fn without_start(&self) -> impl Iterator<Item = Place> {
        let leads = |place: &Place| self.pops[place.pop].topic.leads(place.queue_id);
        self.places.iter().copied().filter(move |place| !self.has_start(*place) && leads(place))
    }

    pub(super) fn lacks_start(&self) -> bool {
        self.without_start().next().is_some()
    }

    /// Commits the first offset of the group in each queue that has none. It blocks.
    pub(super) fn fix_starts(&mut self) {
        let mut failure = None;
        for place in Vec::from_iter(self.without_start()) {
            // A failure can be a timeout of another broker group, which must not be awaited again.
            if failure.is_none() {
                failure = self.fix_start(place).err();
            }
            if let Some(refusal) = &failure {
                self.fail(place, refusal);
            }
        }
    }

    fn fix_start(&self, place: Place) -> Result<(), Refusal> {
        let progress = self.progress(place);
        let Progress { broker, topic, queue_id, group } = progress;
        let queue = topic.queue(&broker.store, queue_id)?;
        subscribed::record_start(broker, group, &topic.name);
        let starter = Starter { broker, group, topic, queue_id, queue };
        let offset = starter.of_share_group(self.start_age_ms)?;

        // The offset enters the log before any later message, so a failover cannot lose it and keep
        // that message.
        let _deciding = broker.deciding.lock();
        let is_same_topic = Arc::ptr_eq(&broker.topic(&topic.name)?.life, &topic.life);
        if is_same_topic && progress.committed().is_none() {
            broker.record(&progress.events(offset))?;
        }
        Ok(())
    }

    /// All queues, with those of the retry topic, in the order of this request.
    fn in_turn(&self) -> Vec<Place> {
        let mut places = self.places.clone();
        for (index, pop) in self.pops.iter().enumerate() {
            let Some(retries) = pop.retry_topic() else { continue };
            let count = retries.readable_count();
            // Queues that are no longer readable may still have messages in flight.
            let narrowed = pop.subscription.pop_queues_from(Kind::Retry, count);
            let ids = (0..count).chain(narrowed.iter().map(|pop_queue| pop_queue.queue_id));
            places.extend(ids.map(|queue_id| Place { pop: index, kind: Kind::Retry, queue_id }));
        }

        let first = self.turn.checked_rem(places.len()).unwrap_or(0);
        places.rotate_left(first);
        places
    }

    /// Takes the messages that are available now. `access` says whether this thread may block on
    /// the disk.
    pub(super) fn attempt(&mut self, access: Access) -> Attempt {
        let mut attempt = Attempt { now_ms: clock::now_ms(), ..Attempt::default() };
        // The group may have been paused while the request waited.
        if self.pops.first().is_some_and(|pop| is_disabled(&self.broker, &pop.subscription.group)) {
            return attempt;
        }

        for place in self.in_turn() {
            if !self.has_start(place) {
                let is_held = self.pops[place.pop].topic.holds(place.queue_id);
                attempt.look_again_at(is_held.then_some(attempt.now_ms + REPORT_MS));
                continue;
            }

            if let Err(refusal) = self.visit(place, access, &mut attempt) {
                self.fail(place, &refusal);
            }
            let is_done = if self.records_max == 0 {
                attempt.is_available
            } else {
                attempt.records >= self.records_max || attempt.bytes >= self.bytes_max
            };
            if is_done || attempt.is_limited || attempt.cold.is_some() {
                break;
            }
        }
        attempt
    }

    fn visit(
        &mut self,
        place: Place,
        access: Access,
        attempt: &mut Attempt,
    ) -> Result<(), Refusal> {
        self.pops[place.pop].max = self.records_max - attempt.records;
        let pop = &self.pops[place.pop];
        let mut batch = PopBatch::new(&self.broker, access);
        batch.bytes_max = self.bytes_max - attempt.bytes;
        batch.others = self.earlier_records + attempt.records;

        let topic = match place.kind {
            Kind::Topic => Some(pop.topic.clone()),
            Kind::Retry => pop.retry_topic(),
        };
        let Some(topic) = topic else { return Ok(()) };
        let is_readable = place.queue_id < topic.readable_count();
        let outcome = match self.pop_queue(place) {
            Some(pop_queue) => deliver::take(pop, &mut batch, &pop_queue, is_readable),
            None => pop.queue(&mut batch, place.kind, &topic, place.queue_id),
        };

        pop.dead_letter(std::mem::take(&mut batch.dead));
        attempt.look_again_at(batch.due_ms);
        attempt.more |= batch.more;
        attempt.is_limited = batch.messages_max < usize::MAX;
        if !batch.cold.is_empty() {
            attempt.cold = Some(ColdQueue { place, reads: std::mem::take(&mut batch.cold) });
        }

        if self.records_max == 0 && is_readable {
            let available_ms = self.available_ms(place, batch.now_ms);
            attempt.is_available = available_ms.is_some_and(|at_ms| at_ms <= batch.now_ms);
            attempt.look_again_at(available_ms);
        } else if !batch.messages.is_empty() {
            attempt.records += batch.messages.len();
            attempt.bytes += batch.bytes;
            attempt.parts.push(part(pop, place, batch));
        }
        outcome
    }

    /// When a queue has a message for the group, as far as that is known now.
    fn available_ms(&self, place: Place, now_ms: i64) -> Option<i64> {
        let pop_queue = self.pop_queue(place)?;
        let end = self.broker.store.max_offset(pop_queue.queue);
        let ledger = pop_queue.ledger.lock();
        let offer = ledger.offer(now_ms, 1);
        if !offer.again.is_empty() {
            return Some(now_ms);
        }
        if offer.fresh == 0 || ledger.next() >= end {
            return None;
        }

        let group = &self.pops[place.pop].subscription.group;
        match cold::allowance(&self.broker, group, pop_queue.queue, ledger.next()) {
            Allowance::Wait(wait_ms) => Some(now_ms + wait_ms),
            Allowance::Unlimited | Allowance::Bytes(_) => Some(now_ms),
        }
    }

    /// Joins the wait queues. The caller must make another attempt, because only later arrivals
    /// wake it. A message of the retry topic wakes every wait queue.
    pub(super) fn begin_waiting(&self) -> Waiting {
        let here_max = self.broker.config.load().pop_polling_size;
        // A request that takes nothing must not use up the wake-up of one that does.
        let is_particular = self.records_max == 0;

        // Only the first ticket counts towards the broker's limit of waiting pops. Otherwise one
        // group with many members and queues would keep all other groups from waiting.
        let of_broker = &self.broker.state.pops.waiting;
        let of_request = Arc::new(AtomicUsize::new(0));

        let mut wait_queues = Vec::new();
        let mut tickets = Vec::new();
        for place in &self.places {
            let all = if wait_queues.is_empty() { of_broker } else { &of_request };
            let subscription = &self.pops[place.pop].subscription;
            let wait_queue = subscription.wait_queues.wait_queue(place.queue_id, false, MAIN);
            tickets.extend(Ticket::take(all, here_max, subscription, &wait_queue, is_particular));
            wait_queues.push(wait_queue);
        }
        Waiting { is_crowded: tickets.len() < wait_queues.len(), wait_queues, tickets }
    }

    /// Wakes another request for each queue in which this one has left messages.
    pub(super) fn wake_others(&self) {
        if self.pops.iter().all(|pop| pop.subscription.wait_queues.waiting() == 0) {
            return;
        }

        let now_ms = clock::now_ms();
        for place in self.in_turn() {
            if self.available_ms(place, now_ms).is_some() {
                self.pops[place.pop].subscription.wait_queues.wake(place.kind, place.queue_id);
            }
        }
    }
}

/// Counts the messages that were taken from one queue, and makes them a part of the response.
fn part(pop: &Pop, place: Place, batch: PopBatch) -> Part {
    let PopSubscription { group, topic, nonce, .. } = &*pop.subscription;
    take::count(&pop.broker, group, topic, batch.messages.len(), batch.bytes);
    traces::received(group, &batch.slices);

    let delivery = Delivery {
        topic: topic.to_string(),
        is_retry: place.kind == Kind::Retry,
        queue_id: place.queue_id,
        popped_ms: batch.now_ms,
        nonce: *nonce,
        is_last: batch.messages.iter().any(|message| message.times >= pop.retry_max.max(1)),
    };
    let bytes: usize = batch.slices.iter().map(|slice| slice.len()).sum();
    Part {
        delivery,
        count: batch.messages.len() as u32,
        bytes: bytes as u32,
        records: batch.slices,
    }
}

fn failed_queue(topic: &str, queue_id: i32, refusal: &Refusal) -> FailedQueue {
    let outcome = Outcome { code: refusal.code.to_wire(), remark: refusal.remark.to_string() };
    FailedQueue { topic: topic.to_owned(), queue_id, outcome }
}
