//! Metrics that are updated while requests are served: one atomic add each, no lock, no allocation.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// What a metric is called and means; each stands once, in a table of its role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metric {
    /// As RocketMQ's documentation writes it. Prometheus shows it with its unit.
    pub name: &'static str,
    pub kind: Kind,
    pub unit: Unit,
    pub help: &'static str,
}

/// What a metric's values do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Only grows, until the process ends.
    Counter,
    Gauge,
    /// Counts values by size, below each of these bounds.
    Histogram(&'static [u64]),
}

/// What values are measured in, where that is not plain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    None,
    Bytes,
    Milliseconds,
    Microseconds,
    Seconds,
}

impl Unit {
    /// As a part of a name.
    pub const fn word(self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Bytes => Some("bytes"),
            Self::Milliseconds => Some("milliseconds"),
            Self::Microseconds => Some("microseconds"),
            Self::Seconds => Some("seconds"),
        }
    }
}

impl Metric {
    pub const fn counter(name: &'static str, help: &'static str) -> Self {
        Self { name, kind: Kind::Counter, unit: Unit::None, help }
    }

    pub const fn gauge(name: &'static str, help: &'static str) -> Self {
        Self { name, kind: Kind::Gauge, unit: Unit::None, help }
    }

    pub const fn histogram(name: &'static str, bounds: &'static [u64], help: &'static str) -> Self {
        Self { name, kind: Kind::Histogram(bounds), unit: Unit::None, help }
    }

    pub const fn in_unit(self, unit: Unit) -> Self {
        Self { unit, ..self }
    }

    /// The name Prometheus sees: with its unit, and with `_total` if it only grows, as the exporter of
    /// OpenTelemetry writes it and existing boards read it.
    pub fn shown(&self) -> String {
        let mut name = self.name.strip_suffix("_total").unwrap_or(self.name).to_owned();
        if let Some(unit) = self.unit.word().filter(|unit| !name.ends_with(unit)) {
            name = format!("{name}_{unit}");
        }
        if self.kind == Kind::Counter { name + "_total" } else { name }
    }
}

/// Something that only grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Something that goes up and down.
#[derive(Debug, Default)]
pub struct Gauge(AtomicI64);

impl Gauge {
    pub const fn new() -> Self {
        Self(AtomicI64::new(0))
    }

    pub fn set(&self, value: i64) {
        self.0.store(value, Ordering::Relaxed);
    }

    pub fn add(&self, more: i64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub fn get(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// How often values up to each bound were seen, and their sum. The last place is for larger ones.
#[derive(Debug)]
pub struct Histogram {
    bounds: &'static [u64],
    counts: Box<[AtomicU64]>,
    sum: AtomicU64,
}

impl Histogram {
    /// With the bounds of `metric`, which is a histogram.
    pub fn of(metric: &Metric) -> Self {
        let Kind::Histogram(bounds) = metric.kind else {
            panic!("{} is no histogram", metric.name);
        };
        let counts = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        Self { bounds, counts, sum: AtomicU64::new(0) }
    }

    pub fn observe(&self, value: u64) {
        self.observe_many(value, 1);
    }

    /// The same value `times` times.
    pub fn observe_many(&self, value: u64, times: u64) {
        // A handful of bounds: looking at each is faster than searching.
        let at = self.bounds.iter().position(|bound| value <= *bound).unwrap_or(self.bounds.len());
        self.counts[at].fetch_add(times, Ordering::Relaxed);
        self.sum.fetch_add(value.wrapping_mul(times), Ordering::Relaxed);
    }

    /// Adds what was counted elsewhere with the same bounds.
    pub fn merge(&self, counts: &[u64], sum: u64) {
        for (count, more) in self.counts.iter().zip(counts).filter(|(_, more)| **more > 0) {
            count.fetch_add(*more, Ordering::Relaxed);
        }
        self.sum.fetch_add(sum, Ordering::Relaxed);
    }

    /// How many values there were up to each bound and not the one before, and the sum of all.
    pub fn read(&self) -> (Vec<u64>, u64) {
        let counts = self.counts.iter().map(|count| count.load(Ordering::Relaxed)).collect();
        (counts, self.sum.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_the_exporter_of_opentelemetry() {
        for (metric, shown) in [
            (Metric::counter("rocketmq_messages_in_total", ""), "rocketmq_messages_in_total"),
            (
                Metric::gauge("rocketmq_consumer_lag_latency", "").in_unit(Unit::Milliseconds),
                "rocketmq_consumer_lag_latency_milliseconds",
            ),
            (Metric::gauge("ferromq_disk_bytes", "").in_unit(Unit::Bytes), "ferromq_disk_bytes"),
            (
                Metric::counter("ferromq_written", "").in_unit(Unit::Bytes),
                "ferromq_written_bytes_total",
            ),
        ] {
            assert_eq!(metric.shown(), shown);
        }
    }

    #[test]
    fn a_value_on_a_bound_counts_below_it() {
        let histogram = Histogram::of(&Metric::histogram("x", &[1, 10], ""));
        for value in [0, 1, 2, 10, 11] {
            histogram.observe(value);
        }
        histogram.observe_many(5, 3);
        assert_eq!(histogram.read(), (vec![2, 5, 1], 39));
    }
}
