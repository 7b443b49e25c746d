//! How long the readers of each topic have been idle, and which of them are abandoned or have ended.
//!
//! Only the master judges a reader; `broker::readers` has the rules. Its decisions are in the log, so all replicas keep
//! the same messages.

use std::collections::HashMap;

use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};

use crate::events::Event;

/// The recorded state of one reader in one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Activity {
    /// A consumer group, or the result of [`name_of_mirror`].
    pub reader: String,
    /// Lite topics count as their parent.
    pub topic: String,
    /// For the queues in which the reader has an offset.
    pub started: Idleness,
    /// For the other queues. They have their own time, because an active reader may never read them.
    pub unstarted: Idleness,
    /// No rule uses this group any longer.
    pub has_ended: bool,
}

/// The time for which a reader has left messages unread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Idleness {
    /// The reader was last active at this time or earlier; 0 if that was never recorded.
    pub since_ms: i64,
    /// When the master began to warn about the reader, or 0.
    pub warned_ms: i64,
    /// A digest of the reader's offsets at the time of the record.
    pub mark: i64,
    pub is_abandoned: bool,
}

/// A reader with unread messages that will soon be abandoned, or has been.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct IdleReader {
    /// The name of the group, or `mirror NAME`.
    pub reader: String,
    /// The reader in a sentence, such as `the flow totals`.
    pub description: String,
    pub topic: String,
    pub messages: i64,
    pub idle_ms: i64,
    /// The time until the reader is abandoned; 0 if it is.
    pub remaining_ms: i64,
}

#[derive(Debug, Default)]
pub struct Readers {
    /// By topic and reader.
    table: RwLock<HashMap<String, HashMap<String, Activity>>>,
    /// The result of the master's last round, the most urgent first. It is not in the log.
    pub idle: Mutex<Vec<IdleReader>>,
}

const MIRROR_PREFIX: &str = "mirror:";

/// The name that stands in place of a group for a mirror. No group has a colon in its name.
pub fn name_of_mirror(id: &str) -> String {
    format!("{MIRROR_PREFIX}{id}")
}

/// The reverse of [`name_of_mirror`].
pub fn mirror_id(reader: &str) -> Option<&str> {
    reader.strip_prefix(MIRROR_PREFIX)
}

impl Activity {
    pub fn new(reader: &str, topic: &str) -> Self {
        Self { reader: reader.to_owned(), topic: topic.to_owned(), ..Self::default() }
    }

    pub fn idleness(&self, is_started: bool) -> Idleness {
        if is_started { self.started } else { self.unstarted }
    }
}

impl Readers {
    pub fn get(&self, reader: &str, topic: &str) -> Option<Activity> {
        self.table.read().get(topic)?.get(reader).cloned()
    }

    pub fn of_topic(&self, topic: &str) -> Vec<String> {
        self.table.read().get(topic).into_iter().flat_map(HashMap::keys).cloned().collect()
    }

    pub(super) fn set(&self, activity: &Activity) {
        let mut table = self.table.write();
        let readers = table.entry(activity.topic.clone()).or_default();
        readers.insert(activity.reader.clone(), activity.clone());
    }

    /// Removes a reader from one topic, or from all.
    pub(super) fn forget_reader(&self, reader: &str, topic: Option<&str>) {
        self.table.write().retain(|name, readers| {
            if topic.is_none_or(|topic| topic == name) {
                readers.remove(reader);
            }
            !readers.is_empty()
        });
    }

    pub(super) fn forget_topic(&self, topic: &str) {
        self.table.write().remove(topic);
    }

    pub(super) fn clear(&self) {
        self.table.write().clear();
    }

    pub(super) fn events(&self) -> Vec<Event> {
        let table = self.table.read();
        let all = table.values().flat_map(HashMap::values);
        all.map(|activity| Event::Reader(Box::new(activity.clone()))).collect()
    }
}
