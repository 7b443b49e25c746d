//! The delivery job of one event for one target, and the notice to its reader when it is finished.

use std::sync::Arc;

use eventbridge::delivery::{Fingerprint, Window, delivery_id};
use eventbridge::event::Event;
use eventbridge::rule::Order;
use parking_lot::Mutex;
use remoting::clock;
use remoting::process::Shutdown;
use tokio::sync::Notify;

use super::positions::Reader;
use super::ready::ReadyTarget;
use super::topics::Queue;

/// What a reader has read and nobody has finished yet.
#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) reader: Reader,
    pub(super) queue: Queue,
    /// The reader has ended: nobody hears any more what is finished.
    pub(super) stop: Shutdown,
    pub(super) window: Mutex<Window>,
    /// Set off when everything is finished, and when there is room again.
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
    pub(super) in_flight: Arc<InFlight>,
    pub(super) offset: i64,
    /// Nobody else is held up if this waits: its reader works for this target alone.
    pub(super) alone: bool,
}

impl InFlight {
    /// Changes the window, and wakes the reader if it waits for that.
    pub(super) fn change(&self, change: impl FnOnce(&mut Window)) {
        let mut window = self.window.lock();
        let was_full = !window.has_room();
        change(&mut window);
        if window.open() == 0 || was_full && window.has_room() {
            self.changed.notify_one();
        }
    }
}

impl Job {
    /// A delivery of an event of a bus that was not tried yet.
    pub(super) fn new(
        ready_target: &ReadyTarget,
        event: Arc<Event>,
        in_flight: Arc<InFlight>,
        offset: i64,
        fingerprint: Option<Fingerprint>,
        alone: bool,
    ) -> Self {
        let queue = in_flight.queue.text();
        let (bus, rule, target) =
            (&ready_target.bus, &ready_target.rule, &ready_target.target.name);
        let id = match fingerprint {
            Some(fingerprint) => fingerprint.delivery_id(bus, &queue, offset, rule, target),
            None => delivery_id(bus, &queue, offset, rule, target),
        };
        let (id, replay) = match &in_flight.reader {
            // A replay is meant to be seen by those who pass over what they have had.
            Reader::Replay { replay, .. } => {
                (delivery_id(&id, replay, offset, "", ""), Some(replay.clone()))
            }
            _ => (id, None),
        };
        Self {
            event,
            id,
            queue,
            failures: 0,
            first_ms: clock::now_ms(),
            replay,
            in_flight,
            offset,
            alone,
        }
    }

    pub(super) fn finish(self) {
        self.in_flight.change(|window| window.finish(self.offset));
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
