//! Validates and stores configuration changes. This file has buses and API destinations.

pub(crate) mod dead_letters;
pub(crate) mod references;
mod rules;
pub(crate) mod schemas;
pub(crate) mod settled;
pub(crate) mod trace;
pub(crate) mod waiting;
pub(crate) mod warnings;
mod webhooks;

use std::sync::Arc;

use api::{Caller, Error, Result};
use backend::Backend;
use definitions::keys::{key, replay_details};
use definitions::{Definitions, Diff, IfExists, dependents};
use events::rule::{Bus, DEFAULT_BUS, Destination, Replay, topic_name};
use events::secrets::HasSecrets as _;
use protocol::naming::Name;
use registry_api::Subjects;
use remoting::clock;
use worker::topics;

use crate::bus::Buses;
use crate::names::QUEUES;
use crate::plan::Configuration;
use references::References;

/// The operations that change the configuration. All APIs share them.
#[derive(Debug)]
pub(crate) struct Control {
    backend: Arc<Backend>,
    definitions: Arc<Definitions>,
    subjects: Arc<Subjects>,
    configuration: Arc<Configuration>,
    buses: Arc<Buses>,
}

impl Control {
    pub(crate) fn new(buses: Arc<Buses>) -> Self {
        Self {
            backend: buses.backend.clone(),
            definitions: buses.definitions.clone(),
            subjects: buses.subjects.clone(),
            configuration: buses.configuration.clone(),
            buses,
        }
    }

