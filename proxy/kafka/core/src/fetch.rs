//! Fetch: reads the queues of many partitions. Stored batches go out as they are, and other messages
//! are encoded as record batches.

mod ahead;
pub(crate) mod conversion;
mod parts;
mod response;
mod waiting;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use auth::{Access, Action, Asks, CopyCheck};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use kafka_wire::Reader;
use protocol::read_queues::{QueueRead, ReadQueues, WAIT_MAX_MS};
use remoting::budget::{self, Purpose, Reservation};
use remoting::clock;
use tracing::warn;

use crate::context::{ByTopic, Context, Decode, Encode as _, Frame, by_topic, with_topics};
use crate::detours::Use;
use crate::error::Refusal;
use crate::forecast::{Part, Position};
use crate::reads::{GroupRead, Slice};
use crate::topics::Topic;
use conversion::{Encoded, Room, cut_batch, encode, is_costly};
use response::{Partition, Response};
use waiting::{KAFKA_GO_VERSION, Wait, can_grow};

/// Limit (Kafka): Size of a Fetch response. It always has room for one whole record.
pub(crate) const RESPONSE_BYTES_MAX: i32 = 16 << 20;
/// More bytes of messages than these are converted in the blocking pool.
pub const INLINE_BYTES_MAX: usize = 128 << 10;
/// Some clients repeat a failed fetch at once.
const FAILURE_PAUSE: Duration = Duration::from_millis(20);
/// The wait of a repeated read. Without one, an idle broker group would answer before the group
/// that has the records.
const REPEATED_WAIT_MS: u32 = 500;

/// The first version that names topics by their ids.
const BY_ID_VERSION: i16 = 13;

#[derive(Debug)]
pub struct Fetch {
    wait_ms: u32,
    bytes_min: u32,
    bytes_max: u32,
    session: i32,
    topics: ByTopic<Position>,
    /// The id of each topic, from [`BY_ID_VERSION`] on. The name for an unknown id is empty.
    ids: Vec<u128>,
    /// The client's `client.rack`, which may be empty.
    rack: String,
}

/// The outcome of reading each partition once.
struct Round {
    parts: Vec<Part>,
    /// A partition had only offsets without records, and has more offsets behind them.
    has_skipped: bool,
}

impl Fetch {
    /// A read that the server makes for a request whose topics it has found.
    fn continuing(topics: ByTopic<Position>, wait_ms: u32, bytes_max: u32) -> Self {
        Self {
            wait_ms,
            bytes_min: 1,
            bytes_max,
            session: 0,
            topics,
            ids: Vec::new(),
            rack: String::new(),
        }
    }

    /// Each partition with the name of its topic, in the order of the request.
    fn places(&self) -> impl Iterator<Item = (&str, Position)> {
        self.topics.iter().flat_map(|(name, all)| all.iter().map(move |at| (name.as_str(), *at)))
    }
}

impl Decode for Fetch {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let since = |first, bytes| if version >= first { bytes } else { 0 };
        let limit = |bytes: i32| bytes.clamp(1, RESPONSE_BYTES_MAX) as u32;

        // Only a follower names its replica, which later versions have in a tagged field.
        reader.skip(4 - since(15, 4))?;
        let wait_ms = reader.i32()?;
        let bytes_min = reader.i32()?;
        let bytes_max = limit(reader.i32()?);
        let _isolation = reader.i8()?;
        let session = if version >= 7 { reader.i32()? } else { 0 };
        // The skipped fields are epochs, and the first offset of a follower.
        reader.skip(since(7, 4))?;

        let position = |fields: &mut Reader| {
            let partition = fields.i32()?;
            let leader_epoch = if version >= 9 { fields.i32()? } else { -1 };
            let offset = fields.i64()?;
            fields.skip(since(12, 4) + since(5, 8))?;
            Ok(Position { partition, offset, bytes_max: limit(fields.i32()?), leader_epoch })
        };
        let (ids, topics) = if version >= BY_ID_VERSION {
            let read =
                |topic: &mut Reader| Ok((topic.uuid()?, (String::new(), topic.structs(position)?)));
            reader.structs(read)?.into_iter().unzip()
        } else {
            (Vec::new(), by_topic(reader, position)?)
        };

        let mut rack = String::new();
        if version >= 11 {
            // Only a fetch session has forgotten partitions.
            reader.structs(|topic| {
                if version >= BY_ID_VERSION {
                    topic.skip(16)?
                } else {
                    drop(topic.string()?)
                }
                topic.array(Reader::i32)
            })?;
            rack = reader.text()?;
        }

