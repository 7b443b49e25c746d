//! Turns consecutive source messages into copies, and into the checkpoint that belongs to them.

use std::fmt;
use std::ops::Range;

use protocol::copies::CopyEntry;
use protocol::mirrors::{Moved, NewCopy};
use protocol::properties::{self, name};
use protocol::record::Record;

use crate::checkpoint::{Checkpoint, LastRead};
use crate::mark::{self, Mark, Place, Subject};
use crate::moves;
use crate::rewrite::{self, Hop, Position};

/// Returns the target's name of a source topic, or `None` if the mirror does not copy that topic.
pub type Rename<'a> = &'a (dyn Fn(&str) -> Option<String> + Sync);

/// One source queue of a mirror, and the queue that receives its copies.
#[derive(Clone, Copy)]
pub struct Route<'a> {
    pub hop: Hop<'a>,
    pub source_broker: &'a str,
    pub source_queue: i32,
    pub target_topic: &'a str,
    pub target_queue: i32,
    /// Set for retry and dead-letter topics, whose messages are copied only if their original topic is mirrored.
    pub originals: Option<Rename<'a>>,
}

/// The copies of the source messages that follow a checkpoint.
#[derive(Debug)]
pub struct Batch<'a> {
    route: Route<'a>,
    /// The checkpoint after all copies.
    end: Checkpoint,
    copies: Vec<Item<'a>>,
    /// The properties of all copies, one after another.
    properties: Vec<u8>,
    bytes: usize,
    shares_born_time: bool,
    mirror_id: Option<&'a str>,
}

#[derive(Debug)]
struct Item<'a> {
    record: Record<'a>,
    properties: Range<usize>,
    born_ms: i64,
    /// The source message that was read before this one.
    before: Option<LastRead>,
    /// The checkpoint's `excess` before this copy.
    excess: u64,
}

impl<'a> Batch<'a> {
    pub fn new(route: Route<'a>, start: &Checkpoint) -> Self {
        let end = Checkpoint { blocked: None, ..start.clone() };
        let (copies, properties) = Default::default();
        Self { route, end, copies, properties, bytes: 0, shares_born_time: false, mirror_id: None }
    }

    /// Leaves out the messages that this mirror had passed before a retirement moved them.
    pub fn skip_moved(&mut self, mirror_id: &'a str) {
        self.mirror_id = Some(mirror_id);
    }

    /// Gives all further copies the born time of the first, because a batch send has only one. Each copy keeps its own
    /// born time in the property `BORN_TIMESTAMP`.
    pub fn share_born_time(&mut self) {
        self.shares_born_time = true;
    }

    /// The number of copies.
    pub fn len(&self) -> usize {
        self.copies.len()
    }

    pub fn is_empty(&self) -> bool {
        self.copies.is_empty()
    }

    /// The size of the copies in a request.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the next source message. A message that the checkpoint has passed already is ignored.
    pub fn add(&mut self, record: Record<'a>) {
        if record.queue_offset < self.end.next {
            return;
        }
        self.end.next = record.queue_offset + 1;
        let before = self.end.last.replace(LastRead::of(&record));
        let route = self.route;
        let mark = Mark::of(&record);
        let is_copied = Moved::of(&record, route.source_broker).is_some_and(|moved| {
            moved.mirrors.split(',').any(|id| Some(id) == self.mirror_id)
                && moves::note(&mut self.end.moved, &moved, record.queue_offset)
        });
        if !route.hop.admits(mark.as_ref()) {
            self.end.filtered_before = self.end.next;
            return;
        }
        if is_copied {
            return;
        }
        let original = match route.originals.zip(rewrite::original_topic(&record)) {
            None => None,
            Some((rename, topic)) => {
                let Some(renamed) = rename(topic) else { return };
                Some(renamed)
            }
        };
        let start = self.properties.len();
        rewrite::keep_properties(&record, original.as_deref(), &mut self.properties);
        let own_ms = born_ms(&record);
        let shared = self.copies.first().filter(|_| self.shares_born_time);
        let born_ms = shared.map_or(own_ms, |first| first.born_ms);
        if born_ms != own_ms && !properties::contains(record.properties, name::BORN_TIMESTAMP) {
            let own = own_ms.to_string();
            properties::append(&mut self.properties, name::BORN_TIMESTAMP, own.as_bytes());
        }
        if let Some(stored_ms) =
            mark.map_or(Some(record.store_timestamp), |_| mark::stored_ms(&record))
        {
            properties::append(
                &mut self.properties,
                mark::STORED,
                stored_ms.to_string().as_bytes(),
            );
        }
        let from = Place {
            site: route.hop.from_site,
            broker: route.source_broker,
            queue: route.source_queue,
            generation: self.end.generation,
            offset: record.queue_offset,
        };
        let subject = Subject {
            topic: route.target_topic,
            born_ms,
            reconsume_times: record.reconsume_times.max(0),
        };
        let position = Position { from, sequence: self.end.sequence };
        rewrite::add_mark(mark.as_ref(), position, subject, &mut self.properties);
        self.end.sequence += 1;

        let excess = self.end.excess;
        let new = NewCopy { original: &record, topic: route.target_topic, born_ms };
        self.end.excess = new.add_size(excess, &mut self.properties, start);

        let copy =
            Item { record, properties: start..self.properties.len(), born_ms, before, excess };
        self.bytes += self.entry(&copy).encoded_bytes();
        self.copies.push(copy);
    }

    /// Records that the source has no further messages below `offset`.
    pub fn reach(&mut self, offset: i64) {
        self.end.next = self.end.next.max(offset);
    }

    /// Returns the copies in their order.
    pub fn entries(&self) -> impl Iterator<Item = CopyEntry<'_>> {
        self.copies.iter().map(|copy| self.entry(copy))
    }

    /// Returns the source message of each copy.
    pub fn sources(&self) -> impl Iterator<Item = &Record<'a>> {
        self.copies.iter().map(|copy| &copy.record)
    }

    /// Returns the checkpoint that holds when the target has the first `count` copies.
    pub fn checkpoint(&self, count: usize) -> Checkpoint {
        let Some(missing) = self.copies.get(count) else { return self.end.clone() };
        Checkpoint {
            next: missing.record.queue_offset,
            last: missing.before,
            excess: missing.excess,
            sequence: self.end.sequence - (self.copies.len() - count) as u64,
            ..self.end.clone()
        }
    }

    fn entry<'s>(&'s self, item: &Item<'s>) -> CopyEntry<'s> {
        let Item { record, properties, born_ms, .. } = item;
        let Route { target_topic, target_queue, .. } = self.route;
        let properties = &self.properties[properties.clone()];
        let mut entry = CopyEntry::of(record, target_topic, target_queue, properties);
        entry.message.sys_flag = rewrite::kept_sys_flag(record.sys_flag);
        entry.born_ms = *born_ms;
        entry.reconsume_times = record.reconsume_times.max(0);
        entry
    }
}

/// A broker replaces a born time of 0, which would break the seal.
fn born_ms(record: &Record<'_>) -> i64 {
    if record.born_timestamp == 0 { record.store_timestamp.max(1) } else { record.born_timestamp }
}

impl fmt::Debug for Route<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { source_broker, source_queue, target_topic, target_queue, .. } = self;
        write!(f, "{source_broker}/{source_queue} to {target_topic}/{target_queue}")
    }
}

#[cfg(test)]
mod tests;
