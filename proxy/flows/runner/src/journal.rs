//! The commit protocol of a task: takeover, fencing, lost answers, state records and snapshots.
//!
//! A task has one checkpoint, which is a key on its home broker. Every write is a conditional group
//! append: it replaces the checkpoint and stores other keys and messages with it, provided that the
//! checkpoint still has the offset that the writer expects.
//!
//! Larger data is cut into parts, which are numbered keys in three areas. Snapshots of the state
//! alternate between the first two areas, and changes follow their snapshot. The third area, the
//! overflow, holds output that exceeds one append or whose queue has moved to another broker.
//!
//! # States
//!
//! | state | in the broker | next step |
//! | --- | --- | --- |
//! | claimed | the checkpoint names a new owner | [`Journal::resume`] |
//! | committed | the checkpoint, its state and all its output | [`Journal::commit`] |
//! | written ahead | parts that the checkpoint does not count yet | the commit's last append |
//! | overflowing | a commit whose output is in the overflow | move the output to its topics |
//! | transferring | the same, and the record of a [`transfer`] | store it, or read its receipt |
//! | in doubt | an append whose answer was lost, or nothing | repeat the append |
//! | fenced | a checkpoint that may have changed | [`Journal::claim`] |
//!
//! A small commit is a single append, and leads from committed to committed.
//!
//! # Invariant
//!
//! The positions, the state and the output of a commit take effect together and exactly once. They
//! do so in the append that makes the checkpoint count their parts. Output in the overflow reaches
//! its topics later, but before the next commit begins.
//!
//! Only the last owner can write, because a claim changes the checkpoint's offset. The same
//! condition lets at most one copy of a repeated append through. If the repetition conflicts, the
//! owner and the sequence number in the checkpoint show whether the first copy was stored.
//!
//! # After a crash
//!
//! The next owner claims the checkpoint, which makes every append that is still under way at the
//! home broker fail. It settles a recorded transfer, sends the overflow from `overflow_sent` on,
//! and loads the state. Parts that were written ahead are ignored, and later commits overwrite or
//! delete them. The task then reads its inputs again from the committed positions.

#[cfg(test)]
mod simulation;
mod transfer;

use bytes::{Buf as _, BufMut as _, Bytes};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::checkpoint::{Checkpoint, Work};
use crate::wire;
pub(crate) use transfer::receipt_key;

/// The index of the area for output that did not fit into its commit.
const OVERFLOW: usize = 2;
/// How often a takeover is repeated at once if the previous owner commits in between.
const CLAIM_ATTEMPTS: usize = 20;
/// The number of parts that are read concurrently.
const READS_MAX: usize = 64;
/// An upper bound for the bytes that an append needs for a message besides its topic, properties
/// and body. It also keeps the number of messages in an append below the broker's limit.
const MESSAGE_OVERHEAD: usize = 128;

/// The broker that holds a task's keys.
pub(crate) trait Log {
    /// Stores `values` and `messages` together, provided that the last write of the first value's
    /// key has the offset `expected`. Returns the new offset of that key. An empty value deletes
    /// its key.
    async fn append(
        &self,
        expected: Option<i64>,
        values: &[(String, Bytes)],
        messages: &[Message],
    ) -> Result<i64, NotAppended>;

    /// Returns the offset and the value of a key. It never returns a write that a failover can
    /// remove.
    async fn read(&self, key: &str) -> worker::Result<Option<(i64, Bytes)>>;

    /// The broker that leads the queue of each message, if that is another one. The list is empty
    /// if there is none.
    async fn leaders(&self, messages: &[Message]) -> Vec<Option<String>>;

    /// The same interface to another broker, which [`Self::leaders`] has named.
    fn at(&self, broker: &str) -> Self;

    /// Converts a message that the broker refuses to a dead letter.
    fn reject(&self, message: &Message, reason: &str) -> worker::Result<Message>;

    /// Waits before a request is repeated.
    async fn pause(&self, reason: String);
}

