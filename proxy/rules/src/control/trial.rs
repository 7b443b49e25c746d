//! Validates changes without storing them, and describes their effect. Dry runs and manifests use this.

use std::sync::Arc;

use api::{Change, Error, Result};
use events::rule::{Bus, Connection, topic_name};
use json::Exact;
use protocol::naming::Name;
use serde::Serialize;
use serde_json::Value;

use super::Control;
use crate::plan::keys::key;
use crate::plan::secret_fields::connection_record;

/// The fields that the proxy maintains. They do not count as a difference.
const MAINTAINED: [&str; 7] =
    ["copyTopic", "createdMs", "modifiedMs", "moved", "scheduledMs", "ownPosition", "path"];

/// A valid change of one resource. Both values may contain secrets.
#[derive(Debug)]
pub(crate) struct Trial<T> {
    pub(crate) before: Option<T>,
    pub(crate) after: T,
}

impl<T: Serialize> Trial<T> {
    /// Describes the change. `shown` must mask the secrets of a value.
    pub(crate) fn change<S: Serialize>(
        &self,
        kind: &'static str,
        name: String,
        shown: impl Fn(&T) -> S,
    ) -> Change {
        let compared = |it: &T| (settings(it), settings(&shown(it)));
        let values = (self.before.as_ref().map(compared), compared(&self.after));
        Change::new(kind, name, values, |(_, shown)| shown.clone())
    }
}

/// The fields of a resource that users set.
fn settings(resource: &impl Serialize) -> Value {
    let mut value = Exact::of(resource).map(|it| it.marked()).unwrap_or_default();
    let strip = |value: &mut Value| {
        if let Some(fields) = value.as_object_mut() {
            fields.retain(|name, _| !MAINTAINED.contains(&name.as_str()));
        }
    };
    strip(&mut value);
    if let Some(targets) = value.get_mut("targets").and_then(Value::as_array_mut) {
        targets.iter_mut().for_each(strip);
    }
    value
}

/// Validates a bus, and gives it the stored name of its topic. `before` is the stored bus of this name.
pub(super) fn completed_bus(mut bus: Bus, before: Option<&Bus>) -> Result<Bus> {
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

pub(super) fn check_same_topic(before: Option<&Bus>, after: &Bus) -> Result<()> {
    if before.is_some_and(|before| before.topic() != after.topic()) {
        return Err(Error::invalid(
            "the topic of a bus cannot be changed; create a new bus instead",
        ));
    }
    Ok(())
}

impl Control {
    pub(crate) fn try_bus(&self, bus: &Bus) -> Result<Trial<Bus>> {
        let stored = self.configuration.get(&key("bus", &[&bus.name]))?.0;
        let after = completed_bus(bus.clone(), stored.as_ref())?;
        check_same_topic(stored.as_ref(), &after)?;
        Ok(Trial { before: self.configuration.bus(&bus.name).ok(), after })
    }

    pub(crate) fn try_connection(&self, connection: &Connection) -> Result<Trial<Connection>> {
        let before = self.configuration.plan().connection(&connection.name);
        let before = before.ok().map(Arc::unwrap_or_clone);
        let mut after = connection.clone();
        if let Some(before) = &before {
            after.keep_secrets(&mut before.clone());
        }
        connector::check_connection(&after)?;
        let record = connection_record(&after);
        self.configuration.check_secrets(&key("connection", &[&after.name]), &record)?;
        Ok(Trial { before, after })
    }
}
