//! The figures of one consumer group: its members, and its progress in each topic.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use broker_core::broker::Broker;
use broker_core::consume::filter::Tags;
use broker_core::lite::Rules;
use broker_core::readers;
use broker_state::figures::{Budget, GroupMemory};
use broker_state::groups::FORBIDDEN_READ;
use broker_state::offsets::Standing;
use broker_state::pops::last_request::LastRequest;
use broker_state::pops::{Kind, PopSubscription};
use broker_state::stats::kind;
use broker_state::topics::Topic;
use protocol::body::{
    GroupFigures, MessageModel, MessageQueue, OTHER_TOPICS, QueueFigures, STUCK_MS,
    SubscriptionData, SubscriptionFigures,
};
use protocol::retention::Time;
use protocol::{light, name, perm};

use super::queue::{Consumers, Position};
use super::size;
use super::topics::{last_stored_ms, per_minute};

/// Limit (Figures): Topics that the figures of a group list for each broker. Those with the most
/// lag are listed, and the totals include the others.
const SUBSCRIPTIONS_MAX: usize = 1000;
/// Limit (Figures): Queues that the figures of a group list for each broker. Those with the most
/// lag are listed, and the totals include the others.
const QUEUES_MAX: usize = 5000;
/// Longer filters are cut off.
const FILTER_CHARS_MAX: usize = 256;
/// Alternating filters of pop requests are reported for this long, which covers a long poll.
const CONFLICT_MS: i64 = 30_000;

#[derive(Debug)]
pub(super) struct Selection<'a> {
    pub topic: Option<&'a str>,
    pub with_queues: bool,
    pub now_ms: i64,
    pub budget: &'a Budget,
}

/// The connected consumers of a group.
#[derive(Debug, Default)]
pub(super) struct Members {
    count: usize,
    pub subscriptions: BTreeMap<String, SubscriptionData>,
    differ: bool,
    broadcasting: bool,
    /// When the newest remoting member joined, which starts a rebalance.
    joined_ms: i64,
    /// The group has a remoting member that has subscriptions.
    is_remoting: bool,
    /// Kafka members own its partitions. Those of a share group pop, as gRPC consumers do.
    has_owners: bool,
    has_kafka_members: bool,
    /// The group has a remoting or gRPC member.
    is_rocketmq: bool,
    has_recently_popped: bool,
    /// The Kafka member that has each partition of a topic.
    owners: BTreeMap<String, BTreeMap<i32, String>>,
}

/// The state of a group in one topic or lite topic.
#[derive(Debug, Default)]
struct Source {
    offsets: Vec<Standing>,
    /// The retry topic has a ledger in each subscription of the group.
    pops: Vec<Arc<PopSubscription>>,
}

/// The inputs that all topics of a group share.
struct Group<'a> {
    broker: &'a Broker,
    selection: &'a Selection<'a>,
    name: &'a str,
    paused: bool,
    members: Members,
    memory: GroupMemory,
    subscriptions_differ: bool,
    ordered: bool,
}

pub(super) fn figures(
    broker: &Broker,
    name: &str,
    selection: &Selection<'_>,
) -> Option<GroupFigures> {
    let config = broker.state.groups.get(name)?;
    let members = members(broker, name);
    let memory = broker.figures.progress.lock().get(name).cloned().unwrap_or_default();
    let paused = !config.consume_enable;
    let subscriptions_differ = members.differ;
    let ordered =
        config.consume_message_orderly || broker.state.locks.any_held(name, selection.now_ms);
    let mut group =
        Group { broker, selection, name, paused, members, memory, subscriptions_differ, ordered };
    if paused {
        group.memory.paused_ms = selection.now_ms;
    }
    let mut by_topic = BTreeMap::<String, SubscriptionFigures>::new();
    for (topic, source) in group.sources(Rules(&config).parent()) {
        let parent = light::lite_topic(&topic).map_or(&*topic, |(parent, _)| parent);
        if selection.topic.is_none_or(|it| it == parent)
            && let Some(known) = broker.state.topics.get(&topic)
        {
            group.add(by_topic.entry(parent.to_owned()).or_default(), &known, &source);
        }
    }
    let mut subscriptions: Vec<_> =
        by_topic.into_iter().map(|(topic, it)| group.finish(topic, it)).collect();
    shorten(&mut subscriptions);
    let (dead_letters, last_dead_letter_ms) = dead_letters(broker, name, selection.budget);
    let kafka_type = kafka_type(broker, name, &group.members);
    let mut memories = broker.figures.progress.lock();
    if group.memory.queues.is_empty() && selection.now_ms - group.memory.paused_ms > STUCK_MS {
        memories.remove(name);
    } else {
        memories.insert(name.into(), group.memory);
    }
    Some(GroupFigures {
        name: name.to_owned(),
        paused,
        ordered: group.ordered,
        broadcasting: group.members.broadcasting,
        members: i32::try_from(group.members.count).unwrap_or(i32::MAX),
        active: group.members.count > 0 || subscriptions.iter().any(|it| it.active),
        subscriptions_differ: group.subscriptions_differ,
        mixes_protocols: group.members.has_owners
            && (group.members.is_rocketmq || group.members.has_recently_popped),
        kafka_type,
        dead_letters,
        last_dead_letter_ms,
        subscriptions,
    })
}

