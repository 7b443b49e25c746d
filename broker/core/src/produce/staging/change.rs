//! Turns one change of a transaction into one atomic, conditional append.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use broker_state::compaction::Condition;
use broker_state::compaction::keys::{Expected, Keys};
use broker_state::config::Config;
use broker_state::error::{defect, illegal, invalid, refused, topic_missing};
use broker_state::topics::Topic;
use protocol::kafka::producer_state::{FirstPiece, Staged, State};
use protocol::kafka::staging::{self, Action, Change, Changed, STEP_BYTES_MAX};
use protocol::kafka::{Guard, producers_topic, staged_topic, stored_batch};
use protocol::level::Feature;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use remoting::workers::give_way_in_bulk;
use store::{Access, AppendError, Appended, Batch, NewMessage, QueueRef};

use super::pieces::{Found, Pieces, flag_of, push_value};
use crate::access::quotas::sends::{Account, Load};
use crate::broker::Broker;
use crate::produce::batches::form::{Counts, Form, Source};
use crate::produce::group::STORED_BYTES_MAX;
use crate::produce::read_key::queue_of_key;
use crate::produce::{checks, copy};
use crate::traces::{self, Steps};
use crate::{commit, producers};

/// The state is stored again before more pieces, or larger ones, follow it. These limits bound the
/// work of reading a state, and keep its share of the bytes low.
const UNSAVED_PIECES_MAX: u32 = 48;
const UNSAVED_BATCH_BYTES_MAX: usize = 64 << 10;
/// A first batch up to this size is stored with the state. A long transaction writes it once more.
const FIRST_PIECE_BYTES_MAX: usize = 8 << 10;
/// A step reads this much less for a topic that stores messages, which are not compressed.
const USUAL_COMPRESSION: usize = 8;

/// The sender of a request.
pub(super) struct Client {
    pub(super) account: Option<Account>,
    pub(super) address: IpAddr,
    /// The proxy checks batches against enforced schemas.
    pub(super) is_checked: bool,
}

/// A change that is in the log.
pub(super) struct Applied {
    pub(super) changed: Changed,
    /// The log position behind it.
    pub(super) end: u64,
    /// The number of replicas that the partition's topic demands.
    pub(super) replicas: usize,
    pub(super) traced: Option<Steps>,
}

/// The partition of a transaction.
struct Partition {
    topic: Arc<Topic>,
    queue_id: i32,
}

/// The records of a change.
struct Group<'a> {
    broker: &'a Broker,
    config: &'a Config,
    /// It is `None` while the broker has no topic for staged batches.
    pieces: Option<Pieces<'a>>,
    state: State,
    /// The value of the state with a new first piece, and the producer of that piece.
    opening: Option<(Vec<u8>, SocketAddr)>,
    batch: Batch,
}

