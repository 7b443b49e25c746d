//! Measures the difference between the clocks of two processes, to report it.

use std::time::Duration;

use protocol::frame::Command;

use crate::clock;

/// Clock differences above this limit are reported.
pub const DIFFERENCE_MAX_MS: i64 = 2_000;

/// The header field that carries the time of a server. RocketMQ's tools ignore it.
const FIELD: &str = "ferromqTime";

/// Adds the current time to a reply.
pub fn report(mut reply: Command<'static>) -> Command<'static> {
    reply.fields = reply.fields.with(FIELD, clock::now_ms().to_string());
    reply
}

/// Reads the field that [`report`] adds.
pub fn reported(reply: &Command<'_>) -> Option<i64> {
    reply.fields.get(FIELD)?.parse().ok()
}

/// A server's time, which the server read at an unknown moment during a call.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    pub server_ms: i64,
    /// The local time at the end of the call.
    pub local_ms: i64,
    pub round_trip: Duration,
}

impl Reading {
    /// The smallest clock difference that is consistent with this reading, so that a slow call never inflates it.
    /// It is positive if the server is ahead. Returns `None` if its magnitude is at most [`DIFFERENCE_MAX_MS`].
    pub fn difference_ms(self) -> Option<i64> {
        let round_trip_ms = i64::try_from(self.round_trip.as_millis()).unwrap_or(i64::MAX);
        let least = self.server_ms.saturating_sub(self.local_ms);
        let certain = 0.clamp(least, least.saturating_add(round_trip_ms));
        Some(certain).filter(|it| it.saturating_abs() > DIFFERENCE_MAX_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_duration_of_a_call_is_not_taken_for_a_difference() {
        for (server_ms, round_trip_ms, expected) in [
            (102_000, 0, None),
            (103_000, 500, Some(3_000)),
            (90_000, 500, Some(-9_500)),
            (80_000, 20_000, None),
            (i64::MIN, 0, Some(i64::MIN)),
        ] {
            let round_trip = Duration::from_millis(round_trip_ms);
            let reading = Reading { server_ms, local_ms: 100_000, round_trip };
            assert_eq!(reading.difference_ms(), expected, "{reading:?}");
        }
    }
}
