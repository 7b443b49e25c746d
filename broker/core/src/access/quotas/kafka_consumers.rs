//! Finds the group whose quota applies to a Kafka consumer.
//!
//! A Fetch names no group, and a client names its group only to the node that it takes for the
//! coordinator. Each proxy or broker therefore reports the groups of its clients to all masters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A node repeats its report well within this time.
const EXPIRY: Duration = Duration::from_secs(15);

/// The groups of each client.
pub type Groups = BTreeMap<String, BTreeSet<String>>;

/// The last report of each node, with the time of its arrival.
#[derive(Debug, Default)]
pub struct Reports(BTreeMap<u64, (Duration, Groups)>);

impl Reports {
    pub fn replace(&mut self, node: u64, groups: Groups, now: Duration) {
        self.0.insert(node, (now, groups));
        self.0.retain(|_, (at, groups)| now < *at + EXPIRY && !groups.is_empty());
    }

    /// The group of a client, or an empty name unless it has exactly one. `named` is the group that
    /// the client's read names. It can be newer than the reports, and is empty if its node knows none.
    pub(crate) fn group_of(&self, client: &str, named: &str, now: Duration) -> String {
        let current = self.0.values().filter(|(at, _)| now < *at + EXPIRY);
        let reported = current.filter_map(|(_, groups)| groups.get(client)).flatten();
        let mut all = reported.map(String::as_str).chain((!named.is_empty()).then_some(named));

        let only = all.next().filter(|first| all.all(|group| group == *first));
        only.unwrap_or_default().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups(pairs: &[(&str, &str)]) -> Groups {
        let entry = |&(client, group): &(&str, &str)| {
            (client.to_owned(), BTreeSet::from([group.to_owned()]))
        };
        pairs.iter().map(entry).collect()
    }

    #[test]
    fn a_client_has_a_group_while_all_nodes_that_know_it_agree() {
        let start = Duration::ZERO;
        let mut reports = Reports::default();
        reports.replace(1, groups(&[("ann", "billing"), ("bob", "billing")]), start);
        reports.replace(2, groups(&[("ann", "billing"), ("bob", "mailing")]), start);

        for (client, named, now, expected) in [
            ("ann", "", start, "billing"),
            ("ann", "billing", start, "billing"),
            ("ann", "mailing", start, ""),
            ("bob", "", start, ""),
            ("new", "mailing", start, "mailing"),
            ("ann", "", EXPIRY, ""),
        ] {
            assert_eq!(reports.group_of(client, named, now), expected, "{client} {named}");
        }

        reports.replace(1, Groups::new(), start);
        assert_eq!(reports.group_of("bob", "", start), "mailing");
    }
}
