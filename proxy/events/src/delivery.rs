//! The rules of delivery: retries, circuit breaker, rate limit, batches, ordering and delivery ids.
//! Nothing here reads the clock; callers pass the time.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};

use protocol::deliveries::{delivery_id, hash};
use protocol::formatting::formatted;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The upper limits of `ageSeconds` and `attempts` in a retry policy.
pub const AGE_SECONDS_MAX: u64 = 3 * 24 * 3600;
pub const ATTEMPTS_MAX: u32 = 1000;

/// The retry policy of a target: how often and for how long a delivery is attempted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(rename = "RetryPolicy")]
pub struct Retry {
    #[serde(default)]
    pub profile: Profile,
    /// The total number of attempts, including the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_seconds: Option<u64>,
    /// HTTP statuses that are retried in addition to 408, 425, 429 and 5xx.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub statuses: BTreeSet<u16>,
}

/// The schedule of delays between attempts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[schemars(rename = "RetryProfile")]
pub enum Profile {
    /// Delays of 50 ms, 500 ms, then 1, 2, 4 … 512 s, for one day.
    #[default]
    ExponentialDecayRetry,
    /// Three more attempts, 10 to 20 s apart.
    BackoffRetry,
}

/// The decision after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextStep {
    Retry { at_ms: i64 },
    Dead(DeadReason),
}

/// The reason why a delivery is abandoned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DeadReason {
    /// The limit of attempts was reached.
    Attempts,
    /// The age limit was reached.
    Age,
    /// An attempt failed with a permanent error.
    Refused,
}

/// The delays before the first retries.
const QUICK_MS: [i64; 2] = [50, 500];
/// The later delays start at one second, and double at most this many times.
const DOUBLINGS_MAX: u32 = 9;

impl Retry {
    pub fn check(&self) -> Result<(), String> {
        if self.attempts.is_some_and(|attempts| !(1..=ATTEMPTS_MAX).contains(&attempts)) {
            return Err(format!("`attempts` must be from 1 to {ATTEMPTS_MAX}"));
        }
        if self.age_seconds.is_some_and(|age| !(1..=AGE_SECONDS_MAX).contains(&age)) {
            return Err(format!("`ageSeconds` must be from 1 to {AGE_SECONDS_MAX}"));
        }
        if self.statuses.iter().any(|status| !(300..=599).contains(status)) {
            return Err("each of `statuses` must be from 300 to 599".to_owned());
        }
        Ok(())
    }

    fn attempts(&self) -> u32 {
        self.attempts.unwrap_or(match self.profile {
            Profile::ExponentialDecayRetry => 1 + QUICK_MS.len() as u32 + 176,
            Profile::BackoffRetry => 4,
        })
    }

    /// Decides the next step for a delivery that started at `first_ms` and has failed `failures`
    /// times. `retry_after_ms` is the delay that the target requested. `jitter` is a random number
    /// from 0 to 1, which spreads the retries of deliveries that failed together.
    pub fn next(
        &self,
        failures: u32,
        first_ms: i64,
        now_ms: i64,
        retry_after_ms: Option<i64>,
        jitter: f64,
    ) -> NextStep {
        if failures >= self.attempts() {
            return NextStep::Dead(DeadReason::Attempts);
        }
        let last_ms = self.expires_ms(first_ms);
        if now_ms >= last_ms {
            return NextStep::Dead(DeadReason::Age);
        }

        let pause_ms = self.pause_ms(failures, jitter).max(retry_after_ms.unwrap_or(0));
        // If the delay would exceed the age limit, the last attempt is made exactly at that limit.
        NextStep::Retry { at_ms: now_ms.saturating_add(pause_ms).min(last_ms) }
    }

    /// The time at which a delivery that started at `first_ms` reaches its age limit.
    pub fn expires_ms(&self, first_ms: i64) -> i64 {
        let age_ms = self.age_seconds.unwrap_or(24 * 3600).cast_signed().saturating_mul(1000);
        first_ms.saturating_add(age_ms)
    }

    /// The time of the last attempt if no attempt is postponed. After this time the delivery
    /// bypasses the circuit breaker; otherwise the events of a target that stays down would never
    /// become dead letters.
    pub fn overdue_ms(&self, first_ms: i64) -> i64 {
        let pauses_ms = (1..self.attempts()).map(|failures| self.pause_ms(failures, 0.5)).sum();
        first_ms.saturating_add(pauses_ms).min(self.expires_ms(first_ms))
    }

