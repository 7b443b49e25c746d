//! The messages of two queues as the translation sees them, and a cache of those that it has read.

use std::collections::BTreeMap;

/// The number of messages in one read. RocketMQ returns no more.
pub(super) const PAGE: i64 = 32;
/// The cache of one queue is emptied when it has this many messages.
const CACHED_MAX: usize = 8192;

/// One of the two queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Source,
    Target,
}

/// The queue in which a message was first stored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub site: String,
    pub broker: String,
    pub queue: i32,
}

/// The place in the source queue from which a message was copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hop {
    pub generation: u32,
    pub offset: i64,
    pub sequence: u64,
}

/// The facts about a stored message that the translation uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    pub offset: i64,
    pub born_ms: i64,
    pub stored_ms: i64,
    /// The origin and the message's offset there, or `None` for a message that mirrors do not copy.
    pub origin: Option<(Origin, i64)>,
    /// A hash of the message id and the reconsume count, if the message has an id.
    pub identity: Option<u64>,
    /// Whether a switch has scheduled the message. Its origin site delivers a message with the same identity.
    pub is_scheduled: bool,
    /// Whether the message was first stored in the queue from which it was read.
    pub is_local: bool,
    /// Set if the message is in the target queue and was copied from the source queue.
    pub hop: Option<Hop>,
    /// The store time at the source, if the message has a `hop` and was born there.
    pub source_ms: Option<i64>,
}

/// The result of a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Page {
    /// The first messages at or after the requested offset, in order.
    Messages(Vec<Message>),
    /// There is no such message. The queue ends at this offset.
    End(i64),
}

/// Reads the source queue and the target queue.
pub trait Reader {
    type Error;

    /// Reads up to about `count` messages. Offsets without a message, such as those below the queue's minimum, are skipped.
    fn read(
        &mut self,
        side: Side,
        offset: i64,
        count: i64,
    ) -> impl Future<Output = Result<Page, Self::Error>> + Send;
}

/// The reason why a read returned nothing.
#[derive(Debug)]
pub(super) enum Interrupt<E> {
    Limit,
    Failed(E),
}

/// A reader with a cache and a limit of reads.
#[derive(Debug)]
pub(super) struct Pages<R> {
    reader: R,
    reads_left: usize,
    /// For each side, the messages by offset, each with the lowest offset at which a read returns it first.
    cached: [BTreeMap<i64, (i64, Message)>; 2],
}

impl<R: Reader> Pages<R> {
    pub(super) fn new(reader: R) -> Self {
        Self { reader, reads_left: 0, cached: Default::default() }
    }

    pub(super) fn allow(&mut self, reads: usize) {
        self.reads_left = reads;
    }

    pub(super) fn reads_left(&self) -> usize {
        self.reads_left
    }

    /// Returns the first message at or after `offset`, or else the end of the queue. A read fetches `count` messages.
    pub(super) async fn at(
        &mut self,
        side: Side,
        offset: i64,
        count: i64,
    ) -> Result<Result<Message, i64>, Interrupt<R::Error>> {
        let cached = &mut self.cached[side as usize];
        if let Some((_, (from, message))) = cached.range(offset..).next()
            && *from <= offset
        {
            return Ok(Ok(message.clone()));
        }
        self.reads_left = self.reads_left.checked_sub(1).ok_or(Interrupt::Limit)?;
        let mut messages = match self.reader.read(side, offset, count).await {
            Ok(Page::Messages(messages)) => messages,
            Ok(Page::End(end)) => return Ok(Err(end)),
            Err(error) => return Err(Interrupt::Failed(error)),
        };
        messages.retain(|message| message.offset >= offset);
        let first = messages.first().cloned().ok_or(offset);
        if cached.len() >= CACHED_MAX {
            cached.clear();
        }
        let mut from = offset;
        for message in messages {
            let next = message.offset + 1;
            cached.insert(message.offset, (from, message));
            from = next;
        }
        Ok(first)
    }
}