#[derive(Debug)]
pub(crate) enum NotAppended {
    /// The key has another offset. Nothing was stored.
    Conflict,
    /// The group may have been stored, or may still be stored.
    Unknown(String),
    /// The message at this index is invalid. Nothing was stored.
    Invalid(usize, String),
    /// Nothing was stored.
    Refused(String),
}

/// The reason why a task cannot continue with the state in its memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Halt {
    /// The checkpoint may have changed, so the task must take it over again.
    Fenced,
    /// The task can start again from its last commit. Users see the reason.
    Wait(String),
}

impl From<worker::Error> for Halt {
    fn from(error: worker::Error) -> Self {
        Self::Wait(error.into())
    }
}

impl From<Halt> for worker::Error {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::Fenced => "another proxy has changed a checkpoint".into(),
            Halt::Wait(reason) => reason.into(),
        }
    }
}

/// A message for a queue of the task's home broker, or for a queue of a static topic that has
/// moved.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Message {
    pub(crate) topic: String,
    pub(crate) queue: i32,
    pub(crate) properties: Vec<u8>,
    pub(crate) body: Bytes,
    /// The number of the source queue and the offset of the source message, for a dead letter.
    pub(crate) origin: Option<(u32, i64)>,
}

/// The state that a commit writes.
#[derive(Debug, Clone)]
pub(crate) enum StateWrite {
    /// These bytes follow the stored state. They may be empty.
    Changes(Bytes),
    /// These bytes replace the stored state.
    Snapshot(Bytes),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// The size of one append, without the checkpoint and deletions.
    pub(crate) group_bytes: usize,
    /// The size of the value of one key.
    pub(crate) part_bytes: usize,
    /// The number of keys that one commit deletes in each area.
    pub(crate) deletions: u32,
}

/// Leaves room below the broker's 8 MiB for the checkpoint and the deletions.
pub(crate) const LIMITS: Limits =
    Limits { group_bytes: 6 << 20, part_bytes: 256 << 10, deletions: 1024 };

/// Limit (Running flows): Body of a message for a topic, a bus or a stateful step, in a flow that
/// commits exactly once. `maxMessageSize` also applies.
///
/// A message cannot span appends, and shares its append with the checkpoint and the deletions.
pub(crate) const BODY_BYTES_MAX: usize = 7680 << 10;

/// The exclusive right to commit for a task, until another owner takes it.
///
/// If the future of a method is dropped, the journal must be dropped too.
#[derive(Debug)]
pub(crate) struct Journal<L> {
    log: L,
    key: String,
    limits: Limits,
    /// The last committed checkpoint and its offset.
    checkpoint: Checkpoint,
    offset: Option<i64>,
}

/// The value of a numbered key in an area.
struct Part {
    area: usize,
    index: u32,
    bytes: Bytes,
}

/// A message of the overflow that another broker has refused.
struct InvalidMessage {
    index: usize,
    reason: String,
}

impl<L: Log> Journal<L> {
    /// Takes over a task. `owner` must differ in every call.
    pub(crate) async fn claim(
        log: L,
        key: String,
        owner: String,
        revision: i64,
        limits: Limits,
    ) -> Result<Self, Halt> {
        let mut journal =
            Self { log, key, limits, checkpoint: Checkpoint::default(), offset: None };

        for _ in 0..CLAIM_ATTEMPTS {
            let stored = read_checkpoint(&journal.log, &journal.key).await?;
            journal.offset = stored.as_ref().map(|(offset, _)| *offset);
            journal.checkpoint = stored.map(|(_, checkpoint)| checkpoint).unwrap_or_default();
            if journal.checkpoint.revision > revision {
                return Err(Halt::Wait("another proxy runs a newer revision of the flow".into()));
            }

            let owner = owner.clone();
            let next = Checkpoint {
                owner,
                revision,
                waiting: None,
                alterations: Vec::new(),
                ..journal.checkpoint.clone()
            };
            match journal.write(next, Vec::new(), &mut []).await {
                Err(Halt::Fenced) => {}
                outcome => return outcome.map(|()| journal),
            }
        }

        Err(Halt::Fenced)
    }