pub(super) fn members(broker: &Broker, group: &str) -> Members {
    let mut all = Members::default();
    let mut ids = BTreeSet::new();
    if let Some(direct) = broker.clients.consumer_group(group) {
        // A lite pull consumer that assigns its own queues has no subscriptions.
        let digests = direct.members.values().map(|it| it.subscriptions).filter(|it| *it != 0);
        all.differ = digests.collect::<BTreeSet<_>>().len() > 1;
        all.broadcasting = direct.message_model == MessageModel::Broadcasting;
        all.joined_ms = direct.members.values().map(|it| it.joined_ms).max().unwrap_or(0);
        all.is_remoting = !direct.subscriptions.is_empty();
        ids.extend(direct.client_ids());
        all.is_rocketmq = !direct.members.is_empty();
        all.subscriptions = direct.subscriptions.into_iter().collect();
    }
    for report in broker.grpc_consumers.of_group(group) {
        all.has_owners |= report.has_partition_owners();
        all.has_kafka_members |= report.has_kafka_members();
        for member in &report.connection_set {
            all.is_rocketmq |= member.kafka_partitions.is_none();
            for (topic, partitions) in member.kafka_partitions.iter().flatten() {
                let owned = partitions.iter().map(|it| (*it, member.client_id.clone()));
                all.owners.entry(topic.clone()).or_default().extend(owned);
            }
        }
        ids.extend(report.connection_set.into_iter().map(|it| it.client_id));
        for (topic, subscription) in report.subscription_table {
            all.subscriptions.entry(topic).or_insert(subscription);
        }
    }
    Members { count: ids.len(), ..all }
}

/// The type of a group that this broker coordinates, unless only RocketMQ's consumers use it now.
fn kafka_type(broker: &Broker, group: &str, members: &Members) -> Option<String> {
    if members.is_rocketmq && !members.has_kafka_members {
        return None;
    }
    let table = broker.kafka_groups.lock();
    Some(table.as_ref()?.groups.get(group)?.group.kind().name().to_owned())
}

fn dead_letters(broker: &Broker, group: &str, budget: &Budget) -> (i64, Option<i64>) {
    let Some(topic) = broker.state.topics.made(&name::dead_letter_topic(group)) else {
        return (0, None);
    };
    let count = crate::dead_letters::pending_count(broker, group);
    let queues = broker.store.queues_of(&topic.name);
    let newest_ms = (count > 0).then(|| last_stored_ms(broker, &topic, &queues, budget));
    (count, newest_ms.filter(|it| *it > 0))
}

