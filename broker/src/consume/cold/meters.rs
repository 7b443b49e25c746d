//! How many bytes of cold messages each group was given, and when it may have more. `now` is the time since any fixed
//! moment.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use crate::config::cold::Thresholds;

/// Thresholds are bytes in so much time, as in RocketMQ.
const WINDOW: Duration = Duration::from_secs(5);
/// A group may make up for so much time that it did not use, because timers are late.
const BURST: Duration = Duration::from_millis(50);
/// No group waits longer, however small its threshold is. It is forgotten when it has read nothing for so long.
const DEBT_MAX: Duration = Duration::from_secs(60);
/// Stands for the last answer to a group that has had none.
const FIRST_BYTES: u64 = 32 << 10;
/// An answer may take this part of the time that is left in the line. With many queues answers get smaller, and all
/// queues have their turn.
const PART_OF_LINE: u32 = 8;

/// The meters of all groups.
#[derive(Debug, Default)]
pub struct Meters {
    /// The thresholds that operators gave to single groups.
    own: BTreeMap<String, i64>,
    groups: HashMap<String, Meter>,
    window: u64,
    /// Groups that were given something in this window, and in the one before. They share the global threshold.
    readers: i64,
    readers_before: i64,
}

/// The meter of one group.
#[derive(Clone, Copy, Debug)]
pub struct Meter {
    /// Given in this window.
    pub bytes: u64,
    pub first_read: Duration,
    pub last_read: Duration,
    last_bytes: u64,
    /// When it may have more.
    free_at: Duration,
    /// The place of all its pops in the line, and when that comes. Pulls would otherwise always be before them.
    pop_turn: Option<(Turn, Duration)>,
}

/// A place in the line of a group's pulls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Turn {
    pub wait: Duration,
    /// Of the answer, unless its first message has more.
    pub bytes_max: u64,
    /// What was charged for it in advance.
    charged: Duration,
}

impl Meters {
    /// The next turn, unless it comes later than in `most`. It is charged in advance, so that pulls of many
    /// queues follow each other evenly, and each is woken once. An answer may be twice as large as the last one.
    pub fn book(
        &mut self,
        group: &str,
        thresholds: Thresholds,
        most: Duration,
        now: Duration,
    ) -> Option<Turn> {
        let meter = *self.meter(group, now);
        let wait = meter.free_at.saturating_sub(now);
        let time = most.checked_sub(wait)? / PART_OF_LINE;
        let threshold = self.threshold(group, thresholds);
        let room = (threshold * time.div_duration_f64(WINDOW)) as u64;
        let bytes_max = room.min(2 * meter.last_bytes);
        let charged = cost(bytes_max, threshold);
        self.meter(group, now).charge(charged, now);
        Some(Turn { wait, bytes_max, charged })
    }

    /// Counts what a pull was given in its turn.
    pub fn count(
        &mut self,
        group: &str,
        thresholds: Thresholds,
        bytes: u64,
        turn: Turn,
        now: Duration,
    ) {
        let is_new_reader = bytes > 0 && self.meter(group, now).bytes == 0;
        self.readers += i64::from(is_new_reader);
        let cost = cost(bytes, self.threshold(group, thresholds));
        let meter = self.meter(group, now);
        meter.free_at = meter.free_at.saturating_sub(turn.charged);
        meter.charge(cost, now);
        if bytes > 0 {
            (meter.bytes, meter.last_bytes, meter.last_read) = (meter.bytes + bytes, bytes, now);
        }
    }

    /// How long until the pops of a group may take more.
    pub fn pop_wait(&mut self, group: &str, thresholds: Thresholds, now: Duration) -> Duration {
        let meter = *self.meter(group, now);
        if meter.pop_turn.is_none() && meter.free_at > now {
            let turn = self.book(group, thresholds, 2 * DEBT_MAX, now);
            self.meter(group, now).pop_turn = turn.map(|turn| (turn, now + turn.wait));
        }
        self.meter(group, now).pop_turn.map_or(Duration::ZERO, |(_, at)| at.saturating_sub(now))
    }