    pub(crate) fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// Finishes an interrupted commit, and returns the committed state. Call this before the first
    /// commit, and after [`Halt::Wait`].
    pub(crate) async fn resume(&mut self) -> Result<Vec<u8>, Halt> {
        if self.checkpoint.areas[OVERFLOW].parts > 0 {
            let stored = read_area(&self.log, &self.key, &self.checkpoint, OVERFLOW, 0).await;
            let stored = Bytes::from(self.unless_fenced(stored).await?);
            let messages = decode_messages(&stored).ok_or_else(damaged);
            let messages = self.unless_fenced(messages).await?;
            self.send_overflow(messages).await?;
        }

        let state = read_state(&self.log, &self.key, &self.checkpoint).await;
        self.unless_fenced(state).await
    }

    /// Stores progress, state and output. Either all of them take effect exactly once, or none.
    pub(crate) async fn commit(
        &mut self,
        work: Work,
        state: StateWrite,
        mut messages: Vec<Message>,
    ) -> Result<(), Halt> {
        let mut snapshots = self.checkpoint.snapshots;
        // The number of parts in each area that the new checkpoint will count.
        let mut valid = self.checkpoint.areas.map(|area| area.parts);
        let bytes = match state {
            StateWrite::Changes(bytes) => bytes,
            StateWrite::Snapshot(bytes) => {
                valid[0] = 0;
                valid[1] = 0;
                snapshots += 1;
                bytes
            }
        };
        let mut parts = self.cut(&bytes, state_area(snapshots), &mut valid);

        let mut overflow = Vec::new();
        let leaders = self.log.leaders(&messages).await;
        let has_moved = !leaders.is_empty();
        if has_moved {
            // The sort is stable, so each queue keeps its order.
            let mut sorted: Vec<_> = leaders.into_iter().zip(messages).collect();
            sorted.sort_by(|(one, _), (other, _)| one.cmp(other));
            messages = sorted.into_iter().map(|(_, message)| message).collect();
        }

        if has_moved || total_bytes(&messages) > self.limits.group_bytes {
            overflow = std::mem::take(&mut messages);
            parts.extend(self.cut(&encode_messages(&overflow), OVERFLOW, &mut valid));
        }

        // Write ahead the parts that do not fit into the last append.
        let room = self.limits.group_bytes - total_bytes(&messages);
        let per_group = (self.limits.group_bytes / self.limits.part_bytes).max(1);
        while parts.iter().map(|part| part.bytes.len()).sum::<usize>() > room {
            let ahead = parts.drain(..per_group.min(parts.len())).collect();
            let mut next = self.checkpoint.clone();
            let values = self.values(&mut next, ahead);
            self.write(next, values, &mut []).await?;
        }

        // This append is the commit.
        let mut next = Checkpoint { snapshots, work, ..self.checkpoint.clone() };
        for (area, parts) in next.areas.iter_mut().zip(valid) {
            area.parts = parts;
        }
        let mut values = self.values(&mut next, parts);
        self.delete_unused(&mut next, &mut values);
        self.write(next, values, &mut messages).await?;

        self.send_overflow(overflow).await
    }

    /// Stores the reason why the task waits, if it has changed.
    pub(crate) async fn report(
        &mut self,
        waiting: Option<String>,
        alterations: Vec<flow::api::FlowAlteration>,
    ) -> Result<(), Halt> {
        if waiting == self.checkpoint.waiting && alterations == self.checkpoint.alterations {
            return Ok(());
        }
        let next = Checkpoint { waiting, alterations, ..self.checkpoint.clone() };
        self.write(next, Vec::new(), &mut []).await
    }