        let wait_ms = if bytes_min > 0 { wait_ms.clamp(0, WAIT_MAX_MS as i32) as u32 } else { 0 };
        let bytes_min = limit(bytes_min).min(bytes_max);
        Ok(Self { wait_ms, bytes_min, bytes_max, session, topics, ids, rack })
    }
}

/// Decodes the body of a request, and returns the response.
pub fn serve(
    context: &Arc<Context>,
    mut body: Reader,
    correlation: i32,
) -> BoxFuture<'_, kafka_wire::Result<Frame>> {
    Box::pin(async move {
        let request = Fetch::decode(&mut body, context.version)?;
        fetch(context, request).await.frame(correlation, context.version)
    })
}

async fn fetch(context: &Arc<Context>, mut request: Fetch) -> Response {
    if request.session != 0 {
        let error = ResponseError::FetchSessionIdNotFound.code();
        return Response { error, topics: Vec::new(), ids: Vec::new() };
    }

    if !request.ids.is_empty() {
        let names = context.server.topic_cache.names_of(&request.ids).await;
        for ((name, _), found) in request.topics.iter_mut().zip(names) {
            *name = found.unwrap_or_default();
        }
    }

    let own_rack = context.server.config.rack.as_ref();
    context.session.is_in_rack.store(own_rack == Some(&request.rack), Ordering::Relaxed);
    if !request.rack.is_empty()
        && own_rack != Some(&request.rack)
        && let Some(response) = Box::pin(refer_to_rack(context, &request)).await
    {
        return response;
    }

    let mut parts = ahead::answer_ahead(context, &mut request).await.into_iter();
    let mut topics = Vec::new();
    for (index, (name, positions)) in request.topics.into_iter().enumerate() {
        let id = request.ids.get(index).copied();
        let partitions =
            parts.by_ref().take(positions.len()).map(|part| partition(context, part, id));
        topics.push((name, partitions.collect()));
    }
    Response { error: 0, topics, ids: request.ids }
}

/// A response without records, if it sends the client to a node in its rack for any partition.
async fn refer_to_rack(context: &Context, request: &Fetch) -> Option<Response> {
    let found = with_topics(context, &request.topics, &[Action::Sub]).await;
    let preferred = Vec::from_iter(found.into_iter().map(|(topic, at)| {
        context.handlers.preferred_node(&*topic.ok()?, at.partition, &request.rack)
    }));
    preferred.iter().flatten().next()?;

    let mut preferred = preferred.into_iter();
    let mut topics = Vec::new();
    for (name, positions) in &request.topics {
        let partitions = positions.iter().zip(&mut preferred).map(|(at, node)| Partition {
            index: at.partition,
            error: 0,
            batches: Slice::empty(-1, -1, at.offset),
            preferred_replica: node.unwrap_or(-1),
        });
        topics.push((name.clone(), partitions.collect()));
    }
    Some(Response { error: 0, topics, ids: request.ids.clone() })
}

/// The slave from which this connection reads the partitions of a broker group. Only a master can
/// check the epoch of a topic.
fn near_replica(context: &Context, topic: &Topic, group: &str) -> Option<String> {
    let is_wanted = context.session.is_in_rack.load(Ordering::Relaxed) && topic.epochs.is_none();
    is_wanted.then(|| context.handlers.near_replica(group))?
}

/// The answer for one partition. `id` is that of its topic, if the request has named it so.
fn partition(context: &Context, Part { at, read }: Part, id: Option<u128>) -> Partition {
    let unknown_id = || Refusal::new(ResponseError::UnknownTopicId, "no topic has this id");
    let slice = match read.map_err(Refusal::for_partition) {
        // The topic was created again while the request waited.
        Ok((topic, _)) if id.is_some_and(|id| id != topic.id) => Err(unknown_id()),
        Ok((topic, slice))
            if topic
                .queue(at.partition)
                .is_ok_and(|it| near_replica(context, &topic, &it.broker).is_some()) =>
        {
            Ok(slice)
        }
        // This follows the read, because a response that was read ahead drops its errors.
        Ok((topic, slice)) => {
            context.handlers.redirect(&topic, at.partition, Use::Fetch).map(|()| slice)
        }
        Err(refusal) if id.is_some() && refusal.code == ResponseError::UnknownTopicOrPartition => {
            Err(unknown_id())
        }
        Err(refusal) => Err(refusal),
    };

    let error = context.code(&slice);
    let batches = slice.unwrap_or_else(|_| Slice::empty(-1, -1, -1));
    Partition { index: at.partition, error, batches, preferred_replica: -1 }
}

/// Each partition of a request with its record batches.
struct Answer {
    parts: Vec<Part>,
    /// Whether it needed the blocking pool for a conversion.
    was_costly: bool,
}

