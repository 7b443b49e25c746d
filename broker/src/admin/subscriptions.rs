//! Removes what a broker keeps about one group in one topic.

use std::collections::HashSet;

use broker_core::answer::{Context, Outcome, done};
use broker_core::broker::Broker;
use broker_core::delay::recall::Sent;
use broker_core::pop::retries::is_acked;
use broker_state::error::{invalid, unreadable};
use broker_state::events::Event;
use broker_state::pops::Kind;
use protocol::frame::Command;
use protocol::header::group::{DeleteSubscription, ForgetTopic, ForgetTopicReply};
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use protocol::{light, name};
use remoting::clock;
use store::{Access, Limits, QueueRef, Status};
use tracing::info;

use super::timers;
use super::topics::check_not_system;

/// The lite topics whose offsets one record removes.
const REMOVED_AT_ONCE: usize = 1000;
/// The limits of one read from a retry queue.
const LIMITS: Limits = Limits { messages: 1024, bytes: 4 << 20, scan: 1024 };

/// Code 300055: removes the offsets and the deliveries of a group in one topic and its lite topics.
pub fn delete(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let DeleteSubscription { group, topic } = context.header()?;
    let subscription = Subscription { broker, group: &group, topic: &topic };
    subscription.check()?;
    if broker.state.offsets.topics_of(&group).is_empty()
        && broker.state.groups.get(&group).is_none()
    {
        let remark = format!("group {group} does not exist");
        return Err(Refusal::new(ReplyCode::SubscriptionGroupNotExist, remark));
    }
    subscription.remove_position()?;
    Ok(done())
}

/// Code 300058: like 300055, but it also drops the group's retries of the topic.
pub fn forget_topic(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let ForgetTopic { group, topic, dry_run } = context.header()?;
    let subscription = Subscription { broker, group: &group, topic: &topic };
    subscription.check()?;
    if name::retry_group(&topic).is_some() {
        return Err(invalid(format_args!(
            "{topic} is a retry topic; name the topic whose messages are retried"
        )));
    }
    let pops = broker.state.pops.find(&group, &topic);
    // A consumer that pops may send no heartbeat.
    if pops.as_ref().is_some_and(|it| it.wait_queues.waiting() > 0) {
        return Err(subscription.in_use());
    }

    let popped_ms = pops.as_ref().map(|it| it.last_request.lock().at_ms).filter(|it| *it > 0);
    let mut reply = ForgetTopicReply {
        has_position: pops.is_some() || !subscription.topics_with_offsets().is_empty(),
        unread: subscription.unread(),
        // These come first, because one that becomes due meanwhile is then found in its queue.
        retries: subscription.drop_delayed_retries(dry_run)?,
        kept_retries: 0,
        idle_ms: popped_ms.map(|at_ms| clock::now_ms() - at_ms),
    };
    subscription.skip_stored_retries(dry_run, &mut reply)?;
    if reply.has_position && !dry_run {
        subscription.remove_position()?;
    }
    Ok(Command::reply(&reply))
}

#[derive(Clone, Copy)]
struct Subscription<'a> {
    broker: &'a Broker,
    group: &'a str,
    topic: &'a str,
}

