//! Reads the archives and messages that earlier releases have stored, and keeps to what release 0.5.0 reads.

use api_types::archives::Archive;
use events::event::Event;
use events::rule::{Target, is_copy};
use protocol::level::{Feature, Level, LevelTooLow};
use protocol::properties;
use protocol::record::Record;
use serde_json::Value;

use crate::plan::compiled::CompiledRule;
use crate::plan::validator::CHECKED;

/// Parses the record of an archive. Earlier releases stored only patterns of Amazon's API, and no dialect.
pub(crate) fn archive(mut record: Value) -> serde_json::Result<Archive> {
    if let Some(fields) = record.as_object_mut() {
        fields.entry("dialect").or_insert_with(|| "aws".into());
    }
    serde_json::from_value(record)
}

/// Whether an earlier release has published this event. A receiver may then have seen the delivery id of version 1,
/// which is derived from the offset alone.
pub(crate) fn has_ids_by_offset(record: &Record<'_>) -> bool {
    // The offsets of moved events also occur in the other topics of their archive.
    let is_moved = protocol::archives::is_moved(record.topic);
    properties::get(record.properties, CHECKED) == Some(b"1") && !is_moved
}

/// Whether a retry of release 0.5.0 or earlier was stored before its target was added. It does not name that time.
pub(crate) fn precedes_target(retry: &Record<'_>, added_ms: i64) -> bool {
    (1..added_ms).contains(&retry.born_timestamp)
}

/// The reason why a rule cannot deliver to a target, which release 0.5.0 has accepted. Even an ordered target skips
/// the changes that fail, and does not notice a truncation of a shared copy.
pub(crate) fn refusal_of(target: &Target) -> Option<&'static str> {
    is_copy(target).then_some(
        "a rule can reorder or skip changes, so it cannot have the mode `cdc`; give this target \
         to a flow with the source `bus`",
    )
}

/// Refuses a redrive that a proxy of release 0.5.0 would drop, because it applies the rule's filter to each retry.
pub(crate) fn check_redrive(
    level: Level,
    rule: &CompiledRule,
    event: impl FnOnce() -> Event,
) -> Result<(), LevelTooLow> {
    level.require(Feature::UnmatchedRedrives).or_else(|refusal| {
        let event = event();
        if rule.matches(&event) || rule.has_fired(&event) { Ok(()) } else { Err(refusal) }
    })
}

#[cfg(test)]
mod tests {
    use connector::CONNECTORS;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_redrive_past_the_filter_needs_level_2() {
        let rule =
            serde_json::from_value(json!({"name": "r", "pattern": {"type": ["wanted"]}})).unwrap();
        let rule = CompiledRule::new(CONNECTORS, rule).unwrap();
        for (level, kind, is_allowed) in
            [(1, "wanted", true), (1, "other", false), (2, "other", true)]
        {
            let outcome = check_redrive(Level(level), &rule, || Event::new("1", "/s", kind));
            assert_eq!(outcome.is_ok(), is_allowed, "{kind} at level {level}");
        }
    }
}
