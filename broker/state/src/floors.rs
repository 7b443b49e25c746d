//! For each group that pops a moved queue, its *floor*: an offset before which it has consumed all segments.
//!
//! The pop ledger of a broker covers only the segments of that broker. `moved::progress` combines the two.

use std::collections::HashMap;

use parking_lot::Mutex;

use super::events::Event;

/// The floors in one topic, by group and queue.
type OfTopic = HashMap<(String, i32), i64>;

#[derive(Debug, Default)]
pub struct Floors(Mutex<HashMap<String, OfTopic>>);

impl Floors {
    pub fn get(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        self.0.lock().get(topic)?.get(&(group.to_owned(), queue_id)).copied()
    }

    pub(super) fn set(&self, group: &str, topic: &str, queue_id: i32, offset: i64) {
        let mut table = self.0.lock();
        table.entry(topic.to_owned()).or_default().insert((group.to_owned(), queue_id), offset);
    }

    /// Removes a group from one topic, or from all.
    pub(super) fn forget_group(&self, group: &str, topic: Option<&str>) {
        self.0.lock().retain(|name, floors| {
            if topic.is_none_or(|topic| topic == name) {
                floors.retain(|(other, _), _| other != group);
            }
            !floors.is_empty()
        });
    }

    pub(super) fn forget_topic(&self, topic: &str) {
        self.0.lock().remove(topic);
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    pub(super) fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for (topic, floors) in self.0.lock().iter() {
            events.extend(floors.iter().map(|((group, queue_id), offset)| Event::Floor {
                group: group.clone(),
                topic: topic.clone(),
                queue_id: *queue_id,
                offset: *offset,
            }));
        }
        events
    }
}
