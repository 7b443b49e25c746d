//! Finds messages, and shows which groups have consumed one.

use std::collections::BTreeMap;

use protocol::body::ConsumeType;
use protocol::perm;
use protocol::reply::ReplyCode;
use serde::Serialize;

use crate::cluster::{Cluster, queues};
use crate::error::Error;
use crate::handle::Admin;
use crate::message::Message;
use crate::pull::Pull;
use crate::query::broker_at;

/// Selects messages of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selector<'a> {
    Key(&'a str),
    /// Like `Value`, for all forms in which one key can be stored.
    AnyValue(&'a [String]),
    /// The newest message of a key in a compacted topic.
    Value(&'a str),
    /// A unique id, an offset id or a position.
    Id(&'a str),
    /// The messages from this offset on, on each broker that has a queue with this number.
    Offset {
        queue: i32,
        offset: i64,
    },
}

/// A message in a search result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MessageView {
    pub stored_ms: i64,
    pub queue: i32,
    pub offset: i64,
    pub id: String,
    pub tag: Option<String>,
    pub keys: Option<String>,
    /// The body as text. Bytes that are not UTF-8 become U+FFFD.
    pub body: String,
    pub properties: BTreeMap<String, String>,
}

/// Whether one group has consumed a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Track {
    pub group: String,
    /// RocketMQ's name for the state, such as `CONSUMED`, `NOT_CONSUME_YET` or `NOT_ONLINE`.
    pub state: &'static str,
    /// The error that prevented a definite answer.
    pub reason: Option<String>,
}

impl Admin {
    /// Finds at most `max` messages on each broker of a topic. It is an error if there are none.
    pub async fn find_messages(
        &self,
        topic: &str,
        selector: Selector<'_>,
        max: i32,
    ) -> Result<Vec<MessageView>, Error> {
        Ok(self.select_messages(topic, selector, max).await?.iter().map(MessageView::of).collect())
    }

    /// Like [`Self::find_messages`], with whole messages.
    pub async fn select_messages(
        &self,
        topic: &str,
        selector: Selector<'_>,
        max: i32,
    ) -> Result<Vec<Message>, Error> {
        let cluster = &self.cluster;
        Ok(match selector {
            Selector::Key(key) => {
                Box::pin(self.find_by_key(topic, &[key.to_owned()], max, &|_| {})).await?
            }
            Selector::AnyValue(forms) => vec![self.locate_any_value(topic, forms).await?.message],
            Selector::Value(key) => vec![self.locate_value(topic, key).await?.message],
            Selector::Id(id) => vec![self.locate_message(topic, id).await?.message],
            Selector::Offset { queue, offset } => {
                read_from(cluster, topic, queue, offset, max).await?
            }
        })
    }
}

impl MessageView {
    pub fn of(message: &Message) -> Self {
        Self {
            stored_ms: message.store_timestamp,
            queue: message.queue_id,
            offset: message.queue_offset,
            id: message.id(),
            tag: message.tags().map(str::to_owned),
            keys: message.keys().map(str::to_owned),
            body: String::from_utf8_lossy(&message.body).into_owned(),
            properties: message.properties.iter().cloned().collect(),
        }
    }
}

async fn read_from(
    cluster: &Cluster,
    topic: &str,
    queue: i32,
    offset: i64,
    max: i32,
) -> Result<Vec<Message>, Error> {
    let route = cluster.route(topic).await.map_err(Error::without_route_remark)?;
    let options = Pull { messages: max, ..Pull::default() };
    let mut found = Vec::new();
    for source in queues(topic, &route, perm::READ) {
        if source.queue.queue_id == queue {
            found.extend(cluster.pull(&source, offset, options).await?.messages);
        }
    }
    if found.is_empty() {
        return Err(Error::NotFound(format!(
            "queue {queue} of `{topic}` has no message at offset {offset}"
        )));
    }
    Ok(found)
}

/// The state of a message in each group of its topic, as `mqadmin` reports it. [`Admin::trace_groups`] knows more states.
pub async fn tracks(cluster: &Cluster, message: &Message) -> Result<Vec<Track>, Error> {
    let mut tracks = Vec::new();
    for group in cluster.groups_of(&message.topic).await? {
        let (state, reason) = match state(cluster, message, &group).await {
            Ok(state) => (state, None),
            Err(Error::Refused { code, remark, .. }) => {
                let reason = format!("CODE:{code} DESC:{remark}");
                match ReplyCode::from_wire(code) {
                    Some(ReplyCode::ConsumerNotOnline) => ("NOT_ONLINE", Some(reason)),
                    Some(ReplyCode::BroadcastConsumption) => ("CONSUME_BROADCASTING", None),
                    _ => ("UNKNOWN", Some(reason)),
                }
            }
            Err(error) => ("UNKNOWN", Some(error.to_string())),
        };
        tracks.push(Track { group, state, reason });
    }
    Ok(tracks)
}

async fn state(cluster: &Cluster, message: &Message, group: &str) -> Result<&'static str, Error> {
    let connection = cluster.consumer_connection(group, None).await?;
    match connection.consume_type {
        ConsumeType::Actively => return Ok("PULL"),
        ConsumeType::Pop => return Ok("UNKNOWN"),
        ConsumeType::Passively => {}
    }
    let info = cluster.info().await?;
    let stats = cluster.consume_stats(group, None).await?;
    let broker = broker_at(&info, &message.store_host.to_string());
    let is_consumed = stats.offset_table.iter().any(|(queue, offsets)| {
        queue.topic == message.topic
            && queue.queue_id == message.queue_id
            && offsets.consumer_offset > message.queue_offset
            && broker.is_some_and(|it| it.broker_name == queue.broker_name)
    });
    let matches_filter = connection.subscription_table.get(&message.topic).is_none_or(|it| {
        let tags = &it.tags_set;
        tags.is_empty()
            || tags.contains("*")
            || message.tags().is_some_and(|tag| tags.contains(tag))
    });
    Ok(match (is_consumed, matches_filter) {
        (true, true) => "CONSUMED",
        (true, false) => "CONSUMED_BUT_FILTERED",
        (false, _) => "NOT_CONSUME_YET",
    })
}
