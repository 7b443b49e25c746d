//! The retention of topics in a file. An entry without `retention` or `retentionBytes` keeps that limit.
//!
//! An export also lists a topic's `reserve.time` among the attributes. Without `retention`, that time is not a limit.

use protocol::attributes::{
    self, Changes, RESERVE_TIME, RETENTION_BYTES, RETENTION_MS, RETENTION_UNLIMITED,
};
use protocol::retention::{Retention, Time};

use super::Topic;
use crate::retention::{
    Attributes, KEYS, RetentionBytes, RetentionChange, RetentionTime, TIME_KEYS, difference,
};

impl Topic {
    /// Takes over the attributes of a broker, and moves their limits to `retention` and `retentionBytes`.
    pub(crate) fn with_attributes(self, mut attributes: Attributes) -> Self {
        let own = Retention::of(&attributes);
        let retention = match own.time {
            Time::Limited(time_ms @ 1..) => Some(RetentionTime::Limited(time_ms)),
            Time::Unlimited => Some(RetentionTime::Unlimited),
            _ => None,
        };
        let retention_bytes = own.bytes.filter(|bytes| *bytes > 0).map(RetentionBytes::Limited);

        if retention.is_some() {
            attributes.remove(RETENTION_MS);
            attributes.remove(RETENTION_UNLIMITED);
            if attributes::reserved_ms(&attributes).map(RetentionTime::Limited) != retention {
                attributes.remove(RESERVE_TIME);
            }
        }
        if retention_bytes.is_some() {
            attributes.remove(RETENTION_BYTES);
        }
        Self { retention, retention_bytes, attributes, ..self }
    }

    pub(crate) fn retention_change(&self) -> RetentionChange {
        RetentionChange { time: self.retention, bytes: self.retention_bytes }
    }

    pub(crate) fn has_retention(&self) -> bool {
        !self.retention_change().is_empty()
            || KEYS.iter().any(|key| self.attributes.contains_key(*key))
    }

    /// The attributes that do not concern the retention.
    pub(crate) fn other_attributes(&self) -> Attributes {
        let mut others = self.attributes.clone();
        others.retain(|key, _| !KEYS.contains(&key.as_str()));
        others
    }

    /// The edits that give this entry's retention to a topic with the attributes `stored`. They name only what changes.
    pub(crate) fn retention_edits(&self, stored: &Attributes) -> Changes {
        let mut wanted = stored.clone();
        if TIME_KEYS.iter().any(|key| self.attributes.contains_key(*key)) {
            // The broker removes or adjusts the other two spellings.
            wanted.remove(RETENTION_UNLIMITED);
        } else if matches!(Retention::of(stored).time, Time::Default | Time::AtLeast(_))
            && self.retention.is_none()
        {
            // An export lists such a time only as an attribute, so a file removes it like any other.
            wanted.remove(RESERVE_TIME);
        }

        let given = self.attributes.iter().filter(|(key, _)| KEYS.contains(&key.as_str()));
        wanted.extend(given.map(|(key, value)| (key.clone(), value.clone())));
        self.retention_change().apply(&mut wanted);
        difference(stored, &wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retention::after;

    const PAIRED: &str = "reserve.time=1 retention.ms=3600000";

    fn attributes(text: &str) -> Attributes {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn the_import_of_an_export_changes_nothing() {
        for stored in [
            "",
            PAIRED,
            "reserve.time=1",
            "retention.ms=0 retention.bytes=0",
            "retention.ms=-1 retention.bytes=-1",
            "retention.ms=90001 retention.bytes=1025",
            "retention.unlimited=true reserve.time=1",
            "cleanup.policy=COMPACTION reserve.time=1",
        ] {
            let text = toml::to_string(&Topic::default().with_attributes(attributes(stored)));
            let entry: Topic = toml::from_str(&text.unwrap()).unwrap();
            assert_eq!(entry.retention_edits(&attributes(stored)), Changes::new(), "{stored}");
        }
    }

    #[test]
    fn a_file_changes_only_the_limits_that_it_gives() {
        let both = "retention.ms=5 retention.bytes=6";
        for (stored, entry, expected) in [
            (both, "", both),
            ("retention.unlimited=true", "", "retention.unlimited=true"),
            (both, "retention = 'default'", "retention.bytes=6"),
            (both, "retentionBytes = 'unlimited'", "retention.ms=5"),
            ("", "retention = '1s'\nretentionBytes = 7", "retention.ms=1000 retention.bytes=7"),
            ("retention.ms=5", "attributes.'reserve.time' = '1'", PAIRED),
            (PAIRED, "attributes.'retention.ms' = '3600000'", PAIRED),
            (PAIRED, "attributes.'reserve.time' = '2'", "reserve.time=2 retention.ms=7200000"),
            (PAIRED, "", PAIRED),
            ("reserve.time=1", "", ""),
            ("reserve.time=1", "attributes.'reserve.time' = '1'", "reserve.time=1"),
            ("reserve.time=1", "retention = '1h'", PAIRED),
        ] {
            let old = attributes(stored);
            let edits = toml::from_str::<Topic>(entry).unwrap().retention_edits(&old);
            assert_eq!(after(&old, &edits, false), Ok(attributes(expected)), "{stored}: {entry}");
        }
    }
}
