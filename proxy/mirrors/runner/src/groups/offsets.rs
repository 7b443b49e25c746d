//! Reads and commits the offsets of groups. A broker that permits it returns the offsets of all
//! groups in one response.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use backend::Failed;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use mirror::search::{Pair, Search, Sizes};
use protocol::body::ConsumerOffsetFile;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::offset::{QueryConsumerOffset, UpdateConsumerOffset};
use protocol::name::{RETRY_PREFIX, retry_topic};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use remoting::pool::successful;
use worker::Queue;

use super::round::Mode;
use crate::context::{Context, Topics};
use crate::site::{self, Site, TIMEOUT, unless_denied};

/// A large table of offsets is read less often, so that it takes no more than this share of the
/// link.
const TABLE_BYTES_PER_MS: usize = 512;
/// How often a broker that refuses that table is asked for it again.
const REFUSAL_PAUSE_MS: i64 = 10_000;
/// The number of single offsets that one broker is asked for at the same time.
const READS_AT_ONCE: usize = 64;
/// A broker that does not respond delays the other brokers by one timeout in this period at most.
const FAILURE_PAUSE_MS: i64 = 1000;

/// The offsets of one group.
pub(super) type Offsets = BTreeMap<Queue, i64>;
/// Offsets by the group's name without a namespace.
type ByGroup = BTreeMap<String, Offsets>;

/// Follows the offsets that mirrored groups have in mirrored queues at one site.
#[derive(Debug, Default)]
pub(super) struct Poller {
    site: Option<Arc<Site>>,
    brokers: BTreeMap<String, Broker>,
    is_changed: bool,
}

#[derive(Debug, Default)]
struct Broker {
    /// The ids of the mirrored queues, by the full name of the topic.
    queues: HashMap<String, Vec<i32>>,
    /// `None` until the first response.
    offsets: Option<ByGroup>,
    /// The last table. An idle broker returns the same bytes again.
    table: Vec<u8>,
    poll_ms: i64,
    /// The table is not asked for before this time.
    refused_until_ms: i64,
    search: Search,
    /// Set for the last pass of a switch, which reads only once and must not miss a group.
    searches_all: bool,
    failure: Option<Failed>,
}

impl Poller {
    pub(super) fn set_topics(&mut self, context: &Context, topics: &Topics, mode: Mode) {
        let at_target = mode == Mode::Failover;
        self.site = Some(if at_target { &context.target } else { &context.source }.clone());

        for broker in self.brokers.values_mut() {
            let offsets = broker.offsets.take();
            let search = std::mem::take(&mut broker.search);
            *broker = Broker { offsets, search, ..Broker::default() };
            broker.search.hurry();
        }

        for link in topics.values().flat_map(|topic| &topic.links) {
            let queue = if at_target { &link.target } else { &link.source };
            let broker = self.brokers.entry(queue.broker.clone()).or_default();
            broker.searches_all = mode != Mode::Running;
            broker.queues.entry(queue.topic.clone()).or_default().push(queue.id);
        }

        self.brokers.retain(|_, broker| !broker.queues.is_empty());
        self.is_changed = true;
    }

    /// Asks each broker that is due. `groups` are used for brokers that must be asked queue by
    /// queue.
    pub(super) async fn poll(
        &mut self,
        context: &Context,
        groups: Vec<String>,
    ) -> worker::Result<()> {
        let Some(site) = &self.site else { return Ok(()) };
        let mut polls = Vec::new();
        for (name, broker) in &mut self.brokers {
            if broker.poll_ms <= clock::now_ms() {
                polls.push(broker.poll(context, site, name, &groups));
            }
        }

        self.is_changed |= join_all(polls).await.contains(&true);
        let failure = self.brokers.values().find_map(|broker| broker.failure.as_ref());
        failure.map_or(Ok(()), |failed| Err(site.describe(failed)))
    }

    /// Returns all offsets if any has changed since the previous call, or with `anyway`.
    pub(super) fn take_changed(&mut self, anyway: bool) -> Option<ByGroup> {
        (std::mem::take(&mut self.is_changed) || anyway).then(|| {
            let mut all = ByGroup::new();
            for (group, offsets) in
                self.brokers.values().flat_map(|broker| broker.offsets.iter().flatten())
            {
                all.entry(group.clone()).or_default().extend(offsets.clone());
            }
            all
        })
    }

    /// Whether every broker has been asked about all groups at least once.
    pub(super) fn is_complete(&self) -> bool {
        let is_read = |broker: &Broker| broker.offsets.is_some() && broker.search.is_complete;
        !self.brokers.is_empty() && self.brokers.values().all(is_read)
    }
}

