//! The table of configuration keys: their defaults, and which of them are special.
//!
//! The table `keys.tsv` has a row for each key: name, type, stock's default, and what we do with
//! it: `start` (read once), `live` (may be changed while running), `jvm` (only tunes a JVM, named once in
//! a warning) or `none` (belongs to something not served yet: accepted, and named when it is changed). A `checked`
//! key has no effect either, but a value that would break a promise is refused; see `unsupported.rs`.

use std::collections::BTreeMap;

use remoting::settings;

use super::error::ConfigError;

/// The stock keys.
const KEYS: &str = include_str!("keys.tsv");

/// One row of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    pub name: &'static str,
    pub kind: &'static str,
    pub default: &'static str,
    pub effect: Effect,
    /// It has no effect, and some of its values are refused.
    pub is_checked: bool,
}

/// What a key does here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Start,
    Live,
    Jvm,
    None,
}

/// Every stock key, in stock's order.
pub fn keys() -> impl Iterator<Item = Key> {
    KEYS.lines().map(|line| {
        let mut columns = line.split('\t');
        let mut next = || columns.next().unwrap_or_default();
        let name = next();
        let kind = next();
        let default = next();
        let class = next();
        let effect = match class {
            "start" => Effect::Start,
            "live" => Effect::Live,
            "jvm" => Effect::Jvm,
            _ => Effect::None,
        };
        Key { name, kind, default, effect, is_checked: class == "checked" }
    })
}

const ROCKSDB: &str = "RocksDB storage is not supported; follow the steps that `ferromq server store inspect STORE` lists, then remove this key";

/// Settings that promise something to whoever made them, with the value that does; to go on without it
/// would harm them unseen.
pub(super) const PROMISES: [(&str, &str, &str); 7] = [
    (
        "aclEnable",
        "true",
        "RocketMQ 4.x access control is not supported; set auth.enabled=true instead, and \
         migrateAuthFromV1Enabled=true to import the accounts from plain_acl.yml",
    ),
    (
        "enableDLegerCommitLog",
        "true",
        "DLedger is not supported; convert the store with `ferromq server store import STORE NEW`, set storePathRootDir \
         to NEW and remove this key. For automatic failover, set enableControllerMode=true and controllerAddr",
    ),
    ("storeType", "defaultRocksDB", ROCKSDB),
    ("configManagerVersion", "v2", ROCKSDB),
    ("transRocksDBEnable", "true", ROCKSDB),
    ("timerRocksDBEnable", "true", ROCKSDB),
    ("indexRocksDBEnable", "true", ROCKSDB),
];

/// Keys whose values nobody is told.
pub const SECRETS: [&str; 5] = [
    "initAuthenticationUser",
    "innerClientAuthenticationCredentials",
    "objectStoreSecretKey",
    "objectStoreSessionToken",
    "metricsGrpcExporterHeader",
];

/// Keys that nobody may change over the network, whatever `configBlackList` says.
pub(super) const PROTECTED: [&str; 3] = ["brokerConfigPath", "configBlackList", "rocketmqHome"];

/// Keys that stand for durability, the place of data or the number of copies: what cannot be read of them is not
/// passed over.
pub(super) const KEPT_PROMISES: [&str; 12] = [
    "brokerClusterName",
    "brokerId",
    "brokerName",
    "brokerRole",
    "fileReservedTime",
    "flushDiskType",
    "inSyncReplicas",
    "minInSyncReplicas",
    "readOnlyCommitLogStorePaths",
    "storePathCommitLog",
    "storePathRootDir",
    "storeType",
];

/// Where our default is not stock's, and the keys that stock does not have.
pub const OUR_DEFAULTS: &[(&str, &str)] = &[
    // They cost nothing where nobody names one.
    ("enableLmq", "true"),
    ("enableMultiDispatch", "true"),
    // A full disk refuses sends instead.
    ("cleanFileForciblyEnable", "false"),
    // Heartbeats come twice a second.
    ("controllerHeartBeatTimeoutMills", "2500"),
    ("listenPort", "10911"),
    ("brokerIP1", "127.0.0.1"),
    ("brokerIP2", "127.0.0.1"),
    ("bindAddress", "127.0.0.1"),
    ("storePathRootDir", "data"),
    ("namesrvAddr", ""),
    // A year and a day, and messages can be taken back.
    ("timerMaxDelaySec", "31622400"),
    ("recallMessageEnable", "true"),
    // Who asks for more gets more, within maxTransferBytesOnMessageInMemory.
    ("maxTransferCountOnMessageInMemory", "1024"),
    ("objectStoreRegion", "null"),
    ("objectStoreSessionToken", "null"),
    ("objectStoreKmsKeyId", "null"),
    ("objectStoreStorageClass", "null"),
    ("objectStoreAddressingStyle", "null"),
    ("objectStoreForbidOverwriteHeader", "null"),
    ("objectStoreChecksum", "null"),
    ("tieredStoreMaxBytesPerSecond", "null"),
    ("tieredStoreReadBack", "null"),
    ("tieredStoreDropWhenFull", "null"),
    // A confirmed send survives the loss of power on one machine.
    ("flushDiskType", "AUTO"),
    // A failover loses nothing that was acknowledged.
    ("allAckInSyncStateSet", "true"),
    // By the number of replicas.
    ("minInSyncReplicas", "0"),
    // By the role of the master.
    ("replicaRecoveryTimeoutMillis", "null"),
    ("slaveAbsenceTimeoutMillis", "86400000"),
    ("skipDamagedData", ""),
    ("enableHistory", "true"),
    ("enableDiscovery", "true"),
];

/// Whether a key is read only at the start. Our own keys of the object store are not in the table.
pub(super) fn is_start_only(key: &str) -> bool {
    key.starts_with("objectStore") || keys().any(|it| it.name == key && it.effect == Effect::Start)
}

/// The value that withdraws a change at run time, so that the configured value applies again.
pub(super) const CONFIGURED: &str = "(configured)";

/// Whether a change of a key goes into the group's log. Each process has its own way to the nameservers.
pub(super) fn is_of_group(key: &str) -> bool {
    !is_start_only(key) && !key.starts_with("namesrv") && !SECRETS.contains(&key)
}

/// Keys that brokers had long ago: they are in many a file, and do nothing in a stock broker either.
pub(super) fn is_old(key: &str) -> bool {
    const OLD: [&str; 5] = [
        "abortFile",
        "checkTransactionMessageEnable",
        "storeCheckpoint",
        "storePathConsumeQueue",
        "storePathIndex",
    ];
    OLD.contains(&key) || key.starts_with("mapedFileSize")
}

/// The key as the table has it. Of a field `isX` a stock broker reads `x`, and shows `isX`.
pub(super) fn known(values: &BTreeMap<String, String>, key: &str) -> Result<String, ConfigError> {
    if values.contains_key(key) {
        return Ok(key.to_owned());
    }
    let mut letters = key.chars();
    let first = letters.next().map(|first| first.to_ascii_uppercase());
    let shown: String = "is".chars().chain(first).chain(letters).collect();
    if values.contains_key(&shown) {
        return Ok(shown);
    }
    let suggestion = settings::closest(values.keys().map(String::as_str), key).map(str::to_owned);
    Err(ConfigError::UnknownKey { key: key.to_owned(), suggestion })
}
