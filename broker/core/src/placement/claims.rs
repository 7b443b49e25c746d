//! The table that says which broker group holds each compacted topic.

use std::collections::BTreeSet;

pub use protocol::body::known_groups::CLAIMS_NAMESPACE as NAMESPACE;

/// Pairs of a compacted topic and a broker group that holds it, each as `TOPIC@BROKER`.
///
/// The broker is part of the key, so that two brokers that claim a topic at the same time both see the conflict.
#[derive(Clone, Debug, Default)]
pub struct Claims(pub(super) BTreeSet<String>);

pub(super) fn key(topic: &str, broker: &str) -> String {
    format!("{topic}@{broker}")
}

impl Claims {
    /// The broker groups other than `own` that claim a topic.
    pub(super) fn others(&self, topic: &str, own: &str) -> Vec<String> {
        let prefix = key(topic, "");
        let brokers = self.0.range(prefix.clone()..).map_while(|key| key.strip_prefix(&prefix));
        brokers.filter(|broker| *broker != own).map(str::to_owned).collect()
    }

    /// Each topic with the broker group that claims it.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|key| key.split_once('@'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_are_found_by_the_whole_name_of_the_topic() {
        let claims = Claims(["t@a", "t@b", "t2@c", "t_@d", "u@e"].map(str::to_owned).into());
        assert_eq!(claims.others("t", "a"), ["b"]);
        assert_eq!(claims.others("t", "z"), ["a", "b"]);
        assert!(claims.others("u", "e").is_empty() && claims.others("s", "a").is_empty());
    }
}
