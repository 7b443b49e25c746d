//! Finds messages by their id or key when the topic is not known.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use protocol::fields::Fields;
use protocol::header::query::{QueryMessage, SCAN_MS, Unsearched, ViewMessage};
use protocol::id;
use protocol::request::RequestCode;

use super::details::MessageMatch;
use crate::cluster::{Cluster, Master};
use crate::error::{Error, ErrorKind};
use crate::handle::Admin;
use crate::masters::{Answers, MissingBroker};
use crate::message::{Message, decode_some};

const CONCURRENT_TOPICS: usize = 8;
/// Limit (Figures): Messages that a search for names, keys and ids finds in each topic on each
/// broker.
///
/// The broker's answer contains their bodies.
const PER_TOPIC_MAX: i32 = 5;

/// How far a search goes. A broker's key index is per topic, so each topic takes one request.
#[derive(Debug, Clone, Copy)]
pub struct Effort {
    /// No request is started after this time.
    time_max: Duration,
    /// The time for which a broker scans Kafka's batches in one topic.
    scan_ms: &'static str,
    per_topic_max: i32,
}

impl Effort {
    /// For a search while the user types.
    pub const QUICK: Self =
        Self { time_max: Duration::from_secs(1), scan_ms: "50", per_topic_max: PER_TOPIC_MAX };
    pub const THOROUGH: Self =
        Self { time_max: Duration::MAX, scan_ms: "1000", per_topic_max: crate::locate::FOUND_MAX };
}

/// The messages with an id or key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MessageMatches {
    /// Newest first.
    pub messages: Vec<MessageMatch>,
    /// The number of topics, at the end of the given list, that were not searched in time.
    pub topics_not_searched: usize,
    /// The other topics that the user may not read, or whose Kafka batches were searched only in part.
    pub topics_partly_searched: BTreeSet<String>,
    pub missing: Vec<MissingBroker>,
}

impl Admin {
    /// Finds at most `limit` messages in `topics` that have `text` as their unique id, their offset id or a key.
    ///
    /// The broker groups in `skipped` have just failed to answer. They are reported without a second wait.
    pub async fn match_messages(
        &self,
        text: &str,
        topics: &[&str],
        (limit, effort): (usize, Effort),
        skipped: &[MissingBroker],
    ) -> Result<MessageMatches, Error> {
        let is_skipped = |name: &str| skipped.iter().any(|it| it.broker == name);
        let ask = |cluster, master: Master| match is_skipped(&master.name) {
            true => std::future::ready(Ok(MessageMatches::default())).boxed(),
            false => search(cluster, master, text, topics, (limit, effort)).boxed(),
        };
        let Answers { found, mut missing } = self.ask_masters(ask).await?;
        missing.retain(|it| !is_skipped(&it.broker));
        missing.extend_from_slice(skipped);
        let mut all = MessageMatches { missing, ..MessageMatches::default() };
        for (_, one) in found {
            all.messages.extend(one.messages);
            all.topics_not_searched = all.topics_not_searched.max(one.topics_not_searched);
            all.topics_partly_searched.extend(one.topics_partly_searched);
        }
        for topic in topics.iter().rev().take(all.topics_not_searched) {
            all.topics_partly_searched.remove(*topic);
        }
        all.messages.sort_by_key(|it| Reverse(it.stored_ms));
        all.messages.truncate(limit);
        Ok(all)
    }
}

/// Searches one broker.
async fn search(
    cluster: Cluster,
    master: Master,
    text: &str,
    topics: &[&str],
    (limit, effort): (usize, Effort),
) -> Result<MessageMatches, Error> {
    let cluster = &cluster;
    let master = &master;
    let started = remoting::clock::instant();
    // The address in an offset id is user input, so only the position is used.
    if let Ok((_, offset)) = id::decode_offset_id(text) {
        let reply = cluster.ask(&master.address, &ViewMessage { topic: None, offset }).await;
        let mut found = messages(reply.map(|it| it.1.body))?;
        found
            .retain(|it| it.offset_id().eq_ignore_ascii_case(text) && topics.contains(&&*it.topic));
        if !found.is_empty() {
            let messages = found.iter().map(|it| describe(master, it)).collect();
            return Ok(MessageMatches { messages, ..MessageMatches::default() });
        }
    }
    let mut rest = topics.iter();
    let mut running = FuturesUnordered::new();
    let mut found = MessageMatches::default();
    while found.messages.len() < limit {
        while running.len() < CONCURRENT_TOPICS
            && started.elapsed() < effort.time_max
            && let Some(topic) = rest.next()
        {
            running.push(by_key(cluster, master, topic, text, effort));
        }
        let Some(matches) = running.next().await else {
            return Ok(MessageMatches { topics_not_searched: rest.len(), ..found });
        };
        let matches = matches?;
        found.messages.extend(matches.messages);
        found.topics_partly_searched.extend(matches.topics_partly_searched);
    }
    Ok(found)
}

async fn by_key(
    cluster: &Cluster,
    master: &Master,
    topic: &str,
    text: &str,
    effort: Effort,
) -> Result<MessageMatches, Error> {
    let request = QueryMessage {
        topic: topic.to_owned(),
        key: text.to_owned(),
        max_num: effort.per_topic_max,
        begin_timestamp: 0,
        end_timestamp: i64::MAX,
        index_type: None,
        last_key: None,
    };
    let fields = Fields::of(&request).with(SCAN_MS, effort.scan_ms);
    let reply = cluster.with_fields(&master.address, RequestCode::QueryMessage, fields, Vec::new());
    let reply = reply.await;
    if reply.as_ref().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied) {
        return Ok(MessageMatches {
            topics_partly_searched: [topic.to_owned()].into(),
            ..MessageMatches::default()
        });
    }
    let is_partial = reply.as_ref().is_ok_and(|it| Unsearched::of(&it.fields).is_some());

    let mut found = messages(reply.map(|it| it.body))?;
    // The index compares only hashes, and lists a message twice if its id is also its key.
    let mut positions = BTreeSet::new();
    found.retain(|it| {
        let is_match = it.topic == topic && (it.has_key(text) || it.unique_id() == Some(text));
        is_match && positions.insert((it.physical_offset, it.queue_offset))
    });
    Ok(MessageMatches {
        messages: found.iter().map(|it| describe(master, it)).collect(),
        topics_partly_searched: is_partial.then(|| topic.to_owned()).into_iter().collect(),
        ..MessageMatches::default()
    })
}

/// Decodes an answer. A broker refuses the request if it has no such message.
fn messages(reply: Result<impl AsRef<[u8]>, Error>) -> Result<Vec<Message>, Error> {
    match reply {
        Ok(body) => Ok(decode_some(body.as_ref()).unwrap_or_default()),
        Err(error)
            if matches!(error.kind(), ErrorKind::Unreachable | ErrorKind::PermissionDenied) =>
        {
            Err(error)
        }
        Err(_) => Ok(Vec::new()),
    }
}

fn describe(master: &Master, message: &Message) -> MessageMatch {
    MessageMatch {
        topic: message.topic.clone(),
        broker: master.name.clone(),
        queue: message.queue_id,
        offset: message.queue_offset,
        id: message.unique_id().map_or_else(|| message.offset_id(), str::to_owned),
        tag: message.tags().map(str::to_owned),
        keys: message.keys().map(str::to_owned),
        stored_ms: message.store_timestamp,
        sender: message.born_host.to_string(),
        original_topic: message
            .property(protocol::properties::name::RETRY_TOPIC)
            .map(str::to_owned),
    }
}
