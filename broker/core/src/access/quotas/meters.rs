//! Counts traffic against rates, of which this broker has a share. `now` is the time since any
//! fixed moment.
//!
//! Traffic is a debt, in seconds of the whole rate, and a meter pays it off at the speed of its
//! share. The share is what the other masters leave, and at least an equal part.

use std::collections::HashMap;
use std::time::Duration;

use auth::quota::{Demand, Metered};

/// Traffic passes while its meter can pay off the debt within this time.
const BURST: Duration = Duration::from_millis(200);
/// One delivery has the messages of this many seconds, so that a low rate is delivered evenly.
const PORTION_SECONDS: f64 = 0.1;
/// The most seconds that one request costs, however large it is.
const COST_MAX: f64 = 60.0;
/// With this many meters of one kind, those without a debt are dropped.
const NAMES_MAX: usize = 100_000;
/// The most demands in one report.
const DEMANDS_MAX: usize = 10_000;
/// A meter whose load is lower is idle.
const LOAD_MIN: f64 = 0.001;

const KINDS: [Metered; 5] =
    [Metered::User, Metered::Topic, Metered::Group, Metered::TeamSends, Metered::TeamDeliveries];

/// The messages and bytes per second that one name may use in the whole cluster.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rate<'a> {
    pub(super) of: Metered,
    pub(super) name: &'a str,
    pub(super) messages: Option<u64>,
    pub(super) bytes: Option<u64>,
}

/// A rate is used up.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the quota of {subject} is used up; try again in {} ms", wait.as_millis())]
pub struct Spent {
    subject: String,
    pub wait: Duration,
}

/// The limits of one delivery. It has at least one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Portion {
    pub messages: usize,
    pub bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Meters {
    /// In the order of [`KINDS`].
    own: [HashMap<String, Meter>; 5],
    /// The loads of the other masters, as parts of a rate.
    others: [HashMap<String, Vec<f64>>; 5],
    sampled: Duration,
}

/// The arrays have the messages, and then the bytes.
#[derive(Debug, Default)]
struct Meter {
    limits: [Option<u64>; 2],
    /// The lane of the last send.
    lane: u8,
    share: f64,
    at: Duration,
    debt: [f64; 2],
    /// Since the last sample.
    paid: [f64; 2],
    counted: [u64; 2],
    /// The recent averages.
    load: f64,
    per_second: [f64; 2],
}

impl Rate<'_> {
    pub(super) fn is_limited(&self) -> bool {
        self.messages.or(self.bytes).is_some()
    }
}

impl Portion {
    pub const UNLIMITED: Self = Self { messages: usize::MAX, bytes: usize::MAX };

    pub fn within(self, other: Self) -> Self {
        Self { messages: self.messages.min(other.messages), bytes: self.bytes.min(other.bytes) }
    }
}

impl Meter {
    /// A debt ends with the limits under which it was made.
    fn follow(&mut self, rate: Rate<'_>, now: Duration) {
        let limits = [rate.messages, rate.bytes];
        if std::mem::replace(&mut self.limits, limits) != limits {
            self.debt = [0.0; 2];
        }
        self.pay(now);
    }

    fn pay(&mut self, now: Duration) {
        let earned = now.saturating_sub(self.at).as_secs_f64() * self.share;
        self.at = self.at.max(now);
        for (debt, paid) in self.debt.iter_mut().zip(&mut self.paid) {
            let part = debt.min(earned);
            *debt -= part;
            *paid += part;
        }
    }

    /// The time that it needs to pay off its debt.
    fn backlog(&self) -> Duration {
        Duration::from_secs_f64(self.debt[0].max(self.debt[1]) / self.share)
    }
}

impl Meters {
    /// Fails while traffic has to wait.
    pub(super) fn check(&mut self, rate: Rate<'_>, now: Duration) -> Result<(), Spent> {
        self.check_in_lane(rate, 0, now)
    }

    /// The same for a send. Its lane is its way of waiting. A paused connection would always be
    /// ahead of a proxy that asks again, so a lane passes earlier after a send of another one.
    pub(super) fn check_in_lane(
        &mut self,
        rate: Rate<'_>,
        lane: u8,
        now: Duration,
    ) -> Result<(), Spent> {
        let Some(meter) = self.own[rate.of as usize].get_mut(rate.name) else { return Ok(()) };
        meter.follow(rate, now);
        let allowed = if meter.lane == lane { BURST } else { BURST * 2 };
        let wait = meter.backlog().saturating_sub(allowed);
        if wait.is_zero() {
            return Ok(());
        }

        let subject = match rate.of {
            Metered::TeamSends | Metered::TeamDeliveries => rate.name.to_owned(),
            of => format!("{of:?}:{}", rate.name),
        };
        Err(Spent { subject, wait })
    }

