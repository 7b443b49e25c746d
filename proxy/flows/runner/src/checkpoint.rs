//! The checkpoint of a task: the JSON value of one key in a compacted topic. Every commit replaces
//! it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use flow::api::{Counts, FlowAlteration};
use flow_state::Progress;
use mirror::mark::{self, Mark};
use protocol::offsets::Offsets;
use protocol::record::Record;
use serde::{Deserialize, Serialize};
use worker::Queue;

use crate::host::is_zero;
use crate::names;
use crate::tally::Tally;

/// The offset of an input that begins at the oldest message of its queue.
pub(crate) const OLDEST: i64 = -1;
/// The owner that a retirement writes into the checkpoint of a task that it stops.
pub(crate) const RETIREMENT: &str = "retirement@0";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Checkpoint {
    /// The proxy's id, `@`, and a random number for each takeover.
    pub(crate) owner: String,
    /// The number of writes of this key. Together with the owner it identifies a commit.
    pub(crate) sequence: u64,
    /// The revision of the flow that the owner runs.
    pub(crate) revision: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) waiting: Option<String>,
    /// The statements for which copies wait.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) alterations: Vec<FlowAlteration>,
    /// The number of snapshots. Snapshots alternate between the first two areas.
    pub(crate) snapshots: u64,
    /// Two areas for state records, and one for output that did not fit into its commit.
    pub(crate) areas: [Area; 3],
    /// The number of messages in the third area that have been stored in their topics.
    pub(crate) overflow_sent: usize,
    /// The next messages of the third area, if they may have been stored on another broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) transfer: Option<Transfer>,
    /// The offset of the task's receipt on each broker that has had a transfer.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) receipts: BTreeMap<String, i64>,
    pub(crate) work: Work,
}

/// An append of output at the leader of a static topic's queue.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Transfer {
    pub(crate) broker: String,
    pub(crate) messages: usize,
    /// The value of the receipt that is stored together with the messages.
    pub(crate) id: String,
}

/// A byte string that is stored under numbered keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Area {
    /// The number of valid parts.
    pub(crate) parts: u32,
    /// The number of keys that have a value. Later commits delete those beyond `parts`.
    pub(crate) keys: u32,
}

/// The progress of a task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Work {
    /// The flow's numbers of resets when the positions and the watermark began.
    pub(crate) position_resets: u32,
    pub(crate) state_resets: u32,
    pub(crate) positions: Vec<Position>,
    /// The progress in a partition of an outside source, after its first chunk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) partition: Option<Bookmark>,
    /// The last event that a target with stored positions has accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) accepted: Option<Accepted>,
    pub(crate) counts: Counts,
    /// Unlike the counts of a batch, these are always totals.
    pub(crate) tally: Tally,
    /// The task's own progress in event time. Only flows with a stateful step have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) progress: Option<Progress>,
    /// The tasks of the previous stage.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) senders: Vec<Sender>,
    /// The watermark at which the state has its next work. Flows that read the results wait for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deadline_ms: Option<i64>,
    /// By the id of a flow that reads a target, the newest event that a task of a stateless flow
    /// has written for it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) written: BTreeMap<String, Newest>,
    pub(crate) state_bytes: u64,
    /// The cost of loading the state records, in bytes. It decides when a snapshot is due.
    pub(crate) state_cost: u64,
    /// The write queues of target topics that are on several brokers. A route omits a broker that
    /// is down, and keys must not move to other queues then.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) layouts: BTreeMap<String, Layout>,
    /// The lanes of static target topics.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) lanes: BTreeMap<String, Lanes>,
    /// The number of records that a stateful task has sent to the next stage.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) shuffled: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) handover: Option<Handover>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) inherited: Option<Inherited>,
    /// The dead letters after the position of a redrive that a selection has redriven or purged.
    #[serde(skip_serializing_if = "Offsets::is_empty")]
    pub(crate) settled: Offsets,
    /// The large events whose first part the reader of an outbox has passed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) large: Vec<LargeEvent>,
    /// Set while some tables of a copy are behind the others. The position is then that of the
    /// oldest unfinished event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) split: Option<Split>,
    /// By the full name of each table whose changes come from a topic, a hash of its copy.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) claims: BTreeMap<String, u64>,
}

/// The positions of a copy whose tables are out of step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Split {
    /// The position of all tables that belong to no group.
    pub(crate) head: Position,
    pub(crate) groups: Vec<TableGroup>,
}

/// A table that is behind the others, and the tables that depend on it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TableGroup {
    pub(crate) position: Position,
    /// By the subject of each table, the offset from which its events belong to the group.
    pub(crate) tables: BTreeMap<String, i64>,
    /// Names of tables at the target, in lowercase. A table whose events go there joins the group.
    pub(crate) copies: BTreeSet<String>,
    /// `None` while the group catches up.
    pub(crate) reason: Option<String>,
}

