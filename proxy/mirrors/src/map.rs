//! The queue map of a topic: the target queue that receives the copies of each source queue.
//!
//! The n-th source queue, in the order in which producers number them, goes to the n-th target queue. A key that a
//! producer hashes therefore stays in its queue after a switch. Clusters store the JSON and the key of a map, so these
//! must not change.

use std::collections::{BTreeMap, HashMap, HashSet};

use protocol::flows;
use protocol::internal::EVENT_RETRY_TOPIC;
use protocol::name::{DEAD_LETTER_PREFIX, retry_group};
use serde::{Deserialize, Serialize};

use crate::definition::Definition;
use protocol::namespace::{self, POP_SEPARATORS};

/// The key of a map is this prefix and the name of its topic without a namespace.
pub const KEY_PREFIX: &str = "map/";

/// A broker group and a queue id.
pub type Place = (String, i32);

/// The number of queues of a topic on each broker group.
pub type Layout = BTreeMap<String, i32>;

/// Checkpoints and offsets depend on the pairs, so only a retirement changes one: its source if a compacted topic has
/// moved, and its target together with the checkpoint and the offsets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueMap {
    /// The full name of the topic at the source.
    pub source: String,
    /// The full name of the topic at the target.
    pub target: String,
    /// A source queue and its target queue.
    pub pairs: Vec<(Place, Place)>,
    /// The source queues that are not read, because their broker has left the cluster or their topic has shrunk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<Place>,
    /// The source broker groups that the mirror has given up for their retirement. Their queues are in `removed` too.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub retired: BTreeMap<String, Retired>,
    /// The topic is static at the source.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_static: bool,
}

/// The queues of a topic on a retired source group. They are copied to their ends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Retired {
    /// The id of the retirement, and the time at which it was settled.
    pub retirement: i64,
    pub settled_ms: i64,
    pub queues: Vec<i32>,
    /// The last offsets, by the name of the group without a namespace, and by queue.
    pub offsets: BTreeMap<String, BTreeMap<i32, i64>>,
}

impl QueueMap {
    pub fn is_retired(&self, (broker, id): &Place) -> bool {
        self.retired.get(broker).is_some_and(|it| it.queues.contains(id))
    }

    /// The source queues that have no target yet. A queue of a static topic keeps its id when it moves to another
    /// broker, so only the id identifies it.
    pub fn unmapped(&self, source: &[Place], is_static: bool) -> Vec<Place> {
        let identity = |(broker, id): &Place| ((!is_static).then(|| broker.clone()), *id);
        let mapped: HashSet<_> = self.pairs.iter().map(|pair| identity(&pair.0)).collect();
        source.iter().filter(|place| !mapped.contains(&identity(place))).cloned().collect()
    }

    /// The target queues that have no source yet.
    pub fn unused(&self, target: &[Place]) -> Vec<Place> {
        let used: HashSet<_> = self.pairs.iter().map(|pair| &pair.1).collect();
        target.iter().filter(|place| !used.contains(place)).cloned().collect()
    }

    /// The target queues that have no source, or only a retired one.
    pub fn free(&self, target: &[Place]) -> Vec<Place> {
        let used: HashSet<_> = self.current_pairs().map(|(_, to)| to).collect();
        target.iter().filter(|place| !used.contains(place)).cloned().collect()
    }

    /// Gives each of the `source` queues the free `target` queue from which the `opposite` mirror copies into it.
    ///
    /// The target of a retired queue gets messages of its own after a switch. The way back creates a queue for them, which
    /// then takes the place of the retired one.
    pub fn invert(&mut self, opposite: &Self, source: &[Place], target: &[Place]) {
        if opposite.source != self.target || opposite.target != self.source {
            return;
        }

        let origins: HashMap<_, _> =
            opposite.current_pairs().map(|(from, to)| (to, from)).collect();
        let mut free: HashSet<_> = self.free(target).into_iter().collect();
        for place in self.unmapped(source, false) {
            let origin = origins.get(&place).and_then(|origin| free.take(*origin));
            self.pairs.extend(origin.map(|origin| (place, origin)));
        }
    }

    fn current_pairs(&self) -> impl Iterator<Item = &(Place, Place)> {
        self.pairs.iter().filter(|(from, _)| !self.is_retired(from))
    }

    /// The smallest layout that has every target queue of the map.
    pub fn target_layout(&self) -> Layout {
        let mut layout = Layout::new();
        for (_, (broker, id)) in &self.pairs {
            let count = layout.entry(broker.clone()).or_default();
            *count = (*count).max(id + 1);
        }
        layout
    }
}

