//! Creates topics, lists their queues, and pulls and stores messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use backend::route::{Holder, Route};
use backend::{Backend, Entry, Failed, PullResult, SendRequest, SendResult, refused};
use protocol::attributes::KAFKA_NAME;
use protocol::body::{SubscriptionGroupConfig, TopicConfig};
use protocol::formatting::formatted;
use protocol::frame::Command;
use protocol::header::pull::PullMessage;
use protocol::header::route::DeleteTopicFromNamesrv;
use protocol::header::topic::{
    CreateTopic, DeleteTopic, GetTopicConfig, GetWorkSize, GetWorkSizeReply,
};
use protocol::json::{self, Dialect};
use protocol::kafka::records::send_flags;
use protocol::naming::Name;
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::ReplyCode;
use protocol::request::{Request as _, RequestCode};
use remoting::clock;

/// How long to wait for the route of a new topic.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(5);
/// The size limit of the messages in one send request.
pub const BATCH_BYTES_MAX: usize = 1024 * 1024;
/// The flag that turns a pull into a long poll.
const SUSPEND: i32 = 2;

/// A queue of a topic. For a static topic, `broker` only names the queue: the functions of this
/// crate send their requests to the queue's current leader.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Queue {
    pub topic: String,
    pub broker: String,
    pub id: i32,
}

impl Queue {
    /// Returns `broker/id`. Callers store this text and derive ids from it, so the format must not
    /// change.
    pub fn text(&self) -> String {
        formatted(self.broker.len() + 4, format_args!("{}/{}", self.broker, self.id))
    }
}

/// The error for a topic that has no usable queue.
pub fn no_broker() -> Failed {
    refused(ReplyCode::TopicNotExist, "the topic is not available on any broker")
}

/// The error for a request that can be repeated later.
pub fn unavailable(remark: &str) -> Failed {
    refused(ReplyCode::SystemError, remark)
}

/// The stored name of the topic that a Kafka client finds under this name. The topic need not
/// exist.
pub async fn resolve(backend: &Backend, name: &Name) -> Result<String, Failed> {
    let exists =
        |topic: String| async move { backend.route(&topic).await.map(|route| route.is_some()) };
    name.resolve(exists).await
}

/// Like [`ensure`]. A new topic remembers its Kafka name, if the brokers accept that attribute.
pub async fn ensure_named(backend: &Backend, name: &Name, queues: i32) -> Result<(), Failed> {
    ensure_with(backend, name.stored(), name.topic_attribute().as_deref(), queues).await.map(drop)
}

/// Returns a topic's route. If the topic does not exist, creates it with `queues` queues on each
/// broker of the own cluster.
pub async fn ensure(backend: &Backend, topic: &str, queues: i32) -> Result<Arc<Route>, Failed> {
    ensure_with(backend, topic, None, queues).await
}

async fn ensure_with(
    backend: &Backend,
    topic: &str,
    kafka_name: Option<&str>,
    queues: i32,
) -> Result<Arc<Route>, Failed> {
    if let Some(route) = backend.route(topic).await? {
        return Ok(route);
    }

    let plain = CreateTopic::plain(topic, queues);
    for broker in &backend.own_brokers().await? {
        Box::pin(create_with_attributes(backend, broker, &plain, kafka_name)).await?;
    }
    wait_for_route(backend, topic).await
}

/// Leaves out only an attribute that the broker does not accept. Without its Kafka name, a topic
/// places keys differently, so a temporary failure must not drop the name.
async fn create_with_attributes(
    backend: &Backend,
    broker: &str,
    plain: &CreateTopic,
    kafka_name: Option<&str>,
) -> Result<(), Failed> {
    // The topic must accept ordered, delayed and transactional messages too.
    let mut mixed = Some("+message.type=MIXED");
    let mut named = kafka_name.map(|name| format!("+{KAFKA_NAME}={name}"));

    loop {
        let edits = Vec::from_iter(mixed.into_iter().chain(named.as_deref())).join(",");
        let mut request = plain.clone();
        if !edits.is_empty() {
            request.attributes = Some(edits);
        }

        let Err(failed) = backend.ask(broker, &request, Vec::new()).await else { return Ok(()) };
        let is_temporary = is_down(&failed)
            || failed.has_code(ReplyCode::SystemBusy)
            || failed.has_code(ReplyCode::ServiceNotAvailable);

        if named.is_some() && failed.to_string().contains(KAFKA_NAME) {
            named = None;
        } else if mixed.is_some() && !is_temporary {
            mixed = None;
        } else {
            return Err(failed);
        }
    }
}

