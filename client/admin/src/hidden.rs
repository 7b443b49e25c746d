//! Finds the messages that a change of a topic would hide from its consumers.

use std::collections::BTreeMap;

use protocol::body::{GroupList, MessageQueue, TimerList, TopicConfig, TopicOffset};
use protocol::header::timer::ListTimers;
use protocol::header::topic::{CountTransactions, CountTransactionsReply, QueryTopicConsumeByWho};
use protocol::perm;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use crate::cluster::{Cluster, Master, body};
use crate::error::Error;
use crate::query::{backlog, message_count};
use crate::text::counted;

/// The maximum number of groups that one description lists.
const GROUPS_MAX: usize = 10;

/// The number of queues that consumers can read after a change. If the topic is already unreadable, this counts the
/// queues that can be read once reading is allowed again.
pub(crate) fn remaining(old: &TopicConfig, read_queues: i32, perm: i32) -> i32 {
    if perm::may_read(old.perm) && !perm::may_read(perm) { 0 } else { read_queues }
}

/// Describes the messages that become unreadable if only `remaining` queues of a topic can be read on this broker.
pub(crate) async fn messages(
    cluster: &Cluster,
    Master { name: broker, address }: &Master,
    old: &TopicConfig,
    remaining: i32,
) -> Result<Option<String>, Error> {
    let topic = &old.topic_name;
    let queues = remaining..old.read_queue_nums;
    if queues.is_empty() {
        return Ok(None);
    }
    let mut stored = cluster.topic_stats_at(address, topic).await?.offset_table;
    stored.retain(|queue, offsets| queues.contains(&queue.queue_id) && message_count(offsets) > 0);
    let mut found = unread(cluster, address, topic, &stored).await?;
    // Broadcast consumers and stream processors keep their positions themselves, so they may still need these.
    if found.is_empty() && remaining > 0 && !stored.is_empty() {
        let count: i64 = stored.values().map(message_count).sum();
        found.push(format!("{} that the known groups have read", counted(count, "message")));
    }
    // As long as one queue remains, the broker delivers delayed and transactional messages to that queue.
    if remaining == 0 {
        if has_timers(cluster, address, topic).await? {
            found.push("delayed messages that are not due yet".to_owned());
        }
        match unfinished(cluster, address, topic).await?.transactions {
            0 => {}
            count => found.push(format!("the messages of {count} open transactions")),
        }
    }
    Ok((!found.is_empty()).then(|| format!("in {topic} on {broker}, {}", found.join(", "))))
}

async fn unread(
    cluster: &Cluster,
    address: &str,
    topic: &str,
    stored: &BTreeMap<MessageQueue, TopicOffset>,
) -> Result<Vec<String>, Error> {
    if stored.is_empty() {
        return Ok(Vec::new());
    }
    let (_, reply) =
        cluster.ask(address, &QueryTopicConsumeByWho { topic: topic.to_owned() }).await?;
    let mut found = Vec::new();
    let mut has_readers = false;
    for group in body::<GroupList>(&reply)?.group_list {
        let progress = cluster.consume_stats_at(address, &group, Some(topic)).await?.offset_table;
        has_readers |= !progress.is_empty();
        let of_queue = |(queue, offsets)| {
            progress.get(queue).map(|it| backlog(it).min(message_count(offsets)))
        };
        match stored.iter().filter_map(of_queue).sum::<i64>() {
            0 => {}
            count => found.push(format!(
                "{} that the group {group} has not consumed",
                counted(count, "message")
            )),
        }
        if found.len() == GROUPS_MAX {
            break;
        }
    }
    if !has_readers {
        let count: i64 = stored.values().map(message_count).sum();
        found.push(format!("{} that no group has consumed", counted(count, "message")));
    }
    Ok(found)
}

/// Whether the topic has pending delayed messages. It is false for a stock broker, which cannot list them.
async fn has_timers(cluster: &Cluster, address: &str, topic: &str) -> Result<bool, Error> {
    let topic = Some(topic.to_owned());
    let mut request =
        ListTimers { topic, from_ms: None, until_ms: None, max_num: 32, after: None, key: None };
    loop {
        let (head, reply) = match cluster.ask(address, &request).await {
            Err(error) if error.is(ReplyCode::RequestCodeNotSupported) => return Ok(false),
            answer => answer?,
        };
        let is_found = !body::<TimerList>(&reply)?.timers.is_empty();
        request.after = head.after;
        if is_found || request.after.is_none() {
            return Ok(is_found);
        }
    }
}

/// The unfinished work of a topic on one broker. A number is 0 if the broker cannot count it.
#[derive(Debug, Default)]
pub(crate) struct Unfinished {
    pub(crate) transactions: i64,
    /// The retries of consumers that pull, which are not due yet.
    pub(crate) retries: i64,
}

pub(crate) async fn unfinished(
    cluster: &Cluster,
    address: &str,
    topic: &str,
) -> Result<Unfinished, Error> {
    let request = CountTransactions { topic: topic.to_owned(), count_transactions: Some(true) };
    let reply =
        cluster.with_header(address, RequestCode::GetTopicStatsInfo, &request, Vec::new()).await?;
    let counted = reply.fields.read::<CountTransactionsReply>().ok();
    let retries = reply.fields.get("pendingRetries").and_then(|count| count.parse().ok());
    Ok(Unfinished {
        transactions: counted.and_then(|it| it.open_transactions).unwrap_or(0),
        retries: retries.unwrap_or(0),
    })
}
