//! Produce: stores the batches of consecutive requests, and answers the requests in their order.
//!
//! A [`Round`] makes attempts until each batch has an outcome. An attempt sends a prefix of each
//! partition's batches, so a batch never overtakes an earlier one:
//!
//! - A throttled batch stays pending, and a broker then refuses the later ones of its partition too.
//! - After a failure that the client repeats, the pending batches of that partition fail as well.

mod appender;
mod pending;
mod refusals;

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use auth::Action;
use bytes::{BufMut as _, Bytes};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_wire::Reader;
use remoting::budget::Purpose;
use remoting::clock;

use crate::context::{ByTopic, Context, Decode, Encode as _, by_topic, concurrently};
use crate::detours::Use;
use crate::error::{Refusal, message, text};
use crate::gaps::follows_failure;
use crate::topics::Topic;
use appender::Appender;
use pending::{Outcome, Pending, Progress};

/// The name of the request in logs and metrics.
pub(crate) const NAME: &str = "Produce";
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
    /// The number of topics and partitions.
    pub(crate) fn elements(&self) -> usize {
        self.topics.iter().map(|(_, parts)| 1 + parts.len()).sum()
    }

    /// Whether the request may not wait any longer for quotas.
    fn has_waited_enough(&self, waited_ms: i32) -> bool {
        // A client without acknowledgements does not repeat a request that has failed.
        if self.acks == 0 {
            return waited_ms > THROTTLE_MAX_MS;
        }
        let is_crowded = Purpose::ProxyRequests.has_waiters() || Purpose::ProxyWork.has_waiters();
        let max_ms = if is_crowded { CROWDED_THROTTLE_MAX_MS } else { THROTTLE_MAX_MS };
        waited_ms > self.timeout_ms.clamp(0, max_ms)
    }
}

/// A request with the fields of its header that the response needs.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) version: i16,
    pub(crate) correlation: i32,
    pub(crate) body: Produce,
}

/// The progress of consecutive requests with the same transactional id.
pub(crate) struct Round<'a> {
    context: &'a Arc<Context>,
    requests: &'a [Received],
    started: Instant,
    /// The outcome of each batch of the requests, in their order.
    outcomes: Vec<Option<Outcome>>,
    /// The batches without an outcome, in their order.
    pending: Vec<Pending>,
    /// The numbers of requests and of their batches that have been answered.
    answered: usize,
    answered_batches: usize,
    /// The number of requests in the next attempt.
    window: usize,
    /// Whether the last attempt was throttled.
    must_pause: bool,
    /// The start of the first unanswered request's wait for quotas.
    throttled_since: Option<Instant>,
}

/// A topic that the caller may write, with whether its records must follow a schema.
type Destination = Result<(Arc<Topic>, bool), Refusal>;

impl<'a> Round<'a> {
    /// Takes the first requests of `all`, which must not be empty, and looks up each topic once.
    pub(crate) async fn begin(context: &'a Arc<Context>, all: &mut &'a [Received]) -> Self {
        let id = &all[0].body.transactional_id;
        let count = all.iter().take_while(|other| other.body.transactional_id == *id).count();
        let requests = all.split_off(..count).expect("the count is not above the length");

        let started = clock::instant();
        let names = topic_names(requests);
        let destinations = concurrently(names.clone(), |name| destination(context, name)).await;

        let mut outcomes = Vec::with_capacity(requests.len());
        let mut pending = Vec::with_capacity(requests.len());
        for (request, Received { body, .. }) in requests.iter().enumerate() {
            for (name, parts) in &body.topics {
                let found = &destinations[names.partition_point(|other| *other < name.as_str())];
                for (partition, bytes) in parts {
                    let outcome = match check_partition(context, body.acks, found, *partition) {
                        Ok((topic, has_schema)) => {
                            pending.push(Pending {
                                request,
                                index: outcomes.len(),
                                topic,
                                has_schema,
                                partition: *partition,
                                bytes: bytes.clone(),
                                progress: Progress::Unsent,
                            });
                            None
                        }
                        Err(refusal) => Some(Err(refusal)),
                    };
                    outcomes.push(outcome);
                }
            }
        }

        Self {
            context,
            requests,
            started,
            outcomes,
            pending,
            answered: 0,
            answered_batches: 0,
            window: requests.len(),
            must_pause: false,
            throttled_since: None,
        }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.answered == self.requests.len()
    }

    /// Makes one attempt, and adds the responses that are due to `out`, with their lengths. After an
    /// error, the connection must close behind these responses.
    pub(crate) async fn advance(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        if self.must_pause {
            tokio::time::sleep(THROTTLE_PAUSE).await;
        }

        let requests = self.requests;
        let first = self.answered;
        let window_end = first + self.window;
        let count = self.pending.partition_point(|batch| batch.request < window_end);
        let transactional_id = requests[first].body.transactional_id.as_str();
        let appender = Appender { context: self.context, transactional_id };
        appender.attempt(&mut self.pending[..count]).await;
        self.collect_outcomes();

        let end = self.pending.first().map_or(requests.len(), |batch| batch.request);
        for request in &requests[first..end] {
            self.answer(request, out)?;
        }

        // Batches that a broker would refuse are not sent to it again and again.
        self.window = if self.must_pause { 1 } else { 2 * (end - first).max(1) };
        if self.must_pause {
            self.throttled_since.get_or_insert_with(clock::instant);
        }
        Ok(())
    }

