//! Carries the name of its source topic with an event, to a stage or through a shuffle.
//!
//! The `source` of an event does not tell the topic: an event that a flow has written keeps the `source` of its first
//! topic. A stage removes the mark at once, so that no step, target or dead letter has it.

use events::event::Event;

/// No property of a message can have this name.
const MARK: &str = "\u{1}topic";

/// `name` is one of the names in the flow's source.
pub(crate) fn add(event: &mut Event, name: &str) {
    event.others.push((MARK.to_owned(), name.to_owned()));
}

pub(crate) fn get(event: &Event) -> Option<&str> {
    event.others.last().filter(|(key, _)| key == MARK).map(|(_, name)| name.as_str())
}

pub(crate) fn take(event: &mut Event) -> Option<String> {
    event.others.pop_if(|(key, _)| key == MARK).map(|(_, name)| name)
}
