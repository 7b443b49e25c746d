//! Produce. Each batch is one atomic append.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::{Duration, Instant};

use auth::Action;
use backend::append::AppendError;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_wire::Reader;
use kafka_wire::batch::Batch;
use protocol::attributes::MIRROR_READ_ONLY;
use protocol::perm;
use protocol::reply::ReplyCode;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use worker::Queue;

use crate::batches::{BATCH_BYTES_MAX, INLINE_BYTES_MAX, convert, invalid, only_batch};
use crate::context::{
    ByTopic, Context, Decode, Encode as _, Frame, by_topic, concurrently, with_topics,
};
use crate::error::{Refusal, message, text};
use crate::handlers::StagedBatch;
use crate::producers::{Sequence, Verdict, confirmed};
use crate::topics::{Topic, names};

const THROTTLE_PAUSE: Duration = Duration::from_millis(50);
const THROTTLE_MAX_MS: i32 = 20_000;

#[derive(Debug)]
pub struct Produce {
    /// It is empty outside a transaction.
    transactional_id: String,
    acks: i16,
    timeout_ms: i32,
    topics: ByTopic<(i32, Bytes)>,
}

impl Decode for Produce {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        Ok(Self {
            transactional_id: reader.string()?,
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

/// Decodes the body of a request, and returns the response.
pub fn serve(
    context: &Arc<Context>,
    mut body: Reader,
    correlation: i32,
) -> BoxFuture<'_, kafka_wire::Result<Frame>> {
    Box::pin(async move {
        let request = Produce::decode(&mut body, context.version)?;
        produce(context, request).await.frame(correlation, context.version)
    })
}

async fn produce(context: &Arc<Context>, request: Produce) -> ProduceResponse {
    let Produce { ref transactional_id, acks, timeout_ms, topics } = request;
    let max_ms = if acks == 0 { THROTTLE_MAX_MS } else { timeout_ms.clamp(0, THROTTLE_MAX_MS) };
    let throttle = &Throttle { started: clock::instant(), max_ms, waited_ms: AtomicI32::new(0) };
    let parts = with_topics(context, &topics, &[Action::Pub]).await;
    let parts = Vec::from_iter(
        topics.iter().flat_map(|it| std::iter::repeat_n(&it.0, it.1.len())).zip(parts),
    );
    let answers = concurrently(parts, |(name, (topic, (partition, bytes)))| async move {
        let stored = match &topic {
            _ if !(-1..=1).contains(&acks) => {
                Err(Refusal::new(ResponseError::InvalidRequiredAcks, "acks must be 0, 1 or all"))
            }
            Ok(topic) => {
                store(context, topic, *partition, (transactional_id, bytes), throttle).await
            }
            Err(refusal) => Err(refusal.clone()),
        };
        let stored = context.session.gaps.lock().answer(name, *partition, stored);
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
    context: &Arc<Context>,
    topic: &Arc<Topic>,
    partition: i32,
    (transactional_id, bytes): (&str, &Bytes),
    throttle: &Throttle,
) -> Result<i64, Refusal> {
    let server = &context.server;
    let queue = topic.queue(partition)?;
    server.outages.check(&queue.broker)?;
    check_writable(topic).inspect_err(|_| server.topic_cache.doubt(&topic.kafka_name))?;
    let is_small = bytes.len() <= INLINE_BYTES_MAX;
    let batch = only_batch(topic, bytes.clone(), !transactional_id.is_empty())?;
    let Batch { producer, producer_epoch: epoch, base_sequence: first, count, .. } = batch;
    let body_max = server.config.body_bytes_max;
    let small_records = batch.small_records().filter(|_| is_small);
    let _permit = match small_records {
        Some(_) => None,
        None => server.large_batches.acquire().await.ok(),
    };
    let converted = match small_records {
        Some(records) => convert(records, topic, partition, body_max)?,
        None => {
            let topic = topic.clone();
            let work = move || {
                convert(batch.records_within(BATCH_BYTES_MAX)?, &topic, partition, body_max)
            };
            spawn_blocking(work).await.map_err(Refusal::unavailable)??
        }
    };
    let copies = converted.copies(context.remote, queue);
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
    let sequence = Sequence { producer, epoch, first, count };
    loop {
        let append = pin!(async {
            if producer < 0 {
                let appended = server.backend.append_copies(&queue.broker, None, &copies).await;
                appended.and_then(confirmed).map(|it| Verdict::Stored(it.messages[0].queue_offset))
            } else if !transactional_id.is_empty() {
                let batch =
                    StagedBatch { transactional_id, sequence, bytes, converted: &converted };
                context.handlers.stage(context.clone(), (topic, partition, queue), batch).await
            } else {
                server.producers.append((topic, partition, queue), sequence, &copies).await
            }
        });
        // Without idempotence, the client's next attempt would store a batch that was given up a second time.
        let outcome = match producer {
            ..0 => Ok(append.await),
            _ => server.outages.watch(&queue.broker, append).await,
        };
        match outcome.unwrap_or_else(|it| Err(AppendError::Unknown(it))) {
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
        Verdict::Refused(refusal) => return Err(refusal),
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
        AppendError::Unknown(_) => Refusal { code: ResponseError::RequestTimedOut, ..error.into() },
        AppendError::Invalid { reason, .. } => invalid(reason),
        AppendError::Failed(it) if it.has_code(ReplyCode::MessageIllegal) => {
            invalid(Refusal::from(it).message)
        }
        AppendError::Failed(failed) if failed.has_code(ReplyCode::NotEnoughReplicas) => {
            Refusal { code: ResponseError::NotEnoughReplicas, ..failed.into() }
        }
        AppendError::Failed(failed) if failed.has_code(ReplyCode::DiskFull) => {
            Refusal { code: ResponseError::KafkaStorageError, ..failed.into() }
        }
        _ => {
            context.server.topic_cache.doubt(&topic.kafka_name);
            error.into()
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
