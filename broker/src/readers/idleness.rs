//! Decides when a reader with unread messages is abandoned.
//!
//! | state | it begins when | next state |
//! | --- | --- | --- |
//! | active | the reader's offsets move, or a member is connected | warned |
//! | warned | half of the timeout has passed without activity | active, abandoned |
//! | abandoned | the timeout has passed, and a fourteenth of it since the warning | active |
//!
//! **Invariant.** A reader is never abandoned before the timeout, and never in the round that first warns about it. One
//! jump of the clock, or a long outage of the broker, therefore only starts the warnings.
//!
//! An idle time begins no earlier than the oldest unread message was stored, so a reader that keeps up causes no record.
//! A reader that is active in earlier messages gets a record that covers the next [`LEASES`]th of the timeout. After a
//! restart or a failover, a reader can thus be abandoned that much later, but not earlier.

use broker_state::readers::Idleness;

/// With the default timeout, a record of activity covers six hours, and the shortest warning lasts a day.
const LEASES: i64 = 56;
const WARNINGS: i64 = 14;

/// What the master has seen of a reader with unread messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Observation {
    /// A digest of the reader's offsets.
    pub(super) mark: i64,
    /// The store time of the oldest message that was unread when the observation began.
    pub(super) oldest_ms: i64,
    /// The last activity, if this master has seen one.
    pub(super) active_ms: Option<i64>,
}

/// The state of a reader at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    /// The new state, if the log needs it.
    pub(super) record: Option<Idleness>,
    pub(super) idle_ms: i64,
    /// The time until the reader is abandoned, once the warning has begun.
    pub(super) remaining_ms: Option<i64>,
}

pub(super) fn judge(old: Idleness, seen: Observation, timeout_ms: i64, now_ms: i64) -> Verdict {
    let lease_ms = timeout_ms / LEASES;
    // The oldest messages of an abandoned reader expire, so they say nothing once the warning has begun.
    let known_ms = match old.warned_ms {
        0 => old.since_ms.max(seen.oldest_ms.saturating_add(lease_ms)),
        _ => old.since_ms,
    };
    let since_ms = known_ms.max(seen.active_ms.unwrap_or(0)).min(now_ms);
    let idle_ms = now_ms - since_ms;

    let warned_ms = match old.warned_ms {
        _ if idle_ms < timeout_ms / 2 => 0,
        0 => now_ms,
        warned_ms => warned_ms.min(now_ms),
    };
    let end_ms = (since_ms + timeout_ms).max(warned_ms + timeout_ms / WARNINGS);
    let remaining_ms = (warned_ms > 0).then_some((end_ms - now_ms).max(0));
    let is_abandoned = remaining_ms == Some(0);

    let is_changed = (warned_ms, is_abandoned) != (old.warned_ms, old.is_abandoned);
    let is_uncovered = since_ms > known_ms || old.since_ms > now_ms + lease_ms;
    let since_ms = if warned_ms == 0 { since_ms + lease_ms } else { since_ms };
    let new = Idleness { since_ms, warned_ms, mark: seen.mark, is_abandoned };
    Verdict { record: (is_changed || is_uncovered).then_some(new), idle_ms, remaining_ms }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    const DAY: i64 = 24 * HOUR;
    const START: i64 = 1000 * DAY;

    /// Judges a reader at some days after its oldest message, each with the day of its last activity. Returns the
    /// remaining hours in each round, and the number of records.
    fn run(rounds: &[(i64, Option<i64>)]) -> (Vec<Option<i64>>, usize) {
        let mut state = Idleness::default();
        let mut records = 0;
        let mut remaining = Vec::new();
        for (day, active_day) in rounds {
            let active_ms = active_day.map(|day| START + day * DAY);
            let seen = Observation { mark: 0, oldest_ms: START, active_ms };
            let verdict = judge(state, seen, 14 * DAY, START + day * DAY);

            records += usize::from(verdict.record.is_some());
            state = verdict.record.unwrap_or(state);
            assert_eq!(state.is_abandoned, verdict.remaining_ms == Some(0), "{rounds:?}");
            remaining.push(verdict.remaining_ms.map(|remaining_ms| remaining_ms / HOUR));
        }
        (remaining, records)
    }

    #[test]
    fn an_idle_reader_is_warned_about_and_then_abandoned_with_two_records() {
        let rounds = [0, 1, 7, 8, 13, 14, 15, 99].map(|day| (day, None));
        let remaining = vec![None, None, None, Some(150), Some(30), Some(6), Some(0), Some(0)];
        assert_eq!(run(&rounds), (remaining, 2));
    }

    #[test]
    fn a_long_outage_or_a_jump_of_the_clock_only_begins_the_warning() {
        assert_eq!(run(&[(400, None), (400, None), (401, None)]).0, [Some(24), Some(24), Some(0)]);
        assert_eq!(run(&[(400, None), (1, None), (2, None)]).0, [Some(24), None, None]);
    }

    #[test]
    fn activity_in_an_old_backlog_survives_a_restart() {
        let rounds = [(20, Some(20)), (21, None), (28, None), (34, None), (35, None)];
        assert_eq!(run(&rounds).0, [None, None, Some(150), Some(6), Some(0)]);
    }

    #[test]
    fn an_abandoned_reader_counts_again_when_it_returns() {
        assert_eq!(run(&[(8, None), (15, None), (16, Some(16))]).0, [Some(150), Some(0), None]);
    }

    #[test]
    fn a_reader_of_recent_messages_causes_no_record() {
        assert_eq!(run(&[(0, Some(0)), (3, Some(0))]), (vec![None, None], 0));
    }
}
