//! The changes of records that this group makes itself. The caller holds `Broker::deciding`.

use broker_core::broker::Broker;
use broker_state::error::{failed, invalid};
use broker_state::journal::JournalError;
use broker_state::records::{Author, Key, Kind, Version};
use protocol::level::Feature;
use protocol::reply::Refusal;
use remoting::clock;

use super::content::{self, Content};

#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) key: Key,
    /// `None` deletes the record.
    pub(crate) content: Option<Content>,
    /// The parts that the request sets, also if they have that value here already.
    pub(crate) named: Vec<&'static str>,
}

impl Change {
    pub(crate) fn new(kind: Kind, name: &str, content: Option<Content>) -> Self {
        Self { key: Key::new(kind, name), content, named: Vec::new() }
    }
}

pub(super) fn have_versions(broker: &Broker) -> bool {
    broker.store.level().allows(Feature::ClusterRecords)
}

/// Stores the changes of different records. It writes nothing for those that change nothing.
pub(crate) fn record(broker: &Broker, changes: Vec<Change>) -> Result<(), Refusal> {
    let state = &broker.state;
    let config = broker.config.load();
    let author = Author { group: &config.name, now_ms: clock::now_ms() };
    let parts = |content: Option<&Content>| content.map(Content::parts).unwrap_or_default();

    let mut events = Vec::new();
    for Change { key, content, named } in changes {
        let before = Content::read(state, &key);
        let old = state.records.version(&key);
        let new = old.changed(&parts(before.as_ref()), &parts(content.as_ref()), &named, author);
        if before != content || new != old {
            let version = have_versions(broker).then_some(new);
            events.extend(content::events(state, key, content, version).map_err(failed)?);
        }
    }
    if events.is_empty() { Ok(()) } else { broker.record(&events).map(drop) }
}

/// Stores or deletes a record that consists of one JSON text.
pub fn set_value(
    broker: &Broker,
    kind: Kind,
    name: &str,
    value: Option<String>,
) -> Result<(), Refusal> {
    broker.store.level().require(Feature::ClusterRecords).map_err(invalid)?;
    record(broker, vec![Change::new(kind, name, value.map(Content::Value))])
}

/// Creates a user of this broker's own configuration. Any other copy in the cluster, and any deletion, replaces it.
pub(crate) fn seed(broker: &Broker, name: &str, user: Content) -> Result<(), JournalError> {
    let config = broker.config.load();
    let author = Author { group: &config.name, now_ms: clock::now_ms() };
    let version = have_versions(broker).then(|| Version::seeded(&user.parts(), author));
    let events = content::events(&broker.state, Key::new(Kind::User, name), Some(user), version);
    broker.state.record(&events.map_err(std::io::Error::other)?).map(drop)
}

/// Runs when a slave becomes the master. No other group would offer it these records again.
pub(crate) fn record_unlogged(broker: &Broker) -> Result<(), JournalError> {
    let state = &broker.state;
    let mut events = Vec::new();
    let keys = std::mem::take(&mut *state.records.unlogged.lock());
    for key in keys {
        let version = state.records.version(&key);
        let content = Content::read(state, &key);
        if content.is_some() || version.is_deleted() {
            let stored = content::events(state, key, content, Some(version));
            events.extend(stored.map_err(std::io::Error::other)?);
        }
    }
    if events.is_empty() { Ok(()) } else { state.record(&events).map(drop) }
}

/// Whether the last change of a user came from another group. Tools send a change to each master in turn, so a request
/// that finds its work done is then no mistake.
pub(crate) fn is_from_other_group(broker: &Broker, user: &str) -> bool {
    let version = broker.state.records.version(&Key::new(Kind::User, user));
    version.is_from_other_than(&broker.config.load().name)
}