    /// Moves the messages of the overflow area to their topics, in several appends.
    async fn send_overflow(&mut self, mut messages: Vec<Message>) -> Result<(), Halt> {
        let total = messages.len();
        let mut leaders = self.log.leaders(&messages).await;
        leaders.resize(total, None);

        let mut invalid: Option<InvalidMessage> = None;
        while self.checkpoint.has_overflow() {
            let mut next = self.checkpoint.clone();
            let first = next.overflow_sent.min(total);

            // The result of the last transfer is unknown, so its receipt decides.
            if let Some(begun) = next.transfer.take() {
                let stored = transfer::settle(&self.log, &self.key, &begun, &mut next).await?;
                self.write_sent(next, stored, total, &mut []).await?;
                continue;
            }

            if let Some(InvalidMessage { reason, .. }) =
                invalid.take_if(|message| message.index == first)
            {
                let letter = self.log.reject(&messages[first], &reason)?;
                count_as_dead(&mut next.work);
                self.write_sent(next, 1, total, &mut [letter]).await?;
                continue;
            }

            // One append takes the following messages for the same broker, as far as they fit.
            let end = invalid.as_ref().map_or(total, |message| message.index);
            let mut bytes = 0;
            let fitting = (first..end).take_while(|index| {
                bytes += messages[*index].bytes();
                bytes <= self.limits.group_bytes && leaders[*index] == leaders[first]
            });
            let count = fitting.count().max(1).min(total - first);
            let sent = &mut messages[first..first + count];

            let Some(broker) = leaders.get(first).cloned().flatten() else {
                self.write_sent(next, count, total, sent).await?;
                continue;
            };

            // The checkpoint records the transfer first, so that a new owner can settle it.
            let begun = transfer::begin(broker, count, &next);
            self.write(Checkpoint { transfer: Some(begun.clone()), ..next }, Vec::new(), &mut [])
                .await?;

            let mut next = Checkpoint { transfer: None, ..self.checkpoint.clone() };
            match transfer::store(&self.log, &self.key, &begun, &mut next, sent).await {
                Ok(()) => self.write_sent(next, count, total, &mut []).await?,
                Err(NotAppended::Invalid(index, reason)) => {
                    invalid = Some(InvalidMessage { index: first + index, reason });
                }
                Err(NotAppended::Conflict) => {}
                Err(NotAppended::Unknown(reason) | NotAppended::Refused(reason)) => {
                    return Err(Halt::Wait(reason));
                }
            }
        }
        Ok(())
    }

    /// Records that `count` more of the `total` messages in the overflow area are stored, and
    /// stores `messages`.
    async fn write_sent(
        &mut self,
        mut next: Checkpoint,
        count: usize,
        total: usize,
        messages: &mut [Message],
    ) -> Result<(), Halt> {
        let mut values = Vec::new();

        next.overflow_sent += count;
        if next.overflow_sent >= total {
            next.areas[OVERFLOW].parts = 0;
            next.overflow_sent = 0;
            self.delete_unused(&mut next, &mut values);
        }

        self.write(next, values, messages).await
    }

    /// Replaces the checkpoint, together with other keys and messages.
    async fn write(
        &mut self,
        mut next: Checkpoint,
        mut values: Vec<(String, Bytes)>,
        messages: &mut [Message],
    ) -> Result<(), Halt> {
        let stays_consistent = is_consistent(&next) || !is_consistent(&self.checkpoint);
        assert!(stays_consistent, "a checkpoint counts only stored parts, of one snapshot");

        next.sequence = self.checkpoint.sequence + 1;
        values.insert(0, (self.key.clone(), next.encode()));

        let mut is_in_doubt = false;
        let offset = loop {
            match self.log.append(self.offset, &values, messages).await {
                Ok(offset) => break offset,
                // Repeating the request is safe, because the condition lets only one copy through.
                Err(NotAppended::Unknown(reason)) => {
                    is_in_doubt = true;
                    self.log.pause(reason).await;
                }
                Err(NotAppended::Conflict) if is_in_doubt => {
                    break self.offset_if_current(&next).await?;
                }
                Err(NotAppended::Conflict) => return Err(Halt::Fenced),
                // An earlier copy may still arrive. Only a new takeover rules that out.
                Err(_) if is_in_doubt => return Err(Halt::Fenced),
                Err(NotAppended::Refused(reason)) => return Err(Halt::Wait(reason)),
                Err(NotAppended::Invalid(index, reason)) => {
                    let Some(message) = messages.get_mut(index) else {
                        return Err(Halt::Wait(reason));
                    };
                    *message = self.log.reject(message, &reason)?;
                    count_as_dead(&mut next.work);
                    values[0].1 = next.encode();
                }
            }
        };

        self.checkpoint = next;
        self.offset = Some(offset);
        Ok(())
    }

