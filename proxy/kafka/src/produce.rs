//! Produce and InitProducerId. Each batch is one atomic append.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::{Duration, Instant};

use auth::Action;
use backend::append::{AppendError, CopyEntry, GROUP_BYTES_MAX, GROUP_MESSAGES_MAX, GroupEntry};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{InitProducerIdResponse, ProduceResponse};
use kafka_wire::Reader;
use kafka_wire::batch::{Batch, Records};
use protocol::attributes::{KEY_PARTITIONER, MESSAGE_TYPE, MIRROR_READ_ONLY};
use protocol::kafka::key_hash;
use protocol::perm;
use protocol::reply::ReplyCode;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use worker::Queue;

use crate::context::{ByTopic, Context, Decode, by_topic, concurrently, with_topics};
use crate::error::{Refusal, message, text};
use crate::producers::{Sequence, Verdict, confirmed};
use crate::records::{self, Message};
use crate::topics::{Topic, names};

/// The limit of a converted batch, which leaves room for the producer's state.
const BATCH_BYTES_MAX: usize = GROUP_BYTES_MAX - 4096;
/// An upper bound for the fixed fields of a message in an append.
const MESSAGE_OVERHEAD: usize = 64;
/// A larger batch is converted in the blocking pool.
const INLINE_BYTES_MAX: usize = 256 << 10;
const THROTTLE_PAUSE: Duration = Duration::from_millis(50);
const THROTTLE_MAX_MS: i32 = 20_000;

pub(crate) struct Produce {
    is_transactional: bool,
    acks: i16,
    timeout_ms: i32,
    topics: ByTopic<(i32, Bytes)>,
}

impl Decode for Produce {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        Ok(Self {
            is_transactional: !reader.string()?.is_empty(),
            acks: reader.i16()?,
            timeout_ms: reader.i32()?,
            topics: by_topic(reader, |it| Ok((it.i32()?, it.blob()?)))?,
        })
    }
}

/// The time that a request waits for quotas.
struct Throttle {
    started: Instant,
    max_ms: i32,
    waited_ms: AtomicI32,
}

impl Throttle {
    async fn wait(&self) -> Result<(), Refusal> {
        if self.waited_ms.load(Ordering::Relaxed) > self.max_ms {
            let message = "the broker is busy, or the quota of the user or topic is used up";
            return Err(Refusal::new(ResponseError::RequestTimedOut, message));
        }
        tokio::time::sleep(THROTTLE_PAUSE).await;
        self.waited_ms.store(self.started.elapsed().as_millis() as i32, Ordering::Relaxed);
        Ok(())
    }
}

pub(crate) async fn produce(context: &Context, request: Produce) -> ProduceResponse {
    let Produce { is_transactional, acks, timeout_ms, topics } = request;
    let max_ms = if acks == 0 { THROTTLE_MAX_MS } else { timeout_ms.clamp(0, THROTTLE_MAX_MS) };
    let throttle = &Throttle { started: clock::instant(), max_ms, waited_ms: AtomicI32::new(0) };
    let parts = with_topics(context, &topics, &[Action::Pub]).await;
    let answers = concurrently(parts, |(topic, (partition, bytes))| async move {
        let stored = match &topic {
            _ if is_transactional => Err(Refusal::no_transactions()),
            _ if !(-1..=1).contains(&acks) => {
                Err(Refusal::new(ResponseError::InvalidRequiredAcks, "acks must be 0, 1 or all"))
            }
            Ok(topic) => store(context, topic, *partition, bytes.clone(), throttle).await,
            Err(refusal) => Err(refusal.clone()),
        };
        let stored = stored.map_err(Refusal::for_partition);
        let has_time = stored.is_ok() && topic.is_ok_and(|it| it.has_append_time());
        PartitionProduceResponse::default()
            .with_index(*partition)
            .with_error_code(context.code(&stored))
            .with_error_message(message(&stored))
            .with_base_offset(stored.unwrap_or(-1))
            .with_log_append_time_ms(if has_time { clock::now_ms() } else { -1 })
    });
    let mut answers = answers.await.into_iter();
    if acks == 0 {
        context.omit_response();
    }
    let topics = topics.iter().map(|(name, parts)| {
        let topic = TopicProduceResponse::default().with_name(text(name).into());
        topic.with_partition_responses(answers.by_ref().take(parts.len()).collect())
    });
    let response = ProduceResponse::default().with_responses(topics.collect());
    response.with_throttle_time_ms(throttle.waited_ms.load(Ordering::Relaxed))
}

