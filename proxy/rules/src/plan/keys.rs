//! The keys and values of the event bridge's configuration records.

use std::collections::BTreeMap;

use json::Exact;

/// The key prefix of the records that hold the time at which a schedule last fired.
pub(crate) const CLAIM: &str = "claim";

/// The key prefix of the records that hold the [`AddedTargets`] of a rule. The rule's own record
/// has only the fields that users write.
pub(crate) const ADDED_TARGETS: &str = "added-targets";

/// The times at which targets were added to an existing rule, by their names.
pub(crate) type AddedTargets = BTreeMap<String, i64>;

/// The key prefix of the records that name the users who have saved a rule or a flow.
pub(crate) const AUTHORS: &str = "authors";

/// The key prefix of the records of archives.
pub(crate) const ARCHIVE: &str = "archive";

/// Builds the key of a record, such as `rule/BUS/NAME`.
pub(crate) fn key(kind: &str, parts: &[&str]) -> String {
    format!("{kind}/{}", parts.join("/"))
}

/// Percent-decodes one segment of a key or a URL path.
pub(crate) fn decode_part(part: &str) -> String {
    percent_encoding::percent_decode_str(part).decode_utf8_lossy().into_owned()
}

/// The key of the record with the fields of a replay that only Amazon's API has.
pub(crate) fn replay_details(bus: &str, replay: &str) -> String {
    key("replay-details", &[bus, replay])
}

/// The key of the record that exists if a client of Amazon's API has asked for the longest
/// retention by its number of days. That API otherwise shows it as unlimited.
pub(crate) fn archive_days(archive: &str) -> String {
    key("archive-days", &[archive])
}

/// Parses the value of a record, unless it was deleted.
pub(super) fn read<T: serde::de::DeserializeOwned>(
    value: Option<Exact>,
) -> Result<Option<T>, String> {
    value.map(|value| value.read()).transpose().map_err(|error| error.to_string())
}
