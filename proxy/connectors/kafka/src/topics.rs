//! The topics that a source selects by names and patterns.

use crate::cluster::{Cluster, check_topic};
use crate::error::Result;

/// Kafka's own topics begin with this, such as `__consumer_offsets`.
const INTERNAL_PREFIX: &str = "__";

#[derive(Debug)]
pub(crate) struct Topics {
    pub(crate) names: Vec<String>,
    pub(crate) patterns: Vec<String>,
}

impl Topics {
    pub(crate) fn new(mut all: Vec<String>) -> Self {
        all.sort();
        all.dedup();
        let (patterns, names) = all.into_iter().partition(|it| it.contains('*'));
        Self { names, patterns }
    }

    /// The topics that only a pattern selects, each with its number of partitions.
    pub(crate) async fn matching(&self, cluster: &Cluster) -> Result<Vec<(String, i32)>> {
        if self.patterns.is_empty() {
            return Ok(Vec::new());
        }
        let mut all = cluster.all_topics().await?;
        all.retain(|(name, _)| {
            !self.names.contains(name) && self.patterns.iter().any(|it| selects(it, name))
        });
        all.sort();
        Ok(all)
    }
}

pub(crate) fn check_pattern(text: &str) -> std::result::Result<(), String> {
    check_topic(&text.replace('*', "x"))
        .or_else(|_| check_topic(text).map_err(|why| why + "; a `*` stands for any text"))
}

fn selects(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let first = parts.next().unwrap_or_default();
    let last = parts.next_back().unwrap_or_default();
    let middle = name.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    let rest =
        middle.and_then(|it| parts.try_fold(it, |rest, part| Some(rest.split_once(part)?.1)));
    rest.is_some() && (!name.starts_with(INTERNAL_PREFIX) || first.starts_with(INTERNAL_PREFIX))
}

#[test]
fn a_star_stands_for_any_text_but_selects_no_internal_topic() {
    for (pattern, name, expected) in [
        ("shop.*", "shop.orders", true),
        ("shop.*", "shop-orders", false),
        ("*.a.*.b", "x.a.y.b", true),
        ("ab*ba", "aba", false),
        ("*", "__consumer_offsets", false),
        ("__con*", "__consumer_offsets", true),
    ] {
        assert_eq!((check_pattern(pattern), selects(pattern, name)), (Ok(()), expected), "{name}");
    }
    assert!(check_pattern("shop\\..*").unwrap_err().contains("any text"));
}
