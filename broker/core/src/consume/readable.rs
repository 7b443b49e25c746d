//! The view of a queue for consumers and tools: as stored, or, for a compacted topic, the last
//! message of each key.

use std::io;

use broker_state::compaction::View;
use broker_state::topics::Topic;
use protocol::attributes;
use protocol::frame::Command;
use protocol::header::pull::BEGIN_SNAPSHOT;
use protocol::record::Record;
use remoting::clock;
use store::{Access, Boundary, Filter, Limits, QueueRef, Read, Status};

use crate::broker::Broker;
use crate::readers;

#[derive(Clone, Copy, Debug)]
pub struct Readable<'b> {
    broker: &'b Broker,
    queue: QueueRef,
    /// `None` unless the topic is compacted.
    view: Option<View>,
}

impl<'b> Readable<'b> {
    pub fn new(broker: &'b Broker, queue: QueueRef) -> Self {
        let topic = broker.state.topics.made(broker.store.queue_name(queue).0);
        topic.map_or(Self { broker, queue, view: None }, |topic| Self::of(broker, &topic, queue))
    }

    /// Like [`Self::new`], for a caller that already has the topic.
    pub fn of(broker: &'b Broker, topic: &Topic, queue: QueueRef) -> Self {
        Self { broker, queue, view: topic.is_compacted.then_some(View::NEWEST) }
    }

    /// The view that also has the replaced messages of a compacted topic, up to the topic's
    /// compaction lag, and for as long as a reader has yet to see them.
    pub fn with_replaced(self, topic: &Topic) -> Self {
        if !may_show_replaced(topic) {
            return self;
        }

        let lag_ms = attributes::compaction_lag_ms(&topic.config.attributes);
        let all_since_ms = clock::now_ms().saturating_sub(lag_ms);
        let (_, queue_id) = self.broker.store.queue_name(self.queue);
        let unread = readers::unread_changes(self.broker, &topic.name, queue_id);
        Self { view: Some(View { all_since_ms, unread, snapshot_end: None }), ..self }
    }

    /// The view of a compacted topic when the snapshot with this end began.
    pub fn of_snapshot(self, topic: &Topic, end: i64) -> Self {
        if !may_show_replaced(topic) {
            return self;
        }
        Self { view: Some(View { snapshot_end: Some(end), ..View::NEWEST }), ..self }
    }

    pub fn read(
        self,
        offset: i64,
        limits: Limits,
        access: Access,
        filter: impl Filter,
    ) -> io::Result<Read> {
        let Broker { store, state, .. } = self.broker;
        if let Some(view) = self.view {
            return state.compaction.read(
                store,
                (self.queue, view),
                offset,
                limits,
                access,
                filter,
            );
        }

        let read = store.read(self.queue, offset, limits, access, filter)?;
        if let Some(offset) = read.ahead
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let store = store.clone();
            let queue = self.queue;
            runtime.spawn_blocking(move || store.read_ahead(queue, offset));
        }
        Ok(read)
    }

    pub fn min_offset(self) -> i64 {
        let Broker { store, state, .. } = self.broker;
        if self.view.is_some() {
            return state.compaction.min_offset(store, self.queue);
        }
        store.min_offset(self.queue)
    }

    /// Reads the disk.
    pub fn offset_by_time(self, time_ms: i64, boundary: Boundary) -> io::Result<i64> {
        let store = &self.broker.store;
        let offset = store.offset_by_time(self.queue, time_ms, boundary)?;
        if self.view.is_none() || offset > store.min_offset(self.queue) {
            return Ok(offset);
        }

        // Search among the messages that have outlived their log files.
        let one = Limits { messages: 1, bytes: 1, scan: 1 };
        let mut low = self.min_offset().min(offset);
        let mut high = offset;
        while low < high {
            let middle = low + (high - low) / 2;
            let read = self.read(middle, one, Access::Blocking, store::All)?;
            let first = read.records().next().and_then(|(_, bytes)| Record::decode(bytes).ok());
            if first.is_some_and(|(record, _)| record.store_timestamp < time_ms) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }
}

/// The end of a queue. In a compacted topic, a snapshot begins there if the request asks for one.
pub fn max_offset(broker: &Broker, queue: QueueRef, request: &Command<'_>) -> i64 {
    let Broker { store, state, .. } = broker;
    if request.fields.get(BEGIN_SNAPSHOT).is_some() && Readable::new(broker, queue).view.is_some() {
        return state.compaction.begin_snapshot(store, queue);
    }
    store.max_offset(queue)
}

/// A replaced definition can have a secret in plain text.
fn may_show_replaced(topic: &Topic) -> bool {
    topic.is_compacted && &*topic.name != protocol::name::EVENT_RULES_TOPIC
}

/// Removes the messages from the offset `end` on. A limit on the scan does not exclude them if the
/// queue has a gap.
pub fn cut(read: &mut Read, end: i64) {
    if read.entries.last().is_none_or(|last| last.queue_offset < end) {
        return;
    }

    read.entries.retain(|entry| entry.queue_offset < end);
    read.bytes = read.entries.iter().map(|entry| entry.size as usize).sum();
    let mut room = read.bytes;
    for slice in &mut read.slices {
        slice.truncate(room);
        room -= slice.len();
    }

    read.next_offset = end;
    if read.entries.is_empty() {
        read.status = Status::NoMatch;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use store::Entry;

    use super::*;

    #[test]
    fn a_read_across_a_gap_ends_at_the_given_offset() {
        let entry = |queue_offset| Entry { queue_offset, position: 0, size: 1, tags_code: 0 };
        let whole = Read {
            status: Status::Found,
            next_offset: 9003,
            min_offset: 0,
            max_offset: 9003,
            slices: vec![Bytes::from("ab"), Bytes::from("cd")].into(),
            entries: [5000, 9000, 9001, 9002].map(entry).into(),
            bytes: 4,
            is_remote: false,
            ahead: None,
        };
        let cases = [(100, "", 100), (6000, "a", 6000), (9002, "abc", 9002), (9500, "abcd", 9003)];
        for (end, records, next_offset) in cases {
            let mut read = whole.clone();
            cut(&mut read, end);
            assert_eq!(read.slices.concat(), records.as_bytes());
            assert_eq!((read.entries.len(), read.next_offset), (records.len(), next_offset));
            assert_eq!(read.status == Status::NoMatch, records.is_empty());
        }
    }
}
