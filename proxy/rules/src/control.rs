//! Validates and stores configuration changes. This file has buses, connections and API destinations.

pub(crate) mod dead_letters;
pub(crate) mod references;
mod rules;
pub(crate) mod schemas;
pub(crate) mod settled;
pub(crate) mod subjects;
pub(crate) mod trace;
pub(crate) mod trial;
pub(crate) mod waiting;
pub(crate) mod warnings;
mod webhooks;

use std::sync::Arc;

use admin::text::counted;
use api::{Error, Result};
use backend::Backend;
use events::rule::{Bus, Connection, DEFAULT_BUS, Destination, Replay, topic_name};
use events::secrets::HasSecrets as _;
use protocol::naming::Name;
use remoting::clock;
use serde_json::Value;
use worker::topics;

use crate::bus::Buses;
use crate::names::QUEUES;
use crate::plan::Configuration;
use crate::plan::keys::{key, replay_details};
use crate::plan::secret_fields;
use references::References;
use trial::Trial;

/// The effect of saving a resource that already exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfExists {
    Replace,
    /// The request fails with a conflict. Of several concurrent requests, exactly one succeeds.
    Fail,
}

impl IfExists {
    pub(crate) fn check(self, exists: bool, kind: &str, name: &str) -> Result<()> {
        if exists && self == Self::Fail {
            return Err(Error::conflict(format!("the {kind} `{name}` already exists")));
        }
        Ok(())
    }
}

/// The operations that change the configuration. All APIs share them.
#[derive(Debug)]
pub(crate) struct Control {
    backend: Arc<Backend>,
    configuration: Arc<Configuration>,
    buses: Arc<Buses>,
}

impl Control {
    pub(crate) fn new(buses: Arc<Buses>) -> Self {
        Self { backend: buses.backend.clone(), configuration: buses.configuration.clone(), buses }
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

        let before: Option<Bus> = self.configuration.get(&key("bus", &[&bus.name]))?.0;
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

    pub(crate) async fn save_bus(&self, bus: Bus, if_exists: IfExists) -> Result<Bus> {
        Box::pin(self.check_default_topic(&bus)).await?;
        let name = bus.topic.as_deref().and_then(|topic| Name::topic(topic).ok());
        let before: Option<Bus> = self.configuration.get(&key("bus", &[&bus.name]))?.0;
        let mut bus = trial::completed_bus(bus, before.as_ref())?;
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
        self.configuration
            .update(&key("bus", &[&bus.name]), |before: Option<Bus>| {
                if_exists.check(before.is_some(), "bus", &bus.name)?;
                trial::check_same_topic(before.as_ref(), &bus)?;
                let created_ms = before.map_or(now_ms, |before| before.created_ms);
                Ok(Some(Bus { created_ms, ..bus.clone() }))
            })
            .await?;
        self.configuration.bus(&bus.name)
    }

    /// Returns the bus if it could be deleted now.
    pub(crate) fn try_delete_bus(&self, name: &str) -> Result<Bus> {
        let bus = self.configuration.bus(name)?;
        if name == DEFAULT_BUS {
            return Err(Error::invalid("the bus `default` cannot be deleted"));
        }
        let refuse = |count: usize, noun: &str| {
            if count == 0 {
                return Ok(());
            }
            let found = counted(count, noun);
            let them = if count == 1 { "it" } else { "them" };
            Err(Error::conflict(format!("the bus `{name}` has {found}: delete {them} first")))
        };
        refuse(self.configuration.plan().rules(name).len(), "rule")?;
        refuse(self.configuration.registry().type_count(name), "schema")?;
        refuse(self.webhooks(name)?.len(), "webhook source")?;
        let archives =
            self.configuration.plan().retaining_archives().filter(|it| it.bus == name).count();
        refuse(archives, "archive")?;
        Ok(bus)
    }

    /// Deletes a bus and its replays. The topic of the bus is kept.
    pub(crate) async fn delete_bus(&self, name: &str) -> Result<()> {
        self.try_delete_bus(name)?;
        for replay in self.configuration.list::<Replay>(&key("replay", &[name, ""])) {
            self.configuration.delete(&replay_details(name, &replay.name)).await?;
            self.configuration.delete(&key("replay", &[name, &replay.name])).await?;
        }
        self.configuration.delete(&key("bus", &[name])).await
    }

    pub(crate) async fn save_connection(
        &self,
        connection: Connection,
        if_exists: IfExists,
    ) -> Result<Connection> {
        let now_ms = clock::now_ms();
        let name = connection.name.clone();
        self.configuration
            .update(&key("connection", &[&name]), |before: Option<Value>| {
                if_exists.check(before.is_some(), "connection", &name)?;
                let mut after = Connection { created_ms: now_ms, ..connection.clone() };
                // If the stored connection cannot be decrypted, it is replaced completely.
                let before = before.and_then(|before| secret_fields::connection(before).ok());
                if let Some(mut before) = before {
                    after.keep_secrets(&mut before);
                    after.created_ms = before.created_ms;
                }
                connector::check_connection(&after)?;
                Ok(Some(secret_fields::connection_record(&after)))
            })
            .await?;
        self.configuration.connection(&name)
    }

    pub(crate) async fn delete_unused_connection(&self, name: &str) -> Result<()> {
        self.configuration
            .update(&key("connection", &[name]), |before: Option<Value>| match before {
                Some(_) => Ok(None),
                None => Err(Error::not_found(format!("there is no connection `{name}`"))),
            })
            .await
    }

    /// Checks an API destination, and gives it the stored secrets that the user left masked.
    pub(crate) fn try_destination(
        &self,
        mut after: Destination,
        references: &References<'_>,
    ) -> Result<Trial<Destination>> {
        let before = self.configuration.destination(&after.name).ok();
        after.keep_secrets(before.as_ref())?;
        references.check_destination(&after)?;
        self.configuration.check_secrets(&key("destination", &[&after.name]), &after)?;
        Ok(Trial { before, after })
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
        self.configuration
            .update(&record, |before: Option<Destination>| {
                if_exists.check(before.is_some(), "API destination", &destination.name)?;
                let created_ms = before.map_or(modified_ms, |before| before.created_ms);
                Ok(Some(Destination { created_ms, modified_ms, ..destination.clone() }))
            })
            .await?;
        self.configuration.destination(&destination.name).map(|saved| saved.masked())
    }

    /// Returns the API destination, with its secrets masked, if it could be deleted now.
    pub(crate) fn try_delete_destination(&self, name: &str) -> Result<Destination> {
        let destination = self.configuration.destination(name)?;
        let rules = self.configuration.plan().rules_using(name);
        if !rules.is_empty() {
            let message = format!(
                "the API destination `{name}` is still used by these rules: {}",
                rules.join(", ")
            );
            return Err(Error::conflict(message));
        }
        Ok(destination.masked())
    }

    pub(crate) async fn delete_destination(&self, name: &str) -> Result<()> {
        self.try_delete_destination(name)?;
        self.configuration.delete(&key("destination", &[name])).await
    }
}
