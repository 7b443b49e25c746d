//! The message format of stored retries and dead letters. The message holds the unchanged event,
//! and additional properties describe the delivery.

use connector::CompiledTarget;
use events::event::Event;
use events::event::message::SOURCE_BORN_MS;
use mirror::mark::Mark;
use protocol::properties::{self, name};
use protocol::record::Record;

use crate::bus::stored::pack;
use crate::delivery::job::Job;

/// The delay levels of brokers, in seconds.
const LEVELS: [i64; 18] =
    [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1200, 1800, 3600, 7200];

/// The state of a delivery, without its event.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StoredDelivery {
    pub(crate) bus: String,
    pub(crate) rule: String,
    pub(crate) target: String,
    pub(crate) id: String,
    pub(crate) queue: String,
    pub(crate) failures: u32,
    pub(crate) first_ms: i64,
    /// See [`Job::added_ms`].
    pub(crate) added_ms: Option<i64>,
    pub(crate) replay: Option<String>,
    pub(crate) version: Option<i64>,
    pub(crate) error: Option<String>,
}

const BUS: &str = "EB_BUS";
const RULE: &str = "EB_RULE";
const TARGET: &str = "EB_TARGET";
const ID: &str = "EB_DELIVERY_ID";
const QUEUE: &str = "EB_QUEUE";
const FAILURES: &str = "EB_FAILURES";
const FIRST: &str = "EB_FIRST_MS";
const ADDED: &str = "EB_ADDED_MS";
const REPLAY: &str = "EB_REPLAY";
const VERSION: &str = "EB_VERSION";
const ERROR: &str = "EB_ERROR";
/// Properties of a dead letter: the reason why delivery was abandoned, and the last HTTP status.
pub(crate) const WHY: &str = "EB_WHY";
pub(crate) const STATUS: &str = "EB_STATUS";
/// Begins the stored error of an event for which a filter has failed.
pub(super) const FILTER_FAILED: &str = "expr: ";
/// Begins the stored error of an event that violates its schema.
pub(crate) const SCHEMA_VIOLATED: &str = "schema: ";
/// A longer error message is truncated to this many bytes.
const ERROR_BYTES_MAX: usize = 1024;
/// An event that exceeds one of these limits is compressed into the body. The delivery's and the
/// broker's properties need room, and brokers limit the size of a body.
const PROPERTIES_BYTES_MAX: usize = protocol::record::PROPERTIES_BYTES_MAX - 4096;
const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The consumer group whose offset shows that a dead letter with these properties was redriven.
pub(crate) fn redriven_group(stored: &[u8]) -> String {
    let text = |name| protocol::properties::get_str(stored, name).unwrap_or_default();
    protocol::deliveries::redriven_group(text(BUS), text(RULE), text(TARGET))
}

impl StoredDelivery {
    pub(crate) fn new(target: &CompiledTarget, job: &Job, error: &str) -> Self {
        Self {
            bus: target.bus.clone(),
            rule: target.rule.clone(),
            target: target.target.name.clone(),
            id: job.id.clone(),
            queue: job.queue.clone(),
            failures: job.failures,
            first_ms: job.first_ms,
            added_ms: Some(job.added_ms),
            replay: job.replay.clone(),
            version: job.version,
            error: Some(error.to_owned()),
        }
    }

    pub(crate) fn read(stored: &[u8]) -> Option<Self> {
        let text = |name: &str| properties::get_str(stored, name).map(str::to_owned);
        Some(Self {
            bus: text(BUS)?,
            rule: text(RULE)?,
            target: text(TARGET)?,
            id: text(ID)?,
            queue: text(QUEUE)?,
            failures: properties::get_number(stored, FAILURES)?,
            first_ms: properties::get_number(stored, FIRST)?,
            added_ms: properties::get_number(stored, ADDED),
            replay: text(REPLAY),
            version: properties::get_number(stored, VERSION),
            error: text(ERROR),
        })
    }

    /// Whether this retry, which is stored in `record`, belongs to a predecessor of the target that
    /// was added at `added_ms`.
    pub(crate) fn is_of_predecessor(&self, record: &Record<'_>, added_ms: i64) -> bool {
        match self.added_ms {
            // The times of another cluster's rule say nothing about the rule that follows it here.
            _ if Mark::of(record).is_some() => false,
            Some(own_ms) => own_ms != added_ms,
            None => crate::migration::precedes_target(record, added_ms),
        }
    }

    /// Whether this is the dead letter of an event that no filter has accepted or rejected yet.
    pub(crate) fn is_undecided(&self) -> bool {
        self.error.as_deref().is_some_and(|error| error.starts_with(FILTER_FAILED))
    }

    /// Whether this is the dead letter of an event that has not passed the schemas of its bus.
    pub(crate) fn is_invalid(&self) -> bool {
        self.error.as_deref().is_some_and(|error| error.starts_with(SCHEMA_VIOLATED))
    }