    fn pause_ms(&self, failures: u32, jitter: f64) -> i64 {
        let quick = failures.checked_sub(1).and_then(|at| QUICK_MS.get(at as usize));
        match (self.profile, quick) {
            (Profile::BackoffRetry, _) => 10_000 + (10_000.0 * jitter) as i64,
            (Profile::ExponentialDecayRetry, Some(quick)) => *quick,
            (Profile::ExponentialDecayRetry, None) => {
                let shift = failures.saturating_sub(1 + QUICK_MS.len() as u32).min(DOUBLINGS_MAX);
                let whole = 1000_i64 << shift;
                (whole as f64 * (0.8 + 0.4 * jitter)) as i64
            }
        }
    }
}

/// The delay for a delivery whose target is at its limit. The delay grows with the time already
/// waited, so that a large backlog is not rewritten every second. `jitter` is a random number from
/// 0 to 1.
pub fn postponement_ms(waited_ms: i64, jitter: f64) -> i64 {
    1000 + ((waited_ms / 4).clamp(0, 120_000) as f64 * jitter) as i64
}

/// Parses a `Retry-After` header, which holds seconds or a date, as a delay from now.
pub fn retry_after_ms(header: &str, now_ms: i64) -> Option<i64> {
    let header = header.trim();
    let pause_ms = match header.parse::<i64>() {
        Ok(seconds) => seconds.checked_mul(1000)?,
        Err(_) => {
            let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(header).ok()?;
            date.as_millisecond() - now_ms
        }
    };
    (pause_ms >= 0).then_some(pause_ms)
}

/// Stops requests to a failing target, except for occasional probes.
#[derive(Debug, Default)]
pub struct CircuitBreaker {
    failures: u32,
    /// Set while the breaker is open. First attempts and retries have separate probes, so that
    /// events that always fail do not use up the probes of new events.
    open: Option<[ProbeSchedule; 2]>,
    /// The end of a pause that the target has requested.
    paused_until_ms: i64,
}

#[derive(Debug, Clone, Copy)]
struct ProbeSchedule {
    until_ms: i64,
    pause_ms: i64,
    probing: bool,
}

/// Whether the circuit breaker allows a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    Allowed,
    Wait { until_ms: i64 },
}

/// The breaker opens after this many consecutive failures of first attempts.
const FAILURES_MAX: u32 = 10;
const FIRST_PAUSE_MS: i64 = 1_000;
const LONGEST_PAUSE_MS: i64 = 30_000;
/// If a probe reports no result within this time, another probe is allowed.
const PROBE_MS_MAX: i64 = 300_000;
/// The longest pause that one response can request, so that a wrong header cannot stop a target for
/// days.
const REQUESTED_PAUSE_MS_MAX: i64 = 3_600_000;

impl CircuitBreaker {
    /// Decides whether a request may start. The caller must report the result of an allowed request
    /// to [`Self::record`].
    pub fn admit(&mut self, is_retry: bool, now_ms: i64) -> Admission {
        let Some(open) = &mut self.open else { return Admission::Allowed };
        let open = &mut open[usize::from(is_retry)];
        if now_ms < open.until_ms {
            let soon_ms = now_ms + FIRST_PAUSE_MS / 4;
            return Admission::Wait {
                until_ms: if open.probing { soon_ms } else { open.until_ms },
            };
        }

        open.probing = true;
        open.until_ms = now_ms + PROBE_MS_MAX;
        Admission::Allowed
    }

    pub fn record(&mut self, is_retry: bool, is_healthy: bool, now_ms: i64) {
        if is_healthy {
            // A request that started before a requested pause does not end the pause.
            self.failures = 0;
            self.open = None;
            return;
        }

        let paused =
            |pause_ms| ProbeSchedule { until_ms: now_ms + pause_ms, pause_ms, probing: false };
        if let Some(open) = &mut self.open {
            let open = &mut open[usize::from(is_retry)];
            // Only a failed probe extends the pause. Other requests started before the breaker
            // opened.
            if open.probing {
                *open = paused((open.pause_ms * 2).min(LONGEST_PAUSE_MS));
            }
        } else if !is_retry {
            // Failed retries are not counted, because the event itself may be the cause.
            self.failures += 1;
            self.open = (self.failures >= FAILURES_MAX).then(|| [paused(FIRST_PAUSE_MS); 2]);
        }
    }

    /// Starts or extends a pause that the target has requested, during which no request may start.
    pub fn pause(&mut self, pause_ms: i64, now_ms: i64) {
        let until_ms = now_ms + pause_ms.min(REQUESTED_PAUSE_MS_MAX);
        self.paused_until_ms = self.paused_until_ms.max(until_ms);
    }