/// Asks one broker for the configuration of a topic, without a cache.
pub async fn config(
    backend: &Backend,
    broker: &str,
    topic: &str,
) -> Result<Option<TopicConfig>, Failed> {
    match backend.ask(broker, &GetTopicConfig { topic: topic.to_owned() }, Vec::new()).await {
        Ok((_, reply)) => {
            json::read(&reply.body).map(Some).map_err(|error| Failed::Unreadable(error.to_string()))
        }
        Err(failed) if failed.has_code(ReplyCode::TopicNotExist) => Ok(None),
        Err(failed) => Err(failed),
    }
}

/// The size of the unfinished work that one broker keeps in a topic. It is 0 if the broker does not
/// keep such work.
pub async fn work_bytes(backend: &Backend, broker: &str, topic: &str) -> Result<u64, Failed> {
    let header = GetWorkSize { topic: topic.to_owned(), work: true };
    let request = Command::request(RequestCode::GetTopicSize.to_wire(), &header);
    let reply = match backend.command(broker, request).await {
        Err(failed) if is_denied(&failed) || failed.has_code(ReplyCode::TopicNotExist) => {
            return Ok(0);
        }
        reply => reply?,
    };

    let size = reply.fields.read::<GetWorkSizeReply>();
    Ok(size.map_err(|error| Failed::Unreadable(error.to_string()))?.work_bytes.unsigned_abs())
}

/// Creates a topic on one broker unless it exists.
pub async fn create_on(
    backend: &Backend,
    broker: &str,
    request: &CreateTopic,
) -> Result<(), Failed> {
    let exists = async || match config(backend, broker, &request.topic).await {
        // A user of another cluster may be allowed to create a topic, but not to read its
        // configuration.
        Err(failed) if failed.has_code(ReplyCode::NoPermission) => Ok(false),
        found => found.map(|config| config.is_some()),
    };

    if !exists().await?
        && let Err(failed) = backend.ask(broker, request, Vec::new()).await
        // A compacted topic cannot be created twice, and another proxy may have been faster.
        && !exists().await?
    {
        return Err(failed);
    }
    Ok(())
}

/// Deletes a topic from these brokers and from the nameservers.
pub async fn delete(
    backend: &Backend,
    brokers: &[impl AsRef<str> + Sync],
    topic: &str,
) -> Result<(), Failed> {
    for broker in brokers {
        backend.ask(broker.as_ref(), &DeleteTopic { topic: topic.to_owned() }, Vec::new()).await?;
    }

    let request = DeleteTopicFromNamesrv { topic: topic.to_owned(), cluster_name: None };
    let command = Command::request(DeleteTopicFromNamesrv::CODE.to_wire(), &request);
    // A route that stays behind does no harm, and a standalone broker may have no nameserver.
    let _ = backend.nameserver(command, true).await;
    Ok(())
}

/// Returns those of `brokers` that are drained. Each group has a topic with its own name, which is
/// then read-only.
pub async fn drained<'b>(backend: &Backend, brokers: &'b [String]) -> Vec<&'b String> {
    let mut drained = Vec::new();
    for broker in brokers {
        if let Ok(Some(route)) = backend.route(broker).await
            && route.writable.is_empty()
        {
            drained.push(broker);
        }
    }
    drained
}