    /// Counts traffic. It may be more than was left, and later traffic then waits longer.
    pub(super) fn take(&mut self, rate: Rate<'_>, counts: [u64; 2], now: Duration) {
        let own = &mut self.own[rate.of as usize];
        if !own.contains_key(rate.name) {
            if own.len() >= NAMES_MAX {
                own.retain(|_, meter| meter.at + meter.backlog() > now);
            }
            let share = share(self.others[rate.of as usize].get(rate.name));
            own.insert(rate.name.to_owned(), Meter { share, at: now, ..Meter::default() });
        }

        let Some(meter) = own.get_mut(rate.name) else { return };
        meter.follow(rate, now);
        for (index, limit) in meter.limits.into_iter().enumerate() {
            let cost = limit.map_or(0.0, |limit| counts[index] as f64 / limit as f64);
            meter.debt[index] += cost.min(COST_MAX);
            meter.counted[index] += counts[index];
        }
    }

    /// Records the lane of a send that was counted.
    pub(super) fn served(&mut self, rate: Rate<'_>, lane: u8) {
        if let Some(meter) = self.own[rate.of as usize].get_mut(rate.name) {
            meter.lane = lane;
        }
    }

    pub(super) fn portion(&self, rate: Rate<'_>) -> Portion {
        let seconds = PORTION_SECONDS * share(self.others[rate.of as usize].get(rate.name));
        let part = |limit: u64| ((limit as f64 * seconds) as usize).max(1);
        Portion {
            messages: rate.messages.map_or(usize::MAX, part),
            bytes: rate.bytes.map_or(usize::MAX, part),
        }
    }

    /// Updates the averages, and drops the idle meters.
    pub(super) fn sample(&mut self, now: Duration) {
        let seconds = now.saturating_sub(self.sampled).as_secs_f64();
        self.sampled = now;
        if seconds <= 0.0 {
            return;
        }

        for own in &mut self.own {
            own.retain(|_, meter| {
                meter.pay(now);
                let [messages, bytes] = std::mem::take(&mut meter.paid);
                // A load rises at once, so that the other masters give way quickly.
                let load = messages.max(bytes) / seconds;
                meter.load = load.max(f64::midpoint(meter.load, load));

                let counted = std::mem::take(&mut meter.counted);
                for (average, count) in meter.per_second.iter_mut().zip(counted) {
                    *average += (count as f64 / seconds - *average) / 4.0;
                }
                meter.load.max(meter.per_second[0]) >= LOAD_MIN || !meter.backlog().is_zero()
            });
        }
    }

    /// The recent messages and bytes per second.
    pub(super) fn per_second(&self, of: Metered, name: &str) -> [u64; 2] {
        let meter = self.own[of as usize].get(name);
        meter.map_or([0; 2], |meter| meter.per_second.map(|average| average.round() as u64))
    }

    pub(super) fn demands(&self) -> Vec<Demand> {
        let mut demands = Vec::new();
        for (of, own) in KINDS.into_iter().zip(&self.own) {
            for (name, meter) in own.iter().filter(|(_, meter)| meter.load >= LOAD_MIN) {
                let permille = (meter.load * 1000.0).round() as u32;
                demands.push(Demand { of, name: name.clone(), permille });
            }
        }

        demands.sort_unstable_by_key(|demand| std::cmp::Reverse(demand.permille));
        demands.truncate(DEMANDS_MAX);
        demands
    }

    /// Replaces the demands of all other masters.
    pub(super) fn share_with<'d>(
        &mut self,
        demands: impl Iterator<Item = &'d Demand>,
        now: Duration,
    ) {
        self.others = Default::default();
        for Demand { of, name, permille } in demands {
            let loads = self.others[*of as usize].entry(name.clone()).or_default();
            loads.push(f64::from(*permille) / 1000.0);
        }

        for (own, others) in self.own.iter_mut().zip(&self.others) {
            for (name, meter) in own {
                meter.pay(now);
                meter.share = share(others.get(name));
            }
        }
    }
}