    /// The end of the current requested pause, if there is one.
    pub fn paused_until_ms(&self, now_ms: i64) -> Option<i64> {
        (now_ms < self.paused_until_ms).then_some(self.paused_until_ms)
    }

    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }
}

/// Unused capacity from this much of the past can be spent in a burst.
const BURST_US: i64 = 100_000;

/// Limits the number of requests per second.
#[derive(Debug)]
pub struct RateLimiter {
    per_second: u32,
    /// The time of the next free slot, in microseconds.
    next_us: i64,
}

impl RateLimiter {
    pub fn new(per_second: u32) -> Self {
        Self { per_second: per_second.max(1), next_us: 0 }
    }

    /// Reserves the next slot and returns the time to wait for it. If that time exceeds
    /// `wait_ms_max`, nothing is reserved, and the time is returned as the error.
    pub fn reserve(&mut self, now_ms: i64, wait_ms_max: i64) -> Result<i64, i64> {
        let now_us = now_ms.saturating_mul(1000);
        let at_us = self.next_us.max(now_us - BURST_US);
        let wait_ms = (at_us - now_us).max(0) / 1000;
        if wait_ms > wait_ms_max {
            return Err(wait_ms);
        }

        self.next_us = at_us + 1_000_000 / i64::from(self.per_second);
        Ok(wait_ms)
    }
}

/// Collects items into batches that are limited by count, size and time.
#[derive(Debug)]
pub struct BatchCollector<T> {
    count_max: usize,
    bytes_max: usize,
    window_ms: i64,
    items: Vec<T>,
    bytes: usize,
    since_ms: i64,
}

impl<T> BatchCollector<T> {
    pub fn new(count_max: usize, bytes_max: usize, window_ms: i64) -> Self {
        Self { count_max, bytes_max, window_ms, items: Vec::new(), bytes: 0, since_ms: 0 }
    }

    /// Adds an item and returns the batches that are complete: the previous batch if the item does
    /// not fit into it, and the batch with the item if that is now full.
    pub fn add(&mut self, item: T, bytes: usize, now_ms: i64) -> Vec<Vec<T>> {
        let mut full = Vec::new();
        if !self.items.is_empty() && self.bytes + bytes > self.bytes_max {
            full.push(self.take());
        }

        if self.items.is_empty() {
            self.since_ms = now_ms;
        }
        self.items.push(item);
        self.bytes += bytes;

        if self.items.len() >= self.count_max || self.bytes >= self.bytes_max {
            full.push(self.take());
        }
        full
    }

    /// The end of the current batch's time window, or `None` if the batch is empty.
    pub fn due_ms(&self) -> Option<i64> {
        (!self.items.is_empty()).then_some(self.since_ms + self.window_ms)
    }

    pub fn take(&mut self) -> Vec<T> {
        self.bytes = 0;
        std::mem::take(&mut self.items)
    }
}

/// A FIFO queue for each key. Only one item of a key is active at a time.
#[derive(Debug)]
pub struct KeyedQueue<T> {
    busy: HashMap<String, VecDeque<T>>,
    /// The keys that have had a failure since their queue was last empty.
    blocked: HashSet<String>,
}

impl<T> Default for KeyedQueue<T> {
    fn default() -> Self {
        Self { busy: HashMap::new(), blocked: HashSet::new() }
    }
}

impl<T> KeyedQueue<T> {
    /// Queues an item. If its key has no active item, the item becomes active and is returned.
    pub fn push(&mut self, key: &str, item: T) -> Option<T> {
        if let Some(waiting) = self.busy.get_mut(key) {
            waiting.push_back(item);
            return None;
        }
        self.busy.insert(key.to_owned(), VecDeque::new());
        Some(item)
    }

    /// Completes the active item of a key. The next item, if any, becomes active and is returned.
    pub fn pop(&mut self, key: &str) -> Option<T> {
        let next = self.busy.get_mut(key)?.pop_front();
        if next.is_none() {
            self.busy.remove(key);
            self.blocked.remove(key);
        }
        next
    }

    /// Marks a key as blocked because its active item has failed. The first call applies `change`
    /// to the queued items.
    pub fn block(&mut self, key: &str, change: impl FnMut(&mut T)) {
        if let Some(waiting) = self.busy.get_mut(key)
            && self.blocked.insert(key.to_owned())
        {
            waiting.iter_mut().for_each(change);
        }
    }

    pub fn is_blocked(&self, key: &str) -> bool {
        self.blocked.contains(key)
    }
}

/// Distinguishes messages that had the same offset, which happens after a queue is truncated or
/// recreated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint(u64);