/// Stores the batch of one partition, and returns its first offset.
async fn store(
    context: &Context,
    topic: &Arc<Topic>,
    partition: i32,
    bytes: Bytes,
    throttle: &Throttle,
) -> Result<i64, Refusal> {
    let server = &context.server;
    let queue = topic.queue(partition)?;
    server.outages.check(&queue.broker)?;
    check_writable(topic).inspect_err(|_| server.topics.doubt(&topic.kafka_name))?;
    let (is_small, batch) = (bytes.len() <= INLINE_BYTES_MAX, only_batch(topic, bytes)?);
    let Batch { producer, producer_epoch: epoch, base_sequence: first, count, .. } = batch;
    let (body_max, mut _permit) = (server.config.body_bytes_max, None);
    let converted = match batch.small_records().filter(|_| is_small) {
        Some(records) => convert(records, topic, partition, body_max)?,
        None => {
            _permit = server.large_batches.acquire().await.ok();
            let topic = topic.clone();
            let work = move || {
                convert(batch.records_within(BATCH_BYTES_MAX)?, &topic, partition, body_max)
            };
            spawn_blocking(work).await.map_err(Refusal::unavailable)??
        }
    };
    let copies = converted.copies(context, queue);
    server.host.check_schemas(&copies).await.map_err(|failed| {
        let is_violation = failed.has_code(ReplyCode::MessageIllegal);
        let refusal = Refusal::from(failed);
        if is_violation { invalid(refusal.message) } else { refusal }
    })?;
    if let Some((_, user)) = &context.caller {
        let bytes = copies.iter().map(|it| it.message.body.len() as u64).sum();
        while !server.host.charge(user.name(), copies.len() as u64, bytes) {
            throttle.wait().await?;
        }
    }
    loop {
        let outcome = if producer < 0 {
            let appended = server.backend.append_copies(&queue.broker, None, &copies).await;
            appended.and_then(confirmed).map(|it| Verdict::Stored(it.messages[0].queue_offset))
        } else {
            let sequence = Sequence { producer, epoch, first, count };
            server.producers.append((topic, partition, queue), sequence, &copies).await
        };
        match outcome {
            Err(AppendError::Failed(it)) if it.has_code(ReplyCode::SystemBusy) => {
                throttle.wait().await?;
            }
            outcome => return offset_of(outcome.map_err(|it| failure(context, topic, queue, it))?),
        }
    }
}

fn offset_of(verdict: Verdict) -> Result<i64, Refusal> {
    use ResponseError::{DuplicateSequenceNumber, InvalidProducerEpoch, OutOfOrderSequenceNumber};
    let (code, message) = match verdict {
        Verdict::Stored(offset @ 0..) => return Ok(offset),
        Verdict::Stored(_) => (DuplicateSequenceNumber, "the batch was stored before"),
        Verdict::OldEpoch => (InvalidProducerEpoch, "the producer has a newer epoch"),
        _ => (OutOfOrderSequenceNumber, "the batch does not follow the producer's last batch"),
    };
    Err(Refusal::new(code, message))
}

fn failure(context: &Context, topic: &Topic, queue: &Queue, error: AppendError) -> Refusal {
    if let AppendError::Failed(failed) | AppendError::Unknown(failed) = &error {
        context.server.outages.report(&queue.broker, failed);
    }
    match error {
        // Clients take the codes about leaders as proof that nothing was stored.
        AppendError::Unknown(_) => Refusal::new(ResponseError::RequestTimedOut, error),
        AppendError::Invalid { reason, .. } => invalid(reason),
        AppendError::Failed(it) if it.has_code(ReplyCode::MessageIllegal) => invalid(it),
        _ => {
            context.server.topics.doubt(&topic.kafka_name);
            Refusal::unavailable(error)
        }
    }
}

fn check_writable(Topic { kafka_name: name, config, .. }: &Topic) -> Result<(), Refusal> {
    let message = match config.attributes.get(MIRROR_READ_ONLY) {
        Some(mirror) => format!("`{name}` is read-only, because the mirror `{mirror}` writes it"),
        // A compacted topic is also read-only while it moves, so its producers try again.
        None if !perm::may_write(config.perm) && !config.is_compacted() => {
            format!("`{name}` is read-only; change that with `ferromq topic update`")
        }
        None => return names::check_writable(name),
    };
    Err(Refusal::new(ResponseError::PolicyViolation, message))
}

