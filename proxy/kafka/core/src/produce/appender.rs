//! One attempt to store pending batches: checks them, and sends them to their broker groups.

use std::pin::{Pin, pin};
use std::sync::Arc;

use auth::quota::{Sender, Staged};
use backend::append::{AppendError, CopyEntry, GROUP_BYTES_MAX};
use kafka_protocol::error::ResponseError;
use protocol::append_batches::ENTRIES_MAX;
use protocol::attributes::MIRROR_READ_ONLY;
use protocol::kafka::batch::Batch;
use protocol::kafka::stored_batch::{Options, Prepared};
use protocol::perm;
use protocol::reply::ReplyCode;
use remoting::budget::{Charge, Purpose};
use remoting::{clock, sender};

use super::pending::{Pending, Progress, Stored};
use super::refusals::{self, offset_of, suggests_stale_route};
use crate::batches::{
    BATCH_BYTES_MAX, convert_within_budget, invalid, may_refuse_keys, only_batch, prepare,
};
use crate::context::{Context, concurrently};
use crate::error::Refusal;
use crate::handlers::StagedBatch;
use crate::producers::{Produced, Sequence, Verdict, confirmed};
use crate::topics::{Target, Topic, names};

const APPEND: Limits = Limits { batches: ENTRIES_MAX, bytes: GROUP_BYTES_MAX };
const STAGING: Limits = Limits { batches: 64, bytes: 4 << 20 };
/// Other tasks get the thread after this many bytes of records have been checked.
const YIELD_AFTER_BYTES: usize = 1 << 20;

#[derive(Clone, Copy)]
pub(super) struct Appender<'a> {
    pub(super) context: &'a Arc<Context>,
    /// It is empty outside a transaction.
    pub(super) transactional_id: &'a str,
}

/// The limits of one call to a broker. A single batch may be larger.
#[derive(Clone, Copy)]
struct Limits {
    batches: usize,
    bytes: usize,
}

/// A batch that has passed all checks.
struct Valid {
    /// Its index among the batches that were checked together.
    at: usize,
    sequence: Sequence,
    prepared: Prepared,
}

type Answer = Result<Verdict, AppendError>;