impl Broker {
    /// Returns whether an offset has changed.
    async fn poll(
        &mut self,
        context: &Context,
        site: &Site,
        name: &str,
        groups: &[String],
    ) -> bool {
        let mut outcome = self.read(context, site, name, groups).await;
        // The retries behind a slave's offsets may never arrive, and would hold back the offsets on
        // all brokers.
        if site.name() == context.source.name() && !self.has_moved(site, name) {
            outcome = site.require_master(name).await.and(outcome);
        }
        self.failure = outcome.as_ref().err().cloned();

        match outcome {
            Ok(Some(offsets)) if self.offsets.as_ref() != Some(&offsets) => {
                self.offsets = Some(offsets);
                return true;
            }
            Ok(_) => {}
            Err(failed) => {
                self.poll_ms = clock::now_ms() + FAILURE_PAUSE_MS;
                // A broker that has left the cluster must not hold back the offsets on the others.
                if failed.has_code(ReplyCode::BrokerNotExist) {
                    self.table.clear();
                    self.search = Search::default();
                    return self.offsets.take().is_some();
                }
            }
        }
        false
    }

    async fn read(
        &mut self,
        context: &Context,
        site: &Site,
        name: &str,
        groups: &[String],
    ) -> Result<Option<ByGroup>, Failed> {
        let now_ms = clock::now_ms();
        let mut table = None;
        if now_ms >= self.refused_until_ms && !self.has_moved(site, name) {
            let command = Command::request(RequestCode::GetAllConsumerOffset.to_wire(), &Empty {});
            table = unless_denied(site.call(name, command, TIMEOUT).await.and_then(successful))?;
            match &table {
                Some(table) => {
                    self.poll_ms = now_ms + (table.body.len() / TABLE_BYTES_PER_MS) as i64
                }
                None => self.refused_until_ms = now_ms + REFUSAL_PAUSE_MS,
            }
        }

        // The table of a broker lacks the offsets of queues that have moved away.
        let mut singles: BTreeSet<String> = match table {
            Some(_) => site.moved_topics().into_iter().collect(),
            None => self.queues.keys().cloned().collect(),
        };
        singles.retain(|topic| self.queues.contains_key(topic));
        if singles.is_empty() && table.as_ref().is_some_and(|table| self.table == table.body[..]) {
            return Ok(None);
        }

        let mut all = match &table {
            Some(table) => self.parse(context, site, name, table)?,
            None => ByGroup::new(),
        };
        for offsets in all.values_mut() {
            offsets.retain(|queue, _| !singles.contains(&queue.topic));
        }
        for (group, offsets) in self.read_singles(site, name, groups, &singles).await? {
            all.entry(group).or_default().extend(offsets);
        }
        all.retain(|_, offsets| !offsets.is_empty());

        self.table = table.map(|table| table.body.to_vec()).unwrap_or_default();
        Ok(Some(all))
    }

    /// Whether all queues belong to static topics and have left the broker, which may then be
    /// switched off.
    fn has_moved(&self, site: &Site, name: &str) -> bool {
        self.queues.iter().all(|(topic, ids)| {
            let queue = |id: &i32| Queue { topic: topic.clone(), broker: name.to_owned(), id: *id };
            ids.iter().all(|id| site.current_broker(&queue(id)) != name)
        })
    }

    /// Selects the offsets of mirrored groups in mirrored queues from a table.
    fn parse(
        &self,
        context: &Context,
        site: &Site,
        name: &str,
        table: &Command<'_>,
    ) -> Result<ByGroup, Failed> {
        let mut all = ByGroup::new();
        for (key, offsets) in site::read::<ConsumerOffsetFile>(table)?.offset_table {
            // RocketMQ keeps the offsets of broadcasting consumers under `TOPIC@GROUP@broadcast`.
            let Some((topic, group)) =
                key.split_once('@').filter(|(_, group)| !group.contains('@'))
            else {
                continue;
            };
            let group = site.short_name(group).filter(|name| context.definition().has_group(name));
            let (Some(group), Some(ids)) = (group, self.queues.get(topic)) else { continue };
            for (id, offset) in ids.iter().filter_map(|id| Some((*id, *offsets.get(id)?))) {
                let queue = Queue { topic: topic.to_owned(), broker: name.to_owned(), id };
                all.entry(group.clone()).or_default().insert(queue, offset.max(0));
            }
        }
        Ok(all)
    }

