//! Checks, judges and appends consecutive batches of one producer, usually with one write.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use broker_state::config::Config;
use broker_state::error::{illegal, invalid, refused};
use broker_state::topics::Topic;
use parking_lot::MutexGuard;
use protocol::append_batches::{BatchEntry, BatchOutcome};
use protocol::kafka::producer_state::{Judgement, Sequence, State, flag_of_partition};
use protocol::kafka::stored_batch::Head;
use protocol::kafka::{self, short_id};
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use remoting::workers::give_way_in_bulk;
use store::{Access, AppendError, Batch};

use super::form::{Counts, Form, Source};
use super::progress::{Caller, Progress};
use crate::access::quotas::sends::Load;
use crate::broker::Broker;
use crate::produce::group::{RECORD_OVERHEAD, STORED_BYTES_MAX};
use crate::produce::{checks, copy};
use crate::producers::table::{Key, Shard};

use crate::{commit, producers, traces};

/// The batches of one step. The search for the previous batch of a partition is linear.
const ENTRIES_MAX: usize = 1024;
/// A step ends when it has opened this many bytes, and so does the work on a worker thread.
const INLINE_BYTES_MAX: usize = 256 << 10;

/// Adds an outcome for each entry. With [`Access::Cached`], it stops at an entry that needs the disk
/// or much computing.
pub(super) fn advance(
    broker: &Broker,
    caller: &Caller,
    entries: &[BatchEntry<'_>],
    progress: &mut Progress,
    access: Access,
) {
    let config = broker.config.load();
    let mut opened_bytes = 0;
    let earlier = progress.outcomes.len();
    while progress.outcomes.len() < earlier + entries.len() {
        if access == Access::Cached && opened_bytes > INLINE_BYTES_MAX {
            return;
        }

        // A queue that is sealed after this call refuses the append, so the checks follow it.
        let mut batch = Batch::with_limit(STORED_BYTES_MAX);
        broker.store.begin(&mut batch);
        let rest = &entries[progress.outcomes.len() - earlier..];
        let Checked { producer, items, opened } = check_run(broker, &config, caller, rest, access);
        if items.is_empty() {
            return;
        }
        opened_bytes += opened;

        let ready = || items.iter().flatten();
        let keys = ready().map(|item| item.key.clone());
        let locked = (producer >= 0).then(|| producers::lock(broker, producer, keys, access));
        let states = match locked {
            None => None,
            Some(Ok(Some(states))) => Some(states),
            Some(Ok(None)) => return,
            Some(Err(refusal)) => {
                for entry in &rest[..items.len()] {
                    let outcome = progress.refuse(entry, refusal.clone());
                    progress.outcomes.push(outcome);
                }
                continue;
            }
        };

        let bytes = ready().map(|item| item.entry.body.len() + RECORD_OVERHEAD).sum::<usize>();
        batch.reserve(items.len(), bytes + opened);
        let pending = Vec::with_capacity(items.len());
        let progress = &mut *progress;
        let mut step = Step { broker, config: &config, caller, progress, states, batch, pending };
        for (entry, item) in rest.iter().zip(&items) {
            let outcome = item.as_ref().map_err(Refusal::clone).and_then(|item| step.add(item));
            let outcome = outcome.unwrap_or_else(|refusal| step.progress.refuse(entry, refusal));
            step.progress.outcomes.push(outcome);
        }
        step.write();

        drop(step);
        give_way_in_bulk(bytes);
    }
}

/// An entry that its topic and its queue accept.
struct Item<'a> {
    entry: &'a BatchEntry<'a>,
    topic: Arc<Topic>,
    key: Key,
    form: Form<'a>,
}

impl Item<'_> {
    fn sequence(&self) -> Sequence {
        Sequence::of(&self.form.head)
    }

    fn load(&self) -> [Load<'_>; 1] {
        let messages = self.form.head.count as u64;
        [Load { topic: self.entry.topic, messages, bytes: self.entry.body.len() as u64 }]
    }

    /// Whether a replay can derive the change of the producer's state from the stored batch.
    fn is_replayable(&self) -> bool {
        self.form.is_whole && short_id(&self.topic.config.attributes) == Some(self.entry.topic_id)
    }
}

/// The first entries of a request that have the same producer.
struct Checked<'a> {
    producer: i64,
    items: Vec<Result<Item<'a>, Refusal>>,
    /// The size of the records that were opened.
    opened: usize,
}

