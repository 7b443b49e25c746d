//! The details of one group: its queues, members and messages in flight.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use protocol::body::{
    ConsumeType, ConsumerConnection, ConsumerRunningInfo, FiguresRequest, GroupFigures,
    InFlightList, InFlightRequest, MessageQueue, ProcessQueueInfo, SimpleSubscriptionData,
    SubscriptionGroupConfig,
};
use protocol::header::client::GetConsumerRunningInfo;
use protocol::kafka::COORDINATOR_TOPIC;
use protocol::lanes::Lanes;
use protocol::name;
use protocol::properties::name::SHARDING_KEY;
use protocol::request::RequestCode;

use super::cause::{cause, of_main_lane};
use super::details::{GroupDetail, GroupMember, GroupQueue, UnackedMessage};
use super::merge::{self, Source};
use super::rows::GroupRow;
use super::{kafka, stock, table};
use crate::cluster::{BrokerQueue, Cluster, Master, body};
use crate::error::Error;
use crate::groups::lane_of;
use crate::handle::Admin;
use crate::masters::{Answers, MissingBroker, ask_each};
use crate::pull::Pull;

/// The most members that are asked for their queues, and the time that they have to answer.
const ASKED_MEMBERS_MAX: usize = 64;
const MEMBER_TIMEOUT: Duration = Duration::from_millis(500);

/// The messages that a group has popped and not acknowledged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InFlight {
    /// The messages with the most attempts come first.
    pub messages: Vec<UnackedMessage>,
    pub total: i64,
    pub missing: Vec<MissingBroker>,
    /// The broker groups that cannot list these messages.
    pub limited: Vec<String>,
}

/// A group on one broker.
struct Part {
    config: SubscriptionGroupConfig,
    source: Source,
    figures: GroupFigures,
    members: ConsumerConnection,
}

impl Admin {
    /// The settings, queues and members of a group, and the cause of its lag.
    pub async fn group_detail(&self, group: &str) -> Result<GroupDetail, Error> {
        let (cluster, info) = self.for_query().await?;
        let answers = ask_each(&info, |master| part(&cluster, master, group)).await;
        let Answers { found, missing } = answers.existing("group", group)?;
        let parts: Vec<_> = found.iter().map(|(_, it)| (&it.source, &it.figures)).collect();
        let mut row = merge::group(&parts);
        let mut queue_list: Vec<_> =
            found.iter().flat_map(|(master, it)| queues(master, it)).collect();
        queue_list.sort_by(|one, other| one.topic.cmp(&other.topic));
        let all = ConsumerConnection::merge(found.iter().map(|(_, it)| it.members.clone()))
            .unwrap_or_default();
        // After one broker's timeout, there is no time left to wait for members.
        let asked_at = found.iter().find(|(_, it)| !it.members.connection_set.is_empty());
        let asked_at = asked_at.filter(|_| missing.is_empty()).map(|(it, _)| it.address.as_str());
        // A limited broker reports one filter for the group, and cannot tell whether all members have it.
        let knows_own =
            all.connection_set.len() < 2 || found.iter().all(|(_, it)| !it.source.is_limited);
        if missing.is_empty() && cluster.route(COORDINATOR_TOPIC).await.is_ok() {
            Box::pin(kafka::add_partitions(&cluster, &all, &mut queue_list)).await;
            Box::pin(self.add_transactions(&cluster, &mut row)).await;
        }
        let topics = row.subscriptions.iter().map(|subscription| subscription.topic.as_str());
        let named = Vec::from_iter(topics.chain([group]));
        let names = Box::pin(self.kafka_names_for(&named)).await;
        kafka::add_names(&mut row, &names);

        let config = &found[0].1.config;
        let (member_list, tried) =
            members(&cluster, asked_at, config, all, knows_own, &mut queue_list).await;
        row.members = Some(i32::try_from(member_list.len()).unwrap_or(i32::MAX));
        let is_tried =
            |it: &GroupQueue| tried.contains(&MessageQueue::new(&*it.topic, &*it.broker, it.queue));
        let mut cause =
            of_main_lane(&row, &member_list).or_else(|| cause(&row, &queue_list, &is_tried));
        if let Some(head) = cause.as_mut().and_then(|it| it.queue.as_mut()?.head.as_mut())
            && let Some((master, _)) =
                found.iter().find(|(it, part)| it.name == head.broker && part.source.is_limited)
        {
            describe(&cluster, master, head).await;
        }
        let limited = found.iter().filter(|(_, it)| it.source.is_limited);
        let limited = limited.map(|(master, _)| master.name.clone()).collect();
        let settings = config.clone().into();
        Ok(GroupDetail { row, settings, cause, queue_list, member_list, missing, limited })
    }

    async fn add_transactions(&self, cluster: &Cluster, group: &mut GroupRow) {
        let Some(transactions) = kafka::by_group(cluster).await.remove(&group.name) else { return };
        let figures = self.figures().await.unwrap_or_default();
        kafka::add_transactions(group, transactions, &|topic| figures.topic(topic)?.messages);
    }

