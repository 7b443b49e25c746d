//! The messages of one pop reply by queue, and the header fields from which clients make receipt handles.

use std::sync::Arc;

use bytes::Bytes;
use protocol::record::{Record, at};
use remoting::clock;
use smallvec::SmallVec;
use store::{Access, QueueRef, Read};

use crate::broker::Broker;
use crate::state::pops::ledger::Runs;
use crate::state::pops::{Kind, PopQueue};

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

/// What has to be read from disk.
pub(super) type Cold = SmallVec<[(QueueRef, i64, usize); 2]>;

/// What is being put together for one request.
#[derive(Debug)]
pub(super) struct PopBatch {
    pub(super) access: Access,
    pub(super) now_ms: i64,
    pub(super) bytes_max: usize,
    pub(super) bytes: usize,
    pub(super) slices: Vec<Bytes>,
    pub(super) messages: Vec<Message>,
    pub(super) start_offsets: String,
    pub(super) offsets: String,
    pub(super) order_counts: String,
    pub(super) rest: i64,
    pub(super) due_ms: Option<i64>,
    pub(super) cold: Cold,
    /// A queue has cold messages, which the group may not have yet.
    pub(super) is_held_back: bool,
    /// A queue has more than a look goes through, and nothing so far of what is wanted.
    pub(super) more: bool,
    pub(super) dead: Vec<Dead>,
    pub(super) part: Part,
}

/// What is taken of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Part {
    #[default]
    All,
    /// What was never delivered.
    Fresh,
    /// What is delivered again.
    Again,
}

/// A message that was delivered too often.
#[derive(Debug)]
pub(super) struct Dead {
    pub(super) pop_queue: Arc<PopQueue>,
    pub(super) offset: i64,
    /// How often it was delivered.
    pub(super) times: i32,
    /// When the broker took it for itself.
    pub(super) popped_ms: i64,
}

/// What one queue gives.
#[derive(Debug, Default)]
pub(super) struct Taken {
    pub(super) again: Runs,
    pub(super) fresh: Runs,
    pub(super) gone: Runs,
    /// Offset, and how often it was delivered.
    pub(super) dead: Vec<(i64, i32)>,
    pub(super) bytes: usize,
    pub(super) slices: SmallVec<[Bytes; 4]>,
    /// Offset, bytes, and how often it was delivered before.
    pub(super) messages: Vec<(i64, u32, i32)>,
}

impl Taken {
    pub(super) fn push(&mut self, offset: i64, record: Bytes, before: i32) {
        self.bytes += record.len();
        self.messages.push((offset, record.len() as u32, before));
        self.slices.push(record);
    }

    pub(super) fn whole(&mut self, read: Read) {
        self.bytes += read.bytes;
        self.messages.extend(read.entries.iter().map(|entry| (entry.queue_offset, entry.size, 0)));
        self.slices.extend(read.slices);
    }
}

impl PopBatch {
    pub(super) fn new(broker: &Broker, access: Access) -> Self {
        Self {
            access,
            now_ms: clock::now_ms(),
            bytes_max: broker.config.load().pull_bytes_max.max(1),
            bytes: 0,
            slices: Vec::new(),
            messages: Vec::new(),
            start_offsets: String::new(),
            offsets: String::new(),
            order_counts: String::new(),
            rest: 0,
            due_ms: None,
            cold: Cold::new(),
            is_held_back: false,
            more: false,
            dead: Vec::new(),
            part: Part::All,
        }
    }

    /// A queue has cold messages that the group may have in so many milliseconds.
    pub(super) fn hold_back(&mut self, wait_ms: i64) {
        self.is_held_back = true;
        self.due_ms = Some(self.due_ms.unwrap_or(i64::MAX).min(self.now_ms + wait_ms));
    }

    /// Adds what a queue gave, with the words from which clients make their handles.
    pub(super) fn put(&mut self, pop_queue: &PopQueue, taken: Taken, order: bool) {
        use std::fmt::Write;
        let Some(first) = taken.messages.iter().map(|(offset, ..)| *offset).min() else { return };
        let flag = i32::from(pop_queue.kind == Kind::Retry);
        let queue_id = pop_queue.queue_id;
        for text in [&mut self.start_offsets, &mut self.offsets] {
            if !text.is_empty() {
                text.push(';');
            }
        }
        write!(self.start_offsets, "{flag} {queue_id} {first}").expect("memory takes text");
        write!(self.offsets, "{flag} {queue_id} ").expect("memory takes text");
        let retry = pop_queue.kind == Kind::Retry;
        for (index, (offset, bytes, before)) in taken.messages.iter().copied().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            write!(self.offsets, "{comma}{offset}").expect("memory takes text");
            if order && before > 0 {
                let semicolon = if self.order_counts.is_empty() { "" } else { ";" };
                write!(self.order_counts, "{semicolon}{flag} qo{queue_id}%{offset} {before}")
                    .expect("memory takes text");
            }
            self.messages.push(Message { retry, queue_id, offset, bytes, times: before });
        }
        self.bytes += taken.bytes;
        self.slices.extend(taken.slices);
    }
}

/// A copy of a record that says it was delivered `more` times before, beyond what it says already.
pub(super) fn delivered_again(record: &[u8], more: i32) -> Option<(Bytes, i32)> {
    let (head, _) = Record::decode(record).ok()?;
    let times = head.reconsume_times.saturating_add(more);
    let pop_queue = at::body_length(head.sys_flag) - 12;
    let mut copy = record.to_vec();
    copy.get_mut(pop_queue..pop_queue + 4)?.copy_from_slice(&times.to_be_bytes());
    Some((copy.into(), times))
}