impl Subscription<'_> {
    fn check(self) -> Result<(), Refusal> {
        let Self { broker, group, topic } = self;
        name::check_group(group).map_err(invalid)?;
        name::check_topic(topic).map_err(invalid)?;
        // The broker keeps its own progress, such as that of transactions, in the offsets of such topics.
        check_not_system(broker, topic)?;
        if broker.clients.subscribes(group, topic)
            || broker.grpc_consumers.groups_consuming(topic).iter().any(|it| it == group)
        {
            return Err(self.in_use());
        }
        Ok(())
    }

    fn in_use(self) -> Refusal {
        let Self { group, topic, .. } = self;
        let remark =
            format!("consumers of group {group} subscribe to topic {topic}; stop them first");
        Refusal::new(ReplyCode::IllegalOperation, remark)
    }

    /// The topic and its lite topics, as far as the group has offsets in them.
    fn topics_with_offsets(self) -> Vec<String> {
        let mut topics = self.broker.state.offsets.topics_of(self.group);
        topics.retain(|it| light::lite_topic(it).map_or(&**it, |(parent, _)| parent) == self.topic);
        topics
    }

    fn unread(self) -> i64 {
        let store = &self.broker.store;
        let state = &self.broker.state;
        let mut unread = 0;
        for topic in self.topics_with_offsets() {
            let offsets = state.offsets.of_topic(self.group, &topic);
            let pops = state.pops.find(self.group, &topic);
            for (queue_id, queue) in store.queues_of(&topic) {
                let after = |offset: i64| {
                    (store.max_offset(queue) - offset.max(store.min_offset(queue))).max(0)
                };
                let uncommitted = after(offsets.get(&queue_id).copied().unwrap_or(0));
                // A group that pops may have acknowledged messages after its committed offset.
                let pop_queue = pops.as_ref().and_then(|it| it.pop_queue((Kind::Topic, queue_id)));
                unread += pop_queue.map_or(uncommitted, |pop_queue| {
                    let ledger = pop_queue.ledger.lock();
                    let next = ledger.next();
                    let held = ledger.in_flight() as i64;
                    drop(ledger);
                    uncommitted.min(after(next) + held)
                });
            }
        }
        unread
    }

    fn remove_position(self) -> Result<(), Refusal> {
        let Self { broker, group, topic } = self;
        let mut topics = self.topics_with_offsets();
        // The group may have pop state in the topic, but no offset yet.
        if !topics.iter().any(|it| it == topic) {
            topics.push(topic.to_owned());
        }

        let removed = |topic| Event::OffsetsRemoved { group: group.to_owned(), topic: Some(topic) };
        let events: Vec<Event> = topics.into_iter().map(removed).collect();
        for events in events.chunks(REMOVED_AT_ONCE) {
            broker.record(events)?;
        }
        broker.figures.pull_filters.record(group, topic, "TAG", "*");
        info!(group, topic, "subscription deleted");
        Ok(())
    }

    fn is_own_retry(self, record: &Record<'_>) -> bool {
        properties::get_str(record.properties, property::RETRY_TOPIC) == Some(self.topic)
    }

    /// Cancels the retries that are not due yet, and returns their number.
    fn drop_delayed_retries(self, dry_run: bool) -> Result<i64, Refusal> {
        let retry_topic = name::retry_topic(self.group);
        let mut own = HashSet::<Sent>::new();
        let mut others = HashSet::new();
        timers::each_pending(self.broker, &retry_topic, |sent, record| {
            let set = if self.is_own_retry(record) { &mut own } else { &mut others };
            set.insert(sent);
        })?;

        let mut count = 0;
        // A recall selects by id and due time, which a retry of another topic could share.
        for sent in own.difference(&others) {
            count +=
                i64::from(dry_run || timers::cancel_unless_due(self.broker, &retry_topic, sent)?);
        }
        Ok(count)
    }

    /// Moves the group past the retries of the topic, and adds their numbers to the reply.
    fn skip_stored_retries(
        self,
        dry_run: bool,
        reply: &mut ForgetTopicReply,
    ) -> Result<(), Refusal> {
        let Self { broker, group, .. } = self;
        let topic = name::retry_topic(group);
        for (queue_id, queue) in broker.store.queues_of(&topic) {
            let committed = || broker.state.offsets.committed(group, &topic, queue_id).unwrap_or(0);
            let from = committed().max(broker.store.min_offset(queue));
            let offset = self.count_stored_retries(queue_id, queue, from, reply)?;
            // Consumers of the group's other topics may have committed meanwhile.
            if !dry_run && offset > from.max(committed()) {
                let group = group.to_owned();
                let topic = topic.clone();
                broker.record(&[Event::Offset { group, topic, queue_id, offset }])?;
            }
        }
        Ok(())
    }

    /// Returns the offset of the first retry that another topic still needs, or else the end of the queue.
    fn count_stored_retries(
        self,
        queue_id: i32,
        queue: QueueRef,
        mut next: i64,
        reply: &mut ForgetTopicReply,
    ) -> Result<i64, Refusal> {
        let mut first_needed = None;
        loop {
            let read = self.broker.store.read(queue, next, LIMITS, Access::Blocking, store::All);
            let read = read.map_err(unreadable)?;
            if read.status != Status::Found {
                return Ok(first_needed.unwrap_or(next));
            }
            for (offset, bytes) in read.records() {
                let is_own =
                    Record::decode(bytes).is_ok_and(|(record, _)| self.is_own_retry(&record));
                let is_open = !is_acked(self.broker, self.group, queue_id, offset, bytes);
                match (is_own, first_needed) {
                    // Without the pop state, an acknowledged retry looks open again.
                    (true, Some(_)) => reply.kept_retries += 1,
                    (true, None) => reply.retries += i64::from(is_open),
                    (false, None) if is_open => first_needed = Some(offset),
                    (false, _) => {}
                }
            }
            next = read.next_offset;
        }
    }
}