/// Waits until the nameservers have the route of a new topic.
pub(crate) async fn wait_for_route(backend: &Backend, topic: &str) -> Result<Arc<Route>, Failed> {
    let polling = async {
        loop {
            if let Some(route) = backend.route(topic).await? {
                return Ok(route);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };

    let route = tokio::time::timeout(ROUTE_TIMEOUT, polling).await;
    route.unwrap_or_else(|_| {
        Err(unavailable("the nameservers do not have the new topic yet; try again"))
    })
}

/// Like [`queues`], for readers that store the names of queues or derive ids from them. A queue of
/// a static topic is named after the broker group on which it was created, so a move does not
/// change its name.
pub async fn named_queues(
    backend: &Backend,
    topic: &str,
    route: &Arc<Route>,
) -> Result<Vec<Queue>, Failed> {
    if route.leaders.is_empty() || route.brokers.iter().all(|holder| !holder.readable) {
        return Ok(queues(topic, route));
    }

    let origins = match Box::pin(backend.origins(topic, route)).await {
        // Another cluster may hide the settings of a topic. If it has all queues on one broker,
        // they keep their names.
        Err(failed) if !route.is_static && is_denied(&failed) => return Ok(queues(topic, route)),
        origins => origins?,
    };

    let queue = |(id, origin): (&i32, &String)| Queue {
        topic: topic.to_owned(),
        broker: origin.clone(),
        id: *id,
    };
    Ok(origins.iter().map(queue).collect())
}

/// The name that [`named_queues`] gives to a queue, whichever broker group `queue` names.
pub async fn name_of(backend: &Backend, queue: &Queue) -> Result<Queue, Failed> {
    let route = backend.route(&queue.topic).await?.filter(|route| !route.leaders.is_empty());
    let Some(route) = route else { return Ok(queue.clone()) };
    let all = named_queues(backend, &queue.topic, &route).await?;
    Ok(all.into_iter().find(|named| named.id == queue.id).unwrap_or_else(|| queue.clone()))
}

fn is_denied(failed: &Failed) -> bool {
    failed.has_code(ReplyCode::NoPermission) || failed.has_code(ReplyCode::RequestCodeNotSupported)
}

/// Returns the readable queues of a topic. The order is the same on all proxies.
pub fn queues(topic: &str, route: &Route) -> Vec<Queue> {
    if !route.leaders.is_empty() {
        // A queue without a leader is listed too, so that its readers fail instead of leaving it
        // out.
        let queue = |(id, leader): (i32, &Option<String>)| {
            let holder = leader.as_deref().and_then(|leader| route.holder(leader));
            let holder =
                holder.or_else(|| route.brokers.first()).filter(|holder| holder.readable)?;
            Some(Queue { topic: topic.to_owned(), broker: holder.broker.clone(), id })
        };
        return (0..).zip(&route.leaders).filter_map(queue).collect();
    }

    let queues_of = |holder: &Holder| {
        let broker = holder.broker.clone();
        (0..holder.read_queues).map(move |id| Queue {
            topic: topic.to_owned(),
            broker: broker.clone(),
            id,
        })
    };
    route.brokers.iter().filter(|holder| holder.readable).flat_map(queues_of).collect()
}

/// Pulls from a queue, and waits up to `polling` for messages. Creates the consumer group if the
/// broker does not create groups automatically.
pub async fn pull(
    backend: &Backend,
    broker: &str,
    mut request: PullMessage,
    polling: Duration,
) -> Result<PullResult, Failed> {
    if !polling.is_zero() {
        request.sys_flag |= SUSPEND;
        request.suspend_timeout_millis = i64::try_from(polling.as_millis()).unwrap_or(i64::MAX);
    }

    let request = &request;
    let pull = |broker: String| async move {
        match backend.pull(&broker, request, polling).await {
            Err(failed) if failed.has_code(ReplyCode::SubscriptionGroupNotExist) => {
                create_group(backend, &broker, &request.consumer_group).await?;
                backend.pull(&broker, request, polling).await
            }
            outcome => outcome,
        }
    };
    backend.at_leader((&request.topic, request.queue_id), broker, pull).await
}

/// Iterates over the records of a pull response, up to the first one that cannot be decoded.
pub fn decode(mut records: &[u8]) -> impl Iterator<Item = Record<'_>> {
    std::iter::from_fn(move || {
        let (record, bytes) = Record::decode(records).ok()?;
        records = &records[bytes..];
        Some(record)
    })
}

/// Creates a consumer group on one broker.
pub(crate) async fn create_group(
    backend: &Backend,
    broker: &str,
    group: &str,
) -> Result<(), Failed> {
    let config = SubscriptionGroupConfig {
        group_name: group.to_owned(),
        ..SubscriptionGroupConfig::default()
    };
    let code = RequestCode::UpdateSubscriptionGroup.to_wire();
    let command = Command::request(code, &protocol::header::Empty {});
    let command = command.with_body(json::write(&config, Dialect::Standard));
    backend.command(broker, command).await.map(|_| ())
}

/// Where a message was stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    pub broker: String,
    pub queue_id: i32,
    pub offset: i64,
    /// The broker's response code. It is not 0 if the flush or the replication was not confirmed in
    /// time.
    code: i32,
}