/// The queues of a layout, in the order in which producers number them.
pub fn places(layout: &Layout) -> Vec<Place> {
    let of =
        |(broker, count): (&String, &i32)| (0..*count).map(|id| (broker.clone(), id)).collect();
    layout.iter().flat_map::<Vec<Place>, _>(of).collect()
}

/// Returns the layout with `more` additional queues. A new topic is spread over `brokers`, and an existing topic grows
/// on its own brokers. A creation that was interrupted continues with the same result.
pub fn grown(topic: &str, layout: &Layout, more: usize, brokers: &[String]) -> Layout {
    let total = layout.values().map(|count| *count as usize).sum::<usize>() + more;
    let fresh = spread(topic, brokers.iter().map(|it| (it.clone(), 0)).collect(), total);
    if layout.iter().all(|(broker, count)| fresh.get(broker) == Some(count)) {
        return fresh;
    }
    spread(topic, layout.clone(), more)
}

/// Adds each queue to a broker with the fewest. The name decides ties, so that small topics do not share one broker.
fn spread(topic: &str, mut layout: Layout, more: usize) -> Layout {
    let rank = |broker: &str| flows::hash(&[topic.as_bytes(), broker.as_bytes()]);
    let mut counts: Vec<_> = layout.iter_mut().map(|(name, count)| (count, rank(name))).collect();
    for _ in 0..more {
        if let Some((count, _)) = counts.iter_mut().min() {
            **count += 1;
        }
    }
    layout.retain(|_, count| *count > 0);
    layout
}

/// Tells an operator what to do about a source broker that the nameservers do not know.
pub fn missing_broker(broker: &str) -> String {
    format!(
        "the source lists no master of the broker `{broker}`; start it, or run `ferromq mirror skip-gap` if it was removed \
         permanently"
    )
}

/// Whether a mirror copies a topic, which may be a retry or dead-letter topic. The name has no namespace.
pub fn is_copied(definition: &Definition, name: &str) -> bool {
    match retry_group(name).or_else(|| name.strip_prefix(DEAD_LETTER_PREFIX)) {
        None => definition.has_topic(name) || name == EVENT_RETRY_TOPIC,
        Some(group) => {
            !group.contains('+') && definition.has_group(group)
                || pop_retry(definition, name).is_some()
        }
    }
}

/// Whether a topic has the retries or the dead letters of a group, or the retries of the readers of rules.
pub fn is_of_group(name: &str) -> bool {
    retry_group(name).is_some() || name.starts_with(DEAD_LETTER_PREFIX) || name == EVENT_RETRY_TOPIC
}

/// The full name at the target of the topic that is called `full` at the source, and `name` without its namespace.
/// `is_taken` tells whether another topic is copied to a name.
pub fn target_name(
    definition: &Definition,
    name: &str,
    full: &str,
    is_taken: impl Fn(&str) -> bool,
) -> String {
    let from = definition.from.namespace.as_deref();
    let to = definition.to.namespace.as_deref();
    let is_pop = |(group, separator, topic): &(&str, char, &str)| {
        full == namespace::pop_retry_topic(from, group, *separator, topic)
            // Without a namespace, `%RETRY%a_b` can also be the retry topic of the group `a_b`.
            && (from.is_some() || *separator == '+' || !definition.has_group(&format!("{group}_{topic}")))
    };
    let Some((group, _, topic)) = pop_retry(definition, name).filter(is_pop) else {
        return namespace::add(to, name);
    };
    // Brokers do not accept `+` in a request to create a topic.
    let usual = namespace::pop_retry_topic(to, group, '_', topic);
    if is_taken(&usual) { namespace::pop_retry_topic(to, group, '|', topic) } else { usual }
}

