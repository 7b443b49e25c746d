//! The mirrors of this cluster, and the channels that they read or write.

use mirror::definition::{Definition, Side};
use mirror::pattern;
use mirror::report::Phase;
use protocol::namespace;
use serde::Deserialize as _;
use serde_json::Value;

use crate::channel::Channel;

/// A mirror that this cluster stores.
#[derive(Debug, Clone)]
pub struct Mirror {
    pub definition: Definition,
    /// It is not paused, and no switch has ended it.
    pub is_active: bool,
    /// The channels of the catalogue that it reads or writes.
    pub channels: Vec<Channel>,
}

impl Mirror {
    /// Reads a stored record. The list of mirrors reports the records that cannot be read.
    pub fn of(record: &Value) -> Option<Self> {
        let definition = Definition::deserialize(&record["definition"]).ok()?;
        let phase = Phase::deserialize(&record["phase"]).ok()?;
        let is_active = phase != Phase::Paused && !phase.has_ended();
        Some(Self { definition, is_active, channels: Vec::new() })
    }

    /// A mirror between two other clusters has no such side.
    fn local_side(&self) -> Option<&Side> {
        [&self.definition.from, &self.definition.to].into_iter().find(|it| it.is_local())
    }

    /// Whether it reads or writes a topic of this cluster.
    pub(crate) fn copies(&self, topic: &str) -> bool {
        let name =
            self.local_side().and_then(|it| namespace::remove(it.namespace.as_deref(), topic));
        name.is_some_and(|it| self.definition.has_topic(&it))
    }

    /// The topics of this cluster that it names without a pattern. They may have no traffic yet.
    pub(crate) fn named_topics(&self) -> Vec<String> {
        let Some(side) = self.local_side() else { return Vec::new() };
        let entries = pattern::Kind::Topic.all_stored(&self.definition.topics);
        let named = entries.iter().filter(|it| pattern::is_literal(it));
        named
            .filter(|it| !pattern::Kind::Topic.selects(&self.definition.exclude_topics, it))
            .map(|it| namespace::add(side.namespace.as_deref(), it))
            .collect()
    }
}
