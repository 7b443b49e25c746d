//! Whether this broker group is drained or retiring, which other groups it knows, and how much it has imported from
//! retiring groups.

use std::collections::HashMap;

use parking_lot::RwLock;
use protocol::body::known_groups::KnownGroups;
use protocol::body::scaling::{GroupStatus, ImportCursor, Phase, RELEASED_TIMERS_TOPIC};

use super::events::Event;

/// The source of a cursor whose `offset` is the first offset of a queue that continues one of a retiring group.
pub const START: &str = "/start";
/// The source of a cursor with the `position` of the first adopted message of a queue, and the `offset` after the last.
pub const ADOPTION: &str = "/adoption";

#[derive(Debug, Default)]
pub struct Scaling {
    status: RwLock<GroupStatus>,
    known_groups: RwLock<KnownGroups>,
    /// The cursors by topic. A topic has at most one for each source group and queue.
    cursors: RwLock<HashMap<String, Vec<ImportCursor>>>,
}

impl Scaling {
    pub fn status(&self) -> GroupStatus {
        self.status.read().clone()
    }

    pub fn phase(&self) -> Phase {
        self.status.read().phase
    }

    pub fn is_retiring(&self) -> bool {
        self.status.read().retirement.is_some()
    }

    /// Whether the queues of a topic continue on another group.
    pub fn is_closed(&self, topic: &str) -> bool {
        self.status.read().closed_topics.contains_key(topic)
    }

    pub fn cursors_of(&self, source: &str) -> Vec<ImportCursor> {
        self.cursors.read().values().flatten().filter(|it| it.source == source).cloned().collect()
    }

    pub fn known_groups(&self) -> KnownGroups {
        self.known_groups.read().clone()
    }

    /// Returns the stored cursor that continues `first`, or `first` if this retirement has imported nothing yet.
    pub fn cursor(&self, first: ImportCursor) -> ImportCursor {
        let cursors = self.cursors.read();
        let mut known = cursors.get(&first.topic).into_iter().flatten();
        let found = known.find(|it| is_same_queue(it, &first) && it.retirement == first.retirement);
        found.cloned().unwrap_or(first)
    }

    pub(super) fn set_status(&self, status: &GroupStatus) {
        self.status.write().clone_from(status);
    }

    pub(super) fn merge_known_groups(&self, other: &KnownGroups) {
        self.known_groups.write().merge(other);
    }

    pub(super) fn set_cursor(&self, cursor: &ImportCursor) {
        let mut cursors = self.cursors.write();
        let known = cursors.entry(cursor.topic.clone()).or_default();
        known.retain(|it| !is_same_queue(it, cursor));
        known.push(cursor.clone());
    }

    /// The imported messages are deleted with their topic.
    pub(super) fn forget_topic(&self, topic: &str) {
        let mut cursors = self.cursors.write();
        cursors.remove(topic);
        // The source of a restored topic's delayed messages is `backup/GROUP/TOPIC/NEW_NAME`.
        if let Some(delayed) = cursors.get_mut(RELEASED_TIMERS_TOPIC) {
            delayed.retain(|it| it.source.rsplit_once('/').is_none_or(|(_, name)| name != topic));
        }
        drop(cursors);
        self.status.write().closed_topics.remove(topic);
    }

    pub(super) fn events(&self) -> Vec<Event> {
        let status = Some(self.status()).filter(|it| *it != GroupStatus::default());
        let known = Some(self.known_groups()).filter(|it| !it.groups.is_empty());
        let cursors = self.cursors.read();
        let cursors = cursors.values().flatten().cloned().map(Event::Imported);
        let single = [status.map(Event::GroupStatus), known.map(Event::KnownGroups)];
        single.into_iter().flatten().chain(cursors).collect()
    }
}

fn is_same_queue(one: &ImportCursor, other: &ImportCursor) -> bool {
    one.source == other.source && one.queue_id == other.queue_id
}