fn check_run<'a>(
    broker: &Broker,
    config: &Config,
    caller: &Caller,
    entries: &'a [BatchEntry<'a>],
    access: Access,
) -> Checked<'a> {
    let producer_of = |entry: &BatchEntry<'_>| Head::of(entry.body).map_or(-1, |it| it.producer);
    let producer = producer_of(&entries[0]);
    let mut items = Vec::with_capacity(entries.len().min(ENTRIES_MAX));
    let mut opened = 0;

    for entry in entries.iter().take(ENTRIES_MAX) {
        if opened > INLINE_BYTES_MAX || producer_of(entry) != producer {
            break;
        }
        let Some(item) = check(broker, config, caller, entry, access).transpose() else { break };
        opened += item.as_ref().map_or(0, |item| item.form.opened_bytes());
        items.push(item);
    }
    Checked { producer, items, opened }
}

/// Returns `None` if the batch needs [`Access::Blocking`].
fn check<'a>(
    broker: &Broker,
    config: &Config,
    caller: &Caller,
    entry: &'a BatchEntry<'a>,
    access: Access,
) -> Result<Option<Item<'a>>, Refusal> {
    let BatchEntry { topic: name, queue_id, partition, born_host, body, .. } = *entry;
    if kafka::is_of_kafka(name) {
        return Err(illegal(format!("the system topic {name} cannot receive copies")));
    }
    if queue_id < 0 || flag_of_partition(partition) <= 0 {
        return Err(invalid("the queue and the partition of a batch must not be negative"));
    }

    copy::may_copy_to(broker, name)?;
    let topic = checks::writable(broker, config, name, false, caller.is_checked)?;
    topic.check_leads(checks::queue_id(&topic, queue_id, 0)?)?;
    checks::size(config, name, entry.largest_value as usize)?;
    commit::has_copies(broker, &topic)
        .map_err(|refusal| Refusal { code: ReplyCode::NotEnoughReplicas, ..refusal })?;

    let source = Source { body, born_host, has_labels: entry.has_labels && config.discovery };
    let Some(form) = Form::of(&topic, source, access)? else { return Ok(None) };
    let key = Key { producer: form.head.producer, topic: topic.name.clone(), partition };
    Ok(Some(Item { entry, topic, key, form }))
}

/// The appends under one lock. The states change only after a write has succeeded.
struct Step<'s> {
    broker: &'s Broker,
    config: &'s Config,
    caller: &'s Caller,
    progress: &'s mut Progress,
    /// `None` for producers without idempotence.
    states: Option<MutexGuard<'s, Shard>>,
    batch: Batch,
    pending: Vec<Pending<'s>>,
}

/// A batch that waits for the next write.
struct Pending<'s> {
    item: &'s Item<'s>,
    /// The index of its outcome.
    index: usize,
    /// The indexes of its records in the append.
    records: Range<usize>,
    /// The producer's new state, if it is stored with the batch.
    state: Option<State>,
}

enum Decision {
    /// With the producer's new state, if that must be stored too.
    Append(Option<State>),
    Answer(BatchOutcome),
    /// The decision depends on the outcome of a pending batch.
    WriteFirst,
}

impl<'s> Step<'s> {
    /// The outcome of a batch that is added to the append is set by the write.
    fn add(&mut self, item: &'s Item<'s>) -> Result<BatchOutcome, Refusal> {
        loop {
            self.progress.check_order(item.entry)?;
            match self.decide(item) {
                Decision::Append(state) => {
                    if let Some(account) = &self.caller.account {
                        account.check(self.broker, &item.load())?;
                    }
                    match self.push(item, state) {
                        Ok(()) => return Ok(BatchOutcome::Unconfirmed),
                        Err(refusal) if self.pending.is_empty() => return Err(refusal),
                        // The append may be full.
                        Err(_) => self.write(),
                    }
                }
                Decision::Answer(outcome) => {
                    if outcome != BatchOutcome::StateElsewhere {
                        self.wait_for(item, self.broker.store.appended_position());
                    }
                    return Ok(outcome);
                }
                Decision::WriteFirst => self.write(),
            }
        }
    }

