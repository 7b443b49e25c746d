//! Interprets the records of a source's delay queues, and recognizes a waiting message again after its delivery.
//!
//! | record | RocketMQ | FerroMQ |
//! | --- | --- | --- |
//! | message with a delay level, retry | `SCHEDULE_TOPIC_XXXX`, one queue for each level | `rmq_sys_wheel_timer` |
//! | message with a delivery time | `rmq_sys_wheel_timer` (5.x) | `rmq_sys_wheel_timer` |
//! | recall, cancellation | the same, with `TIMER_DEL_UNIQKEY` | the same, and `TIMER_SEND_NUMBER` names the send |
//!
//! Both write long-waiting messages and their recalls again, in any order.

use protocol::flows::hash;
use protocol::properties::{self, name};
use protocol::record::Record;

/// FerroMQ's property that distinguishes several sends with one message id.
pub const SEND_NUMBER: &str = "TIMER_SEND_NUMBER";
/// RocketMQ rounds `TIMER_OUT_MS` down by at most this much.
const PRECISION_MS: i64 = 1000;

/// The identity that a waiting message, its rewritten records and its delivered record have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// A hash of the topic and the message id.
    pub name: u64,
    /// A hash of the born time, the reconsume count and the due time, because retries and resends keep the id.
    pub send: u64,
}

/// A record of a delay queue.
#[derive(Debug, Clone)]
pub enum TimerRecord<'a> {
    Waiting(Waiting<'a>),
    Recall(Recall<'a>),
}

/// A message that waits at the source.
#[derive(Debug, Clone)]
pub struct Waiting<'a> {
    /// The record, with the topic and the queue to which it will be delivered.
    pub record: Record<'a>,
    pub identity: Identity,
    /// The number of the send, or 0.
    pub number: u64,
    /// The time that the producer asked for.
    pub due_ms: i64,
    /// The time at which the source delivers the message. Recalls name this time.
    pub out_ms: i64,
}

/// A recall or a cancellation.
#[derive(Debug, Clone, Copy)]
pub struct Recall<'a> {
    pub topic: &'a str,
    /// As in [`Identity`].
    pub name: u64,
    pub out_ms: i64,
    /// `None` recalls every send with this name and time.
    pub number: Option<u64>,
}

impl<'a> TimerRecord<'a> {
    /// `level_ms` is the delay of the record's queue, if that is the queue of a delay level. Returns `None` for a record
    /// that the source cannot deliver either.
    pub fn of(record: &Record<'a>, level_ms: Option<i64>) -> Option<Self> {
        let stored = record.properties;
        let topic = properties::get_str(stored, name::REAL_TOPIC)?;
        let stored_out_ms = properties::get_number(stored, name::TIMER_OUT_MS);
        let number = properties::get_number(stored, SEND_NUMBER);
        if let (None, Some(key)) = (level_ms, properties::get(stored, name::TIMER_DEL_UNIQKEY)) {
            // The key has the topic only in some releases and configurations.
            let id = key.strip_prefix(topic.as_bytes()).and_then(|it| it.strip_prefix(b"+"));
            let name = hash(&[topic.as_bytes(), id.unwrap_or(key)]);
            return Some(Self::Recall(Recall { topic, name, out_ms: stored_out_ms?, number }));
        }
        let (due_ms, out_ms, delivered_out_ms) = match level_ms {
            // The retry of a message with a delivery time still has that time, and keeps it.
            Some(level_ms) => {
                let due_ms = record.store_timestamp.saturating_add(level_ms);
                (due_ms, due_ms, stored_out_ms)
            }
            // FerroMQ removes `TIMER_OUT_MS` when it delivers a message that has only a level.
            None => {
                let out_ms = stored_out_ms?;
                (requested_ms(record, out_ms), out_ms, has_time(stored).then_some(out_ms))
            }
        };
        let queue_id = properties::get_number(stored, name::REAL_QUEUE_ID).unwrap_or(0);
        let record = Record { topic, queue_id, ..*record };
        let identity = Identity::new(&record, delivered_out_ms);
        let number = number.unwrap_or(0);
        Some(Self::Waiting(Waiting { record, identity, number, due_ms, out_ms }))
    }
}

impl Identity {
    /// Returns the identity of a record of an ordinary queue, or `None` if the record cannot have waited.
    pub fn of_delivered(record: &Record<'_>) -> Option<Self> {
        let mut out_ms = None;
        let mut was_diverted = false;
        let mut is_transaction = false;
        for (key, value) in properties::pairs(record.properties) {
            match key {
                b"TIMER_OUT_MS" => {
                    out_ms = str::from_utf8(value).ok().and_then(|it| it.parse().ok())
                }
                b"REAL_TOPIC" => was_diverted = value == record.topic.as_bytes(),
                b"TRAN_MSG" => is_transaction = value == b"true" && record.reconsume_times == 0,
                _ => {}
            }
        }
        (out_ms.is_some() || (was_diverted && !is_transaction)).then(|| Self::new(record, out_ms))
    }

