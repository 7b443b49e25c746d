//! Finds the topics from which buses, archives and flows get their messages, so that a denial covers the copies.

use auth::{Kind, Named};
use protocol::archives;
use rules::tables;

use crate::reports::Events;

impl api::Lineage for Events {
    fn sources(&self, Named { kind, name }: Named<'_>) -> Option<Vec<String>> {
        let Self { definitions, bridge, flows, .. } = self;
        match kind {
            Kind::Bus => Some(vec![definitions.bus_topic(name)?]),
            Kind::Flow => flows.source_topics(name),
            _ if protocol::flows::is_of_flows(name) => flows.source_topics(&flows.owner_of(name)?),
            _ if archives::has_copies(name) => {
                let archive = bridge.all_archives().into_iter().find(|it| {
                    it.copy_topic.as_deref() == Some(name)
                        || it.moved.iter().any(|part| part.topic == name)
                })?;
                Some(vec![definitions.bus_topic(&archive.bus)?])
            }
            _ => {
                // Buses with similar names can share the topic for their dead letters.
                let mut buses = definitions.buses();
                buses.retain(|bus| tables::dead_letter_topic(&bus.name) == name);
                let topics = Vec::from_iter(buses.iter().map(|bus| bus.topic().to_owned()));
                (!topics.is_empty()).then_some(topics)
            }
        }
    }
}