impl Appender<'_> {
    /// Sets the progress of the first batch of each broker group, and of as many others as possible.
    pub(super) async fn attempt(self, batches: &mut [Pending]) {
        batches.sort_by(|a, b| a.broker().cmp(b.broker()));
        let groups = Vec::from_iter(batches.chunk_by_mut(|a, b| a.broker() == b.broker()));
        concurrently(groups, move |batches| self.send_to_group(batches)).await;
        batches.sort_unstable_by_key(|batch| batch.index);
    }

    async fn send_to_group(self, batches: &mut [Pending]) {
        let server = &self.context.server;
        let takes_batches = {
            let broker = batches[0].broker();
            let asking = pin!(server.levels.takes_batches(broker));
            server.outages.watch(broker, asking).await.unwrap_or_else(Err)
        };
        let takes_batches = match takes_batches {
            Ok(takes_batches) => takes_batches,
            Err(failed) => {
                for batch in batches {
                    let refusal = self.report_failure(batch.target(), failed.clone().into());
                    batch.progress = Progress::Done(Err(refusal));
                }
                return;
            }
        };

        if takes_batches && self.transactional_id.is_empty() {
            return self.append(batches).await;
        }

        batches.sort_by(|a, b| a.place().cmp(&b.place()));
        let partitions = Vec::from_iter(batches.chunk_by_mut(|a, b| a.place() == b.place()));
        if takes_batches {
            concurrently(partitions, move |batches| self.stage(batches)).await;
        } else {
            concurrently(partitions, move |batches| self.send_messages(batches)).await;
        }
    }

    /// Appends the batches of one broker group with one call.
    async fn append(self, batches: &mut [Pending]) {
        let (valid, _charge) = self.validate_all(batches, APPEND).await;
        if valid.is_empty() {
            return;
        }

        let answers = {
            let born_host = self.context.remote;
            let mut produced = Vec::with_capacity(valid.len());
            for Valid { at, prepared, .. } in &valid {
                produced.push(Produced { target: batches[*at].target(), born_host, prepared });
            }

            let broker = batches[0].broker();
            let is_idempotent = valid.iter().all(|valid| valid.sequence.producer >= 0);
            let appending = self.context.server.producers.append_batches(broker, &produced);
            let appending = pin!(sender::scope(self.sender(None), appending));
            let answers = self.watch(broker, is_idempotent, appending).await;
            answers.unwrap_or_else(|error| vec![Err(error); valid.len()])
        };
        self.conclude_all(batches, &valid, answers);
    }

    /// Stages the batches of one partition of a transaction with one call.
    async fn stage(self, batches: &mut [Pending]) {
        let (mut valid, _charge) = self.validate_all(batches, STAGING).await;
        let Some(first) = valid.first().map(|valid| valid.sequence) else { return };
        let other = valid.iter().position(|Valid { sequence, .. }| {
            (sequence.producer, sequence.epoch) != (first.producer, first.epoch)
        });
        valid.truncate(other.unwrap_or(valid.len()));

        let answers = {
            let target = batches[0].target();
            let mut amount = Staged { topic: target.queue.topic.clone(), messages: 0, bytes: 0 };
            let mut staged = Vec::with_capacity(valid.len());
            for Valid { at, sequence, prepared } in &valid {
                amount.messages += sequence.count as u64;
                amount.bytes += prepared.body.len() as u64;
                let bytes = &batches[*at].bytes;
                staged.push(StagedBatch {
                    sequence: *sequence,
                    bytes,
                    prepared,
                    converted_bytes: 0,
                });
            }
            self.call_stage(target, &staged, amount).await
        };
        self.conclude_all(batches, &valid, answers);
    }

    /// Returns the answers for the first batches, and at least one.
    async fn call_stage(
        self,
        target: Target<'_>,
        batches: &[StagedBatch<'_>],
        amount: Staged,
    ) -> Vec<Answer> {
        let Self { context, transactional_id } = self;
        let staging = context.handlers.stage(context.clone(), target, transactional_id, batches);
        let staging = pin!(sender::scope(self.sender(Some(amount)), staging));
        match self.watch(&target.queue.broker, true, staging).await.unwrap_or_else(Err) {
            Ok(verdicts) => verdicts.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error); batches.len()],
        }
    }

    /// Checks batches up to the limits, or up to a failure that the client repeats. The charge counts
    /// the memory by which a change of the codec has enlarged them.
    async fn validate_all(self, batches: &mut [Pending], limits: Limits) -> (Vec<Valid>, Charge) {
        let mut all = Vec::with_capacity(batches.len().min(limits.batches));
        let mut charge = Purpose::ProxyRequests.charge();
        let mut bytes = 0;
        let mut added_bytes = 0;
        let mut checked_bytes = 0;

        for (at, batch) in batches.iter_mut().enumerate() {
            let (sequence, prepared) = match self.validate(batch).await {
                Ok(valid) => valid,
                Err(refusal) => {
                    let is_repeated = refusal.code.is_retriable();
                    batch.progress = Progress::Done(Err(refusal));
                    if is_repeated {
                        break;
                    }
                    continue;
                }
            };

            bytes += prepared.body.len();
            if bytes > limits.bytes && !all.is_empty() {
                break;
            }
            added_bytes += prepared.body.len().saturating_sub(batch.bytes.len());
            charge.set(added_bytes);
            checked_bytes += prepared.plain_bytes;
            all.push(Valid { at, sequence, prepared });

            if all.len() == limits.batches || charge.must_pause() {
                break;
            }
            if checked_bytes > YIELD_AFTER_BYTES {
                checked_bytes = 0;
                tokio::task::yield_now().await;
            }
        }
        (all, charge)
    }

    async fn validate(self, pending: &Pending) -> Result<(Sequence, Prepared), Refusal> {
        let Pending { topic, partition, bytes, has_schema, .. } = pending;
        let body_max = self.context.server.config.body_bytes_max;
        let batch = self.open(pending)?;
        let sequence = sequence_of(&batch);

        let prepared = self.prepare(pending).await?;
        if *has_schema || may_refuse_keys(topic, &prepared) {
            let converting = convert_within_budget(batch, bytes.len(), topic, *partition, body_max);
            let (converted, _reservation) = Box::pin(converting).await?;
            if *has_schema {
                let copies = converted.copies(self.context.remote, pending.target().queue);
                self.check_schemas(&copies).await?;
            }
        }

        self.record_lead(topic, prepared.min_time_ms, prepared.head.max_time_ms).await;
        Ok((sequence, prepared))
    }

    async fn prepare(self, Pending { topic, bytes, .. }: &Pending) -> Result<Prepared, Refusal> {
        // The batches of a transaction get their time at its commit.
        let has_time = topic.has_append_time() && self.transactional_id.is_empty();
        let options = Options {
            append_time_ms: has_time.then(clock::now_ms),
            bytes_max: BATCH_BYTES_MAX,
            body_max: self.context.server.config.body_bytes_max,
        };
        prepare(bytes, topic.codec(), options).await
    }

    /// Stores the first batch of one partition as messages, in a broker group at cluster level 1.
    async fn send_messages(self, batches: &mut [Pending]) {
        let batch = &mut batches[0];
        batch.progress = match self.convert_and_append(batch).await {
            Ok(answer) => self.conclude(batch, answer, None),
            Err(refusal) => Progress::Done(Err(refusal)),
        };
    }

    async fn convert_and_append(self, pending: &Pending) -> Result<Answer, Refusal> {
        let Pending { topic, partition, bytes, has_schema, .. } = pending;
        let server = &self.context.server;
        let target = pending.target();
        let broker = &target.queue.broker;
        let batch = self.open(pending)?;
        let sequence = sequence_of(&batch);

        // This may wait for memory, so it precedes the reservation of the messages.
        let is_transactional = !self.transactional_id.is_empty();
        let prepared = if is_transactional { Some(self.prepare(pending).await?) } else { None };

        let body_max = server.config.body_bytes_max;
        let (converted, _reservation) =
            convert_within_budget(batch, bytes.len(), topic, *partition, body_max).await?;
        let copies = converted.copies(self.context.remote, target.queue);
        if *has_schema {
            self.check_schemas(&copies).await?;
        }
        let min_ms = copies.iter().map(|copy| copy.born_ms).min().unwrap_or(0);
        let max_ms = copies.iter().map(|copy| copy.born_ms).max().unwrap_or(0);
        self.record_lead(topic, min_ms, max_ms).await;

        if let Some(prepared) = &prepared {
            let amount = Staged {
                topic: target.queue.topic.clone(),
                messages: copies.len() as u64,
                bytes: copies.iter().map(|copy| copy.message.body.len() as u64).sum(),
            };
            let staged =
                [StagedBatch { sequence, bytes, prepared, converted_bytes: converted.bytes }];
            return Ok(self.call_stage(target, &staged, amount).await.remove(0));
        }

        let is_idempotent = sequence.producer >= 0;
        let appending = pin!(sender::scope(self.sender(None), async {
            if is_idempotent {
                return server.producers.append(target, sequence, &copies).await;
            }
            let appended = server.backend.append_copies(broker, None, &copies).await;
            let appended = appended.and_then(confirmed);
            appended.map(|appended| Verdict::Stored(appended.messages[0].queue_offset))
        }));
        Ok(self.watch(broker, is_idempotent, appending).await.unwrap_or_else(Err))
    }

    /// Checks the topic, and the header and the checksum of the batch.
    fn open(self, Pending { topic, bytes, .. }: &Pending) -> Result<Batch, Refusal> {
        let cache = &self.context.server.topic_cache;
        check_writable(topic).inspect_err(|_| cache.doubt(&topic.kafka_name))?;
        only_batch(topic, bytes.clone(), !self.transactional_id.is_empty())
    }

    async fn check_schemas(self, copies: &[CopyEntry<'_>]) -> Result<(), Refusal> {
        self.context.server.host.check_schemas(copies).await.map_err(|failed| {
            let is_violation = failed.has_code(ReplyCode::MessageIllegal);
            let refusal = Refusal::from(failed);
            if is_violation { invalid(refusal.message) } else { refusal }
        })
    }

    async fn record_lead(self, topic: &Topic, min_ms: i64, max_ms: i64) {
        if let Some(lead_ms) = topic.needed_lead_ms(min_ms, max_ms, clock::now_ms()) {
            Box::pin(self.context.server.topic_cache.raise_lead(topic, lead_ms)).await;
        }
    }

    fn sender(self, staged: Option<Staged>) -> Option<Arc<Sender>> {
        Some(Arc::new(Sender { staged, ..self.context.server.host.sender(self.context.user()) }))
    }

    /// Waits for an append. One without idempotence is never abandoned, because the client's next
    /// attempt could then store the batch a second time.
    async fn watch<F: Future>(
        self,
        broker: &str,
        is_idempotent: bool,
        append: Pin<&mut F>,
    ) -> Result<F::Output, AppendError> {
        if !is_idempotent {
            return Ok(append.await);
        }
        self.context.server.outages.watch(broker, append).await.map_err(AppendError::Unknown)
    }

    fn conclude_all(self, batches: &mut [Pending], valid: &[Valid], answers: Vec<Answer>) {
        for (Valid { at, prepared, .. }, answer) in valid.iter().zip(answers) {
            let time_ms = prepared.head.has_append_time.then_some(prepared.head.max_time_ms);
            batches[*at].progress = self.conclude(&batches[*at], answer, time_ms);
        }
    }

    /// `time_ms` is the append time that was written into the batch.
    fn conclude(self, batch: &Pending, answer: Answer, time_ms: Option<i64>) -> Progress {
        let offset = match answer {
            Ok(verdict) => offset_of(verdict),
            Err(AppendError::Failed(failed)) if failed.has_code(ReplyCode::SystemBusy) => {
                return Progress::Throttled;
            }
            Err(error) => Err(self.report_failure(batch.target(), error)),
        };

        let has_time = batch.topic.has_append_time();
        let append_time_ms = has_time.then(|| time_ms.unwrap_or_else(clock::now_ms));
        Progress::Done(offset.map(|offset| Stored { offset, append_time_ms }))
    }

    /// Tells the caches about a failed append, and returns the error for the client.
    fn report_failure(self, target: Target<'_>, error: AppendError) -> Refusal {
        let server = &self.context.server;
        let broker = &target.queue.broker;
        match &error {
            AppendError::Failed(failed) | AppendError::Unknown(failed) => {
                server.outages.report(broker, failed);
            }
            AppendError::Unsupported => server.levels.doubt(broker),
            _ => {}
        }

        let refusal = refusals::of_append(error);
        if suggests_stale_route(&refusal) {
            server.topic_cache.doubt(&target.topic.kafka_name);
        }
        refusal
    }
}

fn sequence_of(batch: &Batch) -> Sequence {
    let &Batch { producer, producer_epoch: epoch, base_sequence: first, count, .. } = batch;
    Sequence { producer, epoch, first, count }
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
