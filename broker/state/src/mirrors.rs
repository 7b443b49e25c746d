//! The mirrors that read this broker group, with their positions.

use std::collections::BTreeMap;

use parking_lot::RwLock;
use protocol::body::mirrors::Registration;

use super::events::Event;

/// The registrations by the id of their mirror.
#[derive(Debug, Default)]
pub struct Mirrors(RwLock<BTreeMap<String, Registration>>);

impl Mirrors {
    pub fn count(&self) -> usize {
        self.0.read().len()
    }

    /// A registration without its positions.
    pub fn get(&self, id: &str) -> Option<Registration> {
        self.0.read().get(id).map(without_positions)
    }

    /// All registrations, with their positions in one topic or in all.
    pub fn list(&self, topic: Option<&str>) -> Vec<Registration> {
        let select = |known: &Registration| {
            let Some(topic) = topic else { return known.clone() };
            let found = known.positions.get_key_value(topic);
            let positions = found.map(|it| (it.0.clone(), it.1.clone())).into_iter().collect();
            Registration { positions, ..without_positions(known) }
        };
        self.0.read().values().map(select).collect()
    }

    /// The ids of the running mirrors that copy a topic, or will find it.
    pub fn reading(&self, topic: &str) -> Vec<String> {
        let reads = |known: &&Registration| {
            let will_find =
                !protocol::internal::is_of_group(topic) || known.positions.contains_key(topic);
            known.reader.as_ref().is_some_and(|it| !it.has_ended && will_find && it.covers(topic))
        };
        self.0.read().values().filter(reads).map(|known| known.id.clone()).collect()
    }

    /// The next offset that a mirror copies from a queue, if it has begun.
    pub fn position(&self, id: &str, topic: &str, queue_id: i32) -> Option<i64> {
        Some(self.0.read().get(id)?.positions.get(topic)?.get(&queue_id)?.next)
    }

    /// Returns the part of a change that has an effect, if there is one.
    pub fn news(&self, mut change: Registration) -> Option<Registration> {
        let all = self.0.read();
        let Some(known) = all.get(&change.id) else {
            let creates = change.reader.as_ref().is_some_and(|it| !it.has_ended);
            return (creates && !change.removed).then_some(change);
        };
        change.reader.take_if(|it| known.reader.as_ref() == Some(&*it));
        change.released_ms.take_if(|it| known.released_ms == Some(*it));
        change.positions.retain(|topic, queues| {
            let stored = known.positions.get(topic);
            queues.retain(|id, position| stored.and_then(|it| it.get(id)) != Some(&*position));
            !queues.is_empty()
        });
        let nothing = Registration { id: change.id.clone(), ..Registration::default() };
        (change != nothing).then_some(change)
    }

    pub(super) fn apply(&self, change: &Registration) {
        let mut all = self.0.write();
        if change.removed {
            all.remove(&change.id);
            return;
        }
        let known = all.entry(change.id.clone()).or_default();
        known.id.clone_from(&change.id);
        known.reader = change.reader.clone().or_else(|| known.reader.take());
        known.released_ms = change.released_ms.or(known.released_ms);
        for (topic, queues) in &change.positions {
            known.positions.entry(topic.clone()).or_default().extend(queues);
        }
    }

    pub(super) fn forget_topic(&self, topic: &str) {
        for known in self.0.write().values_mut() {
            known.positions.remove(topic);
        }
    }

    /// Each topic has its own event, so that no line grows with the number of topics.
    pub(super) fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for known in self.0.read().values() {
            events.push(Event::Mirror(Box::new(without_positions(known))));
            events.extend(known.positions.iter().map(|(topic, queues)| {
                let id = known.id.clone();
                let positions = [(topic.clone(), queues.clone())].into();
                Event::Mirror(Box::new(Registration { id, positions, ..Registration::default() }))
            }));
        }
        events
    }
}

fn without_positions(known: &Registration) -> Registration {
    let id = known.id.clone();
    let reader = known.reader.clone();
    Registration { id, reader, released_ms: known.released_ms, ..Registration::default() }
}