fn only_batch(topic: &Topic, mut bytes: Bytes) -> Result<Batch, Refusal> {
    if let Some(max) = topic.setting("max.message.bytes").and_then(|it| it.parse().ok()) {
        check_size("bytes of the batch (max.message.bytes)", bytes.len(), max)?;
    }
    let batch = Batch::split(&mut bytes)?.filter(|_| bytes.is_empty());
    let batch = batch.ok_or_else(|| invalid("a partition must have exactly one record batch"))?;
    if batch.is_transactional() || batch.is_control() {
        return Err(Refusal::no_transactions());
    }
    if batch.count < 1 || batch.next_offset - batch.base_offset != i64::from(batch.count) {
        return Err(invalid(
            "the batch is empty, or its offsets do not match its count of records",
        ));
    }
    if batch.producer >= 0 && (batch.base_sequence < 0 || batch.producer_epoch < 0) {
        return Err(invalid("a batch with a producer id needs an epoch and a sequence number"));
    }
    check_size("records in the batch", batch.count as usize, GROUP_MESSAGES_MAX - 1)?;
    Ok(batch)
}

#[derive(Default)]
struct Converted {
    messages: Vec<Message>,
    properties: Vec<u8>,
}

impl Converted {
    fn copies<'a>(&'a self, context: &Context, queue: &'a Queue) -> Vec<CopyEntry<'a>> {
        let copy = |it: &'a Message| {
            let properties = &self.properties[it.properties.clone()];
            let plain = GroupEntry::plain(&queue.topic, queue.id, &it.body, properties);
            let copy = CopyEntry::from(GroupEntry { sys_flag: it.sys_flag, ..plain });
            CopyEntry { born_ms: it.born_ms, born_host: Some(context.remote), ..copy }
        };
        self.messages.iter().map(copy).collect()
    }
}

fn convert(
    mut records: Records,
    topic: &Topic,
    partition: i32,
    body_max: usize,
) -> Result<Converted, Refusal> {
    let is_ordered = topic.config.attributes.get(MESSAGE_TYPE).is_some_and(|it| it == "FIFO");
    let (is_compacted, mut all, mut bytes) = (topic.config.is_compacted(), Converted::default(), 0);
    for record in records.by_ref() {
        let record = record?;
        if is_compacted {
            check_key(topic, partition, record.key.as_deref())?;
        }
        let message = records::to_message(record, is_ordered, &mut all.properties);
        check_size("bytes of a record (maxMessageSize)", message.body.len(), body_max)?;
        bytes +=
            message.body.len() + message.properties.len() + topic.name.len() + MESSAGE_OVERHEAD;
        check_size("bytes of the decompressed batch", bytes, BATCH_BYTES_MAX)?;
        all.messages.push(message);
    }
    if !records.is_exhausted() {
        return Err(invalid("the batch has more records than its header says"));
    }
    Ok(all)
}

fn check_key(topic: &Topic, partition: i32, key: Option<&[u8]>) -> Result<(), Refusal> {
    let key = key.ok_or_else(|| invalid("a record of a compacted topic needs a key"))?;
    let attributes = &topic.config.attributes;
    if attributes.contains_key(KEY_PARTITIONER) {
        return Ok(());
    }
    match key_hash(attributes, records::key_text(key).as_bytes()) % topic.partitions.len() as u32 {
        own if own == partition as u32 => Ok(()),
        own => Err(invalid(format!(
            "this compacted topic places keys by CRC32, so the key belongs to partition {own}; create the topic with \
             a Kafka client to use any partitioner"
        ))),
    }
}

fn check_size(what: &str, size: usize, max: usize) -> Result<(), Refusal> {
    if size > max {
        let message = format!("the {size} {what} exceed the limit of {max}; send less at once");
        return Err(Refusal::new(ResponseError::MessageTooLarge, message));
    }
    Ok(())
}

fn invalid(message: impl ToString) -> Refusal {
    Refusal::new(ResponseError::InvalidRecord, message)
}

pub(crate) struct InitProducer {
    is_transactional: bool,
}

impl Decode for InitProducer {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        Ok(Self { is_transactional: !reader.string()?.is_empty() })
    }
}

pub(crate) async fn init_producer(
    context: &Context,
    request: InitProducer,
) -> InitProducerIdResponse {
    let busy = |error| Refusal::new(ResponseError::CoordinatorLoadInProgress, error);
    let id = match request.is_transactional {
        true => Err(Refusal::no_transactions()),
        false => context.server.producers.new_id().await.map_err(busy),
    };
    InitProducerIdResponse::default()
        .with_error_code(context.code(&id))
        .with_producer_epoch(if id.is_ok() { 0 } else { -1 })
        .with_producer_id(id.unwrap_or(-1).into())
}