impl Placement {
    /// Fails if the broker did not confirm the flush and replication that it is configured for.
    pub fn confirmed(self) -> Result<Self, Failed> {
        if self.code == 0 {
            return Ok(self);
        }
        let remark =
            "the message was stored, but its flush or replication was not confirmed".to_owned();
        Err(Failed::Refused { code: self.code, remark })
    }
}

/// An index into `Route::brokers`, and a queue id.
type QueueIndex = (usize, i32);

/// The messages of one send request.
struct SendBatch {
    /// `None` if any queue may be used.
    queue: Option<QueueIndex>,
    /// The index of each message in the caller's list.
    indexes: Vec<usize>,
    entries: Vec<Entry>,
    bytes: usize,
}

/// A batch that a broker has stored.
struct StoredBatch {
    broker: String,
    queue_id: i32,
    /// One result for each message.
    results: Vec<SendResult>,
}

/// Like [`store`], for a topic that a user has named. If the topic has Kafka's placement, a message
/// with a key goes to the partition of that key, and fails while the partition is down.
pub async fn produce(
    backend: &Backend,
    topic: &str,
    messages: Vec<(Option<String>, Entry)>,
) -> Result<Vec<Result<Placement, Failed>>, Failed> {
    let Some(table) = backend.partition_table(topic).await? else {
        let route = backend.route(topic).await?.ok_or_else(no_broker)?;
        return Ok(store(backend, topic, &route, messages).await);
    };

    let route = &*table.route;
    let place = |(group, entry): (Option<String>, Entry)| {
        let queue = match (table.queue_of(&entry), group) {
            (Ok(None), Some(group)) => route.ordered_queue_of(&group),
            (queue, _) => queue,
        };
        (queue, entry)
    };
    Ok(store_placed(backend, topic, route, messages.into_iter().map(place).collect()).await)
}

/// Stores messages in a topic, and returns one result per message. Messages with the same key go to
/// the same queue, in order, and fail while that queue is down. Messages without a key go to any
/// queue.
pub async fn store(
    backend: &Backend,
    topic: &str,
    route: &Route,
    messages: Vec<(Option<String>, Entry)>,
) -> Vec<Result<Placement, Failed>> {
    let place = |(key, entry): (Option<String>, Entry)| {
        (key.map_or(Ok(None), |key| route.ordered_queue_of(&key)), entry)
    };
    store_placed(backend, topic, route, messages.into_iter().map(place).collect()).await
}

