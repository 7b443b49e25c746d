//! The Kafka names in a definition.
//!
//! `shop.orders` stands for `shop%orders`, or for the topic of a bus, `shop|orders`. Only a cluster can tell which, so the
//! proxy decides it when the flow is saved. The flow then never changes its topics while it runs.

use events::rule::{Parameter, Target};
use protocol::kafka::kafka_name;
use protocol::naming::Name;

use crate::source::{Source, SourceKind};
use crate::steps::{Action, Step};

/// The topic among `bus_topics` for which a name stands.
fn bus_topic(written: &str, bus_topics: &[String]) -> Option<String> {
    Name::topic(written).ok()?.bus_topic().filter(|topic| bus_topics.contains(topic))
}

/// Whether the names of a source are topics of this cluster.
pub(crate) fn is_local(source: &Source) -> bool {
    source.kind == SourceKind::Rocketmq && source.nameserver.is_none()
}

pub(crate) fn apply_to_source(source: &mut Source, bus_topics: &[String]) {
    if !is_local(source) {
        return;
    }
    for (name, written) in source.names.iter_mut().zip(&source.spellings) {
        if let Some(topic) = bus_topic(written, bus_topics) {
            *name = topic;
        }
    }
}

pub(crate) fn apply_to_step(step: &mut Step, bus_topics: &[String]) {
    if let Action::Lookup(lookup) = &mut step.action
        && let Some(topic) = bus_topic(lookup.topic.written(), bus_topics)
        && let Ok(topic) = Name::topic(&topic)
    {
        lookup.topic = topic;
    }
}

pub(crate) fn apply_to_target(target: &mut Target, bus_topics: &[String]) {
    let name = target.topic().filter(|_| !target.config.contains_key("nameserver"));
    if let Some(topic) = name.and_then(|name| bus_topic(name.written(), bus_topics)) {
        target.config.insert("topic".to_owned(), Parameter::Constant(topic.into()));
    }
}

/// Finds the values for `source` that spell a source topic differently than the source does. `json` is the definition.
pub(crate) fn warnings(source: &Source, json: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for (stored, written) in source.names.iter().zip(&source.spellings) {
        let other = if stored == written { kafka_name(stored) } else { stored.clone() };
        let is_used = ['"', '\''].iter().any(|end| json.contains(&format!("/topics/{other}{end}")));
        if is_used && !source.spellings.contains(&other) && source.kind == SourceKind::Rocketmq {
            warnings.push(format!(
                "the flow mentions `/topics/{other}`, but the messages of its source have `/topics/{written}`; \
                 spell the topic in the same way in both places"
            ));
        }
    }
    warnings
}