    /// Counts what a pop took.
    pub fn count_pop(&mut self, group: &str, thresholds: Thresholds, bytes: u64, now: Duration) {
        let (turn, _) = self.meter(group, now).pop_turn.take().unwrap_or_default();
        self.count(group, thresholds, bytes, turn, now);
    }

    /// Gives a group a threshold of its own, or takes it away. What it owes under the old one is forgotten.
    pub fn set_threshold(&mut self, group: &str, threshold: Option<i64>) {
        match threshold {
            Some(threshold) => self.own.insert(group.to_owned(), threshold),
            None => self.own.remove(group),
        };
        if let Some(meter) = self.groups.get_mut(group) {
            (meter.free_at, meter.pop_turn) = (Duration::ZERO, None);
        }
    }

    pub fn own_thresholds(&self) -> &BTreeMap<String, i64> {
        &self.own
    }

    /// The groups that have read cold messages in the last minute.
    pub fn groups(&mut self, now: Duration) -> &HashMap<String, Meter> {
        self.roll(now);
        &self.groups
    }

    /// What a group may have in a window at the moment.
    fn threshold(&self, group: &str, thresholds: Thresholds) -> f64 {
        let share = thresholds.global / self.readers.max(self.readers_before).max(1);
        self.own.get(group).copied().unwrap_or(thresholds.group).min(share).max(1) as f64
    }

    fn meter(&mut self, group: &str, now: Duration) -> &mut Meter {
        self.roll(now);
        self.groups.entry(group.to_owned()).or_insert(Meter {
            bytes: 0,
            first_read: now,
            last_read: now,
            last_bytes: FIRST_BYTES,
            free_at: now,
            pop_turn: None,
        })
    }

    /// Begins the window of `now`.
    fn roll(&mut self, now: Duration) {
        let window = now.as_secs() / WINDOW.as_secs();
        if window <= self.window {
            return;
        }
        self.readers_before = if window == self.window + 1 { self.readers } else { 0 };
        (self.window, self.readers) = (window, 0);
        self.groups.retain(|_, meter| {
            meter.bytes = 0;
            now < meter.free_at.max(meter.last_read + DEBT_MAX)
        });
    }
}

impl Meter {
    fn charge(&mut self, cost: Duration, now: Duration) {
        self.free_at = (self.free_at.max(now.saturating_sub(BURST)) + cost).min(now + DEBT_MAX);
    }
}