/// The mirrored group, the separator and the mirrored topic of a pop retry topic.
fn pop_retry<'n>(definition: &Definition, name: &'n str) -> Option<(&'n str, char, &'n str)> {
    // `%RETRY%KAFKA_WORKERS` does not belong to a group `KAFKA` that pops `WORKERS`.
    let rest = retry_group(name).filter(|it| !protocol::internal::is_group(it))?;
    let separator = POP_SEPARATORS[usize::from(rest.contains('+'))];
    let splits = rest.match_indices(separator).map(|(at, _)| (&rest[..at], &rest[at + 1..]));
    let mut splits = splits.filter(|it| definition.has_group(it.0) && definition.has_topic(it.1));
    splits.next().map(|(group, topic)| (group, separator, topic))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn layout(counts: &[(&str, i32)]) -> Layout {
        counts.iter().map(|(broker, count)| ((*broker).to_owned(), *count)).collect()
    }

    fn definition(groups: &str, from: Option<&str>, to: Option<&str>) -> Definition {
        let from = json!({"site": "a", "namespace": from});
        let to = json!({"site": "b", "namespace": to});
        let all =
            json!({"name": "m", "from": from, "to": to, "topics": ["t*"], "groups": [groups]});
        serde_json::from_value(all).unwrap()
    }

    #[test]
    fn the_stored_format_does_not_change() {
        let text = r#"{"source":"n%t","target":"t","pairs":[[["a",0],["x",1]]]}"#;
        let map: QueueMap = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&map).unwrap(), text);
        assert_eq!(map.target_layout(), layout(&[("x", 2)]));
        assert_eq!(map.unused(&places(&map.target_layout())), [("x".to_owned(), 0)]);
        let moved = [("b".to_owned(), 0)];
        assert_eq!(
            (map.unmapped(&moved, true), map.unmapped(&moved, false)),
            (vec![], moved.into())
        );
    }

    #[test]
    fn the_maps_of_both_directions_pair_the_same_queues_after_a_retirement() {
        let place = |broker: &str, id| (broker.to_owned(), id);
        let east = places(&layout(&[("a", 3)]));
        let west = places(&layout(&[("x", 3)]));
        let retired = Retired { queues: vec![0], ..Retired::default() };
        let mut forth = QueueMap {
            pairs: [place("a", 0), place("b", 0), place("a", 1)]
                .into_iter()
                .zip(west.clone())
                .collect(),
            retired: [("b".to_owned(), retired)].into(),
            ..QueueMap::default()
        };

        let mut back = QueueMap::default();
        back.invert(&forth, &west, &east[..2]);
        assert_eq!(back.pairs, [(place("x", 0), place("a", 0)), (place("x", 2), place("a", 1))]);

        back.pairs.push((place("x", 1), place("a", 2)));
        forth.invert(&back, &east, &west);
        assert_eq!(forth.pairs[3..], [(place("a", 2), place("x", 1))]);
    }

    #[test]
    fn a_new_topic_is_spread_evenly_even_if_its_creation_is_interrupted() {
        let brokers = ["x", "y", "z"].map(str::to_owned);
        for total in 1..20 {
            let whole = grown("t", &Layout::new(), total, &brokers);
            assert_eq!(places(&whole).len(), total);
            assert!(whole.values().all(|count| *count as usize <= total.div_ceil(3)));
            let first: Layout = whole.clone().into_iter().take(1).collect();
            assert_eq!(grown("t", &first, total - places(&first).len(), &brokers), whole);
        }
    }

    #[test]
    fn an_existing_topic_grows_on_its_own_brokers() {
        let brokers = ["x", "y", "z"].map(str::to_owned);
        let grown = grown("t", &layout(&[("x", 1), ("y", 5)]), 6, &brokers);
        assert_eq!(grown, layout(&[("x", 6), ("y", 6)]));
    }

    #[test]
    fn the_retries_and_dead_letters_of_mirrored_groups_are_copied() {
        let definition = definition("g_1", None, None);
        for name in ["t", "%RETRY%g_1", "%DLQ%g_1", "%RETRY%g_1_t_2", "%RETRY%g_1+t"] {
            assert!(is_copied(&definition, name), "{name}");
        }
        for name in ["u", "%RETRY%g", "%DLQ%g_1_t", "%RETRY%g_1_u", "%RETRY%g+t"] {
            assert!(!is_copied(&definition, name), "{name}");
        }
    }

    #[test]
    fn a_topic_gets_the_namespace_of_the_target() {
        for (groups, from, to, full, expected) in [
            ("*", Some("a"), Some("b"), "a%t", "b%t"),
            ("*", Some("a"), Some("b"), "%RETRY%a%g_t", "%RETRY%b%g_t"),
            ("*", Some("a"), Some("b"), "%RETRY%a%g_a%t", "%RETRY%b%g_b%t"),
            ("*", Some("a"), None, "%RETRY%a%g+a%t", "%RETRY%g_t"),
            ("*", None, Some("b"), "%RETRY%g_t", "%RETRY%b%g_t"),
            ("g", None, Some("b"), "%RETRY%g_t", "%RETRY%b%g_b%t"),
            ("g", None, None, "%RETRY%g+taken", "%RETRY%g|taken"),
        ] {
            let name = namespace::remove(from, full).unwrap();
            let is_taken = |name: &str| name.ends_with("taken");
            assert_eq!(target_name(&definition(groups, from, to), &name, full, is_taken), expected);
        }
    }
}