    /// Returns the properties and the body of the message that stores this delivery and its event.
    pub(crate) fn message(&self, event: &Event) -> (Vec<u8>, bytes::Bytes) {
        let (mut stored, mut body) = event.to_message();
        // The search for waiting retries needs their own born times.
        if properties::remove(&mut stored, name::BORN_TIMESTAMP)
            && let Some(born_ms) = event.born_ms()
        {
            properties::append(&mut stored, SOURCE_BORN_MS, born_ms.to_string().as_bytes());
        }

        if stored.len() > PROPERTIES_BYTES_MAX || body.len() > BODY_BYTES_MAX {
            (stored, body) = pack(&stored, &body);
        }

        let failures = self.failures.to_string();
        let first_ms = self.first_ms.to_string();
        let added_ms = self.added_ms.map(|added_ms| added_ms.to_string());
        let error = self.error.as_deref().map(sanitize);
        let version = self.version.map(|version| version.to_string());
        let pairs = [
            (BUS, Some(self.bus.as_str())),
            (RULE, Some(&self.rule)),
            (TARGET, Some(&self.target)),
            (ID, Some(&self.id)),
            (QUEUE, Some(&self.queue)),
            (FAILURES, Some(&failures)),
            (FIRST, Some(&first_ms)),
            (ADDED, added_ms.as_deref()),
            (REPLAY, self.replay.as_deref()),
            (VERSION, version.as_deref()),
            (ERROR, error.as_deref()),
        ];

        for (name, value) in pairs {
            if let Some(value) = value.filter(|value| !value.is_empty()) {
                properties::append(&mut stored, name, value.as_bytes());
            }
        }
        (stored, body)
    }
}

/// Makes an error message fit into a property: replaces control characters and limits the length.
fn sanitize(error: &str) -> String {
    let mut text: String =
        error.chars().map(|one| if one.is_control() { ' ' } else { one }).collect();
    while text.len() > ERROR_BYTES_MAX {
        text.pop();
    }
    text
}

/// Adds the property that makes the broker delay a message. With `use_levels`, the delay is rounded
/// up to a delay level.
pub(crate) fn add_delay(stored: &mut Vec<u8>, delay_ms: i64, use_levels: bool) {
    if delay_ms <= 0 {
        return;
    }
    if !use_levels {
        return properties::append(stored, name::TIMER_DELAY_MS, delay_ms.to_string().as_bytes());
    }
    let level =
        LEVELS.iter().position(|level| level * 1000 >= delay_ms).unwrap_or(LEVELS.len() - 1);
    properties::append(stored, name::DELAY_TIME_LEVEL, (level + 1).to_string().as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_delivery_is_read_back() {
        let delivery = StoredDelivery {
            version: Some(1 << 60),
            bus: "default".to_owned(),
            rule: "r.1".to_owned(),
            target: "t".to_owned(),
            id: "ab".to_owned(),
            queue: "b-a/3".to_owned(),
            failures: 7,
            first_ms: 1_700_000_000_000,
            added_ms: Some(1_600_000_000_000),
            replay: None,
            error: Some("said\u{1}no\u{2}".to_owned()),
        };
        let mut event = Event::new("1", "/s", "t");
        event.data = Some("{}".into());
        let (stored, body) = delivery.message(&event);
        assert_eq!(Event::from_message("x", &stored, body).unwrap(), event);
        let expected = StoredDelivery { error: Some("said no ".to_owned()), ..delivery };
        assert_eq!(StoredDelivery::read(&stored), Some(expected));
    }

    #[test]
    fn a_stored_delivery_keeps_the_born_time_of_its_event_without_taking_it() {
        let original = properties::encode([("UNIQ_KEY", "1"), (name::BORN_TIMESTAMP, "1500")]);
        let event = Event::from_message("x", &original, "{}".into()).unwrap();

        let (stored, body) = StoredDelivery::default().message(&event);
        assert!(!properties::contains(&stored, name::BORN_TIMESTAMP));
        assert_eq!(Event::from_message("x", &stored, body).unwrap().born_ms(), Some(1500));
    }

    #[test]
    fn a_retry_belongs_to_the_target_that_it_names_or_that_existed_when_it_was_stored() {
        let host = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
        for (added_ms, born_timestamp, is_of_predecessor) in [
            (Some(100), 99, false),
            (Some(50), 101, true),
            (Some(150), 151, true),
            (None, 99, true),
            (None, 100, false),
            (None, 0, false),
        ] {
            let record = Record {
                body_crc: 0,
                queue_id: 0,
                flag: 0,
                queue_offset: 0,
                physical_offset: 0,
                sys_flag: 0,
                born_timestamp,
                born_host: host,
                store_timestamp: 200,
                store_host: host,
                reconsume_times: 0,
                prepared_transaction_offset: 0,
                body: b"",
                topic: "retries",
                properties: b"",
            };
            let retry = StoredDelivery { added_ms, ..StoredDelivery::default() };
            let found = retry.is_of_predecessor(&record, 100);
            assert_eq!(found, is_of_predecessor, "{added_ms:?}, born at {born_timestamp}");
        }
    }

    #[test]
    fn a_delay_is_rounded_up_to_a_level() {
        for (delay_ms, level) in
            [(0, None), (1, Some(1)), (1001, Some(2)), (60_000, Some(5)), (i64::MAX / 2, Some(18))]
        {
            let mut stored = Vec::new();
            add_delay(&mut stored, delay_ms, true);
            assert_eq!(
                properties::get_number(&stored, name::DELAY_TIME_LEVEL),
                level,
                "{delay_ms}"
            );
        }
        let mut stored = Vec::new();
        add_delay(&mut stored, 1500, false);
        assert_eq!(properties::get_number(&stored, name::TIMER_DELAY_MS), Some(1500));
    }
}