impl Group<'_> {
    /// The topics and lite topics that the group consumes.
    fn sources(&self, lite_parent: Option<&str>) -> BTreeMap<String, Source> {
        let state = &self.broker.state;
        let members = &self.members;
        let mut sources = BTreeMap::<String, Source>::new();
        for (topic, offsets) in state.offsets.of_group(self.name) {
            // Like `mqadmin`, omit the topics that the connected members no longer subscribe to.
            if !members.is_remoting || members.subscriptions.contains_key(&topic) {
                sources.entry(topic).or_default().offsets = offsets;
            }
        }
        let pops = state.pops.of_group(self.name);
        for subscription in &pops {
            let source = sources.entry(subscription.topic.to_string()).or_default();
            source.pops.push(subscription.clone());
        }
        for topic in members.subscriptions.keys().map(String::as_str).chain(lite_parent) {
            sources.entry(topic.to_owned()).or_default();
        }
        let store = &self.broker.store;
        let retry_topic = name::retry_topic(self.name);
        if store.queues_of(&retry_topic).iter().any(|(_, queue)| store.max_offset(*queue) > 0) {
            sources.entry(retry_topic).or_default().pops = pops;
        } else {
            sources.remove(&retry_topic);
        }
        sources
    }

    /// Adds the queues of a topic or lite topic to its subscription.
    fn add(&mut self, figures: &mut SubscriptionFigures, topic: &Topic, source: &Source) {
        let broker = self.broker;
        let now_ms = self.selection.now_ms;
        let is_retry = name::retry_group(&topic.name) == Some(self.name);
        let lite = light::lite_topic(&topic.name);
        let requests = source.pops.iter().map(|it| it.last_request.lock().clone());
        let request = requests.max_by_key(|it| it.at_ms).unwrap_or_default();
        let subscription = self.members.subscriptions.get(lite.map_or(&*topic.name, |it| it.0));
        let advanced_ms = source.offsets.iter().map(|it| it.advanced_ms).max();
        let is_active = subscription.is_some()
            || self.members.differ
            || is_retry && self.members.count > 0
            || source.pops.iter().any(|it| it.wait_queues.waiting() > 0)
            || now_ms - request.at_ms.max(advanced_ms.unwrap_or(0)) < STUCK_MS;
        let pulled = broker.figures.pull_filters.get(self.name, &topic.name);
        let (filter, is_sql) =
            if is_retry { ("", false) } else { filter(&request, subscription, &pulled) };
        figures.filter =
            (!filter.is_empty()).then(|| filter.chars().take(FILTER_CHARS_MAX).collect());
        figures.active |= is_active;
        figures.compacted = topic.is_compacted;
        // `crate::readers` announces the end of the time for which unread messages are kept.
        figures.unlimited = topic.retention.time == Time::Unlimited
            || readers::keeps_unread(broker, &topic.name)
            || readers::has_ended(broker, self.name, &topic.name);
        if topic.retention.is_named() || broker.store.is_tiered() {
            figures.retention_ms = topic.retention.time_ms(broker.store.default_retention_ms());
        }
        figures.pops |= !source.pops.is_empty();
        figures.unreadable |= !perm::may_read(topic.config.perm & broker.config.load().permission)
            || broker.state.groups.forbidden(self.name, &topic.name) & FORBIDDEN_READ != 0;
        self.subscriptions_differ |= now_ms - request.conflict_ms < CONFLICT_MS;
        self.ordered |= request.ordered;
        self.members.has_recently_popped |= now_ms - request.at_ms < STUCK_MS;
        let has_position = is_retry || !source.offsets.is_empty() || !source.pops.is_empty();
        if self.members.broadcasting || !has_position {
            return;
        }
        // Brokers see only the commits of Kafka members, which may be minutes apart, so no queue counts as stuck.
        let is_able = is_active && !self.members.has_owners && !self.paused && !figures.unreadable;
        let since_ms = self.members.joined_ms.max(self.memory.paused_ms).max(broker.started_ms);
        let consumers = Consumers {
            broker,
            budget: self.selection.budget,
            now_ms,
            tags: if is_sql { Tags::All } else { Tags::parse("TAG", filter).unwrap_or(Tags::All) },
            ordered: request.ordered || lite.is_some(),
            has_members: self.members.count > 0,
            able_since_ms: is_able.then_some(since_ms),
            // Requests for lite topics are not recorded.
            popped_ms: if lite.is_some() { now_ms } else { request.at_ms },
        };
        for (queue_id, _) in topic.queues_here(topic.config.read_queue_nums) {
            let mut queue = self.queue(&consumers, topic, source, queue_id);
            queue.progress.estimated |= is_sql && queue.progress.lag > 0;
            figures.progress.add(&queue.progress);
            figures.queue_count += 1;
            figures.near_bytes_limit |= size::is_near_limit(broker, topic, &queue);
            if self.selection.with_queues {
                let place = MessageQueue::new(&*topic.name, &*broker.config.load().name, queue_id);
                queue.client = broker.state.locks.holder(self.name, &place, now_ms);
                // In other topics, only the proxies know the queue of a partition.
                if let Some(owners) = self.members.owners.get(&*topic.name)
                    && (topic.mapping.is_some() || topic.is_compacted)
                {
                    queue.client = owners.get(&queue_id).cloned();
                }
                queue.lite_topic = lite.map(|(_, name)| name.to_owned());
                figures.queues.push(queue);
            }
        }
    }

    fn queue(
        &mut self,
        consumers: &Consumers<'_>,
        topic: &Topic,
        source: &Source,
        queue_id: i32,
    ) -> QueueFigures {
        let Some(queue) = self.broker.store.find_queue(&topic.name, queue_id) else {
            return QueueFigures { queue_id, ..QueueFigures::default() };
        };
        let mut position = Position::default();
        if let Ok(at) = source.offsets.binary_search_by_key(&queue_id, |it| it.queue_id) {
            let Standing { committed, pulled, advanced_ms, moved_ms, .. } = source.offsets[at];
            position = Position { committed: Some(committed), advanced_ms, moved_ms, ..position };
            // Messages that were pulled by a member that has left are no longer in flight.
            if self.members.count > 0 {
                let answers = self.broker.state.offsets.answers(self.name, &topic.name, queue_id);
                position = position.with_pulls(pulled.unwrap_or(0), &answers);
            }
        }
        let kind =
            |it: &PopSubscription| if *it.topic == *topic.name { Kind::Topic } else { Kind::Retry };
        let ledgers = source.pops.iter().filter_map(|it| it.pop_queue((kind(it), queue_id)));
        let popped = ledgers.map(|it| position.with_ledger(&it.ledger.lock(), consumers.now_ms));
        match popped.min_by_key(|it| it.committed) {
            // The ledger of a retry queue lags behind the offset if the group no longer pops that ledger's topic.
            Some(popped) if popped.committed >= position.committed => position = popped,
            None if !source.pops.is_empty() => position.holds = Some(Default::default()),
            _ => {}
        }
        let mut memory = self.memory.queues.remove(&queue).unwrap_or_default();
        let mut figures = consumers.progress(queue, position, &mut memory);
        if topic.has_moved(queue_id) {
            // The queue in the store also spans the segments of other brokers, which count them.
            let own = topic.count_own(queue_id, &(figures.committed.max(0)..figures.end));
            figures.progress.offset_lag = figures.progress.offset_lag.min(own);
        }
        if figures.progress.offset_lag > 0 {
            self.memory.queues.insert(queue, memory);
        }
        if topic.is_compacted {
            // The queue has only the newest messages; the last message of each earlier key is kept elsewhere.
            figures.progress.estimated |= figures.progress.deleted_unread > 0;
            figures.progress.deleted_unread = 0;
        }
        figures
    }

    /// Adds the rates to a subscription.
    fn finish(&self, topic: String, mut figures: SubscriptionFigures) -> SubscriptionFigures {
        let broker = self.broker;
        let now_ms = self.selection.now_ms;
        let delivered = broker.stats.find(kind::GROUP_GET_NUMS, &format!("{topic}@{}", self.name));
        figures.out_per_minute = delivered.map_or(0, |it| per_minute(&it, now_ms));
        let stored = broker.state.topics.get(&topic).map_or(0, |it| per_minute(&it.put, now_ms));
        let lag = figures.progress.lag;
        let all = figures.progress.offset_lag;
        figures.in_per_minute = match figures.filter {
            None => stored,
            Some(_) if lag == 0 => figures.out_per_minute.min(stored),
            Some(_) => (stored as f64 * lag as f64 / all.max(lag) as f64) as i64,
        };
        SubscriptionFigures { topic, ..figures }
    }
}

