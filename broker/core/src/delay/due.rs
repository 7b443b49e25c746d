//! The destination and the properties with which a delayed message is delivered.

use protocol::properties::{self, NAME_END, VALUE_END, name as property};

use super::recall::SEND_NUMBER;

/// A delayed message that is due.
pub(super) struct Due<'a> {
    pub(super) topic: &'a str,
    pub(super) queue_id: i32,
    /// The properties that consumers receive.
    pub(super) properties: Vec<u8>,
}

impl<'a> Due<'a> {
    /// Reads the stored properties in one pass, because many messages can be due at once.
    pub(super) fn new(stored: &'a [u8], now_ms: i64) -> Self {
        const TIMES: [&str; 3] =
            [property::TIMER_DELAY_SEC, property::TIMER_DELAY_MS, property::TIMER_DELIVER_MS];
        let mut topic = None;
        let mut queue_id = None;
        let mut has_time = false;
        let mut was_due = false;
        let mut kept = Vec::with_capacity(stored.len() + 40);
        for (name, value) in properties::pairs(stored) {
            let is = |other: &str| name == other.as_bytes();
            if is(SEND_NUMBER) {
                continue;
            }
            if is(property::REAL_TOPIC) {
                topic = str::from_utf8(value).ok();
            } else if is(property::REAL_QUEUE_ID) {
                queue_id = str::from_utf8(value).ok().and_then(|text| text.parse().ok());
            }
            has_time |= TIMES.into_iter().any(is);
            was_due |= is(property::TIMER_DEQUEUE_MS);
            kept.extend_from_slice(name);
            kept.push(NAME_END);
            kept.extend_from_slice(value);
            kept.push(VALUE_END);
        }
        if has_time {
            let add = if was_due { properties::set } else { properties::append };
            add(&mut kept, property::TIMER_DEQUEUE_MS, now_ms.to_string().as_bytes());
        } else {
            // In RocketMQ, a message with a delay level has none of the properties of timers.
            for name in
                [property::TIMER_OUT_MS, property::TIMER_ENQUEUE_MS, property::TIMER_ROLL_TIMES]
            {
                properties::remove(&mut kept, name);
            }
        }
        Self { topic: topic.unwrap_or_default(), queue_id: queue_id.unwrap_or(0), properties: kept }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(text: &str) -> Vec<u8> {
        text.replace('=', "\x01").replace(';', "\x02").into_bytes()
    }

    #[test]
    fn the_last_destination_counts() {
        let stored = encoded("REAL_TOPIC=a;REAL_QID=1;REAL_TOPIC=b;REAL_QID=2");
        let due = Due::new(&stored, 0);
        assert_eq!((due.topic, due.queue_id), ("b", 2));
    }

    #[test]
    fn consumers_receive_the_properties_that_rocketmq_delivers() {
        for (stored, delivered) in [
            (
                "TIMER_DELAY_MS=5;TIMER_SEND_NUMBER=1;TIMER_OUT_MS=6;a=b",
                "TIMER_DELAY_MS=5;TIMER_OUT_MS=6;a=b;TIMER_DEQUEUE_MS=7;",
            ),
            ("TIMER_DEQUEUE_MS=1;TIMER_DELIVER_MS=5;", "TIMER_DELIVER_MS=5;TIMER_DEQUEUE_MS=7;"),
            ("DELAY=3;TIMER_OUT_MS=6;TIMER_ENQUEUE_MS=1;TIMER_ROLL_TIMES=1;a=b;", "DELAY=3;a=b;"),
        ] {
            assert_eq!(Due::new(&encoded(stored), 7).properties, encoded(delivered), "{stored}");
        }
    }
}