    /// Removes the batches that have an outcome from the pending ones.
    fn collect_outcomes(&mut self) {
        let first = self.answered;
        let has_timed_out = self.throttled_since.is_some()
            && self.requests[first].body.has_waited_enough(self.throttled_ms());

        self.must_pause = false;
        let mut failed = HashSet::new();
        self.pending.retain_mut(|batch| {
            let place = (batch.topic.id, batch.partition);
            let outcome = match std::mem::replace(&mut batch.progress, Progress::Unsent) {
                Progress::Done(outcome) => outcome,
                Progress::Throttled if has_timed_out && batch.request == first => {
                    Err(refusals::timed_out())
                }
                _ if failed.contains(&place) => Err(follows_failure()),
                progress => {
                    self.must_pause |= matches!(progress, Progress::Throttled);
                    return true;
                }
            };

            if outcome.as_ref().is_err_and(|refusal| refusal.code.is_retriable()) {
                failed.insert(place);
            }
            self.outcomes[batch.index] = Some(outcome);
            false
        });
    }

    fn throttled_ms(&self) -> i32 {
        self.throttled_since.map_or(0, |since| since.elapsed().as_millis() as i32)
    }

    /// Adds the response to the first unanswered request, all of whose batches have an outcome.
    fn answer(&mut self, request: &Received, out: &mut Vec<u8>) -> io::Result<()> {
        let context = self.context;
        let Received { version, correlation, body } = request;
        let mut response = ProduceResponse::default().with_throttle_time_ms(self.throttled_ms());
        self.throttled_since = None;
        self.answered += 1;

        let mut error = 0;
        for (name, parts) in &body.topics {
            let mut answers = Vec::with_capacity(parts.len());
            for &(partition, _) in parts {
                let outcome = self.outcomes[self.answered_batches].take();
                let outcome = outcome.expect("a batch that is not pending has an outcome");
                self.answered_batches += 1;

                let answer = answer_partition(context, name, partition, outcome);
                if answer.error_code != 0 {
                    error = answer.error_code;
                }
                answers.push(answer);
            }
            let topic = TopicProduceResponse::default().with_name(text(name).into());
            response.responses.push(topic.with_partition_responses(answers));
        }
        context.server.metrics.observe(NAME, error, self.started.elapsed());

        match (body.acks, error) {
            (0, 0) => {}
            (0, _) => return Err(io::Error::other(format!("{NAME} failed with code {error}"))),
            _ => {
                let frame = response.frame(*correlation, *version).map_err(io::Error::other)?;
                out.put_u32(frame.iter().map(Bytes::len).sum::<usize>() as u32);
                frame.iter().for_each(|part| out.put_slice(part));
            }
        }
        Ok(())
    }
}

/// The distinct names, sorted.
fn topic_names(requests: &[Received]) -> Vec<&str> {
    let topics = requests.iter().flat_map(|request| &request.body.topics);
    let mut names = Vec::from_iter(topics.map(|(name, _)| name.as_str()));
    names.sort_unstable();
    names.dedup();
    names
}

async fn destination(context: &Context, name: &str) -> Destination {
    let topic = context.topic(name, &[Action::Pub]).await?;
    context.session.profile.lock().add_topic(&topic.name);
    let has_schema = context.server.host.has_schema(&topic.name).await?;
    Ok((topic, has_schema))
}

fn check_partition(
    context: &Context,
    acks: i16,
    destination: &Destination,
    partition: i32,
) -> Destination {
    if !(-1..=1).contains(&acks) {
        return Err(Refusal::new(ResponseError::InvalidRequiredAcks, "acks must be 0, 1 or all"));
    }
    let (topic, has_schema) = destination.clone()?;
    topic.queue(partition)?;
    // A client without acknowledgements would lose the batch.
    if acks != 0 {
        context.handlers.redirect(&topic, partition, Use::Produce)?;
    }
    Ok((topic, has_schema))
}

fn answer_partition(
    context: &Context,
    topic: &str,
    partition: i32,
    outcome: Outcome,
) -> PartitionProduceResponse {
    let append_time_ms = outcome.as_ref().ok().and_then(|stored| stored.append_time_ms);
    let offset = outcome.map(|stored| stored.offset);
    let offset = context.session.gaps.lock().answer(topic, partition, offset);
    let offset = offset.map_err(Refusal::for_partition);

    PartitionProduceResponse::default()
        .with_index(partition)
        .with_error_code(context.code(&offset))
        .with_error_message(message(&offset))
        .with_base_offset(offset.unwrap_or(-1))
        .with_log_append_time_ms(append_time_ms.unwrap_or(-1))
}
