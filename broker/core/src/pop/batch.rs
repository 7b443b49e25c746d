//! The messages of one pop reply by queue, and the header fields from which clients make receipt
//! handles.

use std::sync::Arc;

use broker_state::filters::Selection;
use broker_state::lanes::LaneView;
use broker_state::pops::event::{Event, Popped};
use broker_state::pops::ledger::Runs;
use broker_state::pops::{Kind, PopQueue};
use bytes::Bytes;
use protocol::record::{Record, at};
use remoting::clock;
use smallvec::SmallVec;
use store::{Access, QueueRef, Read};

use super::handle::retry_flag;
use crate::access::quotas::deliveries;
use crate::broker::Broker;

/// Limit (Consuming): Messages in a response that has the last redelivery but one of a message.
/// The last one is alone in its response.
const NEXT_TO_LAST_BATCH_MAX: usize = 8;

/// One message that was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message {
    pub retry: bool,
    pub queue_id: i32,
    pub offset: i64,
    pub bytes: u32,
    /// How often it was delivered before.
    pub times: i32,
}

/// The reads that need the disk before the next attempt.
pub(super) type Cold = SmallVec<ColdRead, 2>;

/// Messages of a queue that are not in memory.
#[derive(Clone, Copy, Debug)]
pub struct ColdRead {
    pub(super) queue: QueueRef,
    pub(super) offset: i64,
    pub(super) count: usize,
}

/// The messages that one attempt has collected so far.
#[derive(Debug)]
pub(super) struct PopBatch {
    pub(super) access: Access,
    pub(super) now_ms: i64,
    /// The limit of the group's quota, and of a [late redelivery](Self::admit). The request has its
    /// own.
    pub(super) messages_max: usize,
    /// The messages that the consumer gets together with this batch.
    pub(super) others: usize,
    pub(super) bytes_max: usize,
    pub(super) bytes: usize,
    pub(super) slices: Vec<Bytes>,
    pub(super) messages: Vec<Message>,
    /// The number of messages that remain in the visited queues.
    pub(super) rest: i64,
    /// The earliest time at which another attempt can find a message that this one could not take.
    pub(super) due_ms: Option<i64>,
    pub(super) cold: Cold,
    /// A queue has messages that must wait, for the group's allowance of cold reads or for another member.
    pub(super) is_held_back: bool,
    /// The scan of a queue reached its limit without finding a matching message.
    pub(super) more: bool,
    pub(super) dead: Vec<Dead>,
    pub(super) part: Part,
    /// `None` if the request takes all messages.
    pub(super) selection: Option<Selection>,
    /// The pop is ordered, and passes the messages of blocked message groups.
    pub(super) is_by_group: bool,
    /// The reads of the present queue that have found only such messages.
    pub(super) reads: u32,
}

/// The messages that are taken from a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Part {
    #[default]
    All,
    /// Only messages that were never delivered.
    Fresh,
    /// Only redeliveries.
    Again,
}

/// A message that was delivered too often.
#[derive(Debug)]
pub(super) struct Dead {
    pub(super) pop_queue: Arc<PopQueue>,
    pub(super) offset: i64,
    /// How often it was delivered.
    pub(super) times: i32,
    /// The pop time under which the broker holds it until it is a dead letter.
    pub(super) popped_ms: i64,
}

/// A redelivery that would exceed the group's limit of retries.
#[derive(Debug)]
pub(super) struct Exhausted {
    pub(super) offset: i64,
    /// How often it was delivered.
    pub(super) times: i32,
}

/// A [`Message`] without its queue.
#[derive(Debug)]
struct TakenMessage {
    offset: i64,
    bytes: u32,
    times: i32,
}

/// The messages that were taken from one queue.
#[derive(Debug, Default)]
pub(super) struct Taken {
    pub(super) again: Runs,
    pub(super) fresh: Runs,
    /// Messages in flight that the queue no longer has, or that no member selects any longer.
    pub(super) gone: Runs,
    /// The messages among `fresh` that are left for other members, or wait for their message group.
    pub(super) left: Vec<i64>,
    /// No further message may be taken, because the request is full or must keep the order.
    pub(super) is_closed: bool,
    pub(super) dead: Vec<Exhausted>,
    pub(super) bytes: usize,
    pub(super) slices: SmallVec<Bytes, 4>,
    messages: Vec<TakenMessage>,
}