/// Stores messages whose queues are chosen. A message whose queue is unavailable has the reason
/// instead.
async fn store_placed(
    backend: &Backend,
    topic: &str,
    route: &Route,
    messages: Vec<(Result<Option<QueueIndex>, Failed>, Entry)>,
) -> Vec<Result<Placement, Failed>> {
    static TURN: AtomicUsize = AtomicUsize::new(0);
    let mut outcomes = vec![Err(no_broker()); messages.len()];
    let turn = TURN.fetch_add(1, Ordering::Relaxed);

    let mut batches: Vec<SendBatch> = Vec::new();
    for (at, (queue, entry)) in messages.into_iter().enumerate() {
        let queue = match queue {
            Ok(queue) => queue,
            Err(failed) => {
                // The broker group may have returned.
                backend.doubt_route(topic);
                outcomes[at] = Err(failed);
                continue;
            }
        };

        // The flags of a request apply to all its messages, so a message with flags fills a batch.
        let bytes = match send_flags(&entry.properties, &entry.body) {
            0 => entry.body.len() + entry.properties.len(),
            _ => BATCH_BYTES_MAX,
        };

        // Only the queue's last batch may grow. Otherwise messages would be reordered.
        let last = batches.iter_mut().rev().find(|batch| batch.queue == queue);
        match last.filter(|batch| batch.bytes + bytes <= BATCH_BYTES_MAX) {
            Some(batch) => {
                batch.indexes.push(at);
                batch.entries.push(entry);
                batch.bytes += bytes;
            }
            None => {
                batches.push(SendBatch { queue, indexes: vec![at], entries: vec![entry], bytes })
            }
        }
    }

    // After a broker has failed to respond, its other queues fail without another timeout.
    let mut down: BTreeMap<usize, Failed> = BTreeMap::new();
    // After a queue has failed, it gets no later messages, which would overtake those that the
    // caller sends again.
    let mut stopped: BTreeMap<QueueIndex, Failed> = BTreeMap::new();

    for SendBatch { queue, indexes, entries, .. } in batches {
        let holder = queue.map(|(holder, _)| holder);
        let earlier = holder.and_then(|holder| down.get(&holder));
        let earlier = earlier.or_else(|| stopped.get(&queue?)).cloned();
        let mut outcome = match earlier {
            Some(failed) => Err(failed),
            None => send_batch(backend, topic, route, queue, turn, &entries).await,
        };

        if let (Some(holder), Err(failed)) = (holder, &mut outcome)
            && is_down(failed)
        {
            down.insert(holder, failed.clone());
            let broker = &route.brokers[holder].broker;
            *failed = unavailable(&format!(
                "messages with this key must go to the broker `{broker}`, which does not respond; \
                 try again: {failed}"
            ));
        }

        if let (Some(queue), Err(failed)) = (queue, &outcome) {
            let remark = format!("an earlier message for the same queue was not stored: {failed}");
            stopped.entry(queue).or_insert_with(|| unavailable(&remark));
        }

        for (nth, index) in indexes.into_iter().enumerate() {
            outcomes[index] = match &outcome {
                Ok(StoredBatch { broker, queue_id, results }) => Ok(Placement {
                    broker: broker.clone(),
                    queue_id: *queue_id,
                    offset: results[nth].queue_offset,
                    code: results[nth].code,
                }),
                Err(failed) => Err(failed.clone()),
            };
        }
    }
    outcomes
}

fn is_down(failed: &Failed) -> bool {
    matches!(failed, Failed::Call(_)) || failed.has_code(ReplyCode::BrokerNotExist)
}

/// Sends one batch. A batch without a fixed queue is offered to each broker in turn until one
/// stores it.
async fn send_batch(
    backend: &Backend,
    topic: &str,
    route: &Route,
    queue: Option<QueueIndex>,
    turn: usize,
    entries: &[Entry],
) -> Result<StoredBatch, Failed> {
    // A broker applies `BORN_TIMESTAMP` only to the messages of a batch.
    let (sys_flag, own_born_ms) = match entries {
        [Entry { properties: stored, body, .. }] => {
            (send_flags(stored, body), properties::get_number(stored, property::BORN_TIMESTAMP))
        }
        _ => (0, None),
    };

    let count = route.writable.len();
    let mut failure = no_broker();
    let mut tried: Vec<usize> = Vec::new();
    for step in 0..queue.map_or(count, |_| 1) {
        let (holder, queue_id) = queue.unwrap_or_else(|| route.writable[(turn + step) % count]);
        if tried.contains(&holder) {
            continue;
        }
        tried.push(holder);

        let broker = &route.brokers[holder].broker;
        let born_ms = own_born_ms.unwrap_or_else(clock::now_ms);
        let send = |broker: String| async move {
            let mut pace = backend::pace::Pace::default();
            loop {
                let outgoing =
                    SendRequest { topic, queue_id, sys_flag, born_ms, messages: entries };
                let pause = match backend.send(&broker, outgoing).await {
                    Ok(results) => return Ok(StoredBatch { broker, queue_id, results }),
                    Err(failed) => pace.pause(&failed, None).ok_or(failed)?,
                };
                tokio::time::sleep(pause).await;
            }
        };
        match backend.at_leader((topic, queue_id), broker, send).await {
            Ok(placed) => return Ok(placed),
            Err(failed) => failure = failed,
        }
    }
    Err(failure)
}
