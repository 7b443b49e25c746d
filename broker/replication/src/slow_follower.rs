//! Detects a slow follower, which keeps producers waiting for data that enough other replicas have. Pure.

/// A follower that has something so much later than the others is late with it.
const LATE_MS: u64 = 200;
/// One that is late with everything for so long is slow. After as long without messages that is forgotten.
const SLOW_AFTER_MS: u64 = 5_000;

/// Times one position after the other, from when the others have it until the follower does.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LagTimer {
    /// The position that is timed, and since when.
    timed: Option<(u64, u64)>,
    /// From when until when the follower was late with everything.
    late_ms: Option<(u64, u64)>,
    /// What it had at the last look.
    had: u64,
}

impl LagTimer {
    /// The follower `has` the log up to there, and enough `others` up to there.
    pub(crate) fn observe(&mut self, has: u64, others: u64, now_ms: u64) {
        match self.timed.take_if(|(position, _)| has >= *position) {
            Some((_, since_ms)) if now_ms.saturating_sub(since_ms) > LATE_MS => {
                self.late_ms = Some((self.late_since(since_ms).unwrap_or(since_ms), now_ms));
            }
            Some(_) => self.late_ms = None,
            None if self.timed.is_none() && has > self.had => self.late_ms = None,
            None => {}
        }
        self.had = has;
        if has < others {
            self.timed.get_or_insert((others, now_ms));
        }
    }

    pub(crate) fn is_slow(&self, now_ms: u64) -> bool {
        let is_stuck = self.timed.is_some_and(|(_, since_ms)| now_ms > since_ms + SLOW_AFTER_MS);
        let is_long = self.late_ms.is_some_and(|(from, until)| until > from + SLOW_AFTER_MS);
        is_stuck || is_long && self.late_since(now_ms).is_some()
    }

    fn late_since(&self, now_ms: u64) -> Option<u64> {
        self.late_ms.filter(|(_, until)| now_ms <= until + SLOW_AFTER_MS).map(|(from, _)| from)
    }
}
