//! Keeps the saved settings of a broker readable by release 0.5.0, which does not start with a key that it lacks.

use std::collections::BTreeMap;

use broker_state::error::invalid;
use protocol::level::{Feature, Level};
use protocol::reply::Refusal;

/// Refuses the changes at run time that the cluster level does not allow.
pub(crate) fn check(level: Level, changes: &BTreeMap<String, String>) -> Result<(), Refusal> {
    let is_new = |(key, value): &(&String, &String)| match key.as_str() {
        "readerIdleTimeoutMs" | "skipDamagedData" | "kafkaRack" => true,
        "kafkaListenerEnable" | "kafkaAdvertisedAddress" | "kafkaDefaultPartitions" => true,
        "flushDiskType" => value.trim() == "AUTO",
        _ => false,
    };
    let Some((key, _)) = changes.iter().find(is_new) else { return Ok(()) };
    level.require(Feature::NewSavedSettings).map_err(|too_low| {
        invalid(format_args!("{key}: {too_low}, or set it in the configuration file"))
    })
}
