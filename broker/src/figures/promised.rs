//! The disk space that the topics with their own retention take, and will take at their current rates.

use std::cmp::Reverse;
use std::io;

use broker_core::broker::Broker;
use protocol::retention::Retention;
use store::{Stats, TopicBytes};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
/// The growth of a topic is extrapolated over at most this time.
const HORIZON_MS: i64 = 7 * 24 * HOUR_MS;

/// The messages that outlive their log files.
#[derive(Debug, Default)]
pub struct Promised {
    pub bytes: u64,
    pub expected_bytes: u64,
    /// The topics with their expected sizes, the largest first.
    pub topics: Vec<TopicBytes>,
}

/// The bytes that a topic has received in the last minute and in the last hour.
#[derive(Debug, Clone, Copy, Default)]
struct Received {
    minute: u64,
    hour: u64,
}

impl Promised {
    /// Reads the disk.
    pub fn measure(broker: &Broker, now_ms: i64) -> io::Result<Self> {
        let store = &broker.store;
        let mut all = Self { topics: store.promised_bytes()?, ..Self::default() };
        for TopicBytes { topic, bytes } in &mut all.topics {
            all.bytes += *bytes;

            // With an object store, the disk does not have to hold what arrives.
            if let Some(topic) = broker.state.topics.made(topic).filter(|_| !store.is_tiered()) {
                let rates = topic.put_bytes.rates(now_ms);
                let [minute, hour] = [rates.stats_minute, rates.stats_hour]
                    .map(|window| window.map_or(0, |window| window.sum.unsigned_abs()));
                let queues = store.queues_of(&topic.name).len() as u64;
                let default_ms = store.default_retention_ms();
                *bytes = expected(
                    *bytes,
                    topic.retention,
                    default_ms,
                    queues,
                    Received { minute, hour },
                );
            }
            all.expected_bytes = all.expected_bytes.saturating_add(*bytes);
        }

        all.topics.sort_by_key(|topic| Reverse(topic.bytes));
        Ok(all)
    }
}

/// The size of promised messages at which the broker refuses sends, after it has deleted all others.
pub fn limit_bytes(broker: &Broker, stats: &Stats) -> Option<u64> {
    let room = stats.room?;
    let settings = broker.store.retention();
    let unused = (room.total_bytes as f64 * (1.0 - settings.full_ratio)) as u64;
    let unused = unused.min(settings.free_bytes_enough).max(stats.margin_bytes);

    let usable = room.available_bytes + stats.segment_bytes + stats.kept_bytes;
    Some(usable.min(room.total_bytes).saturating_sub(unused))
}

/// The size that a topic of `bytes` reaches within the horizon, if its messages keep arriving as they have.
fn expected(
    bytes: u64,
    retention: Retention,
    default_ms: i64,
    queues: u64,
    received: Received,
) -> u64 {
    let arriving = |time_ms: i64| {
        // A long time is judged by the last hour, so that a burst is not multiplied by a week.
        let (sum, window_ms) =
            if time_ms < HOUR_MS { (received.minute, MINUTE_MS) } else { (received.hour, HOUR_MS) };
        (sum as f64 * time_ms as f64 / window_ms as f64) as u64
    };

    let grown = bytes.saturating_add(arriving(HORIZON_MS));
    let by_time = retention.time_ms(default_ms).map(arriving);
    let by_size = retention.bytes.map(|limit| limit.saturating_mul(queues));
    by_time.into_iter().chain(by_size).fold(grown, u64::min).max(bytes)
}

#[cfg(test)]
mod tests {
    use protocol::retention::Time;

    use super::*;

    #[test]
    fn a_topic_grows_until_it_reaches_a_limit_or_the_horizon() {
        for (time, limit, size) in [
            (Time::Limited(10 * MINUTE_MS), None, 500),
            (Time::Limited(MINUTE_MS), None, 100),
            (Time::Limited(24 * HOUR_MS), None, 24_000),
            (Time::Limited(24 * HOUR_MS), Some(1000), 4000),
            (Time::Default, Some(1 << 40), 72_000),
            (Time::Limited(i64::MAX), None, 168_100),
            (Time::Unlimited, None, 168_100),
        ] {
            let retention = Retention { time, bytes: limit };
            let received = Received { minute: 50, hour: 1000 };
            assert_eq!(expected(100, retention, 72 * HOUR_MS, 4, received), size, "{retention:?}");
        }
    }
}
