//! The definition of an archive with its valid changes, and the responses about archives.

use events::filter::Filter;
use events::pattern::Dialect;
use events::rule::{DEFAULT_BUS, Invalid, RULE_BYTES_MAX, check_name, optional_filter};
use protocol::archives::{self, Part};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::lists::Missing;

pub const HOUR_MS: i64 = 3_600_000;
/// Limit (Archives): Days of retention. This is a hundred years.
pub const DAYS_MAX: i64 = 36_500;

/// An archive keeps events of a bus for its own retention time.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Archive {
    /// The name is unique among all buses.
    pub name: String,
    #[serde(default = "default_bus")]
    pub bus: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// An event pattern. Without it and `expr`, every event matches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pattern: Option<Value>,
    #[serde(default)]
    pub dialect: Dialect,
    /// A condition such as `$.data.total > 100`, in the place of a pattern. An event for which it fails is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expr: Option<String>,
    /// The number of days for which events are kept. With 0, the archive only selects events that its bus still has.
    #[serde(default)]
    pub retention_days: i64,
    /// Events that were stored before this time, in milliseconds since 1970, are left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_ms: Option<i64>,
    /// The topic with the copies of the events, if there is one. The proxy sets this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_topic: Option<String>,
    #[serde(default)]
    pub created_ms: i64,
    /// The events that have left a retired broker group. `ferromq cluster broker retire` sets this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<Value>")]
    pub moved: Vec<Part>,
}

fn default_bus() -> String {
    DEFAULT_BUS.to_owned()
}

/// The way in which an archive keeps its events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "ArchiveStorage")]
pub enum Storage {
    /// The archive has no retention of its own.
    None,
    /// The retention of the bus's topic is raised.
    Bus,
    /// Matching events are copied to a topic of the archive.
    Copies,
}

impl Archive {
    pub fn storage(&self) -> Storage {
        match (self.retention_days, &self.copy_topic) {
            (0, _) => Storage::None,
            (_, None) => Storage::Bus,
            (_, Some(_)) => Storage::Copies,
        }
    }

    pub fn has_filter(&self) -> bool {
        self.pattern.is_some() || self.expr.is_some()
    }

    pub fn retention_hours(&self) -> i64 {
        self.retention_days.saturating_mul(24)
    }

    /// The earliest original store time of the events that the archive contains at `now_ms`.
    pub fn oldest_ms(&self, now_ms: i64) -> i64 {
        let kept_ms = self.retention_hours().saturating_mul(HOUR_MS);
        let expiry_ms = if kept_ms > 0 { now_ms.saturating_sub(kept_ms) } else { 0 };
        expiry_ms.max(self.from_ms.unwrap_or(0)).max(0)
    }

    /// The pattern as JSON text. A pattern that a JSON parser would change is already stored as text.
    pub fn pattern_text(&self) -> Option<String> {
        let pattern = self.pattern.as_ref()?;
        Some(pattern.as_str().map_or_else(|| pattern.to_string(), str::to_owned))
    }

    /// Validates this definition as the successor of `before`, and sets the fields that the proxy maintains. The
    /// storage is chosen together with the first retention, so that no later change has to move events.
    pub fn succeeding(mut self, before: Option<&Self>, now_ms: i64) -> Result<Self, Invalid> {
        check_name("name", &self.name)?;
        if !(0..=DAYS_MAX).contains(&self.retention_days) {
            return Err(Invalid::new("retentionDays", format!("must be from 0 to {DAYS_MAX}")));
        }
        if self.description.len() + self.pattern_text().map_or(0, |it| it.len()) > RULE_BYTES_MAX {
            let reason = format!("the pattern and the description exceed {RULE_BYTES_MAX} bytes");
            return Err(Invalid::new("pattern", reason));
        }
        self.parse_filter()?;
        before.map_or(Ok(()), |before| self.check_change(before))?;
        self.created_ms = before.map_or(now_ms, |before| before.created_ms);
        self.moved = before.map(|before| before.moved.clone()).unwrap_or_default();
        self.copy_topic = match before.filter(|before| before.retention_days > 0) {
            Some(before) => before.copy_topic.clone(),
            None => (self.retention_days > 0 && self.has_filter())
                .then(|| archives::topic(&self.name, now_ms)),
        };
        Ok(self)
    }

    fn check_change(&self, before: &Self) -> Result<(), Invalid> {
        let (field, reason) = if self.bus != before.bus {
            ("bus", "an archive with this name belongs to another bus; choose another name")
        } else if self.from_ms != before.from_ms {
            ("fromMs", "the start of an archive cannot be changed; create another archive")
        } else if self.retention_days == 0 && before.retention_days > 0 {
            let reason = "an archive cannot give up its retention; set at least 1 day, or delete the archive";
            ("retentionDays", reason)
        } else {
            return Ok(());
        };
        Err(Invalid::new(field, reason))
    }

    pub fn parse_filter(&self) -> Result<Option<Filter>, Invalid> {
        optional_filter(self.pattern.as_ref(), self.dialect, self.expr.as_deref())
    }
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveList {
    pub archives: Vec<Archive>,
}

/// The contents of an archive on the brokers that have a master.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveStatus {
    pub storage: Storage,
    /// The topic that stores the events.
    pub topic: String,
    /// The number of events within the retention.
    pub events: i64,
    /// An estimate of their stored size.
    pub bytes: i64,
    /// If it is false, `events` and `bytes` also count the events of the bus that the pattern does not match.
    pub is_exact: bool,
    /// The number of events on the bus that have yet to be examined for copying.
    pub waiting: i64,
    /// The number of events that the bus deleted before they were examined.
    pub missed: i64,
    pub queues: Vec<ArchiveQueue>,
    /// The broker groups that may have further events, and cannot be read at present.
    pub missing: Vec<Missing>,
    /// The reasons why events can be lost early, or are not counted.
    pub warnings: Vec<String>,
}

/// The offsets of an archive's events in one queue, as SQL shows them. `end` is exclusive.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveQueue {
    pub broker: String,
    pub queue: i32,
    pub start: i64,
    pub end: i64,
}

/// The consequences of a change of an archive.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ArchiveEffect")]
pub struct Effect {
    /// In a dry run, the events that the change would drop. The field is absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<String>,
    /// The field is absent if there are no warnings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
