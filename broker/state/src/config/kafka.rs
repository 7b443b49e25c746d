//! The settings with which a broker serves Kafka's clients on its own port.

use protocol::kafka::{RACK_RULE, is_rack};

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
    /// The zone of the broker, for consumers with a `client.rack`.
    pub rack: Option<String>,
}

impl KafkaListener {
    pub(super) fn read(read: &Reader<'_>) -> Result<Self, ConfigError> {
        let key = "kafkaAdvertisedAddress";
        let optional = |key| Some(read.text(key)).filter(|it| !matches!(it.as_str(), "" | "null"));
        let advertised = optional(key);
        let is_address =
            |(host, port): (&str, &str)| !host.is_empty() && port.parse::<u16>().is_ok();
        if advertised.as_ref().is_some_and(|it| !it.rsplit_once(':').is_some_and(is_address)) {
            return Err(read.bad(key, "expected an address of the form host:port"));
        }

        let rack = optional("kafkaRack");
        if rack.as_ref().is_some_and(|rack| !is_rack(rack)) {
            return Err(read.bad("kafkaRack", RACK_RULE));
        }

        Ok(Self {
            is_enabled: read.flag("kafkaListenerEnable")?,
            advertised,
            rack,
            partitions: read.number("kafkaDefaultPartitions", 1, PARTITIONS_MAX)? as i32,
        })
    }
}
