//! The parsed definitions to which those of other kinds refer: buses, connections, API destinations and subjects.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use events::rule::{Bus, Connection, DEFAULT_BUS, Destination};
use json::Exact;
use registry::name::Scope;
use registry::{Formats, Registry};
use serde::de::DeserializeOwned;

use crate::migration::DeclaredFormats;
use crate::secret_fields::{self, RecordError};

/// The reason why a connection is not available.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConnectionError {
    #[error("there is no connection `{0}`")]
    Missing(String),
    #[error("cannot load the connection `{name}`: {reason}")]
    Unreadable { name: String, reason: RecordError },
}

#[derive(Debug, Default)]
pub(crate) struct Shared {
    buses: BTreeMap<String, Bus>,
    pub(crate) connections: BTreeMap<String, Result<Arc<Connection>, RecordError>>,
    pub(crate) destinations: BTreeMap<String, Destination>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) declared_formats: DeclaredFormats,
}

impl Shared {
    /// Applies the opened record `KIND/NAME` (`None` if it was deleted). Other kinds are ignored.
    pub(crate) fn change(
        &mut self,
        kind: &str,
        name: &str,
        value: Option<&Exact>,
    ) -> Result<(), RecordError> {
        match (kind, value) {
            ("bus", _) => set(&mut self.buses, name, value),
            ("destination", _) => set(&mut self.destinations, name, value),
            ("connection", Some(value)) => {
                let parsed = secret_fields::connection(value.rounded.clone()).map(Arc::new);
                self.connections.insert(name.to_owned(), parsed.clone());
                parsed.map(drop)
            }
            ("connection", None) => {
                self.connections.remove(name);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// The default bus exists without a record.
    pub(crate) fn bus(&self, name: &str) -> Option<Bus> {
        self.buses.get(name).cloned().or_else(|| (name == DEFAULT_BUS).then(|| Bus::named(name)))
    }

    pub(crate) fn buses(&self) -> Vec<Bus> {
        let default = (!self.buses.contains_key(DEFAULT_BUS)).then(|| Bus::named(DEFAULT_BUS));
        default.into_iter().chain(self.buses.values().cloned()).collect()
    }

    /// The first bus of each topic that has one.
    pub(crate) fn buses_by_topic(&self) -> HashMap<String, String> {
        self.buses().into_iter().rev().map(|bus| (bus.topic().to_owned(), bus.name)).collect()
    }

    /// The formats by topic. An unchanged format keeps the decoder that it has in `earlier`.
    pub(crate) fn formats(&self, earlier: &Formats) -> Formats {
        let buses = self.buses_by_topic();
        let declared = self.declared_formats.in_effect(&buses);
        let mut all = Vec::from_iter(self.registry.formats().chain(declared));
        // The format of a bus replaces that of its topic.
        all.sort_by_key(|(scope, _)| scope.bus().is_some());

        let topic_of = |scope: &Scope| match scope.bus() {
            Some(bus) => self.bus(bus).map(|bus| bus.topic().to_owned()),
            None => scope.topic().map(str::to_owned),
        };
        let mut formats = Formats::new(self.registry.clone(), buses);
        for (scope, format) in all {
            if let Some(topic) = topic_of(&scope) {
                formats.insert(&topic, scope.kind.as_deref(), format, earlier);
            }
        }
        formats
    }

    pub(crate) fn connection(&self, name: &str) -> Result<Arc<Connection>, ConnectionError> {
        let found = self.connections.get(name).cloned();
        let found = found.ok_or_else(|| ConnectionError::Missing(name.to_owned()))?;
        found.map_err(|reason| ConnectionError::Unreadable { name: name.to_owned(), reason })
    }
}

/// A record that cannot be parsed leaves the earlier value in place.
fn set<T: DeserializeOwned>(
    all: &mut BTreeMap<String, T>,
    name: &str,
    value: Option<&Exact>,
) -> Result<(), RecordError> {
    match value {
        Some(value) => all.insert(name.to_owned(), value.read()?),
        None => all.remove(name),
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_sealed_connection_differs_from_a_missing_one() {
        let mut shared = Shared::default();
        let sealed = json!({"name": "crm", "sealed": "AAAA"}).into();
        assert!(shared.change("connection", "crm", Some(&sealed)).is_err());
        assert!(matches!(
            shared.connection("crm"),
            Err(ConnectionError::Unreadable { reason: RecordError::Sealed { .. }, .. })
        ));

        shared.change("connection", "crm", None).unwrap();
        assert_eq!(shared.connection("crm"), Err(ConnectionError::Missing("crm".to_owned())));
    }
}