/// The offsets of the first and the last part of an event in an outbox.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LargeEvent {
    pub(crate) id: String,
    pub(crate) first: i64,
    pub(crate) last: Option<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Newest {
    /// The highest event time, as the reader finds it.
    pub(crate) time_ms: i64,
    /// The time at which the last event was written.
    pub(crate) at_ms: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Accepted {
    /// The number of the event in its stream.
    pub(crate) number: i64,
    /// See [`connector::TablePlace::table`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) table: Option<u64>,
    /// The flow's number of resets at that time. After a reset, the target may begin again without
    /// its data.
    pub(crate) position_resets: u32,
}

/// A promotion has given the task's work to another site. The task does not run until the flow's
/// state is replaced.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Handover {
    pub(crate) site: String,
    pub(crate) state_resets: u32,
}

/// The messages behind the position in a source queue that were processed before a switch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Inherited {
    /// The position of the other site's flow in its own queue.
    pub(crate) site: String,
    pub(crate) broker: String,
    pub(crate) queue: i32,
    pub(crate) offset: i64,
    /// The latest store time before that position. A later copy at a lower offset has replaced a
    /// message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) newest_ms: Option<i64>,
    /// The position for the messages that are not copies from that queue.
    pub(crate) own_offset: i64,
    /// The end of this cluster's queue at the switch, and the store time of its last message.
    pub(crate) end: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) end_ms: Option<i64>,
}

/// The queues of a static topic, by the broker to which a task addresses their messages.
pub(crate) type Lanes = BTreeMap<String, Vec<u32>>;

/// The position and the status that an outside source has reported with its last committed chunk.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Bookmark {
    pub(crate) position: String,
    pub(crate) is_at_end: bool,
    /// The store time of the last event, unless the source has reached its end since then.
    pub(crate) stored_ms: Option<i64>,
    pub(crate) backlog: Option<u64>,
}

/// The number of write queues of a topic, by broker.
pub(crate) type Layout = BTreeMap<String, u32>;

/// The position of a task in one queue.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// `TOPIC/BROKER/ID`.
    pub(crate) queue: String,
    /// The offset of the next message, or [`OLDEST`].
    pub(crate) offset: i64,
    /// The offset of the last message that was read, and the latest store time up to it. A later
    /// message at or before this offset shows that the queue was truncated.
    pub(crate) last: Option<(i64, i64)>,
}

/// The last report of a task of the previous stage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sender {
    /// The name of the source queue, or the number of the partition.
    pub(crate) name: String,
    /// The position in the source queue, or [`Work::shuffled`]. All events before it have been
    /// received.
    pub(crate) offset: i64,
    pub(crate) progress: Progress,
}

impl Handover {
    pub(crate) fn reason(&self) -> String {
        format!(
            "the site `{}` has taken over the flow in a promotion; switch back, or run `ferromq \
             flow reset --to current` to continue here without the state",
            self.site
        )
    }
}

impl Split {
    pub(crate) fn group_of(&self, table: &str) -> Option<&TableGroup> {
        self.groups.iter().find(|group| group.tables.contains_key(table))
    }

    /// Whether the event of this table at this offset needs no further delivery.
    pub(crate) fn is_finished(&self, table: &str, offset: i64) -> bool {
        let group = self.group_of(table).filter(|group| group.includes(table, offset));
        offset < group.map_or(&self.head, |group| &group.position).offset
    }
}

impl TableGroup {
    pub(crate) fn includes(&self, table: &str, offset: i64) -> bool {
        self.tables.get(table).is_some_and(|first| *first <= offset)
    }
}

impl Inherited {
    /// Whether the queue had this message at the switch. A topic that was created again has new
    /// messages at old offsets.
    pub(crate) fn precedes_switch(&self, record: &Record<'_>) -> bool {
        record.queue_offset < self.end && self.end_ms.is_none_or(|ms| record.store_timestamp <= ms)
    }

    /// Whether a message was processed before the switch.
    pub(crate) fn includes(&self, record: &Record<'_>, mark: Option<&Mark<'_>>) -> bool {
        let source = (self.site.as_str(), self.broker.as_str(), self.queue);
        let from_source =
            mark.filter(|mark| (mark.from.site, mark.from.broker, mark.from.queue) == source);

        match from_source {
            // The mark identifies a copy. Its store time does not, if this broker's clock was set back.
            Some(mark) => {
                let is_newer = |ms| mark::source_ms(record, mark) > Some(ms);
                record.queue_offset < self.end
                    && mark.from.offset < self.offset
                    && !self.newest_ms.is_some_and(is_newer)
            }
            None => record.queue_offset < self.own_offset && self.precedes_switch(record),
        }
    }
}

impl Checkpoint {
    pub fn decode(stored: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(stored)
    }