async fn answer(context: &Context, request: &mut Fetch) -> Answer {
    let (parts, reservation) = gather_within_budget(context, request).await;
    let bytes = slice_bytes(&parts);
    if bytes == 0 && parts.iter().any(|part| part.read.is_err()) {
        tokio::time::sleep(FAILURE_PAUSE).await;
    }

    let bytes_max = request.bytes_max as usize;
    let version = context.version;
    let is_kafka_go = version == KAFKA_GO_VERSION && !context.client_id.starts_with("sarama");
    let was_costly = is_costly(&parts, version, INLINE_BYTES_MAX);
    let work = move || encode_all(parts, bytes_max, version, is_kafka_go);
    let parts = if was_costly {
        Box::pin(budget::decompress(work)).await.unwrap_or_default()
    } else {
        work()
    };

    // The response is written, or counts as unread, before this task waits again.
    drop(reservation);
    Answer { parts, was_costly }
}

/// Like [`gather`], with the memory for the records and their batches. A fetch that waits for
/// records or for memory holds neither, so records without memory are dropped and read again.
async fn gather_within_budget(context: &Context, request: &mut Fetch) -> (Vec<Part>, Reservation) {
    let parts = gather(context, request).await;
    let bytes = slice_bytes(&parts);
    let needed = budget::with_copy(bytes);
    if let Some(reservation) = Purpose::ProxyWork.try_reserve_response(needed) {
        return (parts, reservation);
    }

    let mut topics = request.topics.clone();
    for (at, part) in topics.iter_mut().flat_map(|(_, positions)| positions).zip(parts) {
        *at = part.at;
    }
    let bytes_max = request.bytes_max.min(bytes as u32);
    let again = Fetch::continuing(topics, REPEATED_WAIT_MS, bytes_max);

    let repeating = async {
        let reservation = Purpose::ProxyWork.reserve_response(needed).await;
        (read(context, &again).await.parts, reservation)
    };
    Box::pin(repeating).await
}

/// Reads until the records have `fetch.min.bytes`, or until the wait has ended.
async fn gather(context: &Context, request: &mut Fetch) -> Vec<Part> {
    let wait = Wait {
        started: clock::instant(),
        wait_ms: request.wait_ms,
        bytes_min: request.bytes_min,
        version: context.version,
    };

    // A broker examines a limited number of messages, all of which compaction may have replaced.
    let mut parts = loop {
        let Round { parts, has_skipped } = read(context, request).await;
        if !has_skipped || !wait.searches_on(slice_bytes(&parts), clock::instant()) {
            break parts;
        }
        request.wait_ms = wait.left_ms(clock::instant());
    };
    if request.bytes_min == 1 {
        return parts;
    }

    // An error is reported at once.
    let can_wait = |Part { at, read }: &Part| {
        read.as_ref().is_ok_and(|(_, slice)| can_grow(slice, at.bytes_max))
    };
    let mut has_failed = false;
    loop {
        let now = clock::instant();
        request.wait_ms = wait.left_ms(now);
        if wait.is_over(slice_bytes(&parts), now) || has_failed || !parts.iter().all(can_wait) {
            return parts;
        }

        // The next read continues behind the records so far.
        let positions = request.topics.iter_mut().flat_map(|(_, positions)| positions);
        for (at, (_, slice)) in positions.zip(parts.iter().flat_map(|part| &part.read)) {
            at.offset = slice.next;
        }
        let more = Box::pin(read(context, request)).await.parts;

        for ((topic, slice), more) in parts.iter_mut().flat_map(|part| &mut part.read).zip(more) {
            match more.read {
                Ok((same, more)) if same.id == topic.id => slice.extend(&more),
                // The next fetch meets the error again.
                _ => has_failed = true,
            }
        }
    }
}

fn slice_bytes(parts: &[Part]) -> usize {
    parts.iter().flat_map(|part| &part.read).map(|(_, slice)| slice.bytes()).sum()
}