    /// At most `limit` of the messages that a group has popped and not acknowledged.
    pub async fn in_flight(
        &self,
        group: &str,
        topic: Option<&str>,
        limit: u32,
    ) -> Result<InFlight, Error> {
        let group = group.to_owned();
        let topic = topic.map(str::to_owned);
        let request = &InFlightRequest { group, topic, limit, ..InFlightRequest::default() };
        let ask = |cluster: Cluster, master: Master| async move {
            match cluster.group_if_any(&master.address, &request.group).await? {
                Some(_) => cluster.in_flight_at(&master.address, request).await.map(Some),
                None => Ok(None),
            }
        };
        let Answers { found, missing } =
            self.ask_masters(ask).await?.existing("group", &request.group)?;
        let mut all = InFlight { missing, ..InFlight::default() };
        for (master, list) in found {
            let Some(list) = list else {
                all.limited.push(master.name);
                continue;
            };
            all.total += list.total;
            all.messages
                .extend(list.messages.into_iter().map(|it| UnackedMessage::of(&master.name, it)));
        }
        all.messages.sort_by_key(|it| (Reverse(it.attempts), it.delivered_ms));
        all.messages.truncate(limit as usize);
        Ok(all)
    }
}

impl Cluster {
    /// A group's messages in flight on one broker; `None` if the broker cannot list them.
    pub async fn in_flight_at(
        &self,
        address: &str,
        request: &InFlightRequest,
    ) -> Result<Option<InFlightList>, Error> {
        let body = serde_json::to_vec(request).unwrap_or_default();
        self.optional_request(address, RequestCode::ListInFlight, body).await
    }
}

/// The figures of a group on one broker, with its queues. `settings` is completed if the broker cannot report figures.
pub(super) async fn figures_at(
    cluster: &Cluster,
    address: &str,
    settings: GroupFigures,
) -> Result<Option<(Source, GroupFigures)>, Error> {
    let request = FiguresRequest { group: Some(settings.name.clone()), ..Default::default() };
    match table::page::<GroupFigures>(cluster, address, &request).await? {
        Some(mut page) => Ok(page.rows.pop().map(|row| (table::source(&page), row))),
        None => {
            let figures = Box::pin(stock::group(cluster, address, settings, None)).await?;
            Ok(Some((stock::source(), figures)))
        }
    }
}

async fn part(cluster: &Cluster, master: Master, group: &str) -> Result<Option<Part>, Error> {
    let address = &master.address;
    let Some(config) = cluster.group_if_any(address, group).await? else { return Ok(None) };
    let Some((source, figures)) = figures_at(cluster, address, stock::bare_group(&config)).await?
    else {
        return Ok(None);
    };
    let members = stock::or_empty(cluster.consumer_connection(group, Some(address)).await)?;
    Ok(Some(Part { config, source, figures, members }))
}

fn queues(master: &Master, part: &Part) -> Vec<GroupQueue> {
    let age = |time_ms: i64| (part.source.now_ms - time_ms).max(0);
    let mut queues = Vec::new();
    for subscription in &part.figures.subscriptions {
        queues.extend(subscription.queues.iter().map(|it| GroupQueue {
            topic: subscription.topic.clone(),
            lite_topic: it.lite_topic.clone(),
            broker: master.name.clone(),
            queue: it.queue_id,
            partition: None,
            start: it.start,
            consumed: it.committed,
            end: it.end,
            lag: it.progress.lag,
            in_flight: it.progress.in_flight,
            wait_ms: it.progress.oldest_ms.map(age),
            last_consumed_ms: it.progress.advanced_ms,
            stuck_ms: it.stuck_since_ms.map(age),
            held_ms: it.head.as_ref().and_then(|it| it.delivered_ms).map(age),
            client: it.client.clone(),
            head: it.head.clone().map(|head| UnackedMessage {
                topic: subscription.topic.clone(),
                ..UnackedMessage::of(&master.name, head)
            }),
        }));
    }
    queues
}

