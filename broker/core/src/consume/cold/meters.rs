//! How many bytes of cold messages each group was given, and when it may have more. `now` is the
//! time since any fixed moment.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use broker_state::config::cold::Thresholds;

/// A threshold is a number of bytes in this time, as in RocketMQ.
const WINDOW: Duration = Duration::from_secs(5);
/// A group may catch up on this much unused time, because timers are late.
const BURST: Duration = Duration::from_millis(50);
/// No group waits longer, however small its threshold is. A meter that was idle for this long is
/// removed.
const DEBT_MAX: Duration = Duration::from_secs(60);
/// The assumed size of the last answer, for a group that has had none.
const FIRST: Given = Given { messages: 32, bytes: 32 << 10 };
/// An answer may take this part of the time that is left in the line. With many queues answers get
/// smaller, and all queues have their turn.
const PART_OF_LINE: u32 = 8;

/// The meters of all groups.
#[derive(Debug, Default)]
pub struct Meters {
    /// The thresholds that operators gave to single groups.
    own: BTreeMap<String, i64>,
    groups: HashMap<String, Meter>,
    window: u64,
    /// The numbers of groups that read in this window and in the previous one. They share the
    /// global threshold.
    readers: i64,
    readers_before: i64,
}

/// The meter of one group.
#[derive(Debug)]
pub struct Meter {
    /// The bytes that were read in this window.
    pub bytes: u64,
    pub first_read: Duration,
    pub last_read: Duration,
    /// The last answer with messages.
    last: Given,
    /// The time from which the group may read again.
    free_at: Duration,
    /// By queue: any pop of the group may use its turn.
    pop_turns: HashMap<usize, Turn>,
}

/// A place in the line of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Turn {
    pub at: Duration,
    /// The size limit of the answer. Its first message may exceed it.
    pub bytes_max: usize,
    /// The time that was charged for it in advance.
    charged: Duration,
}

/// The size of an answer.
#[derive(Clone, Copy, Debug)]
pub struct Given {
    pub messages: usize,
    pub bytes: usize,
}

impl Meters {
    /// Books the next turn, unless it is more than `wait_max` away. It is charged in advance, so
    /// that reads of many queues follow each other evenly, and each is woken once. An answer may be
    /// twice as large as the last one.
    pub fn book(
        &mut self,
        group: &str,
        thresholds: Thresholds,
        wait_max: Duration,
        now: Duration,
    ) -> Option<Turn> {
        let Meter { free_at, last, .. } = *self.meter(group, now);
        let at = free_at.max(now);
        let time = wait_max.checked_sub(at - now)? / PART_OF_LINE;
        let threshold = self.threshold(group, thresholds);
        let room = (threshold * time.div_duration_f64(WINDOW)) as usize;
        let bytes_max = room.clamp(last.bytes / last.messages, 2 * last.bytes);

        let charged = cost(bytes_max, threshold);
        self.meter(group, now).charge(charged, now);
        Some(Turn { at, bytes_max, charged })
    }

    /// Counts what was given in a turn.
    pub fn count(
        &mut self,
        group: &str,
        thresholds: Thresholds,
        given: Given,
        turn: Turn,
        now: Duration,
    ) {
        let is_new_reader = given.messages > 0 && self.meter(group, now).bytes == 0;
        self.readers += i64::from(is_new_reader);
        let cost = cost(given.bytes, self.threshold(group, thresholds));

        let meter = self.meter(group, now);
        meter.free_at = meter.free_at.saturating_sub(turn.charged);
        meter.charge(cost, now);
        if given.messages > 0 {
            meter.bytes += given.bytes as u64;
            meter.last = given;
            meter.last_read = now;
        }
    }

    /// The turn of a queue that is popped. It stays the same until it is counted.
    pub fn book_queue(
        &mut self,
        (group, queue): (&str, usize),
        thresholds: Thresholds,
        wait_max: Duration,
        now: Duration,
    ) -> Option<Turn> {
        let booked = self.meter(group, now).pop_turns.get(&queue).copied();
        let turn = booked.or_else(|| self.book(group, thresholds, wait_max, now))?;
        self.meter(group, now).pop_turns.insert(queue, turn);
        Some(turn)
    }