/// The time in which a group may have so many bytes.
fn cost(bytes: u64, threshold: f64) -> Duration {
    WINDOW.mul_f64(bytes as f64 / threshold).min(DEBT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: i64 = 1 << 20;
    const STOCK: Thresholds = Thresholds { group: 3 * MIB, global: 100 * MIB };
    const MESSAGE_BYTES: u64 = 1000;
    const PATIENCE: Duration = Duration::from_secs(15);

    /// Each queue of each group is pulled again as soon as it is answered. Returns, for the last 50 of 60 seconds,
    /// the MiB in a window that each group got, and the fewest answers of a queue.
    fn pulled(
        meters: &mut Meters,
        thresholds: Thresholds,
        groups: &[(&str, usize, u64)],
    ) -> (Vec<f64>, usize) {
        let of_group = |(at, (_, queues, _)): (usize, &(&str, usize, u64))| vec![at; *queues];
        let queues = groups.iter().enumerate().flat_map(of_group);
        let mut queues: Vec<_> = queues.map(|at| (at, None, 0)).collect();
        let mut given = vec![0.0; groups.len()];
        for now in (0..60_000).map(Duration::from_millis) {
            for (at, booked, answers) in &mut queues {
                let (group, _, bytes) = groups[*at];
                let book = || meters.book(group, thresholds, PATIENCE, now).map(|it| (now, it));
                *booked = booked.or_else(book);
                let Some((_, turn)) = booked.take_if(|(since, turn)| *since + turn.wait <= now)
                else {
                    continue;
                };
                let bytes = bytes.min(turn.bytes_max).max(MESSAGE_BYTES);
                meters.count(group, thresholds, bytes, turn, now);
                if now >= 2 * WINDOW {
                    given[*at] += bytes as f64 / MIB as f64 / 10.0;
                    *answers += 1;
                }
            }
        }
        (given, queues.iter().map(|(.., answers)| *answers).min().unwrap())
    }

    fn assert_near(given: &[f64], expected: &[f64]) {
        let is_near = |(given, expected): (&f64, &f64)| (given / expected - 1.0).abs() < 0.03;
        assert!(given.iter().zip(expected).all(is_near), "{given:?}, not {expected:?}");
    }

    #[test]
    fn a_group_gets_its_threshold_however_it_pulls_and_no_queue_is_left_out() {
        let groups = [("one", 1, 256 << 10), ("many", 200, 256 << 10), ("small", 8, 3000)];
        let (given, fewest_answers) = pulled(&mut Meters::default(), STOCK, &groups);
        assert_near(&given, &[3.0; 3]);
        assert!(fewest_answers >= 3, "{fewest_answers}");
    }

    #[test]
    fn a_threshold_of_its_own_counts_within_an_equal_share_of_the_global_one() {
        let mut meters = Meters::default();
        meters.set_threshold("fast", Some(20 * MIB));
        meters.set_threshold("greedy", Some(i64::MAX));
        let groups = ["plain", "fast", "greedy"].map(|group| (group, 4, 32 << 10));
        let (given, _) = pulled(&mut meters, Thresholds { global: 90 * MIB, ..STOCK }, &groups);
        assert_near(&given, &[3.0, 20.0, 30.0]);
    }

    #[test]
    fn pops_keep_their_place_between_the_pulls_of_their_group() {
        let (mut meters, now) = (Meters::default(), Duration::from_secs(1));
        let before = meters.book("mixed", STOCK, PATIENCE, now).unwrap();
        let wait = meters.pop_wait("mixed", STOCK, now);
        let behind = meters.book("mixed", STOCK, PATIENCE, now).unwrap();
        assert!(before.wait < wait && wait < behind.wait, "{before:?} {wait:?} {behind:?}");
        assert_eq!(meters.pop_wait("mixed", STOCK, now + wait), Duration::ZERO);
        meters.count_pop("mixed", STOCK, FIRST_BYTES, now + wait);
        assert!(wait + meters.pop_wait("mixed", STOCK, now + wait) > behind.wait);
    }

    #[test]
    fn a_threshold_of_nothing_gives_one_answer_a_minute_until_it_is_changed() {
        for threshold in [0, -1, i64::MIN] {
            let (mut meters, now) = (Meters::default(), Duration::from_secs(7));
            meters.set_threshold("held", Some(threshold));
            meters.count("held", STOCK, u64::from(u32::MAX), Turn::default(), now);
            assert_eq!(meters.pop_wait("held", STOCK, now), DEBT_MAX);
            assert_eq!(meters.book("held", STOCK, PATIENCE, now), None);
            meters.set_threshold("held", None);
            assert_eq!(meters.pop_wait("held", STOCK, now), Duration::ZERO);
        }
    }

    #[test]
    fn bytes_count_for_their_window_and_an_idle_group_is_forgotten() {
        let mut meters = Meters::default();
        meters.count("once", STOCK, 1000, Turn::default(), Duration::from_secs(1));
        let mut bytes =
            |second| meters.groups(Duration::from_secs(second)).get("once").map(|it| it.bytes);
        assert_eq!([4, 5, 60, 65].map(&mut bytes), [Some(1000), Some(0), Some(0), None]);
    }
}
