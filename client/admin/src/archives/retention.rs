//! The retention that a broker can give, and the one that archives give the topic of their bus.
//!
//! Archives only ever lengthen it. They raise the topic's `retention.ms` if it has one. Otherwise they set a
//! `reserve.time` that stands alone, which keeps messages but never expires them.

use std::collections::BTreeMap;

use protocol::attributes::{RESERVE_TIME, RETENTION_MS, reserved_ms};
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::stats::{REPLICAS, WITH_REPLICAS};
use protocol::java_properties;
use protocol::request::RequestCode;
use protocol::retention::{Retention, Time};

use crate::cluster::Cluster;
use crate::error::Error;

pub(super) const HOUR_MS: i64 = 3_600_000;
/// The default of `fileReservedTime` and of `tieredStoreFileReservedTime`.
const DEFAULT_HOURS: i64 = 72;

/// The retention settings of one broker, in hours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BrokerRetention {
    /// The retention of log files.
    pub local: i64,
    /// The retention of a topic without its own in tiered storage, if the broker has that.
    pub tiered: Option<i64>,
    /// RocketMQ observes the retention of a topic only in tiered storage.
    pub keeps_topics: bool,
}

impl BrokerRetention {
    /// The assumption for a broker whose settings cannot be read.
    pub(crate) const UNKNOWN: Self =
        Self { local: 0, tiered: Some(DEFAULT_HOURS), keeps_topics: false };

    /// The fields of a request GET_BROKER_CONFIG for [`Self::of_reply`].
    pub fn request_fields() -> Fields<'static> {
        Fields::default().with(WITH_REPLICAS, "true")
    }

    pub async fn read(cluster: &Cluster, address: &str) -> Result<Self, Error> {
        let code = RequestCode::GetBrokerConfig;
        let reply = cluster.with_fields(address, code, Self::request_fields(), Vec::new()).await?;
        Ok(Self::of_reply(&reply))
    }

    pub fn of_reply(reply: &Command<'_>) -> Self {
        let settings = java_properties::read(&String::from_utf8_lossy(&reply.body));
        let text = |key: &str| settings.get(key).filter(|it| !matches!(it.as_str(), "" | "null"));
        let hours = |key| text(key).and_then(|it| it.parse().ok()).unwrap_or(DEFAULT_HOURS);
        let is_tiered = text("objectStoreBucket").or_else(|| text("tieredStoreFilePath")).is_some()
            && text("tieredStorageLevel").is_none_or(|level| level != "DISABLE");
        let tiered = is_tiered.then(|| hours("tieredStoreFileReservedTime"));
        let keeps_topics = reply.fields.get(REPLICAS).is_some();
        Self { local: hours("fileReservedTime"), tiered, keeps_topics }
    }

    /// Returns the reason if the broker cannot keep messages for this long.
    pub fn check(self, broker: &str, hours: i64) -> Result<(), String> {
        if self.observes_topics() || hours <= self.local {
            return Ok(());
        }
        Err(format!(
            "the broker `{broker}` runs RocketMQ, which deletes messages after {} hours \
             (fileReservedTime), and the archive needs {hours}; upgrade it to FerroMQ, or enable tiered storage on it",
            self.local
        ))
    }

    /// The time for which the broker keeps a topic with this retention. It is `i64::MAX` if that is unlimited.
    pub fn time_ms(self, time: Time) -> i64 {
        let local_ms = self.local.saturating_mul(HOUR_MS);
        let default_ms = self.tiered.unwrap_or(0).saturating_mul(HOUR_MS).max(local_ms);
        match time {
            Time::AtLeast(_) if !self.observes_topics() => local_ms,
            Time::AtLeast(time_ms) if !self.keeps_topics => time_ms.max(local_ms),
            _ => Retention { time, bytes: None }.time_ms(default_ms).unwrap_or(i64::MAX),
        }
    }

    /// The retention for a bus whose archives need `wanted` hours. `own` is its retention without archives.
    pub fn raised(self, own: Time, wanted: Option<i64>) -> Time {
        let Some(hours) = wanted.filter(|_| self.observes_topics()) else { return own };
        let own_ms = match own {
            Time::Default => self.tiered.unwrap_or(self.local).saturating_mul(HOUR_MS),
            Time::AtLeast(time_ms) | Time::Limited(time_ms) => time_ms,
            Time::Unlimited => i64::MAX,
        };
        if hours.saturating_mul(HOUR_MS) > own_ms { with_hours(own, hours) } else { own }
    }

    fn observes_topics(self) -> bool {
        self.keeps_topics || self.tiered.is_some()
    }
}

/// The retention that a bus would have without archives. They have needed `managed` hours so far, and `recorded` was
/// the previous result of this function. Any other `current` value is an operator's choice.
pub fn own(current: Time, managed: Option<i64>, recorded: Time) -> Time {
    let is_raised = managed.is_some_and(|hours| current == with_hours(recorded, hours));
    if is_raised { recorded } else { current }
}

/// The result of raising a retention.
fn with_hours(own: Time, hours: i64) -> Time {
    let time_ms = hours.saturating_mul(HOUR_MS);
    if matches!(own, Time::Limited(_)) { Time::Limited(time_ms) } else { Time::AtLeast(time_ms) }
}

/// The edits that give a topic the result of [`BrokerRetention::raised`], in a request with the field `IS_COPY`.
pub fn edits(attributes: &BTreeMap<String, String>, time: Time) -> Vec<String> {
    let current_hours = reserved_ms(attributes).map(|time_ms| time_ms / HOUR_MS);
    let mut edits = Vec::new();
    let hours = match time {
        _ if time == Retention::of(attributes).time => return edits,
        Time::Default | Time::Unlimited => None,
        Time::AtLeast(time_ms) => Some(time_ms / HOUR_MS),
        Time::Limited(time_ms) => {
            edits.push(format!("+{RETENTION_MS}={time_ms}"));
            current_hours.filter(|_| time_ms % HOUR_MS == 0).map(|_| time_ms / HOUR_MS)
        }
    };

    if hours != current_hours {
        let set = |hours| format!("+{RESERVE_TIME}={hours}");
        edits.push(hours.map_or_else(|| format!("-{RESERVE_TIME}"), set));
    }
    edits
}

/// A limited retention time in words.
pub fn describe(time_ms: i64) -> String {
    match time_ms {
        HOUR_MS => "1 hour".to_owned(),
        _ if time_ms % HOUR_MS == 0 => format!("{} hours", time_ms / HOUR_MS),
        _ => protocol::duration::text(time_ms),
    }
}