    /// Returns the offset of `written` if it is the stored checkpoint, and [`Halt::Fenced`]
    /// otherwise.
    async fn offset_if_current(&self, written: &Checkpoint) -> Result<i64, Halt> {
        loop {
            match read_checkpoint(&self.log, &self.key).await {
                Ok(Some((offset, stored)))
                    if (&stored.owner, stored.sequence) == (&written.owner, written.sequence) =>
                {
                    return Ok(offset);
                }
                Ok(_) => return Err(Halt::Fenced),
                Err(error) => self.log.pause(error.into()).await,
            }
        }
    }

    /// Discards the result of reading parts if another owner may have replaced some of them.
    async fn unless_fenced<T>(&self, read: worker::Result<T>) -> Result<T, Halt> {
        if self.checkpoint.areas.iter().any(|area| area.parts > 0) {
            self.offset_if_current(&self.checkpoint).await?;
        }
        read.map_err(Halt::from)
    }

    /// Cuts bytes into parts that follow the valid parts of an area.
    fn cut(&self, bytes: &Bytes, area: usize, valid: &mut [u32; 3]) -> Vec<Part> {
        let parts = wire::parts(bytes, self.limits.part_bytes).zip(valid[area]..);
        let parts: Vec<Part> = parts.map(|(bytes, index)| Part { area, index, bytes }).collect();
        valid[area] += parts.len() as u32;
        parts
    }

    /// Returns the keys and values of parts, and records in `next` that these keys exist.
    fn values(&self, next: &mut Checkpoint, parts: Vec<Part>) -> Vec<(String, Bytes)> {
        let value = |Part { area, index, bytes }| {
            let is_free = index >= self.checkpoint.areas[area].parts;
            assert!(
                is_free || !is_consistent(&self.checkpoint),
                "a committed part is not replaced"
            );

            next.areas[area].keys = next.areas[area].keys.max(index + 1);
            (part_key(&self.key, area, index), bytes)
        };
        parts.into_iter().map(value).collect()
    }

    /// Adds deletions for keys that `next` does not count, up to the limit for one commit.
    fn delete_unused(&self, next: &mut Checkpoint, values: &mut Vec<(String, Bytes)>) {
        for (number, area) in next.areas.iter_mut().enumerate() {
            let kept = area.parts.max(area.keys.saturating_sub(self.limits.deletions));
            let deletion = |index| (part_key(&self.key, number, index), Bytes::new());
            values.extend((kept..area.keys).map(deletion));
            area.keys = kept;
        }
    }
}

impl Message {
    fn bytes(&self) -> usize {
        self.topic.len() + self.properties.len() + self.body.len() + MESSAGE_OVERHEAD
    }
}

fn total_bytes(messages: &[Message]) -> usize {
    messages.iter().map(Message::bytes).sum()
}

/// Counts a message as a dead letter that was counted as written.
fn count_as_dead(work: &mut Work) {
    work.counts.written = work.counts.written.saturating_sub(1);
    work.counts.dead += 1;
}

/// Returns a task's checkpoint and its offset.
pub(crate) async fn read_checkpoint(
    log: &impl Log,
    key: &str,
) -> worker::Result<Option<(i64, Checkpoint)>> {
    let Some((offset, bytes)) = log.read(key).await? else { return Ok(None) };
    let checkpoint = Checkpoint::decode(&bytes)
        .map_err(|error| format!("the checkpoint `{key}` cannot be read: {error}"))?;
    Ok(Some((offset, checkpoint)))
}

/// Returns the last snapshot and the changes after it. The result is valid only if no snapshot was
/// committed meanwhile.
pub(crate) async fn read_state(
    log: &impl Log,
    key: &str,
    checkpoint: &Checkpoint,
) -> worker::Result<Vec<u8>> {
    read_changes(log, key, checkpoint, None).await
}

