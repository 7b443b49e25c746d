//! Checks that targets and API destinations can use the connections that they refer to.

use api::{Error, Result};
use events::rule::{Connection, Destination, Invalid, Rule, Target};
use serde_json::json;

use crate::plan::Configuration;

/// The connections and API destinations that a change can refer to. A missing one is no error, because deliveries wait
/// until it is created.
pub(crate) struct References<'a> {
    pub(crate) configuration: &'a Configuration,
    /// The connections that the same request saves. They replace the stored ones.
    pub(crate) connections: &'a [Connection],
    /// The same for API destinations.
    pub(crate) destinations: &'a [Destination],
}

impl<'a> References<'a> {
    pub(crate) fn stored(configuration: &'a Configuration) -> Self {
        Self { configuration, connections: &[], destinations: &[] }
    }

    /// Checks the targets that differ from the stored rule, so that a rule with an unusable target can still be paused.
    pub(crate) fn check_rule(&self, rule: &Rule) -> Result<(), Invalid> {
        let stored = self.configuration.plan().rule(&rule.bus, &rule.name);
        for (at, target) in rule.targets.iter().enumerate() {
            let is_same = |old: &Target| {
                (&old.kind, &old.connection, &old.destination, old.config.get("url"))
                    == (
                        &target.kind,
                        &target.connection,
                        &target.destination,
                        target.config.get("url"),
                    )
            };
            if stored.iter().flat_map(|it| &it.rule.targets).any(is_same) {
                continue;
            }
            let destination = target.destination.as_deref().and_then(|name| self.destination(name));
            let complete = destination.map(|destination| destination.complete(target));
            let checked = self.check_target(complete.as_ref().unwrap_or(target));
            checked.map_err(|invalid| invalid.in_target(at))?;
        }
        Ok(())
    }

    pub(crate) fn check_destination(&self, destination: &Destination) -> Result<()> {
        destination.check()?;
        let target = serde_json::from_value(json!({"name": "any", "type": "http"}));
        let target =
            destination.complete(&target.map_err(|error| Error::invalid(error.to_string()))?);
        connector::check_changes(self.configuration.connectors, &target, None).map_err(
            |Invalid { field, reason }| Invalid::new(field.trim_start_matches("config."), reason),
        )?;
        Ok(self.check_target(&target)?)
    }

    /// The kind and name of the API destination or connection that a target needs, if it does not exist.
    pub(crate) fn missing(&self, target: &Target) -> Option<(&'static str, String)> {
        let name = match &target.destination {
            Some(name) => match self.destination(name) {
                Some(destination) => destination.complete(target).connection?,
                None => return Some(("API destination", name.clone())),
            },
            None => target.connection.clone()?,
        };
        let exists = self.connections.iter().any(|connection| connection.name == name)
            || self.configuration.definitions.connection(&name).is_ok();
        (!exists).then_some(("connection", name))
    }

    fn check_target(&self, target: &Target) -> Result<(), Invalid> {
        let Some(name) = &target.connection else { return Ok(()) };
        let given = self.connections.iter().rfind(|connection| connection.name == *name).cloned();
        match given.or_else(|| self.configuration.definitions.connection(name).ok()) {
            Some(connection) => {
                connector::check_credentials(self.configuration.connectors, target, &connection)
            }
            None => Ok(()),
        }
    }

    fn destination(&self, name: &str) -> Option<Destination> {
        let given = self.destinations.iter().rfind(|destination| destination.name == name).cloned();
        given.or_else(|| self.configuration.definitions.destination(name).ok())
    }
}
