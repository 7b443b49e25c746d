//! The purged messages of queues. The store hides them, and the broker's state makes that permanent.

use store::Store;
use tracing::warn;

use super::events::Event;

/// Whether a change can be the remedy for a full disk, so that the log must take it then.
pub(super) fn may_free_space(event: &Event) -> bool {
    matches!(
        event,
        Event::Purged { .. }
            | Event::Topic(_)
            | Event::TopicDeleted(_)
            | Event::GroupDeleted(_)
            | Event::OffsetsRemoved { .. }
            | Event::DeadLettersSettled { .. }
            | Event::Reader(_)
            | Event::Restored(_)
    )
}

pub(super) fn set(store: &Store, topic: &str, queue_id: i32, offset: i64) {
    match store.queue(topic, queue_id) {
        Ok(queue) => store.set_purged(queue, offset),
        Err(error) => warn!(topic, queue_id, %error, "cannot hide the purged messages of a queue"),
    }
}

/// A new topic with the same name starts again at offset 0.
pub(super) fn forget_topic(store: &Store, topic: &str) {
    store.queues_of(topic).into_iter().for_each(|(_, queue)| store.set_purged(queue, 0));
}

pub(super) fn forget_all(store: &Store) {
    store.all_purged().into_iter().for_each(|(queue, _)| store.set_purged(queue, 0));
}

pub(super) fn events(store: &Store) -> impl Iterator<Item = Event> {
    store.all_purged().into_iter().map(|(queue, offset)| {
        let (topic, queue_id) = store.queue_name(queue);
        Event::Purged { topic: topic.to_owned(), queue_id, offset }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readers::Activity;

    #[test]
    fn a_full_log_takes_the_changes_that_let_messages_expire() {
        for event in [
            Event::DeadLettersSettled { group: "g".to_owned(), offsets: 0..1 },
            Event::Reader(Box::new(Activity::new("g", "t"))),
            Event::Restored(store::Restore::default()),
        ] {
            assert!(may_free_space(&event), "{event:?}");
        }
    }
}
