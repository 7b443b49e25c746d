//! The flush mode, and the defaults that depend on the broker's role.

use std::collections::BTreeMap;

use replication::replica_set::Rule;

use super::error::ConfigError;
use super::reader::Reader;
use super::replicas::{BrokerRole, Replicas};

const KEY: &str = "flushDiskType";

/// `flushDiskType`: whether a send waits for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlushMode {
    /// Only if no second replica has the message.
    Auto,
    Sync,
    Async,
}

impl FlushMode {
    pub(super) fn read(read: &Reader<'_>) -> Result<Self, ConfigError> {
        match &*read.values[KEY].to_ascii_uppercase() {
            "AUTO" => Ok(Self::Auto),
            "SYNC_FLUSH" => Ok(Self::Sync),
            "ASYNC_FLUSH" => Ok(Self::Async),
            _ => Err(read.bad(KEY, "expected AUTO, ASYNC_FLUSH or SYNC_FLUSH")),
        }
    }
}

/// Replaces the defaults by the values that apply to this role, which tools then show.
/// `has_copies` says that the operator has written `inSyncReplicas`.
pub(super) fn resolve(
    values: &mut BTreeMap<String, String>,
    has_copies: bool,
) -> Result<(), ConfigError> {
    let mut replicas = Replicas::read(values)?;
    if !has_copies && !replicas.by_controller && replicas.role == BrokerRole::SyncMaster {
        replicas.in_sync_replicas = 2;
        values.insert("inSyncReplicas".to_owned(), replicas.in_sync_replicas.to_string());
    }

    // This master flushes for every send, and the store is faster at that if it knows so.
    let is_single_copy = replicas.role != BrokerRole::Slave && replicas.rule() == Rule::Own;
    if is_single_copy && FlushMode::read(&Reader { values })? == FlushMode::Auto {
        values.insert(KEY.to_owned(), "SYNC_FLUSH".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use replication::InSync;

    use super::*;
    use crate::config::Config;

    #[test]
    fn a_send_waits_for_a_replica_or_the_disk_unless_a_key_says_otherwise() {
        use FlushMode::{Async, Auto, Sync};
        let by_controller = "enableControllerMode=true controllerAddr=127.0.0.1:9878";
        for (keys, flush, rule, waits_for_slave) in [
            ("", Sync, Rule::Own, true),
            ("flushDiskType=auto", Sync, Rule::Own, true),
            ("flushDiskType=ASYNC_FLUSH", Async, Rule::Own, true),
            ("brokerRole=ASYNC_MASTER", Sync, Rule::Own, false),
            ("brokerRole=SYNC_MASTER", Auto, Rule::Copies(2), false),
            ("brokerRole=SYNC_MASTER inSyncReplicas=1", Sync, Rule::Own, false),
            ("brokerRole=SYNC_MASTER inSyncReplicas=3", Auto, Rule::Copies(3), false),
            ("brokerRole=SYNC_MASTER flushDiskType=SYNC_FLUSH", Sync, Rule::Copies(2), false),
            (by_controller, Auto, Rule::InSync { min: None }, false),
        ] {
            let pairs = keys.split(' ').filter_map(|pair| pair.split_once('='));
            let given = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
            // A change at run time must not lose what was decided at the start.
            let config = Config::new(given).unwrap().updated([]).unwrap();

            let settings = config.leader_settings(None, InSync::default());
            assert_eq!(config.flush, flush, "{keys}");
            assert_eq!(settings.rule, rule, "{keys}");
            assert_eq!(settings.waits_for_slave, waits_for_slave, "{keys}");
        }
    }
}