/// The part of a rate that this master may use. Masters that use less keep their loads, and the
/// rest is divided equally.
fn share(loads: Option<&Vec<f64>>) -> f64 {
    let Some(loads) = loads else { return 1.0 };
    let mut share = 1.0 / (loads.len() + 1) as f64;
    for _ in loads {
        let left = 1.0 - loads.iter().filter(|load| **load < share).sum::<f64>();
        let sharing = 1 + loads.iter().filter(|load| **load >= share).count();
        share = share.max(left / sharing as f64);
    }
    share
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECONDS: u64 = 20;

    fn rate(messages: u64, bytes: Option<u64>) -> Rate<'static> {
        Rate { of: Metered::User, name: "ann", messages: Some(messages), bytes }
    }

    /// Offers each master a message every so many milliseconds. Returns the times at which each
    /// master accepted one.
    fn run(rate: Rate<'_>, size: u64, periods_ms: &[u64]) -> Vec<Vec<u64>> {
        let mut masters = Vec::from_iter(periods_ms.iter().map(|_| Meters::default()));
        let mut accepted = vec![Vec::new(); masters.len()];
        for ms in 1..=SECONDS * 1000 {
            let now = Duration::from_millis(ms);
            for (at, meters) in masters.iter_mut().enumerate() {
                if ms.is_multiple_of(periods_ms[at]) && meters.check(rate, now).is_ok() {
                    meters.take(rate, [1, size], now);
                    accepted[at].push(ms);
                }
            }

            if ms.is_multiple_of(500) {
                masters.iter_mut().for_each(|meters| meters.sample(now));
                let demands = Vec::from_iter(masters.iter().map(Meters::demands));
                for (at, meters) in masters.iter_mut().enumerate() {
                    meters
                        .share_with(demands[..at].iter().chain(&demands[at + 1..]).flatten(), now);
                }
            }
        }
        accepted
    }

    #[test]
    fn a_rate_is_the_total_of_all_masters_wherever_the_traffic_goes() {
        const NEVER: u64 = u64::MAX;
        for (limit, size, periods_ms, expected) in [
            (rate(100, None), 1, [1, NEVER, NEVER], [100, 0, 0]),
            (rate(100, None), 1, [1, 1, NEVER], [50, 50, 0]),
            (rate(120, None), 1, [1, 1, 1], [40, 40, 40]),
            (rate(100, None), 1, [1, 100, 50], [70, 10, 20]),
            (rate(100, Some(20_000)), 1000, [1, 1, NEVER], [10, 10, 0]),
        ] {
            for (times, expected) in run(limit, size, &periods_ms).iter().zip(expected) {
                let per_second = times.iter().filter(|ms| **ms > 10_000).count() / 10;
                assert!(per_second.abs_diff(expected) <= 2, "{periods_ms:?}: {per_second}");
            }
        }
    }

    #[test]
    fn a_low_rate_passes_one_message_at_a_time() {
        let rate = rate(5, None);
        let times = run(rate, 1, &[1]).remove(0);
        assert!(times[2..].windows(2).all(|pair| (pair[1] - pair[0]).abs_diff(200) <= 2));
        assert_eq!(Meters::default().portion(rate), Portion { messages: 1, bytes: usize::MAX });
    }

    #[test]
    fn a_sender_that_asks_rarely_gets_its_turns_beside_one_that_asks_all_the_time() {
        let mut meters = Meters::default();
        let rate = rate(50, None);
        let mut sent = [0_u64; 2];
        for ms in 1..=10_000_u64 {
            let now = Duration::from_millis(ms);
            for (lane, period_ms) in [(0_u8, 1), (1, 100)] {
                if ms.is_multiple_of(period_ms) && meters.check_in_lane(rate, lane, now).is_ok() {
                    meters.take(rate, [1, 0], now);
                    meters.served(rate, lane);
                    sent[usize::from(lane)] += 1;
                }
            }
        }
        assert!(sent[1] >= 45 && sent[0] + sent[1] <= 525, "{sent:?}");
    }

    #[test]
    fn a_large_batch_is_paid_off_before_the_next_one() {
        let mut meters = Meters::default();
        let rate = rate(8, None);
        meters.take(rate, [32, 0], Duration::ZERO);

        let spent = meters.check(rate, Duration::from_secs(1)).unwrap_err();
        assert_eq!(spent.to_string(), "the quota of User:ann is used up; try again in 2800 ms");
        assert_eq!(meters.check(rate, Duration::from_secs(4)), Ok(()));
    }
}