impl Taken {
    /// The number of messages for the response.
    pub(super) fn count(&self) -> usize {
        self.messages.len()
    }

    /// The offset of each message, and the number of this delivery.
    pub(super) fn attempts(&self) -> impl Iterator<Item = (i64, i32)> {
        self.messages.iter().map(|message| (message.offset, message.times.saturating_add(1)))
    }

    pub(super) fn push(&mut self, offset: i64, record: Bytes, before: i32) {
        self.bytes += record.len();
        self.messages.push(TakenMessage { offset, bytes: record.len() as u32, times: before });
        self.slices.push(record);
    }

    pub(super) fn whole(&mut self, read: Read) {
        self.bytes += read.bytes;
        self.messages.extend(read.entries.iter().map(|entry| TakenMessage {
            offset: entry.queue_offset,
            bytes: entry.size,
            times: 0,
        }));
        self.slices.extend(read.slices);
    }
}

impl PopBatch {
    pub(super) fn new(broker: &Broker, access: Access) -> Self {
        Self {
            access,
            now_ms: clock::now_ms(),
            messages_max: usize::MAX,
            others: 0,
            bytes_max: broker.config.load().pull_bytes_max.max(1),
            bytes: 0,
            slices: Vec::new(),
            messages: Vec::new(),
            rest: 0,
            due_ms: None,
            cold: Cold::new(),
            is_held_back: false,
            more: false,
            dead: Vec::new(),
            part: Part::All,
            selection: None,
            is_by_group: false,
            reads: 0,
        }
    }

    /// A batch that takes no more than the group's quota allows at once.
    pub(super) fn within_quota(broker: &Broker, group: &str, topic: &str, access: Access) -> Self {
        let portion = deliveries::portion(broker, group, topic);
        let mut batch = Self::new(broker, access);
        batch.messages_max = portion.messages;
        batch.bytes_max = batch.bytes_max.min(portion.bytes);
        batch
    }

    pub(super) fn lanes(&self) -> Option<&LaneView> {
        self.selection.as_ref()?.lanes.as_ref()
    }

    pub(super) fn filters_differ(&self) -> bool {
        self.selection.as_ref().is_some_and(Selection::filters_differ)
    }

    /// The number of messages that a request for `max` can still take.
    pub(super) fn room(&self, max: usize) -> usize {
        max.min(self.messages_max) - self.messages.len()
    }

    /// Returns whether a message that was delivered `times` before can follow those of `taken`, and
    /// then limits the batch for it.
    ///
    /// A consumer that crashes on one message fails its whole batch. The last deliveries therefore
    /// have little or no company, so that only the cause of the failures becomes a dead letter.
    pub(super) fn admit(&mut self, taken: &Taken, times: i32, retry_max: i32) -> bool {
        let max = match retry_max.saturating_sub(times) {
            ..=0 if times > 0 => 1_usize,
            1 if times > 1 => NEXT_TO_LAST_BATCH_MAX,
            _ => return true,
        };
        let max = max.saturating_sub(self.others).min(self.messages_max);
        let fits = self.messages.len() + taken.messages.len() < max;
        if fits {
            self.messages_max = max;
        }
        fits
    }

    /// Records that a queue has messages which the request may take after `wait_ms`.
    pub(super) fn hold_back(&mut self, wait_ms: i64) {
        self.is_held_back = true;
        self.look_again(Some(self.now_ms + wait_ms));
    }

    /// Records a time at which another attempt can find a message.
    pub(super) fn look_again(&mut self, due_ms: Option<i64>) {
        if let Some(due_ms) = due_ms {
            self.due_ms = Some(self.due_ms.map_or(due_ms, |earlier| earlier.min(due_ms)));
        }
    }

    pub(super) fn event(&self, popped: Popped) -> Event {
        if self.is_by_group { Event::PoppedByGroup(popped) } else { Event::Popped(popped) }
    }

