//! One event for one target, and how its reader learns that it is settled.

use std::sync::Arc;

use eventbridge::delivery::Window;
use eventbridge::event::Event;
use eventbridge::rule::Order;
use parking_lot::Mutex;
use remoting::process::Shutdown;
use tokio::sync::Notify;

/// What a reader has read and nobody has settled yet.
#[derive(Debug)]
pub(super) struct Place {
    pub(super) window: Mutex<Window>,
    /// Set off when everything is settled, and when there is room again.
    pub(super) changed: Notify,
}

/// One event for one target.
#[derive(Debug, Clone)]
pub(super) struct Job {
    pub(super) event: Arc<Event>,
    /// The same for each attempt.
    pub(super) id: String,
    /// The queue of the bus it came from.
    pub(super) queue: String,
    pub(super) failures: u32,
    pub(super) first_ms: i64,
    pub(super) replay: Option<String>,
    /// Whose window it is in, and where.
    pub(super) place: Arc<Place>,
    pub(super) offset: i64,
    /// Nobody else is held up if this waits: its reader works for this target alone.
    pub(super) alone: bool,
    /// The reader has ended: nobody hears any more that this is settled.
    pub(super) stop: Shutdown,
}

impl Job {
    pub(super) fn settle(self) {
        let mut window = self.place.window.lock();
        let was_full = !window.has_room();
        window.settle(self.offset);
        if window.open() == 0 || was_full && window.has_room() {
            self.place.changed.notify_one();
        }
    }

    pub(super) fn key(&self, order: Order) -> String {
        let event = &self.event;
        match order {
            Order::Queue | Order::None => self.queue.clone(),
            // One without a key has nothing to wait for.
            Order::Key => key(event).unwrap_or(&self.id).to_owned(),
        }
    }
}

/// What keeps events in order: those with the same key are in the same queue.
pub(super) fn key(event: &Event) -> Option<&str> {
    event.attribute("partitionkey").or(event.subject.as_deref())
}
