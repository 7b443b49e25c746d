//! How the application reports the result of processing a message: as a listener, or as the reader
//! of a stream.

use std::ops::Deref;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::delivery::Delivery;

/// The result that a listener returns for a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The message was processed. The consumer acknowledges it.
    Success,
    /// The message is redelivered later. After the last attempt, it moves to the dead-letter queue.
    Failure,
}

/// A message from [`Builder::start_stream`](crate::push::Builder::start_stream). It dereferences to
/// its [`Delivery`]. Dropping it counts as [`Outcome::Failure`].
#[derive(Debug)]
#[must_use = "the message is redelivered unless it is acknowledged"]
pub struct Pending {
    pub(crate) delivery: Arc<Delivery>,
    pub(crate) outcome: oneshot::Sender<Outcome>,
}

impl Pending {
    /// Reports [`Outcome::Success`]. The consumer sends the acknowledgement in the background, and
    /// a shutdown waits for it.
    pub fn ack(self) {
        self.finish(Outcome::Success);
    }

    /// Reports [`Outcome::Failure`].
    pub fn nack(self) {
        self.finish(Outcome::Failure);
    }

    /// Reports the result of a function that could also be a listener.
    pub fn finish(self, outcome: Outcome) {
        // This fails only if the consumer has stopped. The message is then redelivered.
        let _ = self.outcome.send(outcome);
    }
}

impl Deref for Pending {
    type Target = Delivery;

    fn deref(&self) -> &Delivery {
        &self.delivery
    }
}