/// Lists the members. Members that pull are asked, through the broker at `address`, for their queues and subscriptions.
/// Also returns the queues whose first unacknowledged message a member tries to consume in order.
async fn members(
    cluster: &Cluster,
    address: Option<&str>,
    config: &SubscriptionGroupConfig,
    all: ConsumerConnection,
    knows_own: bool,
    queues: &mut [GroupQueue],
) -> (Vec<GroupMember>, BTreeSet<MessageQueue>) {
    let cluster = &cluster.with_timeout(MEMBER_TIMEOUT);
    let address = address.filter(|_| all.consume_type != ConsumeType::Pop);
    let mut requests = Vec::new();
    for member in all.connection_set.iter().take(ASKED_MEMBERS_MAX) {
        let consumer_group = config.group_name.clone();
        let client_id = member.client_id.clone();
        let request = GetConsumerRunningInfo { consumer_group, client_id, jstack_enable: false };
        requests.push(async move {
            body::<ConsumerRunningInfo>(&cluster.ask(address?, &request).await.ok()?.1).ok()
        });
    }
    let mut answers = join_all(requests).await.into_iter();
    let mut members = Vec::new();
    let mut owners = BTreeMap::new();
    let has_owners = all.has_partition_owners();
    let lanes = Lanes::of(&config.attributes);
    for member in all.connection_set.iter().cloned() {
        let info = answers.next().flatten();
        let subscriptions = match &info {
            Some(info) => filters(info.subscription_set.iter().map(SimpleSubscriptionData::from)),
            None if knows_own => filters(all.subscriptions_of(&member).into_iter()),
            None => BTreeMap::new(),
        };
        let assigned = info.map(|it| it.mq_table);
        let count = assigned.as_ref().map(|it| it.keys().filter(|it| !is_retry(&it.topic)).count());
        for (queue, state) in assigned.into_iter().flatten() {
            owners.insert(queue, (member.client_id.clone(), tried_offset(&state)));
        }
        let (language, version) = member.software();
        let lane = lane_of(lanes.as_ref(), &member);
        let partitions = member.kafka_partitions.map(|it| it.values().map(Vec::len).sum());
        members.push(GroupMember {
            client: member.client_id,
            address: member.client_addr,
            language,
            version,
            user: member.user,
            lane,
            queues: count.or_else(|| partitions.filter(|_| has_owners)),
            subscriptions,
        });
    }
    let mut tried = BTreeSet::new();
    for queue in queues {
        let place = MessageQueue::new(&*queue.topic, &*queue.broker, queue.queue);
        let Some((client, first)) = owners.remove(&place) else { continue };
        // Only an orderly consumer has the broker's lock. Others report their queues as locked too.
        let is_orderly = queue.client.as_ref() == Some(&client);
        queue.client.get_or_insert(client);
        if is_orderly && queue.head.as_ref().is_some_and(|it| Some(it.offset) == first) {
            tried.insert(place);
        }
    }
    members.sort_by(|one, other| one.client.cmp(&other.client));
    (members, tried)
}

/// The offset of the message on which an orderly consumer's listener hangs or keeps failing.
fn tried_offset(queue: &ProcessQueueInfo) -> Option<i64> {
    /// The client's default pause after a failure is one second.
    const PAUSE_MS: i64 = 1500;
    /// Just before a renewal, the lock is as old as a stuck message. Pulls are at most about 15 seconds apart.
    const BEFORE_PULL_MAX_MS: i64 = 10_000;
    // The messages that the listener has are in the "transaction". Between two attempts they are in the cache, like those
    // that only wait for a thread. The lock is renewed every 20 seconds, so it dates the last attempt on the client's clock.
    let in_listener = (queue.transaction_msg_count > 0).then_some(queue.transaction_msg_min_offset);
    let is_retried = queue.cached_msg_count > 0
        && queue.last_consume_timestamp.saturating_add(PAUSE_MS) > queue.last_lock_timestamp
        && queue.last_consume_timestamp.saturating_add(BEFORE_PULL_MAX_MS)
            > queue.last_pull_timestamp;
    let cached = is_retried.then_some(queue.cached_msg_min_offset);
    in_listener.or(cached).filter(|_| !queue.droped)
}

fn is_retry(topic: &str) -> bool {
    name::retry_group(topic).is_some()
}

fn filters(
    subscriptions: impl Iterator<Item = SimpleSubscriptionData>,
) -> BTreeMap<String, String> {
    let own = subscriptions.filter(|it| !is_retry(&it.topic));
    own.map(|it| (it.topic, it.expression)).collect()
}

/// Reads the id and keys of a message from a broker that has not reported them.
async fn describe(cluster: &Cluster, master: &Master, head: &mut UnackedMessage) {
    let queue = MessageQueue::new(&*head.topic, &*master.name, head.queue);
    let queue = BrokerQueue { queue, address: master.address.clone() };
    let result = cluster.pull(&queue, head.offset, Pull { messages: 1, ..Pull::default() }).await;
    let Some(message) = result.ok().and_then(|it| it.messages.into_iter().next()) else { return };
    head.id = Some(message.unique_id().map_or_else(|| message.offset_id(), str::to_owned));
    head.tag = message.tags().map(str::to_owned);
    head.keys = message.keys().map(str::to_owned);
    head.order_key = message.property(SHARDING_KEY).map(str::to_owned);
    head.stored_ms = Some(message.store_timestamp);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cached_message_counts_as_tried_only_after_a_recent_attempt() {
        for (attempt, lock, pull, tried) in [
            (19_500, 1000, 15_000, Some(7)),
            (18_000, 1000, 20_000, Some(7)),
            (0, 1000, 15_000, None),
            (0, 5000, 100, None),
        ] {
            let queue = ProcessQueueInfo {
                cached_msg_count: 1,
                cached_msg_min_offset: 7,
                last_consume_timestamp: attempt,
                last_lock_timestamp: lock,
                last_pull_timestamp: pull,
                ..ProcessQueueInfo::default()
            };
            assert_eq!(tried_offset(&queue), tried, "{queue:?}");
        }
    }
}