    fn decide(&self, item: &Item<'_>) -> Decision {
        let Some(states) = &self.states else { return Decision::Append(None) };
        let BatchEntry { topic_id, history, .. } = item.entry;
        let sequence = item.sequence();

        if let Some(previous) = self.pending.iter().rfind(|pending| pending.item.key == item.key) {
            let is_next = previous.item.entry.topic_id == *topic_id
                && sequence.follows(previous.item.sequence());
            let joins = is_next && item.is_replayable();
            return if joins { Decision::Append(None) } else { Decision::WriteFirst };
        }

        let own = states.get(&item.key).expect("the lock has loaded it");
        let Some((state, is_complete)) = history.resolve(own) else {
            return Decision::Answer(BatchOutcome::StateElsewhere);
        };
        if state.is_pending() {
            return Decision::Answer(BatchOutcome::InTransaction);
        }

        match state.judge(*topic_id, sequence, is_complete) {
            Judgement::Append if matches!(state, Cow::Borrowed(_)) && item.is_replayable() => {
                Decision::Append(None)
            }
            Judgement::Append => {
                let mut state = state.into_owned();
                state.push(*topic_id, sequence);
                Decision::Append(Some(state))
            }
            Judgement::Stored(offset) => Decision::Answer(BatchOutcome::Stored { offset }),
            Judgement::OldEpoch => Decision::Answer(BatchOutcome::OldEpoch),
            Judgement::OutOfOrder => Decision::Answer(BatchOutcome::OutOfOrder),
        }
    }

    fn push(&mut self, item: &'s Item<'s>, state: Option<State>) -> Result<(), Refusal> {
        let Self { broker, config, .. } = *self;
        let BatchEntry { queue_id, partition, .. } = *item.entry;
        let start = self.batch.len();

        let mut flag = 0;
        match &state {
            Some(state) => producers::push_state(broker, &mut self.batch, &item.key, state)?,
            None if self.states.is_some() => {
                producers::before_unsaved(broker)?;
                flag = flag_of_partition(partition);
            }
            None => {}
        }

        let first = self.batch.len();
        let pushed = item.form.push(broker, config, &mut self.batch, &item.topic, queue_id, flag);
        pushed.inspect_err(|_| self.batch.truncate(start))?;
        self.batch.make_group(start);

        let index = self.progress.outcomes.len();
        self.pending.push(Pending { item, index, records: first..self.batch.len(), state });
        Ok(())
    }

    /// Appends the pending batches, and sets their outcomes.
    fn write(&mut self) {
        if self.pending.is_empty() {
            return;
        }

        let now_ms = clock::now_ms();
        let begun = traces::begin();
        let mut pending = std::mem::take(&mut self.pending);
        match self.broker.store.append(&mut self.batch, now_ms) {
            Ok(appended) => {
                self.broker.arrived(&self.batch);
                traces::add_sent(&mut self.progress.traced, begun, &self.batch);
                self.note_stored(&mut pending, now_ms);
                pending.iter().for_each(|stored| self.wait_for(stored.item, appended.end));
            }
            Err(error) => self.note_failed(&pending, error),
        }
        self.batch.clear();
    }

    fn note_stored(&mut self, pending: &mut [Pending<'_>], now_ms: i64) {
        let Self { broker, caller, .. } = *self;
        let mut counts = Counts::new(broker, caller.address, caller.user.as_deref());
        let mut records = self.batch.entries().enumerate();

        for Pending { item, index, records: range, state } in pending {
            let (_, first) = records.find(|(at, _)| *at == range.start).expect("it was pushed");
            let others = records.by_ref().take(range.len() - 1);
            let bytes = first.size + others.map(|(_, record)| record.size).sum::<u32>();
            let offset = first.queue_offset;

            match (&mut self.states, state.take()) {
                (Some(states), Some(mut state)) => {
                    state.set_last_offset(offset);
                    states.set_saved(item.key.clone(), state);
                }
                (Some(states), None) => {
                    states.push(&item.key, item.entry.topic_id, item.sequence(), offset);
                }
                (None, _) => {}
            }

            self.progress.outcomes[*index] = BatchOutcome::Stored { offset };
            counts.add(&item.topic, item.entry.queue_id, &item.form, bytes as usize);
            if let Some(account) = &caller.account {
                account.charge(broker, &item.load());
            }
        }
        counts.finish(now_ms);
    }

    fn note_failed(&mut self, pending: &[Pending<'_>], error: AppendError) {
        let messages = pending.iter().map(|failed| failed.item.form.head.count as usize).sum();
        self.broker.stats.flow.put_failed(&error, messages);

        let is_full = matches!(error, AppendError::DiskFull { .. });
        let mut refusal = refused(error);
        if is_full {
            refusal.code = ReplyCode::DiskFull;
        }
        for Pending { item, index, .. } in pending {
            let outcome = self.progress.refuse(item.entry, refusal.clone());
            self.progress.outcomes[*index] = outcome;
        }
    }

    /// Makes the response wait until the log is committed up to `end`, as the item's topic demands.
    fn wait_for(&mut self, item: &Item<'_>, end: u64) {
        let progress = &mut *self.progress;
        progress.end = progress.end.max(end);
        progress.replicas = progress.replicas.max(item.topic.copies());
        progress.flushes |= item.topic.is_configuration;
    }
}
