//! The retention that a broker can give, and the value of `reserve.time` for the topic of a bus. Times are in hours.

use std::collections::BTreeMap;

/// The topic attribute with the retention. Only tiered storage observes it.
pub const ATTRIBUTE: &str = protocol::attributes::RESERVE_TIME;
/// The default of `fileReservedTime` and of `tieredStoreFileReservedTime`.
const DEFAULT_HOURS: i64 = 72;

/// The retention settings of one broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BrokerRetention {
    /// The retention of log files, which applies to all topics.
    pub local: i64,
    /// The retention of a topic without the attribute in tiered storage, if the broker has that.
    pub tiered: Option<i64>,
}

impl BrokerRetention {
    /// The assumption for a broker whose settings cannot be read.
    pub(crate) const UNKNOWN: Self = Self { local: 0, tiered: Some(DEFAULT_HOURS) };

    pub fn of(settings: &BTreeMap<String, String>) -> Self {
        let text = |key: &str| settings.get(key).filter(|it| !matches!(it.as_str(), "" | "null"));
        let hours = |key| text(key).and_then(|it| it.parse().ok()).unwrap_or(DEFAULT_HOURS);
        let is_tiered = text("objectStoreBucket").or_else(|| text("tieredStoreFilePath")).is_some()
            && text("tieredStorageLevel").is_none_or(|level| level != "DISABLE");
        let tiered = is_tiered.then(|| hours("tieredStoreFileReservedTime"));
        Self { local: hours("fileReservedTime"), tiered }
    }

    /// Returns the reason if the broker cannot keep messages for this long.
    pub fn check(self, broker: &str, hours: i64) -> Result<(), String> {
        if self.tiered.is_some() || hours <= self.local {
            return Ok(());
        }
        Err(format!(
            "the broker `{broker}` deletes messages after {} hours (fileReservedTime), and the archive needs {hours}; \
             enable tiered storage on it, for which a directory (tieredStoreFilePath) is enough",
            self.local
        ))
    }

    /// The time for which the broker keeps a topic whose attribute has this value.
    pub fn effective(self, attribute: Option<i64>) -> i64 {
        self.tiered.map_or(self.local, |default| attribute.unwrap_or(default).max(self.local))
    }

    /// The attribute for a bus whose archives need `wanted` hours. `own` is its value without archives. Setting the
    /// attribute replaces the broker's default, so a value below that default would shorten the retention.
    pub fn raised(self, own: Option<i64>, wanted: Option<i64>) -> Option<i64> {
        let is_longer =
            |hours: &i64| self.tiered.is_some_and(|default| *hours > own.unwrap_or(default));
        wanted.filter(is_longer).or(own)
    }
}

/// The value of the attribute. -1 selects the broker's default, as a missing attribute does.
pub fn attribute(attributes: &BTreeMap<String, String>) -> Option<i64> {
    attributes.get(ATTRIBUTE)?.parse().ok().filter(|hours| *hours >= 0)
}

/// The attribute that a bus would have without archives. They have needed `managed` hours so far, and `recorded` was
/// the previous result of this function. Any other `current` value is an operator's choice.
pub fn own(current: Option<i64>, managed: Option<i64>, recorded: Option<i64>) -> Option<i64> {
    if managed.is_some() && current == managed { recorded } else { current }
}
