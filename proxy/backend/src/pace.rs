//! Repeats a send that a broker has refused because a rate is used up.

use std::time::{Duration, Instant};

use protocol::reply::ReplyCode;
use remoting::clock;
use remoting::pool::Failed;

/// How long a send waits for a rate.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// The pause between attempts grows up to half of the time for which a broker saves an unused rate.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Whether a send was refused because a rate is used up for a moment.
pub fn is_throttled(failed: &Failed) -> bool {
    failed.has_code(ReplyCode::FlowControl)
}

/// The attempts of one send. The proxy waits instead of the broker, because its other clients share
/// the connection.
#[derive(Debug, Default)]
pub struct Pace {
    waited: Duration,
}

impl Pace {
    /// The pause before the next attempt. There is none after other failures, or if the attempt
    /// would come too late.
    pub fn pause(&mut self, failed: &Failed, until: Option<Instant>) -> Option<Duration> {
        let pause = self.waited.clamp(PAUSE_MIN, PAUSE_MAX);
        self.waited += pause;

        let is_in_time = until.is_none_or(|until| clock::instant() + pause + PAUSE_MAX < until);
        (is_throttled(failed) && is_in_time && self.waited <= WAIT_MAX).then_some(pause)
    }
}
