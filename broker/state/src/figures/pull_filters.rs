//! The tags with which each group last pulled a topic. They apply to the lag while the group has no members, as after an
//! autoscaler has stopped the last one.

use std::collections::BTreeMap;

use parking_lot::RwLock;

/// Beyond these limits, a filter is not remembered, and the lag of a group without members counts all messages.
const FILTERS_MAX: usize = 100_000;
const FILTER_BYTES_MAX: usize = 1024;

#[derive(Debug, Default)]
pub struct PullFilters(RwLock<Table>);

#[derive(Debug, Default)]
struct Table {
    by_group: BTreeMap<String, BTreeMap<String, String>>,
    count: usize,
}

impl Table {
    fn get(&self, group: &str, topic: &str) -> &str {
        self.by_group.get(group).and_then(|topics| topics.get(topic)).map_or("", String::as_str)
    }
}

impl PullFilters {
    /// Records the filter of a pull request. An unchanged filter takes only the shared lock.
    #[inline]
    pub fn record(&self, group: &str, topic: &str, kind: &str, expression: &str) {
        let tags = expression.trim();
        let is_kept = tags != "*" && kind != "SQL92" && tags.len() <= FILTER_BYTES_MAX;
        let tags = if is_kept { tags } else { "" };
        {
            let table = self.0.read();
            let known = table.get(group, topic);
            if known == tags || known.is_empty() && table.count >= FILTERS_MAX {
                return;
            }
        }
        // A waiting writer would delay the pulls of all groups. The next pull of this group tries again.
        let Some(mut table) = self.0.try_write() else { return };
        let Table { by_group, count } = &mut *table;
        let topics = by_group.entry(group.to_owned()).or_default();
        *count -= usize::from(topics.remove(topic).is_some());
        if !tags.is_empty() {
            topics.insert(topic.to_owned(), tags.to_owned());
            *count += 1;
        }
    }

    /// The tag expression, or an empty text for all messages.
    pub fn get(&self, group: &str, topic: &str) -> String {
        self.0.read().get(group, topic).to_owned()
    }

    /// Visits each group and topic with its tag expression.
    pub fn visit(&self, mut visit: impl FnMut(&str, &str, &str)) {
        for (group, topics) in &self.0.read().by_group {
            topics.iter().for_each(|(topic, tags)| visit(group, topic, tags));
        }
    }

    pub fn forget(&self, group: &str) {
        let Table { by_group, count } = &mut *self.0.write();
        *count -= by_group.remove(group).map_or(0, |topics| topics.len());
    }
}