/// Whether a change reads staged batches: those of a commit, or the one in a state that it replaces.
pub(super) fn reads(change: &Change, batches: &[staging::Batch<'_>]) -> bool {
    let first_in_state = change.state.staged.filter(|staged| staged.has_first);
    match change.action {
        Action::Commit { .. } => true,
        Action::Save => first_in_state.is_some(),
        Action::Stage { continues } => {
            first_in_state.is_some() && unsaved_after(&change.state, batches, continues) == 0
        }
    }
}

/// The number of pieces that the stored state does not count after these batches. It is 0 if the
/// state has to be stored with them.
fn unsaved_after(state: &State, batches: &[staging::Batch<'_>], continues: bool) -> u32 {
    let Some((staged, staging)) = state.staged.zip(state.transaction.as_ref()) else { return 0 };
    let count = batches.len() as u32;
    let follows = continues
        && batches.iter().all(|batch| batch.body.len() <= UNSAVED_BATCH_BYTES_MAX)
        && staged.number == staging.number
        && staged.end.checked_add(count) == Some(staging.count);

    let unsaved = staged.unsaved.saturating_add(count);
    if follows && unsaved <= UNSAVED_PIECES_MAX { unsaved } else { 0 }
}

/// It blocks if the change [`reads`].
pub(super) fn apply(
    broker: &Broker,
    client: &Client,
    change: Change,
    batches: &[staging::Batch<'_>],
) -> Result<Applied, Refusal> {
    let Change { key, expected, state, guard, action } = change;
    let config = broker.config.load();
    checks::accepts_sends(&config)?;
    let mut batch = Batch::with_limit(STORED_BYTES_MAX);
    broker.store.begin(&mut batch);

    let partition = match &guard {
        Some(guard) => check_guard(broker, &config, guard, action, client.is_checked)?,
        None => None,
    };
    let replicas =
        partition.as_ref().map_or(Ok(1), |partition| replicas(broker, &partition.topic))?;

    let state_queue = queue_of_key(broker, &producers_topic(&config.name), &key)?;
    let pieces = Pieces::of(broker, &key)?;
    let known = state.staged;
    let mut group = Group { broker, config: &config, pieces, state, opening: None, batch };

    let found;
    let mut copied = Vec::new();
    let mut saves = true;
    match (action, &partition) {
        (Action::Save, _) => {}
        (Action::Stage { continues }, Some(_)) => saves = group.stage(batches, continues)?,
        (Action::Commit { batches_max, has_append_time }, Some(partition)) => {
            found = group.next_batches(&partition.topic, batches, batches_max, has_append_time)?;
            copied = group.copy(partition, &found)?;
        }
        (_, None) => return Err(malformed()),
    }
    if saves {
        group.save(state_queue, &key)?;
    }
    let Group { state, mut batch, .. } = group;
    batch.make_group(0);

    let loads =
        Vec::from_iter(partition.iter().filter(|_| !copied.is_empty()).map(|partition| Load {
            topic: &partition.topic.name,
            messages: copied.iter().map(|copy| copy.batch.records as u64).sum(),
            bytes: copied.iter().map(|copy| copy.batch.body.len() as u64).sum(),
        }));
    if let Some(account) = &client.account {
        account.check(broker, &loads).map_err(Refusal::from)?;
    }

    give_way_in_bulk(batch.bytes());
    let now_ms = clock::now_ms();
    let begun = traces::begin().filter(|_| !copied.is_empty());
    let expectation = expected.map_or(Expected::Nothing, Expected::Offset);
    let condition =
        Condition { queue: state_queue, key: key.clone().into(), expected: expectation };
    let write = || append(broker, &mut batch, &condition, (pieces, known), now_ms);
    let appended = producers::with_stored(broker, &key, write)??;

    broker.arrived(&batch);
    if let Some(account) = &client.account {
        account.charge(broker, &loads);
    }
    if let Some(Partition { topic, queue_id }) = partition.as_ref().filter(|_| !copied.is_empty()) {
        let mut counts = Counts::new(broker, client.address, None);
        for Copied { form, stored_bytes, .. } in &copied {
            counts.add(topic, *queue_id, form, *stored_bytes);
        }
        counts.finish(now_ms);
    } else {
        broker.stats.flow.put(batch.len(), batch.bytes());
    }

    let saved = batch.entries().last().filter(|_| saves);
    let changed = Changed { offset: saved.map(|state| state.queue_offset).or(expected), state };
    Ok(Applied { changed, end: appended.end, replicas, traced: traces::sent(begun, &batch) })
}

/// A batch that was pushed for its partition.
struct Copied<'a> {
    batch: &'a Found,
    form: Form<'a>,
    stored_bytes: usize,
}

impl Group<'_> {
    /// Pushes new pieces. Returns whether the state has to be stored too.
    fn stage(&mut self, batches: &[staging::Batch<'_>], continues: bool) -> Result<bool, Refusal> {
        self.broker.store.level().require(Feature::WholeBatches).map_err(invalid)?;
        let pieces = self.pieces.ok_or_else(|| topic_missing(&staged_topic(&self.config.name)))?;
        let staging = self.state.transaction.as_ref().ok_or_else(malformed)?;
        let count: u32 = batches.iter().map(staging::Batch::pieces).sum();
        let first = staging.count.checked_sub(count).filter(|_| count > 0).ok_or_else(malformed)?;
        let number = staging.number;
        let end = staging.count;

        // The state no longer counts these pieces, and new ones could get their keys.
        let is_replaced = |staged: &Staged| staged.number != number || staged.end > first;
        if let Some(replaced) = self.state.staged.take_if(|staged| is_replaced(staged)) {
            pieces.push_deletion(&mut self.batch, replaced)?;
        }
        let unsaved = unsaved_after(&self.state, batches, continues);
        let has_first = self.state.staged.is_some_and(|staged| staged.has_first);
        self.state.staged = Some(Staged { number, end, unsaved, has_first });

        let oldest = &batches[0];
        if first == 0 && oldest.body.len() <= FIRST_PIECE_BYTES_MAX {
            let piece = FirstPiece { flag: flag_of(oldest), body: oldest.body };
            let value = self.state.stored_with(piece, &self.config.name);
            self.opening = value.map(|value| (value, oldest.born_host));
        }
        let in_state = u32::from(self.opening.is_some());
        pieces.push(&mut self.batch, number, first + in_state, &batches[in_state as usize..])?;
        Ok(unsaved == 0)
    }

    /// The batches at the cursor: those of the request, or else this broker's. If the first one is
    /// missing, the cursor skips all the rest.
    fn next_batches(
        &mut self,
        topic: &Topic,
        sent: &[staging::Batch<'_>],
        batches_max: u32,
        has_append_time: bool,
    ) -> Result<Vec<Found>, Refusal> {
        let staging = self.state.transaction.as_mut().ok_or_else(malformed)?;
        let mut found = Vec::from_iter(sent.iter().map(Found::copy_of));
        if found.is_empty() && staging.copied < staging.count {
            if let (Some(pieces), Some((_, end))) = (self.pieces, staging.source(staging.copied)) {
                let divisor =
                    if topic.config.stores_kafka_batches() { 1 } else { USUAL_COMPRESSION };
                let limits = (STEP_BYTES_MAX / divisor, batches_max as usize);
                found = pieces.read_step(staging.number, staging.copied..end, limits)?;
            }
            if found.is_empty() {
                staging.lose_rest();
            }
        }

        if has_append_time {
            let now_ms = clock::now_ms();
            for batch in &mut found {
                let mut body = batch.body.to_vec();
                stored_batch::set_append_time(&mut body, now_ms);
                batch.body = body.into();
            }
        }
        Ok(found)
    }

    /// Pushes batches for their partition until the step is full, and advances the cursor.
    fn copy<'f>(
        &mut self,
        Partition { topic, queue_id }: &Partition,
        found: &'f [Found],
    ) -> Result<Vec<Copied<'f>>, Refusal> {
        let staging = self.state.transaction.as_mut().ok_or_else(malformed)?;
        self.batch.reserve(found.len(), found.iter().map(|batch| batch.body.len() + 256).sum());

        let mut copied = Vec::with_capacity(found.len());
        // A whole batch is opened too if the catalogue needs its records.
        let mut opened_bytes = 0;
        for batch in found {
            let before = self.batch.bytes();
            if before.max(opened_bytes) >= STEP_BYTES_MAX {
                break;
            }
            let has_labels = batch.has_labels && self.config.discovery;
            let source = Source { body: &batch.body, born_host: batch.born_host, has_labels };
            let form = Form::of(topic, source, Access::Blocking)?.ok_or_else(defect)?;
            opened_bytes += form.opened_bytes();
            // Without a flag, the batch does not count for the state of a producer.
            form.push(self.broker, self.config, &mut self.batch, topic, *queue_id, 0)?;

            staging.copied = staging.copied.saturating_add(batch.batch().pieces());
            copied.push(Copied { batch, form, stored_bytes: self.batch.bytes() - before });
        }
        Ok(copied)
    }

    /// Pushes the state as the last record. Deletes the pieces once no batch is left to copy.
    fn save(&mut self, queue: QueueRef, key: &str) -> Result<(), Refusal> {
        let transaction = self.state.transaction.as_ref();
        let has_ended =
            transaction.is_none_or(|staging| staging.is_closed && staging.copied >= staging.count);
        if let (Some(staged), Some(pieces)) =
            (self.state.staged.take_if(|_| has_ended), self.pieces)
        {
            pieces.push_deletion(&mut self.batch, staged)?;
        }
        if let Some(staged) = &mut self.state.staged {
            if let Some(pieces) = self.pieces.filter(|_| staged.has_first) {
                pieces.push_first(&mut self.batch, staged.number)?;
            }
            staged.unsaved = 0;
            staged.has_first = self.opening.is_some();
        }

        let store_host = self.broker.store_host;
        let alone = || self.state.stored_value(self.broker.store.level(), &self.config.name);
        let (value, born_host) = self.opening.take().unwrap_or_else(|| (alone(), store_host));
        let plain = NewMessage::plain(store_host, clock::now_ms(), &value);
        let message = NewMessage { flag: self.state.flag(), born_host, ..plain };
        push_value(self.broker, &mut self.batch, queue, key, message)
    }
}

/// Fails unless this broker has the partition. Returns it if the action has batches for it.
fn check_guard(
    broker: &Broker,
    config: &Config,
    guard: &Guard,
    action: Action,
    is_checked: bool,
) -> Result<Option<Partition>, Refusal> {
    copy::guarded(broker, guard)?;
    let is_checked = match action {
        Action::Save => return Ok(None),
        Action::Stage { .. } => is_checked,
        // The batches were checked when they were staged.
        Action::Commit { .. } => true,
    };

    copy::may_copy_to(broker, &guard.topic)?;
    let topic = checks::writable(broker, config, &guard.topic, false, is_checked)?;
    guard.bytes.map_or(Ok(()), |bytes| checks::size(config, &guard.topic, bytes))?;
    Ok(Some(Partition { topic, queue_id: guard.queue }))
}

/// The number of replicas that a topic demands. Fails if fewer are in sync.
fn replicas(broker: &Broker, topic: &Topic) -> Result<usize, Refusal> {
    if topic.send_limits.is_none() {
        return Ok(1);
    }
    commit::has_copies(broker, topic)
        .map_err(|refusal| Refusal { code: ReplyCode::NotEnoughReplicas, ..refusal })?;
    Ok(topic.copies())
}

/// Appends if the state is as expected, and its pieces are as `known`.
fn append(
    broker: &Broker,
    batch: &mut Batch,
    condition: &Condition,
    (pieces, known): (Option<Pieces<'_>>, Option<Staged>),
    now_ms: i64,
) -> Result<Appended, Refusal> {
    let compaction = &broker.state.compaction;
    let append = |batch: &mut Batch| {
        compaction.append(&broker.store, batch, condition, now_ms)?.map_err(|error| {
            broker.stats.flow.put_failed(&error, batch.len());
            match error {
                AppendError::DiskFull { .. } => {
                    Refusal { code: ReplyCode::DiskFull, ..refused(error) }
                }
                error => refused(error),
            }
        })
    };
    let Some(pieces) = pieces else { return append(batch) };

    let check = |keys: &Keys| {
        if known.is_none_or(|known| pieces.end_at(keys, known)) {
            return Ok(());
        }
        Err(Refusal::new(ReplyCode::PreconditionFailed, "the staged batches have changed"))
    };
    compaction.append_checked(&broker.store, (batch, pieces.queue), &check, &append)
}

fn malformed() -> Refusal {
    illegal("the change does not fit the state of its transaction".to_owned())
}
