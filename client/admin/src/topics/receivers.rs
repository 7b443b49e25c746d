//! Finds what acts on the messages that are added to a topic, for the plan of a restore.

use std::collections::BTreeSet;

use protocol::naming::Name;
use serde_json::Value;

use super::waiting::Waiting;
use crate::archives::{Archive, bus_topics};
use crate::error::Error;
use crate::handle::Admin;
use crate::mirrors;
use crate::stored::Definitions;

/// The state of a topic's name, whose readers can outlast the topic.
#[derive(Debug, Default)]
pub struct Receivers {
    /// The rules, flows, archives and mirrors that read the topic, each as a noun phrase.
    pub readers: BTreeSet<String>,
    /// The delayed messages that wait for the topic.
    pub delayed: i64,
}

impl Admin {
    /// The topic need not exist.
    pub async fn receivers(&self, topic: &str) -> Result<Receivers, Error> {
        let cluster = &self.cluster;
        let mut readers = BTreeSet::new();
        let masters = cluster.masters().await?;
        for master in &masters {
            let registered = mirrors::registered(cluster, &master.address, Some(topic)).await?;
            let reading = registered.iter().flatten().filter(|it| mirrors::needs(it, topic));
            readers.extend(reading.map(|it| format!("the {}", mirrors::title(it))));
        }
        let stored = Definitions::read(cluster, &cluster.info().await?).await?;
        let mut buses = bus_topics(&stored)?;
        buses.retain(|_, of_bus| of_bus == topic);
        readers.extend(buses.keys().map(|it| format!("the rules of the bus `{it}`")));
        let archives = Archive::all(&stored)?.into_iter().filter(|it| it.bus_topic == topic);
        readers.extend(archives.map(|it| format!("the archive `{}`", it.name)));
        for flow in stored.of_kind::<Value>("flow")? {
            let text = flow.record["definition"].as_str().unwrap_or_default();
            let source = serde_json::from_str::<Value>(text).unwrap_or_default()["source"].take();
            let bus_topics = &flow.record["busTopics"];
            let is_read =
                |name: &str| stands_for(name, bus_topics, topic) || buses.contains_key(name);
            if mentions(&source["config"], &is_read) {
                readers.insert(format!("the flow `{}`", flow.name));
            }
        }
        Ok(Receivers {
            readers,
            delayed: Waiting::count(cluster, &masters, &[topic]).await.delayed,
        })
    }
}

/// Whether a name in a flow means this topic. `bus_topics` is the field of the flow's record that decides between two.
fn stands_for(written: &str, bus_topics: &Value, topic: &str) -> bool {
    let Ok(name) = Name::topic(written) else { return false };
    let of_bus = name.bus_topic().filter(|of_bus| mentions(bus_topics, &|known| known == of_bus));
    of_bus.as_deref().unwrap_or_else(|| name.stored()) == topic
}

fn mentions(value: &Value, is_name: &dyn Fn(&str) -> bool) -> bool {
    match value {
        Value::String(text) => is_name(text),
        Value::Array(items) => items.iter().any(|it| mentions(it, is_name)),
        Value::Object(fields) => fields.values().any(|it| mentions(it, is_name)),
        _ => false,
    }
}