    pub fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("a checkpoint has only text keys").into()
    }

    /// Whether no proxy runs the task for this revision of its flow any more.
    pub fn is_after(&self, revision: i64) -> bool {
        self.revision > revision
    }

    /// The checkpoint with which a retirement stops the task until the flow has a later revision.
    pub fn stopped(self, revision: i64) -> Self {
        Self { revision: revision + 1, owner: RETIREMENT.to_owned(), ..self }
    }

    /// Whether the task has written this checkpoint later than `other`, which it has left at an earlier home.
    pub fn is_newer_than(&self, other: &Self) -> bool {
        (self.work.position_resets, self.sequence) > (other.work.position_resets, other.sequence)
    }

    /// The next offset that the task reads in a queue.
    pub fn offset(&self, queue: &Queue) -> i64 {
        let name = names::queue_name(queue);
        let position = self.work.positions.iter().find(|position| position.queue == name);
        position.map_or(0, |position| position.offset.max(0))
    }

    /// The dead letters after the position of a redrive that a selection has redriven or purged.
    pub fn settled(&self) -> &Offsets {
        &self.work.settled
    }

    /// Whether a commit has output that is not in its topics yet.
    pub fn has_overflow(&self) -> bool {
        self.areas[2].parts > 0
    }

    /// The id of the owner's proxy.
    pub(crate) fn proxy(&self) -> &str {
        self.owner.rsplit_once('@').map_or(&self.owner, |(proxy, _)| proxy)
    }
}

impl Work {
    /// Whether this is at other positions than `before`.
    pub(crate) fn has_moved(&self, before: &Self) -> bool {
        let [now, then] =
            [self, before].map(|work| work.partition.as_ref().map(|bookmark| &bookmark.position));
        self.positions != before.positions || now != then
    }

    /// The layouts that are valid after this number of resets. A reset forgets the brokers that
    /// have been removed.
    pub(crate) fn layouts_after(&self, state_resets: u32) -> BTreeMap<String, Layout> {
        if self.state_resets == state_resets { self.layouts.clone() } else { BTreeMap::new() }
    }
}

impl Position {
    /// The latest store time before the position.
    pub(crate) fn newest_ms(&self) -> Option<i64> {
        self.last.map(|(_, newest_ms)| newest_ms)
    }

    /// Moves past a message.
    pub(crate) fn pass(&mut self, offset: i64, stored_ms: i64) {
        let newest_ms = self.last.map_or(stored_ms, |(_, newest_ms)| newest_ms.max(stored_ms));
        self.offset = offset + 1;
        self.last = Some((offset, newest_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_of_a_partition_is_stable_and_optional() {
        let stored = r#"{"position":"0/16B3748","isAtEnd":false,"storedMs":5,"backlog":null}"#;
        let work: Work = serde_json::from_str(&format!(r#"{{"partition":{stored}}}"#)).unwrap();
        assert_eq!(serde_json::to_string(&work.partition).unwrap(), stored);
        assert!(!serde_json::to_string(&Work::default()).unwrap().contains("partition"));
    }

    #[test]
    fn a_table_that_waits_is_finished_only_up_to_its_group() {
        let stored = r#"{"head":{"queue":"q","offset":9,"last":null},"groups":[{"copies":["a"],
            "position":{"queue":"q","offset":4,"last":null},"tables":{"s.a":3,"s.b":6}}]}"#;
        let split: Split = serde_json::from_str(stored).unwrap();
        let first_unfinished = |table| (0..).find(|offset| !split.is_finished(table, *offset));
        assert_eq!(["s.a", "s.b", "s.c"].map(first_unfinished), [Some(4), Some(6), Some(9)]);
    }

    #[test]
    fn a_processed_copy_is_skipped_although_the_clock_was_set_back_after_it() {
        let stored = r#"{"site":"east","broker":"b","queue":0,"offset":9,"ownOffset":0,"end":5,"endMs":100}"#;
        let inherited: Inherited = serde_json::from_str(stored).unwrap();
        let from = mark::Place { site: "east", broker: "b", queue: 0, generation: 0, offset: 1 };
        let mark = Mark { from, sequence: 1, origin: from, path: "" };
        let host = ([127, 0, 0, 1], 1).into();
        let copy_at = |queue_offset| Record {
            body_crc: 0,
            queue_id: 0,
            flag: 0,
            queue_offset,
            physical_offset: 0,
            sys_flag: 0,
            born_timestamp: 0,
            born_host: host,
            store_timestamp: 200,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: b"",
            topic: "orders",
            properties: b"",
        };

        assert!(inherited.includes(&copy_at(4), Some(&mark)));
        assert!(!inherited.includes(&copy_at(5), Some(&mark)), "it has arrived after the switch");
    }

    #[test]
    fn a_reset_forgets_the_layouts() {
        let layouts = BTreeMap::from([("out".to_owned(), Layout::from([("gone".to_owned(), 4)]))]);
        let work = Work { state_resets: 1, layouts, ..Work::default() };
        assert_eq!(work.layouts_after(1), work.layouts);
        assert!(work.layouts_after(2).is_empty());
    }
}
