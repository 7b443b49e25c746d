//! Recognizes the topics that earlier releases have created.

use std::collections::BTreeMap;

use crate::attributes::KAFKA_ID;
use crate::kafka::placement::derived_id;

/// How many successive topics with one name are recognized by their derived ids.
const NAMESAKES_MAX: usize = 16;

/// Whether a Kafka client has created this static topic under release 0.4, which marked it only by a random id.
///
/// A broker cannot add `key.partitioner` to such a topic when it loads it. A broker of release 0.5.0 refuses to add the
/// attribute to a topic with messages, so the groups of one topic would disagree, and a file that lacks the attribute
/// could no longer be applied.
pub(crate) fn has_random_kafka_id(topic: &str, attributes: &BTreeMap<String, String>) -> bool {
    let Some(id) = attributes.get(KAFKA_ID) else { return false };
    let first = derived_id(topic, "");
    let derived = std::iter::successors(Some(first), |previous| Some(derived_id(topic, previous)));
    !derived.take(NAMESAKES_MAX).any(|derived| derived == *id)
}
