//! The list of broker groups that belong to a cluster, whether or not they run. It is a FerroMQ extension.
//!
//! Each master keeps a copy. An entry has a version that grows whenever its group leaves or returns, so copies can be
//! merged in any order, without a clock.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ClusterInfo, KVTable};

/// The namespace in the key-value configuration of nameservers that has a copy of the list while some broker groups
/// cannot keep one. Each key is the name of a group.
pub const NAMESPACE: &str = "FERROMQ_BROKER_GROUPS";
/// The namespace that says which group holds each compacted topic. Each key is `TOPIC@BROKER`.
pub const CLAIMS_NAMESPACE: &str = "FERROMQ_COMPACTED_TOPICS";
/// Limit (Scaling): Broker groups in the list of a cluster. Retired and forgotten groups count too.
pub const GROUPS_MAX: usize = 10_000;
/// Limit (Scaling): Name of a broker group or cluster in that list.
pub const NAME_BYTES_MAX: usize = 1024;

/// The entries by the name of their group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KnownGroups {
    pub groups: BTreeMap<String, KnownGroup>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KnownGroup {
    /// The version is odd if the group is retired or forgotten, and even if it may have data.
    pub version: u64,
    pub cluster: String,
}

impl KnownGroup {
    pub fn has_left(&self) -> bool {
        self.version % 2 == 1
    }

    /// The value for [`NAMESPACE`].
    pub fn to_value(&self) -> String {
        format!("{} {}", self.version, self.cluster)
    }
}

impl KnownGroups {
    /// Reads the keys and values of [`NAMESPACE`].
    pub fn of_table(table: KVTable) -> Self {
        let entry = |(name, value): (String, String)| {
            let (version, cluster) = value.split_once(' ')?;
            Some((name, KnownGroup { version: version.parse().ok()?, cluster: cluster.to_owned() }))
        };
        Self { groups: table.table.into_iter().filter_map(entry).collect() }
    }

    /// Adds the registered groups that have no entry.
    pub fn add_registered(&mut self, info: &ClusterInfo) {
        for (name, group) in &info.broker_addr_table {
            let first = || KnownGroup { version: 0, cluster: group.cluster.clone() };
            self.groups.entry(name.clone()).or_insert_with(first);
        }
    }

    /// Records that a group has left or has returned. Does nothing if the group has no entry.
    pub fn set_left(&mut self, name: &str, has_left: bool) {
        if let Some(entry) = self.groups.get_mut(name).filter(|it| it.has_left() != has_left) {
            entry.version = entry.version.saturating_add(1);
        }
    }

    /// The entries of `other` that this list lacks or has in an earlier version, as far as the limits allow.
    pub fn news_in(&self, other: &Self) -> Self {
        let mut room = GROUPS_MAX.saturating_sub(self.groups.len());
        let mut groups = BTreeMap::new();
        for (name, entry) in &other.groups {
            let own = self.groups.get(name);
            let is_new = own.map_or(room > 0, |own| own.version < entry.version);
            if is_new && name.len().max(entry.cluster.len()) <= NAME_BYTES_MAX {
                room -= usize::from(own.is_none());
                groups.insert(name.clone(), entry.clone());
            }
        }
        Self { groups }
    }

    pub fn merge(&mut self, other: &Self) {
        let news = self.news_in(other);
        self.groups.extend(news.groups);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(versions: &[(&str, u64)]) -> KnownGroups {
        let entry = |version| KnownGroup { version, cluster: "c d".to_owned() };
        KnownGroups { groups: versions.iter().map(|it| (it.0.to_owned(), entry(it.1))).collect() }
    }

    #[test]
    fn copies_merge_to_the_same_list_in_any_order() {
        let stale = list(&[("a", 0), ("b", 0)]);
        let mut retired = list(&[("b", 0), ("c", 0)]);
        retired.set_left("b", true);
        let mut returned = retired.clone();
        returned.set_left("b", false);
        returned.set_left("b", false);
        for order in [[&stale, &retired, &returned], [&returned, &retired, &stale]] {
            let mut merged = KnownGroups::default();
            order.into_iter().for_each(|it| merged.merge(it));
            assert_eq!(merged, list(&[("a", 0), ("b", 2), ("c", 0)]));
        }
    }

    #[test]
    fn a_full_list_takes_only_new_versions() {
        let names = Vec::from_iter((0..=GROUPS_MAX).map(|it| format!("{it:05}")));
        let mut known = KnownGroups::default();
        known.merge(&list(&Vec::from_iter(names.iter().map(|it| (it.as_str(), 0)))));
        assert_eq!(known.groups.len(), GROUPS_MAX);
        assert_eq!(known.news_in(&list(&[("00000", 1), ("new", 0)])), list(&[("00000", 1)]));
    }

    #[test]
    fn the_values_of_a_nameserver_read_back() {
        let known = list(&[("a", 3)]);
        let values = [("a", known.groups["a"].to_value()), ("b", "x".to_owned())];
        let table = values.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        assert_eq!(KnownGroups::of_table(KVTable { table }), known);
    }
}