/// Reads each partition once, and waits until the first broker group has answered.
async fn read(context: &Context, request: &Fetch) -> Round {
    let server = &context.server;
    let &Fetch { wait_ms, bytes_max, .. } = request;

    let client = context.identity();
    let group = server.clients.group_of(context.remote.ip(), &client);
    let mut parts = Vec::<Part>::new();
    let mut requests = BTreeMap::new();
    let mut indexes = BTreeMap::new();
    for (topic, at) in with_topics(context, &request.topics, &[Action::Sub]).await {
        let planned = topic.and_then(|topic| {
            let doubt = |_: &Refusal| server.topic_cache.doubt(&topic.kafka_name);
            topic.check_epoch(at.leader_epoch).inspect_err(doubt)?;
            if topic.is_removed(at.partition) {
                return Ok((topic, Slice::empty(at.offset, at.offset, at.offset)));
            }

            let offset = context.session.skips.lock().start((topic.id, at.partition), at.offset);
            let queue = topic.queue_at(at.partition, offset)?;
            server.outages.check(&queue.broker)?;
            if at.offset < 0 {
                return Err(Refusal::new(
                    ResponseError::OffsetOutOfRange,
                    "the offset is negative",
                ));
            }

            let new = || GroupRead {
                request: ReadQueues {
                    wait_ms,
                    bytes_max,
                    consumer: Some(group.clone()),
                    client: Some(client.clone()),
                    takes_batches: true,
                    ..ReadQueues::default()
                },
                replica: near_replica(context, &topic, &queue.broker),
            };
            let GroupRead { request, replica } =
                requests.entry(queue.broker.clone()).or_insert_with(new);
            if let Some(epoch) = topic.master_epoch(&queue.broker) {
                request.master_epoch = Some(request.master_epoch.map_or(epoch, |it| it.min(epoch)));
                *replica = None;
            }
            request.queues.push(QueueRead {
                topic: queue.topic.clone(),
                queue_id: queue.id,
                offset,
                bytes_max: at.bytes_max,
            });
            indexes.insert((queue.clone(), offset), parts.len());
            // The response must have every partition, also those whose broker group is still
            // waiting.
            Ok((topic, Slice::empty(-1, -1, at.offset)))
        });
        parts.push(Part { at: *at, read: planned });
    }

    if requests.is_empty() && parts.iter().all(|part| part.read.is_ok()) {
        tokio::time::sleep(Duration::from_millis(wait_ms.into())).await;
    }

    let mut open = std::mem::take(&mut *context.session.reads.lock());
    let mut has_skipped = false;
    for (place, slice) in open.first(&server.backend, &server.outages, requests).await {
        let Part { at, read: part } = &mut parts[indexes[&place]];
        let Ok((topic, _)) = part.clone() else { continue };
        let slice = match slice {
            Ok(slice) if CopyCheck::applies_to(&topic.name) => {
                check_copies(context, &topic, &slice.records).await.map(|()| slice)
            }
            slice => slice.inspect_err(|_| server.topic_cache.doubt(&topic.kafka_name)),
        };

        has_skipped |=
            context.session.skips.lock().record((topic.id, at.partition), at.offset, &slice);
        *part = slice.map(|slice| (topic, slice));
    }

    *context.session.reads.lock() = open;
    Round { parts, has_skipped }
}

/// Refuses records with copies from a topic that is denied to the caller, such as its dead letters.
pub async fn check_copies(
    context: &Context,
    topic: &Topic,
    records: &[Bytes],
) -> Result<(), Refusal> {
    let backend = &context.server.backend;
    let source = context.remote.ip();
    let caller = context.caller.as_ref().filter(|_| backend.asks() == Asks::Whether);
    let Some((key, user)) = caller else { return Ok(()) };

    let prepare =
        |access: &Access| CopyCheck::new(access, user, &topic.name, &[Action::Sub], source);
    let check = Box::pin(backend.user(key, prepare)).await?;
    let checked = check.and_then(|check| check.records(records));
    checked.map_err(|denial| Refusal::new(ResponseError::TopicAuthorizationFailed, denial.remark))
}

/// Replaces the stored records of each slice by the record batches that fit into the response.
fn encode_all(parts: Vec<Part>, bytes_max: usize, version: i16, is_kafka_go: bool) -> Vec<Part> {
    let mut used = 0;
    let mut convert = |at: Position, (topic, slice): (Arc<Topic>, Slice)| {
        let room = bytes_max.saturating_sub(used).min(at.bytes_max as usize);
        if slice.next <= at.offset || room == 0 {
            return Ok((topic, Slice::empty(slice.start, slice.end, at.offset)));
        }

        let room = Room { bytes: room, needs_one: used == 0 };
        let encoded = encode(&topic, at.offset, &slice, room, version);
        let Encoded { batches: mut records, bytes, next } = encoded.inspect_err(|refusal| {
            warn!(
                topic = topic.name,
                at.partition,
                at.offset,
                reason = refusal.message,
                "cannot convert a message for a Kafka client"
            );
        })?;

        used += bytes;
        if is_kafka_go && slice.bytes() == 0 {
            records.push(cut_batch(slice.next)?);
        }
        Ok((topic, Slice { records, next, ..slice }))
    };

    let encoded = |Part { at, read }| Part { at, read: read.and_then(|read| convert(at, read)) };
    parts.into_iter().map(encoded).collect()
}
