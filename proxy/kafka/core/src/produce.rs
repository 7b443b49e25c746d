//! Produce. Each batch is one atomic append.

mod refusals;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::{Duration, Instant};

use auth::Action;
use auth::quota::{Sender, Staged};
use backend::append::AppendError;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_wire::Reader;
use protocol::attributes::MIRROR_READ_ONLY;
use protocol::kafka::batch::Batch;
use protocol::perm;
use protocol::reply::ReplyCode;
use remoting::budget::Purpose;
use remoting::{clock, sender};

use crate::batches::{convert_within_budget, invalid, only_batch};
use crate::context::{
    ByTopic, Context, Decode, Encode as _, Frame, by_topic, concurrently, with_topics,
};
use crate::error::{Refusal, message, text};
use crate::gaps::partition_hash;
use crate::handlers::StagedBatch;
use crate::producers::{Sequence, Verdict, confirmed};
use crate::topics::{Target, Topic, names};
use refusals::{offset_of, suggests_stale_route};

const THROTTLE_PAUSE: Duration = Duration::from_millis(50);
const THROTTLE_MAX_MS: i32 = 20_000;
/// The limit while other requests wait for memory, which a throttled request may hold.
const CROWDED_THROTTLE_MAX_MS: i32 = 1000;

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
            topics: by_topic(reader, |fields| Ok((fields.i32()?, fields.blob()?)))?,
        })
    }
}

impl Produce {
    pub(crate) fn partition_hashes(&self) -> impl Iterator<Item = u64> {
        self.topics.iter().flat_map(|(topic, parts)| {
            parts.iter().map(move |(partition, _)| partition_hash(topic, *partition))
        })
    }
}

/// The time that a request waits for quotas.
struct Throttle {
    started: Instant,
    max_ms: i32,
    /// Whether the client repeats a request that has failed.
    is_repeated: bool,
    waited_ms: AtomicI32,
}

impl Throttle {
    async fn wait(&self) -> Result<(), Refusal> {
        let waited_ms = self.waited_ms.load(Ordering::Relaxed);
        let is_crowded = Purpose::ProxyRequests.has_waiters() || Purpose::ProxyWork.has_waiters();
        let yields = self.is_repeated && is_crowded && waited_ms > CROWDED_THROTTLE_MAX_MS;
        if yields || waited_ms > self.max_ms {
            let message = "the broker is busy, or the quota of the user, topic or team is used up";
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
    let throttle = &Throttle {
        started: clock::instant(),
        max_ms,
        is_repeated: acks != 0,
        waited_ms: AtomicI32::new(0),
    };

    let parts = with_topics(context, &topics, &[Action::Pub]).await;
    let names = topics.iter().flat_map(|(name, parts)| std::iter::repeat_n(name, parts.len()));
    let parts = Vec::from_iter(names.zip(parts));

    let answers = concurrently(parts, |(name, (topic, (partition, bytes)))| async move {
        let stored = match &topic {
            _ if !(-1..=1).contains(&acks) => {
                Err(Refusal::new(ResponseError::InvalidRequiredAcks, "acks must be 0, 1 or all"))
            }
            Ok(topic) => store(context, topic, *partition, transactional_id, bytes, throttle).await,
            Err(refusal) => Err(refusal.clone()),
        };

        let stored = context.session.gaps.lock().answer(name, *partition, stored);
        let stored = stored.map_err(Refusal::for_partition);
        let has_time = stored.is_ok() && topic.is_ok_and(|topic| topic.has_append_time());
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
    transactional_id: &str,
    bytes: &Bytes,
    throttle: &Throttle,
) -> Result<i64, Refusal> {
    let server = &context.server;
    let queue = topic.queue(partition)?;
    server.outages.check(&queue.broker)?;
    check_writable(topic).inspect_err(|_| server.topic_cache.doubt(&topic.kafka_name))?;

    let batch = only_batch(topic, bytes.clone(), !transactional_id.is_empty())?;
    let Batch { producer, producer_epoch: epoch, base_sequence: first, count, .. } = batch;

    let body_max = server.config.body_bytes_max;
    let (converted, _reservation) =
        convert_within_budget(batch, bytes.len(), topic, partition, body_max).await?;

    let copies = converted.copies(context.remote, queue);
    server.host.check_schemas(&copies).await.map_err(|failed| {
        let is_violation = failed.has_code(ReplyCode::MessageIllegal);
        let refusal = Refusal::from(failed);
        if is_violation { invalid(refusal.message) } else { refusal }
    })?;

    let times_ms = converted.messages.iter().map(|message| message.born_ms);
    if let Some(lead_ms) = topic.needed_lead_ms(times_ms, clock::now_ms()) {
        Box::pin(server.topic_cache.raise_lead(topic, lead_ms)).await;
    }

    let staged = (producer >= 0 && !transactional_id.is_empty()).then(|| Staged {
        topic: queue.topic.clone(),
        messages: copies.len() as u64,
        bytes: copies.iter().map(|copy| copy.message.body.len() as u64).sum(),
    });
    let sender = Arc::new(Sender { staged, ..server.host.sender(context.user()) });

    let sequence = Sequence { producer, epoch, first, count };
    let target = Target { topic, partition, queue };
    loop {
        let append = pin!(sender::scope(Some(sender.clone()), async {
            if producer < 0 {
                let appended = server.backend.append_copies(&queue.broker, None, &copies).await;
                let appended = appended.and_then(confirmed);
                appended.map(|appended| Verdict::Stored(appended.messages[0].queue_offset))
            } else if !transactional_id.is_empty() {
                let batch =
                    StagedBatch { transactional_id, sequence, bytes, converted: &converted };
                context.handlers.stage(context.clone(), target, batch).await
            } else {
                server.producers.append(target, sequence, &copies).await
            }
        }));
        // An append without idempotence is never abandoned, because the client's next attempt
        // could then store the batch a second time.
        let outcome = if producer < 0 {
            Ok(append.await)
        } else {
            server.outages.watch(&queue.broker, append).await
        };

        match outcome.unwrap_or_else(|failed| Err(AppendError::Unknown(failed))) {
            Ok(verdict) => return offset_of(verdict),
            Err(AppendError::Failed(failed)) if failed.has_code(ReplyCode::SystemBusy) => {
                throttle.wait().await?;
            }
            Err(error) => return Err(report_failure(context, target, error)),
        }
    }
}

/// Tells the caches about a failed append, and returns the error for the client.
fn report_failure(context: &Context, target: Target<'_>, error: AppendError) -> Refusal {
    if let AppendError::Failed(failed) | AppendError::Unknown(failed) = &error {
        context.server.outages.report(&target.queue.broker, failed);
    }

    let refusal = refusals::of_append(error);
    if suggests_stale_route(&refusal) {
        context.server.topic_cache.doubt(&target.topic.kafka_name);
    }
    refusal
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
