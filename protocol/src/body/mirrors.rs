//! The records through which a mirror and the retirements at its two sites see each other. They are FerroMQ extensions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::name::{DEAD_LETTER_PREFIX, retry_group};
use crate::{internal, wildcard};

/// Limit (Mirror definitions): Mirrors that read one broker group and register with it.
pub const REGISTRATIONS_MAX: usize = 256;
/// The most topics whose positions one request contains.
pub const POSITION_TOPICS_MAX: usize = 256;

/// Values by topic and queue id.
pub type ByQueue<T> = BTreeMap<String, BTreeMap<i32, T>>;

/// What a broker group knows about a mirror that reads it, or a change of that.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Registration {
    /// The id of the mirror.
    pub id: String,
    /// Only a change with a reader creates a registration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reader: Option<Reader>,
    /// A change keeps the positions that it does not name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub positions: ByQueue<Position>,
    /// The `settled_ms` of the retirement for which the mirror has confirmed that it no longer needs the group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub released_ms: Option<i64>,
    /// The change removes the registration.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub removed: bool,
}

/// The parts of a mirror's definition that its source needs. The patterns include the namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Reader {
    pub name: String,
    /// The site that receives the copies.
    pub site: String,
    pub topics: Vec<String>,
    pub exclude_topics: Vec<String>,
    pub groups: Vec<String>,
    pub exclude_groups: Vec<String>,
    /// A switch has ended the mirror. Nothing waits for it, but it may be restarted at its positions.
    pub has_ended: bool,
}

/// How far a mirror has copied a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Position {
    pub next: i64,
    /// The store time of the last message that was read. A newer message before `next` is of a recreated topic.
    pub stored_ms: i64,
}

/// The answer to a change of a registration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Registered {
    /// The registration after the change, without its positions.
    pub registration: Option<Registration>,
    /// The id and the `settled_ms` of the group's retirement, or 0.
    pub retirement: i64,
    pub settled_ms: i64,
    /// The retirement is moving messages that it has not marked for this mirror, which must not begin a queue now.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_copying: bool,
    /// On request, the offsets of each consumer group in the topics of the change.
    pub offsets: BTreeMap<String, ByQueue<i64>>,
}

/// The key of a [`Usage`], and that of a [`Relocation`], in the state topic of a mirror on a broker of its target.
pub const USAGE_KEY: &str = "usage";
pub const RELOCATION_KEY: &str = "relocation";

/// The use that a mirror makes of a broker group of its target, which cannot read the mirror's definition and queue maps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Usage {
    pub name: String,
    pub is_switching: bool,
    pub has_ended: bool,
    /// The group stores the queue maps too.
    pub is_home: bool,
    /// The topics that receive copies on the group, by their full names at the source.
    pub topics: BTreeMap<String, String>,
}

/// Tells a mirror that a retirement has replaced its queues on a group. The mirror deletes the key when it no longer
/// needs the old queues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Relocation {
    /// The name of the mirror, and that of the retiring group.
    pub name: String,
    pub broker: String,
    /// The new id of the old queue 0, by topic.
    pub first: BTreeMap<String, i32>,
    /// The queue maps name the new queues.
    pub is_mapped: bool,
    /// The number of copies in the old queues that a switch would give to rules and flows.
    pub unprocessed: Option<i64>,
}

impl Reader {
    /// Whether the mirror copies a topic, which it may not have found yet.
    pub fn covers(&self, topic: &str) -> bool {
        let selects = |included: &[String], excluded: &[String], name: &str| {
            let matches = |pattern: &String| wildcard::matches(pattern, name);
            included.iter().any(matches) && !excluded.iter().any(matches)
        };
        match retry_group(topic).or_else(|| topic.strip_prefix(DEAD_LETTER_PREFIX)) {
            Some(group) => {
                !internal::is_group(group) && selects(&self.groups, &self.exclude_groups, group)
            }
            None => {
                internal::contents(topic).is_none()
                    && selects(&self.topics, &self.exclude_topics, topic)
            }
        }
    }
}
