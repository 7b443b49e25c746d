//! Sends the tombstone of a change event wherever the delete event before it has gone.

use connector::tombstone;
use events::event::Event;
use flow::Plan;

/// The events that the last input with any output has given to targets, each with the index of its target.
#[derive(Debug, Default)]
pub(crate) struct Previous(pub(crate) Vec<(usize, Event)>);

impl Previous {
    /// The events that the target at `index` gets in place of `event`. `None` means that the event is no tombstone, or
    /// that its delete event is unknown. `has_matched` is false if a condition on the data has not passed it.
    pub(crate) fn follow(
        &self,
        plan: &Plan,
        index: usize,
        event: &Event,
        has_matched: bool,
    ) -> Option<Vec<Event>> {
        if event.data.is_some() || !event.kind.ends_with(".tombstone") {
            return None;
        }
        let id = event.id.strip_suffix(tombstone::ID_SUFFIX)?;
        let target = &plan.targets()[index];
        if !tombstone::is_supported(&target.target.kind) {
            return None;
        }

        // The id of a part of a split event has a number at its end.
        let is_delete = |(_, earlier): &&(usize, Event)| {
            earlier.id.strip_prefix(id).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
        };
        let deletes = Vec::from_iter(self.0.iter().filter(is_delete));
        let is_computed = target.target.config.values().any(|value| value.constant().is_none());
        let follower = |(_, delete): &&(usize, Event)| match is_computed {
            true => tombstone::marked(delete, &event.kind),
            // A tombstone from a topic is a record of its own.
            false if event.born_ms().is_some() => event.clone(),
            false => tombstone::after(delete, &event.kind, None),
        };
        let followers = Vec::from_iter(deletes.iter().filter(|it| it.0 == index).map(follower));
        if !followers.is_empty() {
            return Some(followers);
        }

        // Rows of different tables can have the same key, so a tombstone must not reach a target only because it lacks
        // the data that has kept its delete event away. In a topic, compaction may have removed that event.
        let is_delete_known = !deletes.is_empty() || plan.source().outside.is_some();
        let is_stray =
            if has_matched { target.is_fallback() && !deletes.is_empty() } else { is_delete_known };
        is_stray.then(Vec::new)
    }
}