impl Fingerprint {
    /// Uses only fields that are equal on every replica. The store time alone is not enough,
    /// because brokers' clocks differ.
    pub fn new(stored_ms: i64, message_id: &str, body_crc: u32) -> Self {
        Self(hash(&[&stored_ms.to_string(), message_id, &body_crc.to_string()]))
    }

    /// Like [`delivery_id`], but a different message at the same offset gets a different id.
    pub fn delivery_id(
        self,
        bus: &str,
        queue: &str,
        offset: i64,
        rule: &str,
        target: &str,
    ) -> String {
        let marked = formatted(queue.len() + 17, format_args!("{queue}@{:016x}", self.0));
        delivery_id(bus, &marked, offset, rule, target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pauses(retry: Retry) -> (Vec<i64>, DeadReason) {
        let mut now_ms = 0;
        let mut pauses = Vec::new();
        for failures in 1.. {
            match retry.next(failures, 0, now_ms, None, 0.5) {
                NextStep::Retry { at_ms } => {
                    pauses.push(at_ms - now_ms);
                    now_ms = at_ms;
                }
                NextStep::Dead(why) => return (pauses, why),
            }
        }
        unreachable!()
    }

    #[test]
    fn the_pauses_of_both_profiles_are_as_promised() {
        let (found, why) = pauses(Retry::default());
        assert_eq!(found[..7], [50, 500, 1000, 2000, 4000, 8000, 16_000]);
        assert_eq!(found[11..14], [512_000; 3]);
        assert_eq!((found.iter().sum::<i64>(), why), (86_015_550, DeadReason::Attempts));
        let (found, why) = pauses(Retry { profile: Profile::BackoffRetry, ..Retry::default() });
        assert_eq!((found, why), (vec![15_000; 3], DeadReason::Attempts));
        let once = Retry { attempts: Some(1), ..Retry::default() };
        assert_eq!(pauses(once), (vec![], DeadReason::Attempts));
    }

    #[test]
    fn a_target_may_ask_for_a_longer_pause_but_not_for_more_time() {
        let retry = Retry { age_seconds: Some(60), ..Retry::default() };
        assert_eq!(retry.next(1, 0, 0, Some(7_000), 0.0), NextStep::Retry { at_ms: 7_000 });
        assert_eq!(retry.next(1, 0, 0, Some(700_000), 0.0), NextStep::Retry { at_ms: 60_000 });
        assert_eq!(retry.next(2, 0, 60_000, None, 0.0), NextStep::Dead(DeadReason::Age));
    }

    #[test]
    fn statuses_are_stored_only_if_they_are_set() {
        let stored = serde_json::to_string(&Retry::default()).unwrap();
        assert_eq!(stored, r#"{"profile":"EXPONENTIAL_DECAY_RETRY"}"#);
        let check = |status| Retry { statuses: [status].into(), ..Retry::default() }.check();
        assert_eq!([200, 404, 600].map(|status| check(status).is_ok()), [false, true, false]);
    }

    #[test]
    fn a_dead_endpoint_costs_one_request_an_interval() {
        let mut breaker = CircuitBreaker::default();
        let mut sent = Vec::new();
        for now_ms in (0..100_000).step_by(100) {
            if breaker.admit(false, now_ms) == Admission::Allowed {
                sent.push(now_ms);
                breaker.record(false, false, now_ms);
            }
        }
        assert_eq!(sent[..13], [0, 100, 200, 300, 400, 500, 600, 700, 800, 900, 1900, 3900, 7900]);
        assert_eq!(sent.len(), 17);
        assert_eq!(breaker.admit(false, 200_000), Admission::Allowed);
        assert!(
            matches!(breaker.admit(false, 200_000), Admission::Wait { .. }),
            "one probe at a time"
        );
        breaker.record(false, true, 200_010);
        assert_eq!((breaker.admit(false, 200_010), breaker.is_open()), (Admission::Allowed, false));
    }

    #[test]
    fn a_requested_pause_is_never_shortened_and_has_a_limit() {
        let mut breaker = CircuitBreaker::default();
        breaker.pause(30_000, 0);
        breaker.record(false, true, 10);
        breaker.pause(1000, 20);
        assert_eq!([29_999, 30_000].map(|ms| breaker.paused_until_ms(ms)), [Some(30_000), None]);
        breaker.pause(i64::MAX, 40_000);
        assert_eq!(breaker.paused_until_ms(40_000), Some(3_640_000));
    }

    #[test]
    fn a_rate_is_kept() {
        let mut rate = RateLimiter::new(100);
        let mut now_ms = 1_000_000;
        let begun = now_ms;
        for _ in 0..1010 {
            now_ms += rate.reserve(now_ms, i64::MAX).unwrap();
        }
        assert!((9_900..=10_100).contains(&(now_ms - begun)), "{}", now_ms - begun);
        let mut slow = RateLimiter::new(1);
        assert_eq!([slow.reserve(0, 500), slow.reserve(0, 500)], [Ok(0), Err(1000)]);
        assert_eq!(slow.reserve(900, 500), Ok(100), "a failed reservation uses no slot");
    }

    #[test]
    fn a_batch_is_full_by_count_or_bytes_and_due_by_time() {
        let mut batch = BatchCollector::new(3, 100, 50);
        assert!(batch.add(1, 60, 0).is_empty());
        assert_eq!(batch.add(2, 60, 10), [vec![1]]);
        assert_eq!(batch.due_ms(), Some(60));
        assert_eq!(batch.add(3, 500, 20), [vec![2], vec![3]]);
        assert_eq!(batch.due_ms(), None);
        assert!(batch.add(4, 1, 20).is_empty() && batch.add(5, 1, 20).is_empty());
        assert_eq!(batch.add(6, 1, 20), [vec![4, 5, 6]]);
    }

    #[test]
    fn one_item_of_a_key_is_active_at_a_time() {
        let mut queue = KeyedQueue::default();
        assert_eq!(queue.push("a", 1), Some(1));
        assert_eq!(queue.push("a", 2), None);
        assert_eq!(queue.push("b", 3), Some(3));
        assert_eq!((queue.pop("b"), queue.pop("a"), queue.pop("a")), (None, Some(2), None));
        assert_eq!(queue.push("a", 4), Some(4));
    }

    #[test]
    fn a_delivery_id_never_changes() {
        let id = |offset| delivery_id("default", "b-a-0", offset, "r", "t");
        assert_eq!(id(7), id(7));
        assert_eq!((id(7).len(), id(7) == id(8)), (32, false));
        assert_ne!(delivery_id("a", "b", 1, "c", "d"), delivery_id("a", "b", 1, "cd", ""));
    }

    #[test]
    fn another_message_at_the_same_offset_has_another_delivery_id() {
        let id = |stored_ms: i64, message_id: &str, body_crc: u32| {
            Fingerprint::new(stored_ms, message_id, body_crc).delivery_id(
                "default",
                "broker-a/0",
                0,
                "r",
                "t",
            )
        };
        let first = id(1, "A", 1);
        assert_eq!(
            first, "8433773aa68ddda9daa0e33aab5e7956",
            "receivers remember ids over upgrades"
        );
        for other in [id(2, "A", 1), id(1, "B", 1), id(1, "A", 2)] {
            assert_ne!(first, other);
        }
    }

    #[test]
    fn one_event_that_always_fails_opens_no_breaker() {
        let mut breaker = CircuitBreaker::default();
        breaker.record(false, false, 0);
        (1..100).for_each(|now_ms| breaker.record(true, false, now_ms));
        assert_eq!(breaker.admit(false, 100), Admission::Allowed);
    }

    #[test]
    fn many_events_that_always_fail_do_not_keep_a_new_one_waiting() {
        let mut breaker = CircuitBreaker::default();
        (0..30).for_each(|_| breaker.record(false, false, 0));
        let mut probes = 0;
        for now_ms in (0..100_000).step_by(100) {
            if breaker.admit(true, now_ms) == Admission::Allowed {
                breaker.record(true, false, now_ms);
                probes += 1;
            }
        }
        assert_eq!((probes, breaker.admit(false, 100_000)), (7, Admission::Allowed));
    }

    #[test]
    fn a_delivery_is_overdue_when_its_attempts_or_its_time_would_be_used_up() {
        assert_eq!(Retry { attempts: Some(3), ..Retry::default() }.overdue_ms(7), 557);
        assert_eq!(Retry { age_seconds: Some(5), ..Retry::default() }.overdue_ms(7), 5007);
    }

    #[test]
    fn an_hour_of_waiting_costs_few_writes() {
        let times = std::iter::successors(Some(0), |ms| Some(ms + postponement_ms(*ms, 0.5)));
        assert!(times.take_while(|ms| *ms < 3_600_000).count() < 100);
    }

    #[test]
    fn a_pause_is_asked_for_in_seconds_or_by_a_date() {
        for (header, pause_ms) in [
            ("120", Some(120_000)),
            ("Thu, 01 Jan 1970 00:01:00 GMT", Some(59_000)),
            ("Thu, 01 Jan 1970 00:00:00 GMT", None),
            ("-1", None),
            ("soon", None),
        ] {
            assert_eq!(retry_after_ms(header, 1000), pause_ms, "{header}");
        }
    }
}