    fn new(record: &Record<'_>, out_ms: Option<i64>) -> Self {
        let id = properties::get(record.properties, name::UNIQ_KEY).unwrap_or(record.body);
        let send = hash(&[
            &record.born_timestamp.to_be_bytes(),
            &record.reconsume_times.to_be_bytes(),
            &out_ms.unwrap_or(0).to_be_bytes(),
            &record.body_crc.to_be_bytes(),
        ]);
        Self { name: hash(&[record.topic.as_bytes(), id]), send }
    }
}

fn has_time(stored: &[u8]) -> bool {
    [name::TIMER_DELAY_SEC, name::TIMER_DELAY_MS, name::TIMER_DELIVER_MS]
        .iter()
        .any(|it| properties::contains(stored, it))
}

/// Undoes RocketMQ's rounding, so that the target does not deliver a message earlier than its producer asked for.
fn requested_ms(record: &Record<'_>, out_ms: i64) -> i64 {
    let number = |key| properties::get_number::<i64>(record.properties, key);
    let delay_ms = number(name::TIMER_DELAY_SEC).map(|it| it.saturating_mul(1000));
    let requested_ms = match delay_ms.or_else(|| number(name::TIMER_DELAY_MS)) {
        Some(delay_ms) => Some(record.store_timestamp.saturating_add(delay_ms)),
        None => number(name::TIMER_DELIVER_MS),
    };
    requested_ms.map_or(out_ms, |it| it.clamp(out_ms, out_ms.saturating_add(PRECISION_MS)))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Encodes `KEY=VALUE` pairs that are separated by spaces.
    pub(crate) fn encoded(text: &str) -> Vec<u8> {
        properties::encode(text.split(' ').filter_map(|it| it.split_once('=')))
    }

    pub(crate) fn record<'a>(topic: &'a str, properties: &'a [u8]) -> Record<'a> {
        let host = ([127, 0, 0, 1], 10911).into();
        Record {
            body_crc: protocol::record::body_crc(b"body"),
            queue_id: 0,
            flag: 0,
            queue_offset: 0,
            physical_offset: 0,
            sys_flag: 0,
            born_timestamp: 90,
            born_host: host,
            store_timestamp: 100,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: b"body",
            topic,
            properties,
        }
    }

    pub(crate) fn waiting(properties: &[u8], level_ms: Option<i64>) -> Waiting<'_> {
        match TimerRecord::of(&record("delay", properties), level_ms) {
            Some(TimerRecord::Waiting(waiting)) => waiting,
            other => panic!("{other:?} is not a waiting message"),
        }
    }

    #[test]
    fn a_delivered_message_has_the_identity_under_which_it_waited() {
        let old = "TIMER_DELIVER_MS=50 TIMER_OUT_MS=49";
        for (case, level_ms, waits, delivered, due_ms) in [
            ("stock level", Some(5000), "DELAY=2", "REAL_TOPIC=t", 5100),
            ("stock retry of a timer", Some(10), old, "REAL_TOPIC=t TIMER_OUT_MS=49", 110),
            (
                "stock timer",
                None,
                "TIMER_DELIVER_MS=7300 TIMER_OUT_MS=7000",
                "TIMER_OUT_MS=7000",
                7300,
            ),
            ("stock delay", None, "TIMER_DELAY_SEC=7 TIMER_OUT_MS=7000", "TIMER_OUT_MS=7000", 7100),
            ("our level", None, "DELAY=2 TIMER_OUT_MS=5101", "DELAY=2 REAL_TOPIC=t", 5101),
            (
                "our retry of a timer",
                None,
                "TIMER_DELIVER_MS=5 TIMER_OUT_MS=900",
                "TIMER_OUT_MS=900",
                900,
            ),
        ] {
            let waits = encoded(&format!("UNIQ_KEY=id REAL_TOPIC=t REAL_QID=3 {waits}"));
            let waits = waiting(&waits, level_ms);
            let delivered = encoded(&format!("UNIQ_KEY=id {delivered}"));
            let delivered = record("t", &delivered);
            assert_eq!(Identity::of_delivered(&delivered), Some(waits.identity), "{case}");
            assert_eq!((waits.record.queue_id, waits.due_ms), (3, due_ms), "{case}");
            let retried = Record { reconsume_times: 1, ..delivered };
            assert_ne!(Identity::of_delivered(&retried), Some(waits.identity), "{case}");
        }
    }

    #[test]
    fn ordinary_and_transactional_messages_did_not_wait() {
        for text in ["UNIQ_KEY=id", "REAL_TOPIC=other", "REAL_TOPIC=t TRAN_MSG=true"] {
            assert_eq!(Identity::of_delivered(&record("t", &encoded(text))), None, "{text}");
        }
    }

    #[test]
    fn a_recall_names_its_message_with_or_without_the_topic() {
        let waits = encoded("UNIQ_KEY=id REAL_TOPIC=t TIMER_OUT_MS=7000");
        for key in ["id", "t+id"] {
            let text = encoded(&format!("REAL_TOPIC=t TIMER_OUT_MS=7000 TIMER_DEL_UNIQKEY={key}"));
            let Some(TimerRecord::Recall(recall)) = TimerRecord::of(&record("w", &text), None)
            else {
                panic!("{key} is not a recall");
            };
            assert_eq!(recall.name, waiting(&waits, None).identity.name);
        }
    }
}