    /// Returns the offsets in these topics. It reads a limited number of them, and the others keep
    /// their last values.
    async fn read_singles(
        &mut self,
        site: &Site,
        name: &str,
        groups: &[String],
        topics: &BTreeSet<String>,
    ) -> Result<ByGroup, Failed> {
        let queues = &self.queues;
        let mut known = BTreeMap::<Pair, Offsets>::new();
        for (group, offsets) in self.offsets.iter().flatten() {
            for (queue, offset) in offsets.iter().filter(|(queue, _)| topics.contains(&queue.topic))
            {
                if queues[&queue.topic].contains(&queue.id) {
                    let pair = (group.clone(), queue.topic.clone());
                    known.entry(pair).or_default().insert(queue.clone(), *offset);
                }
            }
        }

        let sizes: Sizes<'_> =
            topics.iter().map(|topic| (topic.as_str(), queues[topic].len())).collect();
        let groups = groups.iter().cloned().collect();
        // A group has no offsets in the retry topics of other groups.
        let is_wanted = |group: &str, topic: &str| {
            !topic.starts_with(RETRY_PREFIX)
                || topic.starts_with(&site.full_name(&retry_topic(group)))
        };

        let mut pairs = self.search.due(&known.keys().cloned().collect(), &sizes, clock::now_ms());
        loop {
            let slice = self.search.slice(&groups, &sizes, is_wanted, clock::now_ms());
            let unknown = slice
                .iter()
                .flat_map(|slice| &slice.pairs)
                .filter(|pair| !known.contains_key(pair));
            pairs.extend(unknown.cloned());

            let mut found = self.read_each(site, name, &pairs).await?;
            for pair in pairs.drain(..) {
                let before = known.remove(&pair);
                let Some(offsets) = found.remove(&pair) else { continue };
                let is_changed = before.as_ref() != Some(&offsets);
                self.search.record(pair.clone(), is_changed, clock::now_ms());
                known.insert(pair, offsets);
            }

            if let Some(slice) = slice {
                self.search.pass(slice, clock::now_ms());
            }
            if self.search.is_complete || !self.searches_all {
                break;
            }
        }

        let mut all = ByGroup::new();
        for ((group, _), offsets) in known {
            all.entry(group).or_default().extend(offsets);
        }
        Ok(all)
    }

    async fn read_each(
        &self,
        site: &Site,
        name: &str,
        pairs: &[Pair],
    ) -> Result<BTreeMap<Pair, Offsets>, Failed> {
        let mut reads = Vec::new();
        for pair @ (group, topic) in pairs {
            for id in self.queues.get(topic).into_iter().flatten() {
                let queue = Queue { topic: topic.clone(), broker: name.to_owned(), id: *id };
                reads.push(async move { (pair, committed(site, group, &queue).await, queue) });
            }
        }

        let mut answers = stream::iter(reads).buffer_unordered(READS_AT_ONCE);
        let mut all = BTreeMap::<Pair, Offsets>::new();
        while let Some((pair, offset, queue)) = answers.next().await {
            // The user may have access only to some combinations of group and topic.
            if let Some(offset) = unless_denied(offset)?.flatten() {
                all.entry(pair.clone()).or_default().insert(queue, offset);
            }
        }
        Ok(all)
    }
}

/// Returns the offset of a group, whose name has no namespace.
pub(super) async fn committed(
    site: &Site,
    group: &str,
    queue: &Queue,
) -> Result<Option<i64>, Failed> {
    let request = QueryConsumerOffset {
        consumer_group: site.full_name(group),
        topic: queue.topic.clone(),
        queue_id: queue.id,
        set_zero_if_not_found: Some(false),
    };

    let absent =
        [ReplyCode::QueryNotFound, ReplyCode::SubscriptionGroupNotExist, ReplyCode::TopicNotExist];
    match site.ask(&queue.broker, &request).await {
        Ok((reply, _)) => Ok(Some(reply.offset).filter(|offset| *offset >= 0)),
        Err(failed) if absent.into_iter().any(|code| failed.has_code(code)) => Ok(None),
        Err(failed) => Err(failed),
    }
}

pub(super) async fn commit(
    site: &Site,
    group: &str,
    queue: &Queue,
    offset: i64,
) -> Result<(), Failed> {
    let request = UpdateConsumerOffset {
        consumer_group: site.full_name(group),
        topic: queue.topic.clone(),
        queue_id: queue.id,
        commit_offset: offset,
    };
    site.ask(&queue.broker, &request).await.map(drop)
}