    /// Starts the checks for likely mistakes. `buses` are those that the same request saves.
    pub(crate) fn warnings<'a>(
        &'a self,
        references: References<'a>,
        buses: &'a [Bus],
    ) -> warnings::Warnings<'a> {
        warnings::Warnings::new(&self.backend, references, buses)
    }

    /// Refuses a new bus whose default topic would be hidden from Kafka's clients by the topic with the bus's name.
    pub(crate) async fn check_default_topic(&self, bus: &Bus) -> Result<()> {
        let name = Name::topic(&bus.name).ok().filter(Name::is_translated);
        let Some(name) = name.filter(|_| bus.topic.is_none()) else { return Ok(()) };

        let before: Option<Bus> = self.definitions.get(&key("bus", &[&bus.name]))?.0;
        if before.is_some()
            || self.backend.route(name.stored()).await?.is_none()
            || self.backend.route(&topic_name(&bus.name)).await?.is_some()
        {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "the topic `{name}` exists, so Kafka's clients could not reach a new topic of this bus; use the existing \
             topic with `--topic {name}` or the field `topic`, or choose another name"
        )))
    }

    pub(crate) fn try_bus(&self, bus: &Bus) -> Result<Diff<Bus>> {
        let stored = self.definitions.get(&key("bus", &[&bus.name]))?.0;
        let after = completed_bus(bus.clone(), stored.as_ref())?;
        check_same_topic(stored.as_ref(), &after)?;
        Ok(Diff { before: self.definitions.bus(&bus.name).ok(), after })
    }

    pub(crate) async fn save_bus(&self, bus: Bus, if_exists: IfExists) -> Result<Bus> {
        Box::pin(self.check_default_topic(&bus)).await?;
        let name = bus.topic.as_deref().and_then(|topic| Name::topic(topic).ok());
        let before: Option<Bus> = self.definitions.get(&key("bus", &[&bus.name]))?.0;
        let mut bus = completed_bus(bus, before.as_ref())?;
        // The default bus exists without a record.
        if_exists.check(bus.name == DEFAULT_BUS, "bus", &bus.name)?;
        if let Some(name) = name.filter(|name| before.is_none() && name.is_translated()) {
            bus.topic = Some(topics::resolve(&self.backend, &name).await?);
            if bus.topic() == name.stored() {
                Box::pin(topics::ensure_named(&self.backend, &name, QUEUES)).await?;
            }
        }
        topics::ensure(&self.backend, bus.topic(), QUEUES).await?;
        let now_ms = clock::now_ms();
        self.definitions
            .update(&key("bus", &[&bus.name]), |before: Option<Bus>| {
                if_exists.check(before.is_some(), "bus", &bus.name)?;
                check_same_topic(before.as_ref(), &bus)?;
                let created_ms = before.map_or(now_ms, |before| before.created_ms);
                Ok(Some(Bus { created_ms, ..bus.clone() }))
            })
            .await?;
        self.definitions.bus(&bus.name)
    }

    /// Returns the bus if it could be deleted now.
    pub(crate) fn try_delete_bus(&self, name: &str, caller: Option<&Caller>) -> Result<Bus> {
        let bus = self.definitions.bus(name)?;
        if name == DEFAULT_BUS {
            return Err(Error::invalid("the bus `default` cannot be deleted"));
        }
        dependents::require_none(&self.definitions, "bus", name, caller)?;
        Ok(bus)
    }

    /// Deletes a bus and its replays. The topic of the bus is kept.
    pub(crate) async fn delete_bus(&self, name: &str, caller: Option<&Caller>) -> Result<()> {
        self.try_delete_bus(name, caller)?;
        for replay in self.definitions.list::<Replay>(&key("replay", &[name, ""])) {
            self.definitions.delete(&replay_details(name, &replay.name)).await?;
            self.definitions.delete(&key("replay", &[name, &replay.name])).await?;
        }
        self.definitions.delete(&key("bus", &[name])).await
    }

    /// Checks an API destination, and gives it the stored secrets that the user left masked.
    pub(crate) fn try_destination(
        &self,
        mut after: Destination,
        references: &References<'_>,
    ) -> Result<Diff<Destination>> {
        let before = self.definitions.destination(&after.name).ok();
        after.keep_secrets(before.as_ref())?;
        references.check_destination(&after)?;
        self.definitions.check_secrets(&key("destination", &[&after.name]), &after)?;
        Ok(Diff { before, after })
    }

    /// Returns the API destination with its secrets masked.
    pub(crate) async fn save_destination(
        &self,
        destination: Destination,
        if_exists: IfExists,
    ) -> Result<Destination> {
        let destination =
            self.try_destination(destination, &References::stored(&self.configuration))?.after;
        let modified_ms = clock::now_ms();
        let record = key("destination", &[&destination.name]);
        self.definitions
            .update(&record, |before: Option<Destination>| {
                if_exists.check(before.is_some(), "API destination", &destination.name)?;
                let created_ms = before.map_or(modified_ms, |before| before.created_ms);
                Ok(Some(Destination { created_ms, modified_ms, ..destination.clone() }))
            })
            .await?;
        self.definitions.destination(&destination.name).map(|saved| saved.masked())
    }

    /// Returns the API destination, with its secrets masked, if it could be deleted now.
    pub(crate) fn try_delete_destination(
        &self,
        name: &str,
        caller: Option<&Caller>,
    ) -> Result<Destination> {
        let destination = self.definitions.destination(name)?;
        dependents::require_none(&self.definitions, "destination", name, caller)?;
        Ok(destination.masked())
    }

    pub(crate) async fn delete_destination(
        &self,
        name: &str,
        caller: Option<&Caller>,
    ) -> Result<()> {
        self.try_delete_destination(name, caller)?;
        self.definitions.delete(&key("destination", &[name])).await
    }
}

/// Validates a bus, and gives it the stored name of its topic. `before` is the stored bus of this name.
fn completed_bus(mut bus: Bus, before: Option<&Bus>) -> Result<Bus> {
    if let Some(name) = bus.topic.as_deref().and_then(|topic| Name::topic(topic).ok()) {
        let kept = name.bus_topic().filter(|topic| before.is_some_and(|old| old.topic() == topic));
        bus.topic = Some(kept.unwrap_or_else(|| name.into_stored()));
    }
    bus.check()?;
    if bus.topic.is_none() {
        bus.topic = Some(topic_name(&bus.name)).filter(|topic| *topic != bus.name);
    }
    Ok(bus)
}

fn check_same_topic(before: Option<&Bus>, after: &Bus) -> Result<()> {
    if before.is_some_and(|before| before.topic() != after.topic()) {
        return Err(Error::invalid(
            "the topic of a bus cannot be changed; create a new bus instead",
        ));
    }
    Ok(())
}
