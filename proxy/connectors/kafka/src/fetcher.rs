//! Combines the fetches of many partitions into few requests.
//!
//! A broker answers the requests of a connection one at a time, and a waiting request cannot be extended. Each broker
//! therefore has three lanes, so that a partition with records never waits behind the long poll of quiet ones.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use parking_lot::Mutex;
use protocol::kafka::batch::Batch;
use remoting::clock;
use tokio::sync::{mpsc, oneshot};

use crate::cluster::{Cluster, Topic, topic_name};
use crate::error::{Error, Result};
use crate::position::Position;
use crate::responses::{Fetched, FetchedTopic, Node};

/// The limits of one fetch. A broker exceeds them if the first batch is larger.
const PARTITION_BYTES_MAX: i32 = 1 << 20;
const RESPONSE_BYTES_MAX: i32 = 8 << 20;
/// The shortest interval between requests that bring nothing, in case a server does not wait.
const EMPTY_INTERVAL: Duration = Duration::from_millis(20);
const READ_COMMITTED: i8 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Lane {
    /// The broker has records, or its state is unknown.
    Backlog,
    /// The partition is read to its end, and had records recently.
    Active,
    /// The partition is quiet. It gets no answer until it has records.
    Idle,
}

#[derive(Debug)]
pub(crate) struct Fetcher {
    cluster: Arc<Cluster>,
    /// A channel holds at most one live entry for each partition.
    lanes: Mutex<HashMap<(Node, Lane), mpsc::UnboundedSender<Fetch>>>,
}

#[derive(Debug)]
struct Fetch {
    topic: Arc<Topic>,
    partition: i32,
    leader_epoch: i32,
    position: Position,
    answer: oneshot::Sender<Result<Fetched>>,
}

/// A fetch that proceeds in the background.
#[derive(Debug)]
pub(crate) struct Pending(oneshot::Receiver<Result<Fetched>>);

impl Pending {
    pub(crate) async fn wait(self) -> Result<Fetched> {
        self.0.await.unwrap_or_else(|_| Err(Error::new("the fetch was cancelled")))
    }
}

impl Fetcher {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, lanes: Mutex::default() }
    }

    pub(crate) fn start(
        &self,
        topic: &Arc<Topic>,
        partition: i32,
        position: Position,
        lane: Lane,
    ) -> Result<Pending> {
        let (node, leader_epoch) = topic.leader(partition)?;
        let (answer, pending) = oneshot::channel();
        let mut lanes = self.lanes.lock();
        lanes.retain(|_, sender| !sender.is_closed());
        let sender = lanes.entry((node.clone(), lane)).or_insert_with(|| {
            let (sender, receiver) = mpsc::unbounded_channel();
            tokio::spawn(serve(self.cluster.clone(), node.clone(), lane, receiver));
            sender
        });
        // If the lane has just ended, the caller learns it from the closed answer.
        let _ =
            sender.send(Fetch { topic: topic.clone(), partition, leader_epoch, position, answer });
        Ok(Pending(pending))
    }
}

/// Runs one lane until the fetcher is dropped.
async fn serve(
    cluster: Arc<Cluster>,
    node: Node,
    lane: Lane,
    mut receiver: mpsc::UnboundedReceiver<Fetch>,
) {
    let mut waiting = Vec::new();
    loop {
        if waiting.is_empty() {
            let Some(first) = receiver.recv().await else { return };
            waiting.push(first);
        }
        // Readers that have just been answered can join this request.
        tokio::task::yield_now().await;
        waiting.extend(std::iter::from_fn(|| receiver.try_recv().ok()));
        waiting.retain(|fetch| !fetch.answer.is_closed());
        if waiting.is_empty() {
            continue;
        }
        let started = clock::instant();
        let mut later = Vec::new();
        // A request can name a partition only once.
        let mut seen = std::collections::HashSet::new();
        later.extend(
            waiting.extract_if(.., |it| !seen.insert((it.topic.name.clone(), it.partition))),
        );
        let answer = cluster.call(&node, |version| request(&waiting, lane, version)).await;
        let answer = answer
            .and_then(|(code, topics)| Error::check(code, || "fetch".into()).map(|()| topics));
        let has_news = match answer {
            Ok(topics) => distribute(&mut waiting, topics, lane),
            Err(error) => {
                waiting.drain(..).for_each(|fetch| drop(fetch.answer.send(Err(error.clone()))));
                false
            }
        };
        waiting.append(&mut later);
        if !has_news && lane != Lane::Backlog {
            tokio::time::sleep_until((started + EMPTY_INTERVAL).into()).await;
        }
    }
}

fn request(waiting: &[Fetch], lane: Lane, version: i16) -> FetchRequest {
    // The broker fills the response in this order, so the partitions that have waited longest come first.
    let partition = |fetch: &Fetch| {
        FetchPartition::default()
            .with_partition(fetch.partition)
            .with_current_leader_epoch(if version >= 9 { fetch.leader_epoch } else { -1 })
            .with_fetch_offset(fetch.position.offset)
            .with_last_fetched_epoch(if version >= 12 { fetch.position.epoch } else { -1 })
            .with_partition_max_bytes(PARTITION_BYTES_MAX)
    };
    let topics = waiting
        .chunk_by(|a, b| a.topic.name == b.topic.name && a.topic.id == b.topic.id)
        .map(|run| {
            let known = &run[0].topic;
            let mut topic = FetchTopic::default();
            if version >= 13 {
                topic.topic_id = format!("{:032x}", known.id).parse().unwrap_or_default();
            } else {
                topic.topic = topic_name(&known.name);
            }
            topic.with_partitions(run.iter().map(partition).collect())
        });
    let wait_ms = match lane {
        Lane::Backlog => 0,
        Lane::Active => 25,
        Lane::Idle => 1000,
    };
    FetchRequest::default()
        .with_max_wait_ms(wait_ms)
        .with_min_bytes(1)
        .with_max_bytes(RESPONSE_BYTES_MAX)
        .with_isolation_level(READ_COMMITTED)
        .with_topics(topics.collect())
}

/// Answers the fetches, except those that stay for the next request. Returns whether any partition had news.
fn distribute(waiting: &mut Vec<Fetch>, topics: Vec<FetchedTopic>, lane: Lane) -> bool {
    let is_news = |it: &Fetched| {
        it.code != 0 || it.diverges_at.is_some() || Batch::whole_length(&it.records).is_some()
    };
    let has_news = topics.iter().flat_map(|topic| &topic.partitions).any(is_news);
    let mut results: BTreeMap<(u128, String), HashMap<i32, Fetched>> = BTreeMap::new();
    for FetchedTopic { name, id, partitions } in topics {
        results
            .entry((id, name))
            .or_default()
            .extend(partitions.into_iter().map(|it| (it.partition, it)));
    }
    for fetch in std::mem::take(waiting) {
        let is_topic = |(id, name): &(u128, String)| {
            *name == fetch.topic.name || (*id != 0 && *id == fetch.topic.id)
        };
        let topic = results.iter_mut().find(|(key, _)| is_topic(key));
        // A broker that enforces a quota answers without partitions.
        let fetched = topic.and_then(|(_, partitions)| partitions.remove(&fetch.partition));
        let fetched =
            fetched.unwrap_or_else(|| Fetched { stable_offset: -1, ..Fetched::default() });
        let was_left_out = has_news && fetch.position.offset < fetched.stable_offset;
        if !is_news(&fetched) && (lane == Lane::Idle || was_left_out) {
            waiting.push(fetch);
        } else {
            // The reader may have stopped.
            let _ = fetch.answer.send(Ok(fetched));
        }
    }
    has_news
}
