//! A counter with its rates over the last minute, hour and day.
//!
//! A counter stores a sample only when it has grown, so an idle topic costs neither time nor more memory.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use protocol::body::{BrokerStatsData, BrokerStatsItem};

/// The interval between two calls of [`Counter::sample`].
const SAMPLE_MS: i64 = 10_000;
const WINDOWS: [Window; 3] = [
    Window { length_ms: 60_000, step_ms: SAMPLE_MS },
    Window { length_ms: 3_600_000, step_ms: 600_000 },
    Window { length_ms: 86_400_000, step_ms: 3_600_000 },
];

/// A sum, and the number of additions to it.
#[derive(Debug, Default)]
pub struct Counter {
    sum: AtomicU64,
    times: AtomicU64,
    /// The part of `sum` that the history has taken.
    taken: AtomicU64,
    /// The value of `times` at the last sample.
    sampled: AtomicU64,
    samples: Mutex<Option<Box<Samples>>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Sample {
    at_ms: i64,
    sum: u64,
    times: u64,
}

#[derive(Debug)]
struct Samples {
    /// When the counter was first used.
    first_ms: i64,
    last: Sample,
    /// For each window, the value at the start of each step in which the counter grew.
    steps: [Vec<Sample>; WINDOWS.len()],
}

#[derive(Debug, Clone, Copy)]
struct Window {
    length_ms: i64,
    step_ms: i64,
}

impl Window {
    fn overlaps(self, step: &Sample, now_ms: i64) -> bool {
        step.at_ms + self.step_ms > now_ms - self.length_ms
    }
}

impl Samples {
    fn new(now_ms: i64) -> Self {
        Self { first_ms: now_ms - SAMPLE_MS, last: Sample::default(), steps: Default::default() }
    }
}

impl Counter {
    pub fn add(&self, amount: u64) {
        self.add_steps(amount, 1);
    }

    /// Adds the total amount of several additions.
    pub fn add_steps(&self, amount: u64, steps: u64) {
        self.sum.fetch_add(amount, Ordering::Relaxed);
        self.times.fetch_add(steps, Ordering::Relaxed);
    }

    pub fn sum(&self) -> u64 {
        self.sum.load(Ordering::Relaxed)
    }

    /// The increase since the last call, if there is one.
    pub(super) fn take_increase(&self) -> Option<u64> {
        let sum = self.sum();
        let taken = self.taken.load(Ordering::Relaxed);
        (sum > taken).then(|| {
            self.taken.store(sum, Ordering::Relaxed);
            sum - taken
        })
    }

    pub(super) fn needs_sample(&self) -> bool {
        self.times.load(Ordering::Relaxed) != self.sampled.load(Ordering::Relaxed)
    }

    /// Attributes the growth since the last sample to the last ten seconds.
    pub(super) fn sample(&self, now_ms: i64) {
        let mut samples = self.samples.lock();
        let samples = samples.get_or_insert_with(|| Box::new(Samples::new(now_ms)));
        let start = Sample { at_ms: now_ms - SAMPLE_MS, ..samples.last };
        for (steps, window) in samples.steps.iter_mut().zip(WINDOWS) {
            // The tolerance allows for a timer that fires early.
            if steps.last().is_none_or(|last| start.at_ms - last.at_ms >= window.step_ms * 9 / 10) {
                steps.retain(|step| window.overlaps(step, now_ms));
                steps.reserve_exact(1);
                steps.push(start);
            }
        }
        samples.last = self.now(now_ms);
        self.sampled.store(samples.last.times, Ordering::Relaxed);
    }

    /// The growth in the last minute, hour and day.
    pub fn rates(&self, at_ms: i64) -> BrokerStatsData {
        let samples = self.samples.lock();
        let unsampled = Samples::new(at_ms);
        let samples = samples.as_deref().unwrap_or(&unsampled);
        let now = self.now(at_ms);
        let [stats_minute, stats_hour, stats_day] = std::array::from_fn(|index| {
            let window = WINDOWS[index];
            let step = samples.steps[index].iter().find(|step| window.overlaps(step, at_ms));
            let start = step.copied().unwrap_or(Sample { at_ms, ..samples.last });
            let from_ms = start.at_ms.min(samples.first_ms.max(at_ms - window.length_ms));
            let seconds = (at_ms - from_ms).max(1) as f64 / 1000.0;
            let sum = now.sum - start.sum;
            let times = now.times - start.times;
            Some(BrokerStatsItem {
                sum: sum as i64,
                tps: sum as f64 / seconds,
                avgpt: if times == 0 { 0.0 } else { sum as f64 / times as f64 },
            })
        });
        BrokerStatsData { stats_minute, stats_hour, stats_day }
    }

    fn now(&self, at_ms: i64) -> Sample {
        Sample { at_ms, sum: self.sum(), times: self.times.load(Ordering::Relaxed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sums(counter: &Counter, second: i64) -> [i64; 3] {
        let rates = counter.rates(second * 1000);
        [rates.stats_minute, rates.stats_hour, rates.stats_day].map(|it| it.unwrap().sum)
    }

    #[test]
    fn the_rates_of_an_idle_counter_fall_without_further_samples() {
        let counter = Counter::default();
        counter.add(60);
        counter.sample(10_000);
        assert!(!counter.needs_sample());
        let expected = [[60, 60, 60], [0, 60, 60], [0, 0, 60], [0, 0, 0]];
        assert_eq!([60, 70, 4_200, 90_000].map(|second| sums(&counter, second)), expected);
        counter.add(120);
        assert_eq!(sums(&counter, 5_000), [120, 120, 180]);
        counter.sample(5_000_000);
        assert_eq!(sums(&counter, 5_001), [120, 120, 180]);
        assert_eq!(counter.rates(5_001_000).stats_minute.unwrap().tps, 2.0);
    }

    #[test]
    fn a_busy_counter_keeps_its_rate_with_a_bounded_number_of_samples() {
        let counter = Counter::default();
        for tick in 1..=30_000 {
            counter.add(30);
            counter.sample(tick * SAMPLE_MS);
            let rates = counter.rates(tick * SAMPLE_MS);
            let all = [rates.stats_minute, rates.stats_hour, rates.stats_day];
            assert_eq!(all.map(|it| it.unwrap().tps), [3.0; 3], "at tick {tick}");
        }
        let lengths = counter.samples.lock().as_ref().unwrap().steps.each_ref().map(Vec::len);
        assert_eq!(lengths, [6, 8, 28]);
    }
}