    /// Adds the messages that were taken from a queue.
    pub(super) fn put(&mut self, pop_queue: &PopQueue, taken: Taken) {
        let retry = pop_queue.kind == Kind::Retry;
        let queue_id = pop_queue.queue_id;
        let message = |TakenMessage { offset, bytes, times }| Message {
            retry,
            queue_id,
            offset,
            bytes,
            times,
        };
        self.messages.extend(taken.messages.into_iter().map(message));
        self.bytes += taken.bytes;
        self.slices.extend(taken.slices);
    }

    /// Writes the position in the light queue into each record that has a reconsume count.
    ///
    /// The Java client reads that position from the properties only if the count is 0. For other
    /// records it looks up the record's own queue id in the header, and fails if that queue is not
    /// listed.
    pub(super) fn locate_in_light_queue(&mut self) {
        let mut records: Vec<u8> = self.slices.concat();
        let mut start = 0;
        for message in &self.messages {
            let Ok((head, size)) = Record::decode(&records[start..]) else { break };
            if head.reconsume_times != 0 {
                let record = &mut records[start..];
                record[at::QUEUE_ID..][..4].copy_from_slice(&message.queue_id.to_be_bytes());
                record[at::QUEUE_OFFSET..][..8].copy_from_slice(&message.offset.to_be_bytes());
            }
            start += size;
        }
        self.slices = vec![records.into()];
    }
}

/// The header fields from which clients build receipt handles.
#[derive(Debug, Default)]
pub(super) struct OffsetInfo {
    /// `flag queue lowest-offset` for each queue.
    pub(super) starts: String,
    /// `flag queue offset,offset` for each queue, in the order of the records.
    pub(super) offsets: String,
    /// `flag qo<queue>%<offset> count` for each message that an ordered pop redelivers.
    pub(super) order_counts: String,
}

impl OffsetInfo {
    /// Describes the messages of a pop of `topic`. Each queue has exactly one entry, even if the
    /// pop took messages from it twice, because the Java client rejects a response with a repeated
    /// queue.
    pub(super) fn of(messages: &[Message], topic: &str, order: bool) -> Self {
        let mut info = Self::default();
        let mut queues: SmallVec<(bool, i32), 8> = SmallVec::new();
        for &Message { retry, queue_id, .. } in messages {
            if queues.contains(&(retry, queue_id)) {
                continue;
            }
            queues.push((retry, queue_id));

            let flag = retry_flag(retry, topic);
            let of_queue = messages
                .iter()
                .filter(|message| (message.retry, message.queue_id) == (retry, queue_id));
            let start = of_queue.clone().map(|message| message.offset).min().unwrap_or_default();

            let [mut queue, mut digits] = [itoa::Buffer::new(); 2];
            let queue = queue.format(queue_id);
            append(&mut info.starts, &[flag, " ", queue, " ", digits.format(start)]);
            append(&mut info.offsets, &[flag, " ", queue, " "]);
            for (index, Message { offset, times, .. }) in of_queue.enumerate() {
                let offset = digits.format(*offset);
                info.offsets.extend([if index == 0 { "" } else { "," }, offset]);
                if order && *times > 0 {
                    append(
                        &mut info.order_counts,
                        &[flag, " qo", queue, "%", offset, " ", &times.to_string()],
                    );
                }
            }
        }
        info
    }
}

fn append(list: &mut String, entry: &[&str]) {
    list.reserve(32);
    if !list.is_empty() {
        list.push(';');
    }
    list.extend(entry.iter().copied());
}

/// Copies a record with its reconsume count increased by `more`. Returns the copy and that count.
pub(super) fn delivered_again(record: &[u8], more: i32) -> Option<(Bytes, i32)> {
    let (head, _) = Record::decode(record).ok()?;
    let times = head.reconsume_times.saturating_add(more);
    let count_at = at::body_length(head.sys_flag) - 12;
    let mut copy = record.to_vec();
    copy.get_mut(count_at..count_at + 4)?.copy_from_slice(&times.to_be_bytes());
    Some((copy.into(), times))
}
