//! The keys and values of the stored records. Clusters store these names, so they must not change.

use std::collections::BTreeMap;

use json::Exact;
use protocol::internal;
use worker::ConfigNames;

/// The topics and the consumer group of the store.
pub const CONFIG: ConfigNames = ConfigNames {
    topic: protocol::name::EVENT_RULES_TOPIC,
    marker_topic: internal::RULES_MARKER_TOPIC,
    probe_prefix: internal::EVENT_PROBE_PREFIX,
    group: protocol::name::EVENT_BRIDGE_GROUP,
};

/// The key prefix of the records that hold the time at which a schedule last fired.
pub const CLAIM: &str = "claim";

/// The key prefix of the records that hold the [`AddedTargets`] of a rule. The rule's own record
/// has only the fields that users write.
pub const ADDED_TARGETS: &str = "added-targets";

/// The times at which targets were added to an existing rule, by their names.
pub type AddedTargets = BTreeMap<String, i64>;

/// The key prefix of the records that name the users who have saved a rule or a flow.
pub const AUTHORS: &str = "authors";

/// The key prefix of the records of archives.
pub const ARCHIVE: &str = "archive";

/// Builds the key of a record, such as `rule/BUS/NAME`.
pub fn key(kind: &str, parts: &[&str]) -> String {
    format!("{kind}/{}", parts.join("/"))
}

/// Percent-decodes one segment of a key or a URL path.
pub fn decode_part(part: &str) -> String {
    percent_encoding::percent_decode_str(part).decode_utf8_lossy().into_owned()
}

/// The key of the record with the fields of a replay that only Amazon's API has.
pub fn replay_details(bus: &str, replay: &str) -> String {
    key("replay-details", &[bus, replay])
}

/// The key of the record that exists if a client of Amazon's API has asked for the longest
/// retention by its number of days. That API otherwise shows it as unlimited.
pub fn archive_days(archive: &str) -> String {
    key("archive-days", &[archive])
}

/// Parses the value of a record, unless it was deleted.
pub fn read<T: serde::de::DeserializeOwned>(value: Option<Exact>) -> serde_json::Result<Option<T>> {
    value.map(|value| value.read()).transpose()
}