/// The group's filter for a topic, and whether it is SQL92. The filter of pop requests takes precedence.
/// `pulled` is the filter of the last pull request.
pub(super) fn filter<'a>(
    request: &'a LastRequest,
    subscription: Option<&'a SubscriptionData>,
    pulled: &'a str,
) -> (&'a str, bool) {
    match subscription {
        Some(it) if request.at_ms == 0 && it.sub_string.trim() != "*" => {
            (it.sub_string.trim(), it.expression_type == "SQL92")
        }
        None if request.at_ms == 0 => (pulled, false),
        _ => (&request.filter, request.is_sql),
    }
}

/// Applies the limits on listed topics and queues. Those with the least lag are left out.
fn shorten(subscriptions: &mut Vec<SubscriptionFigures>) {
    let urgency = |it: &QueueFigures| (it.stuck_since_ms.is_some(), it.progress.lag);
    let mut queues: Vec<_> = subscriptions.iter().flat_map(|it| &it.queues).map(urgency).collect();
    if queues.len() > QUEUES_MAX {
        queues.sort_unstable_by_key(|it| Reverse(*it));
        let least = queues[QUEUES_MAX - 1];
        let mut ties = queues[..QUEUES_MAX].iter().filter(|it| **it == least).count();
        for subscription in subscriptions.iter_mut() {
            subscription.queues.retain(|it| {
                let is_tie = urgency(it) == least && ties > 0;
                ties -= usize::from(is_tie);
                is_tie || urgency(it) > least
            });
        }
    }
    if subscriptions.len() > SUBSCRIPTIONS_MAX {
        subscriptions.sort_by_key(|it| Reverse(it.progress.lag));
        let mut others =
            SubscriptionFigures { topic: OTHER_TOPICS.to_owned(), ..Default::default() };
        for other in subscriptions.drain(SUBSCRIPTIONS_MAX..) {
            others.progress.add(&other.progress);
            others.active |= other.active;
            others.in_per_minute += other.in_per_minute;
            others.out_per_minute += other.out_per_minute;
            others.queue_count += other.queue_count;
        }
        subscriptions.push(others);
        subscriptions.sort_by(|one, other| one.topic.cmp(&other.topic));
    }
}
