//! Finds what acts on the messages that are added to a topic, for the plan of a restore.

use std::collections::BTreeSet;

use super::waiting::Waiting;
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
        let buses = self.inspectors.buses_of(&stored, topic)?;
        readers.extend(buses.iter().map(|it| format!("the rules of the bus `{it}`")));
        let archives =
            self.inspectors.archives(&stored)?.into_iter().filter(|it| it.bus_topic == topic);
        readers.extend(archives.map(|it| format!("the archive `{}`", it.name)));
        for inspector in self.inspectors.of(&stored)? {
            readers.extend(inspector.readers(&stored, topic, &buses)?);
        }
        Ok(Receivers {
            readers,
            delayed: Waiting::count(cluster, &masters, &[topic]).await.delayed,
        })
    }
}