/// Like [`read_state`], but omits the state of an earlier checkpoint that has the same snapshot.
pub(crate) async fn read_changes(
    log: &impl Log,
    key: &str,
    checkpoint: &Checkpoint,
    earlier: Option<&Checkpoint>,
) -> worker::Result<Vec<u8>> {
    let area = state_area(checkpoint.snapshots);
    let first = earlier.map_or(0, |earlier| earlier.areas[area].parts);
    read_area(log, key, checkpoint, area, first).await
}

/// Returns all keys that a checkpoint refers to, and its own key.
pub(crate) fn keys(key: &str, checkpoint: &Checkpoint) -> Vec<String> {
    let areas = checkpoint.areas.iter().enumerate();
    let parts = areas.flat_map(|(number, area)| (0..area.keys).map(move |index| (number, index)));
    parts.map(|(area, index)| part_key(key, area, index)).chain([key.to_owned()]).collect()
}

/// Returns the keys that have the state of a checkpoint.
pub fn state_keys(key: &str, checkpoint: &Checkpoint) -> Vec<String> {
    let areas = checkpoint.areas[..OVERFLOW].iter().enumerate();
    let parts = areas.flat_map(|(number, area)| (0..area.parts).map(move |index| (number, index)));
    parts.map(|(area, index)| part_key(key, area, index)).collect()
}

async fn read_area(
    log: &impl Log,
    key: &str,
    checkpoint: &Checkpoint,
    area: usize,
    first: u32,
) -> worker::Result<Vec<u8>> {
    let read = |index| async move { log.read(&part_key(key, area, index)).await };
    let mut parts = stream::iter(first..checkpoint.areas[area].parts).map(read).buffered(READS_MAX);

    let mut bytes = Vec::new();
    while let Some(part) = parts.try_next().await? {
        let (_, part) = part.ok_or_else(damaged)?;
        bytes.extend_from_slice(&part);
    }
    Ok(bytes)
}

pub(crate) fn damaged() -> worker::Error {
    "the stored state is incomplete or damaged; discard it with `ferromq flow reset`".into()
}

/// Only a damaged checkpoint lacks this property.
fn is_consistent(checkpoint: &Checkpoint) -> bool {
    let spare_area = state_area(checkpoint.snapshots) ^ 1;
    checkpoint.areas[spare_area].parts == 0
        && checkpoint.areas.iter().all(|area| area.parts <= area.keys)
}

fn state_area(snapshots: u64) -> usize {
    (snapshots % 2) as usize
}

/// Keys are reused, so that their number in the broker's memory stays bounded.
fn part_key(key: &str, area: usize, index: u32) -> String {
    format!("{key}#{area}.{index}")
}

pub(crate) fn encode_messages(messages: &[Message]) -> Bytes {
    let mut buffer = Vec::with_capacity(total_bytes(messages));
    for message in messages {
        let (queue, offset) = message.origin.unwrap_or((u32::MAX, 0));
        buffer.put_i32(message.queue);
        buffer.put_u32(queue);
        buffer.put_i64(offset);

        for part in [message.topic.as_bytes(), &message.properties, &message.body] {
            wire::put(&mut buffer, part);
        }
    }
    buffer.into()
}

pub(crate) fn decode_messages(stored: &Bytes) -> Option<Vec<Message>> {
    let mut rest = &stored[..];
    let mut messages = Vec::new();
    while !rest.is_empty() {
        let queue = rest.try_get_i32().ok()?;
        let origin = (rest.try_get_u32().ok()?, rest.try_get_i64().ok()?);
        messages.push(Message {
            queue,
            origin: Some(origin).filter(|(queue, _)| *queue != u32::MAX),
            topic: String::from_utf8(wire::take(&mut rest)?.to_vec()).ok()?,
            properties: wire::take(&mut rest)?.to_vec(),
            body: stored.slice_ref(wire::take(&mut rest)?),
        });
    }
    Some(messages)
}