    /// Counts what a pop took in the turn of a queue.
    pub fn count_queue(
        &mut self,
        (group, queue): (&str, usize),
        thresholds: Thresholds,
        given: Given,
        now: Duration,
    ) {
        let turn = self.meter(group, now).pop_turns.remove(&queue).unwrap_or_default();
        self.count(group, thresholds, given, turn, now);
    }

    /// Sets or removes a group's own threshold. Its debt under the old threshold is cleared.
    pub fn set_threshold(&mut self, group: &str, threshold: Option<i64>) {
        match threshold {
            Some(threshold) => self.own.insert(group.to_owned(), threshold),
            None => self.own.remove(group),
        };
        if let Some(meter) = self.groups.get_mut(group) {
            meter.free_at = Duration::ZERO;
            meter.pop_turns.clear();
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

    /// The bytes that a group may currently read in a window.
    fn threshold(&self, group: &str, thresholds: Thresholds) -> f64 {
        let share = thresholds.global / self.readers.max(self.readers_before).max(1);
        self.own.get(group).copied().unwrap_or(thresholds.group).min(share).max(1) as f64
    }

    fn meter(&mut self, group: &str, now: Duration) -> &mut Meter {
        self.roll(now);
        self.groups.entry(group.to_owned()).or_insert_with(|| Meter {
            bytes: 0,
            first_read: now,
            last_read: now,
            last: FIRST,
            free_at: now,
            pop_turns: HashMap::new(),
        })
    }

    /// Begins the window of `now`.
    fn roll(&mut self, now: Duration) {
        let window = now.as_secs() / WINDOW.as_secs();
        if window <= self.window {
            return;
        }
        self.readers_before = if window == self.window + 1 { self.readers } else { 0 };
        self.window = window;
        self.readers = 0;
        self.groups.retain(|_, meter| {
            meter.bytes = 0;
            meter.pop_turns.retain(|_, turn| now < turn.at + DEBT_MAX);
            now < meter.free_at.max(meter.last_read + DEBT_MAX)
        });
    }
}

impl Meter {
    fn charge(&mut self, cost: Duration, now: Duration) {
        self.free_at = (self.free_at.max(now.saturating_sub(BURST)) + cost).min(now + DEBT_MAX);
    }
}

/// The time that a group needs to read this many bytes at its threshold.
fn cost(bytes: usize, threshold: f64) -> Duration {
    WINDOW.mul_f64(bytes as f64 / threshold).min(DEBT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: i64 = 1 << 20;
    const STOCK: Thresholds = Thresholds { group: 3 * MIB, global: 100 * MIB };
    const PATIENCE: Duration = Duration::from_secs(15);
    const STEP: Duration = Duration::from_millis(10);

    /// A group, its queues, and the largest answer that it asks for.
    type Reader = (&'static str, usize, Given);

    const fn answer(messages: usize, each: usize) -> Given {
        Given { messages, bytes: messages * each }
    }

    /// Each queue of each group is pulled again as soon as it is answered. Returns, for the last
    /// four of five minutes, the MiB in a window that each group got, and the fewest answers of a
    /// queue.
    fn pulled(
        meters: &mut Meters,
        thresholds: Thresholds,
        readers: &[Reader],
    ) -> (Vec<f64>, usize) {
        let queues = readers.iter().enumerate().flat_map(|(at, reader)| vec![at; reader.1]);
        let mut queues: Vec<(_, Option<Turn>, _)> = queues.map(|at| (at, None, 0)).collect();
        let mut rates = vec![0.0; readers.len()];
        for now in (0..30_000).map(|step| STEP * step) {
            for (at, booked, answers) in &mut queues {
                let (group, _, asked) = readers[*at];
                *booked = booked.or_else(|| meters.book(group, thresholds, PATIENCE, now));
                let Some(turn) = booked.take_if(|turn| turn.at <= now) else { continue };
                let each = asked.bytes / asked.messages;
                let given = answer((turn.bytes_max / each).clamp(1, asked.messages), each);
                meters.count(group, thresholds, given, turn, now);
                if now >= 12 * WINDOW {
                    rates[*at] += given.bytes as f64 / MIB as f64 / 48.0;
                    *answers += 1;
                }
            }
        }
        (rates, queues.iter().map(|(.., answers)| *answers).min().unwrap())
    }

    fn assert_near(rates: &[f64], expected: &[f64]) {
        let is_near = |(rate, expected): (&f64, &f64)| (rate / expected - 1.0).abs() < 0.05;
        assert!(rates.iter().zip(expected).all(is_near), "{rates:?}, not {expected:?}");
    }

    #[test]
    fn a_group_gets_its_threshold_however_it_pulls_and_no_queue_is_left_out() {
        let readers = [
            ("one", 1, answer(256, 1000)),
            ("many", 200, answer(256, 1000)),
            ("small", 8, answer(3, 1000)),
        ];
        let (rates, fewest_answers) = pulled(&mut Meters::default(), STOCK, &readers);
        assert_near(&rates, &[3.0; 3]);
        assert!(fewest_answers >= 15, "{fewest_answers}");
    }

    #[test]
    fn large_messages_in_many_queues_stay_within_the_threshold() {
        let (rates, _) =
            pulled(&mut Meters::default(), STOCK, &[("large", 32, answer(1, 1 << 20))]);
        assert_near(&rates, &[3.0]);
    }

    #[test]
    fn a_threshold_of_its_own_counts_within_an_equal_share_of_the_global_one() {
        let mut meters = Meters::default();
        meters.set_threshold("fast", Some(20 * MIB));
        meters.set_threshold("greedy", Some(i64::MAX));
        let readers = ["plain", "fast", "greedy"].map(|group| (group, 4, answer(32, 1000)));
        let (rates, _) = pulled(&mut meters, Thresholds { global: 90 * MIB, ..STOCK }, &readers);
        assert_near(&rates, &[3.0, 20.0, 30.0]);
    }

    #[test]
    fn each_popped_queue_keeps_its_place_between_the_pulls_of_its_group() {
        let mut meters = Meters::default();
        let now = Duration::from_secs(1);
        let pull = |meters: &mut Meters| meters.book("mixed", STOCK, PATIENCE, now).unwrap().at;
        let pop = |meters: &mut Meters, queue| {
            meters.book_queue(("mixed", queue), STOCK, PATIENCE, now).unwrap().at
        };
        let line = [pull(&mut meters), pop(&mut meters, 1), pop(&mut meters, 2), pull(&mut meters)];
        assert!(line.is_sorted_by(|one, next| one < next), "{line:?}");
        assert_eq!(pop(&mut meters, 1), line[1]);
        meters.count_queue(("mixed", 1), STOCK, FIRST, now);
        assert!(pop(&mut meters, 1) > line[3]);
    }

    #[test]
    fn a_threshold_of_nothing_gives_one_answer_a_minute_until_it_is_changed() {
        for threshold in [0, -1, i64::MIN] {
            let mut meters = Meters::default();
            let now = Duration::from_secs(7);
            meters.set_threshold("held", Some(threshold));
            let next = |meters: &mut Meters, most| Some(meters.book("held", STOCK, most, now)?.at);
            assert_eq!(next(&mut meters, PATIENCE), Some(now));
            assert_eq!(next(&mut meters, PATIENCE), None);
            assert_eq!(next(&mut meters, DEBT_MAX), Some(now + DEBT_MAX));
            meters.set_threshold("held", None);
            assert_eq!(next(&mut meters, PATIENCE), Some(now));
        }
    }

    #[test]
    fn bytes_count_for_their_window_and_an_idle_group_is_forgotten() {
        let mut meters = Meters::default();
        meters.count("once", STOCK, answer(1, 1000), Turn::default(), Duration::from_secs(1));
        let mut bytes =
            |second| meters.groups(Duration::from_secs(second)).get("once").map(|it| it.bytes);
        assert_eq!([4, 5, 60, 65].map(&mut bytes), [Some(1000), Some(0), Some(0), None]);
    }
}
