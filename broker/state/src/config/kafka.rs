//! The settings with which a broker serves Kafka's clients on its own port.

use super::error::ConfigError;
use super::reader::Reader;

/// The most queues that a topic can have on one broker group.
const PARTITIONS_MAX: i64 = 16_384;

#[derive(Debug, Clone)]
pub struct KafkaListener {
    pub is_enabled: bool,
    /// The `host:port` that clients get in place of the broker's registered address.
    pub advertised: Option<String>,
    /// The number of partitions of a topic that a client creates without giving one.
    pub partitions: i32,
}

impl KafkaListener {
    pub(super) fn read(read: &Reader<'_>) -> Result<Self, ConfigError> {
        let key = "kafkaAdvertisedAddress";
        let advertised = Some(read.text(key)).filter(|text| !matches!(text.as_str(), "" | "null"));
        let is_address =
            |(host, port): (&str, &str)| !host.is_empty() && port.parse::<u16>().is_ok();
        if advertised.as_ref().is_some_and(|it| !it.rsplit_once(':').is_some_and(is_address)) {
            return Err(read.bad(key, "expected an address of the form host:port"));
        }

        Ok(Self {
            is_enabled: read.flag("kafkaListenerEnable")?,
            advertised,
            partitions: read.number("kafkaDefaultPartitions", 1, PARTITIONS_MAX)? as i32,
        })
    }
}
