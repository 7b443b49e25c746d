//! What a `broker.conf` may say: every key of the stock broker, and the few of them we act on.
//!
//! The table `config/keys.tsv` has a row for each key: name, type, stock's default, and what we do with
//! it: `start` (read once), `live` (may be changed while running), `jvm` (only tunes a JVM, named once in
//! a warning) or `none` (belongs to something not served yet: accepted, and named when it is changed).

pub mod replicas;
mod store;
pub mod tiering;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use auth::quota::Quotas;
use auth::{Credentials, MODE, Mode, ONE_SWITCH};
use machine::atomic_file;
use remoting::settings;
use remoting::tls;

use protocol::body::DataVersion;
use protocol::java_properties;

use replicas::{BrokerRole, Replicas};

/// Delay levels a broker may have; each has a queue.
const LEVELS_MAX: usize = 1024;

/// The stock keys.
const KEYS: &str = include_str!("config/keys.tsv");

/// One row of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    pub name: &'static str,
    pub kind: &'static str,
    pub default: &'static str,
    pub effect: Effect,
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
        let (name, kind, default) = (next(), next(), next());
        let effect = match next() {
            "start" => Effect::Start,
            "live" => Effect::Live,
            "jvm" => Effect::Jvm,
            _ => Effect::None,
        };
        Key { name, kind, default, effect }
    })
}

/// A key or value that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("unknown key `{key}`{}", suggestion.as_ref().map(|s| format!(", did you mean `{s}`?")).unwrap_or_default())]
    UnknownKey { key: String, suggestion: Option<String> },
    #[error("`{key}` cannot be `{value}`: {expected}")]
    BadValue { key: String, value: String, expected: &'static str },
    #[error("`{key}` cannot be read: {expected}")]
    BadSecret { key: String, expected: &'static str },
    #[error("`quotas`: {0}")]
    Quotas(String),
    #[error("`{0}` may not be changed this way")]
    Blacklisted(String),
    #[error("`{0}` is read at start only; change it in the configuration file and restart")]
    StartOnly(String),
    #[error("the file cannot be read: {0}")]
    Unreadable(String),
    #[error(transparent)]
    Tls(#[from] tls::TlsError),
}

/// The values in force, by key, and the typed view of those we act on.
#[derive(Debug, Clone)]
pub struct Config {
    pub values: BTreeMap<String, String>,
    /// Those that were changed while running.
    pub changed: BTreeMap<String, String>,
    /// Counts such changes.
    pub version: DataVersion,
    /// Keys of older brokers that were given.
    pub passed_over: Vec<String>,
    pub cluster: String,
    pub name: String,
    pub id: i64,
    /// What clients are told to connect to, an address or a name; and its address at the start.
    pub advertised_host: String,
    pub advertised_ip: IpAddr,
    /// What replicas would connect to.
    pub replica_host: String,
    pub bind_ip: IpAddr,
    pub port: u16,
    pub ha_port: u16,
    pub nameservers: Vec<String>,
    pub store_root: PathBuf,
    pub commit_log: Option<PathBuf>,
    pub segment_bytes: u64,
    pub sync_flush: bool,
    pub sync_flush_timeout: Duration,
    pub flush_interval: Duration,
    pub message_bytes_max: usize,
    pub delay_levels_ms: Vec<i64>,
    /// Whether messages may have a delivery time of their own, and how far ahead.
    pub timers: bool,
    pub timer_max_ms: i64,
    pub recall_messages: bool,
    pub recall_when_not_writable: bool,
    /// Whether higher queues are read first where a message's priority is its queue, and how many of 100 requests
    /// take first what is delivered again.
    pub priority_ascending: bool,
    pub priority_retry_percent: u32,
    pub permission: i32,
    pub auto_create_topic: bool,
    pub auto_create_group: bool,
    pub default_topic_queues: i32,
    pub cluster_topic: bool,
    pub broker_topic: bool,
    pub trace_topic: Option<String>,
    pub region: String,
    pub trace_on: bool,
    pub long_polling: bool,
    /// Queues are shared out when clients ask for it.
    pub server_load_balancer: bool,
    /// Groups pop where nothing else was said, and share so many queues with others then.
    pub pop_by_default: bool,
    pub pop_share_queues: i32,
    /// Pops that may wait for one queue, or for any, of each group and topic.
    pub pop_polling_size: usize,
    pub short_polling: Duration,
    pub register_period: Duration,
    pub register_timeout: Duration,
    pub compressed_register: bool,
    pub reject_transactions: bool,
    /// How long a half message may wait before its producer is asked.
    pub transaction_timeout_ms: i64,
    pub transaction_check_interval_ms: i64,
    pub transaction_checks_max: u32,
    pub flush_offsets_interval: Duration,
    pub pull_bytes_max: usize,
    pub pull_messages_max: usize,
    pub server_side_reset: bool,
    pub notify_consumer_changes: bool,
    pub lite_pull: bool,
    pub store_replies: bool,
    /// Messages enter the light queues that they name, of which there may be so many.
    pub light_queues: bool,
    pub light_queues_max: Option<usize>,
    /// Subscriptions to lite topics, of all clients together, and how long one holds that is not said again.
    pub lite_subscriptions_max: usize,
    pub lite_subscription_timeout_ms: i64,
    /// How long a lite topic lasts at least after its last message.
    pub lite_topic_min_ms: i64,
    /// How often what has ended is looked for.
    pub lite_period: Duration,
    pub property_filter: bool,
    pub channel_expiry_ms: i64,
    pub query_max: i32,
    pub accept_sends_from_ms: i64,
    pub reserved_hours: u64,
    pub delete_when: String,
    pub disk_ratios: [u8; 3],
    pub force_cleaning: bool,
    pub check_crc_on_recover: bool,
    pub protect_system_topics: bool,
    pub mixed_message_type: bool,
    pub clear_retry_topics: bool,
    /// Topics that one registration names at most, and whether the table is told again and again.
    pub split_registration: Option<usize>,
    pub single_topic_register: bool,
    pub force_register: bool,
    pub tls: tls::Settings,
    /// Requests have to be signed by a user; and the user has to be allowed to send them.
    pub authenticates: bool,
    pub authorizes: bool,
    /// Where requests have to be signed, what becomes of those that are not.
    pub mode: Mode,
    /// Somebody has said whether requests have to be signed.
    pub access_is_decided: bool,
    /// What the processes of this cluster sign with among themselves.
    pub members: Option<Credentials>,
    /// How much users, topics and groups may do.
    pub quotas: Arc<Quotas>,
    /// Where RocketMQ 4.x has the files of its access control, if they are to be taken over.
    pub old_access: Option<PathBuf>,
    pub replicas: Replicas,
    /// What the broker is at the moment: a copy of its master's log, which writes nothing of its own.
    pub follows: bool,
    /// Counts the masters of the group, by which nameservers tell the newer of two.
    pub state_version: i64,
}

/// Settings that promise something to whoever made them, with the value that does; to go on without it
/// would harm them unseen.
const PROMISES: [(&str, &str, &str); 7] = [
    (
        "aclEnable",
        "true",
        "the access control of 4.x is not served; set auth.enabled=true in its place, and migrateAuthFromV1Enabled=true to take over the accounts of plain_acl.yml",
    ),
    (
        "enableDLegerCommitLog",
        "true",
        "a log of DLedger is not served; for replicas that elect their master set enableControllerMode=true and controllerAddr, and begin with an empty store",
    ),
    (
        "storeType",
        "defaultRocksDB",
        "RocksDB is not served yet, and what it holds would not be seen",
    ),
    (
        "configManagerVersion",
        "v2",
        "RocksDB is not served yet, and what it holds would not be seen",
    ),
    (
        "transRocksDBEnable",
        "true",
        "RocksDB is not served yet, and what it holds would not be seen",
    ),
    (
        "timerRocksDBEnable",
        "true",
        "RocksDB is not served yet, and what it holds would not be seen",
    ),
    (
        "indexRocksDBEnable",
        "true",
        "RocksDB is not served yet, and what it holds would not be seen",
    ),
];

/// Keys whose values nobody is told.
pub const SECRETS: [&str; 4] = [
    "initAuthenticationUser",
    "innerClientAuthenticationCredentials",
    "objectStoreSecretKey",
    "metricsGrpcExporterHeader",
];

/// Keys that nobody may change over the network, whatever `configBlackList` says.
const PROTECTED: [&str; 3] = ["brokerConfigPath", "configBlackList", "rocketmqHome"];

/// Keys that stand for durability, the place of data or the number of copies: what cannot be read of them is not
/// passed over.
const KEPT_PROMISES: [&str; 12] = [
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

/// What a stock `broker.conf` says, as far as a stock broker would not pass it over.
pub fn read_file(text: &str) -> Result<settings::file::Accepted, ConfigError> {
    let check = |pairs: &[(String, String)]| {
        let refused = |error: ConfigError| {
            let (key, is_flag) = match &error {
                ConfigError::UnknownKey { key, .. } => (Some(key.clone()), false),
                ConfigError::BadValue { key, expected, .. } => {
                    (Some(key.clone()), *expected == TRUE_OR_FALSE)
                }
                _ => (None, false),
            };
            settings::file::Refused { key, is_flag, error }
        };
        Config::new(pairs.iter().cloned()).map(drop).map_err(refused)
    };
    let promises = |key: &str| {
        KEPT_PROMISES.contains(&key) || PROMISES.iter().any(|(promise, ..)| *promise == key)
    };
    settings::file::read(text, check, promises)
}

/// Lets `auth.enabled` set both of stock's keys, wherever they stand. It never switches off what they switch on.
fn switch_access(values: &mut BTreeMap<String, String>, value: String) -> Result<(), ConfigError> {
    if value.eq_ignore_ascii_case("false")
        && values["authenticationEnabled"].eq_ignore_ascii_case("true")
    {
        let expected = "it contradicts authenticationEnabled=true; take one of them away";
        return Err(ConfigError::BadValue { key: ONE_SWITCH.to_owned(), value, expected });
    }
    values.insert("authenticationEnabled".to_owned(), value.clone());
    values.insert("authorizationEnabled".to_owned(), value);
    Ok(())
}

const TRUE_OR_FALSE: &str = "true or false";

impl Config {
    /// Reads `given` over the defaults. Unknown keys are errors.
    pub fn new(given: impl IntoIterator<Item = (String, String)>) -> Result<Self, ConfigError> {
        let mut values: BTreeMap<String, String> = keys()
            .map(|key| (key.name.to_owned(), key.default.to_owned()))
            .chain(OUR_DEFAULTS.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())))
            .chain([("brokerName".to_owned(), name_of_host(&host_name()))])
            .collect();
        let (tls, given): (Vec<_>, Vec<_>) =
            given.into_iter().partition(|(key, _)| tls::is_key(key));
        let tls = tls::Settings::read(tls)?;
        let (old, given): (Vec<_>, Vec<_>) = given.into_iter().partition(|(key, _)| is_old(key));
        let (mut bound, mut for_replicas, mut has_replica_port) = (false, false, false);
        let (mut access_is_decided, mut one_switch) = (false, None);
        for (key, value) in given {
            access_is_decided |= key == ONE_SWITCH || key == "authenticationEnabled";
            if key == ONE_SWITCH {
                one_switch = Some(value.trim().to_owned());
                continue;
            }
            let key = known(&values, &key)?;
            bound |= key == "bindAddress";
            for_replicas |= key == "brokerIP2";
            has_replica_port |= key == "haListenPort";
            values.insert(key, value.trim().to_owned());
        }
        if let Some(value) = one_switch {
            switch_access(&mut values, value)?;
        }
        if !for_replicas {
            values.insert("brokerIP2".to_owned(), values["brokerIP1"].clone());
        }
        if !has_replica_port && let Ok(port) = values["listenPort"].parse::<u16>() {
            // Where the broker takes any port, replicas get any other.
            let next = if port == 0 { 0 } else { port.saturating_add(1) };
            values.insert("haListenPort".to_owned(), next.to_string());
        }
        let read = Reader { values: &values };
        let (advertised, host) = (read.resolved("brokerIP1")?, read.host("brokerIP1"));
        if !bound {
            // Whoever is told an address has to reach the broker there. Many a machine maps its own name to a
            // loopback address, and is known by it to others all the same.
            let bind = match (is_loopback(&host), advertised) {
                (true, ip) => ip,
                (false, IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
                (false, IpAddr::V4(_)) => Ipv4Addr::UNSPECIFIED.into(),
            };
            values.insert("bindAddress".to_owned(), bind.to_string());
        }
        let config = Self::typed(values, advertised)?.not_idle()?;
        let passed_over = old.into_iter().map(|(key, _)| key).collect();
        let client_enabled = tls.client_enabled || config.tls.client_enabled;
        let tls = tls::Settings { client_enabled, ..tls };
        Ok(Self { passed_over, tls, access_is_decided, ..config })
    }

    /// The same with some live keys changed, as UPDATE_BROKER_CONFIG asks.
    pub fn updated(
        &self,
        changes: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let blacklist: Vec<&str> = self.values["configBlackList"].split(';').collect();
        let changes: Vec<(String, String)> = changes.into_iter().collect();
        match changes.iter().find(|(key, _)| blacklist.contains(&key.as_str())) {
            Some((key, _)) => Err(ConfigError::Blacklisted(key.clone())),
            None => self.with(changes, false)?.not_idle(),
        }
    }

    /// Refuses a mode that does nothing, to whoever asks for it.
    fn not_idle(self) -> Result<Self, ConfigError> {
        if self.mode == Mode::Permissive && !self.authenticates {
            let expected = "it needs auth.enabled=true, without which nobody is asked to sign";
            return Err(Reader { values: &self.values }.bad(MODE, expected));
        }
        Ok(self)
    }

    fn with(
        &self,
        changes: impl IntoIterator<Item = (String, String)>,
        at_start: bool,
    ) -> Result<Self, ConfigError> {
        let mut values = self.values.clone();
        let mut changed = self.changed.clone();
        for (key, value) in changes {
            let key = known(&values, &key)?;
            if PROTECTED.contains(&key.as_str()) {
                return Err(ConfigError::Blacklisted(key));
            }
            let start_only = keys().any(|known| known.name == key && known.effect == Effect::Start);
            if start_only && !at_start {
                if values[&key] == value.trim() {
                    // Not kept: the file may say something else at the next start.
                    continue;
                }
                return Err(ConfigError::StartOnly(key));
            }
            changed.insert(key.clone(), value.trim().to_owned());
            values.insert(key, value.trim().to_owned());
        }
        let typed = Self::typed(values, self.advertised_ip)?;
        Ok(Self {
            changed,
            version: self.version,
            passed_over: self.passed_over.clone(),
            tls: self.tls.clone(),
            id: self.id,
            follows: self.follows,
            state_version: self.state_version,
            quotas: self.kept_quotas(&typed),
            ..typed
        })
    }

    /// The same after the configuration file changed, and the keys whose change counts at the next start only.
    ///
    /// What was changed over the network holds over the file.
    pub fn reloaded(
        &self,
        changes: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Self, Vec<String>), ConfigError> {
        let mut values = self.values.clone();
        let mut later = Vec::new();
        for (key, value) in changes {
            if is_old(&key) || tls::is_key(&key) || key == ONE_SWITCH {
                later.push(key);
                continue;
            }
            let key = known(&values, &key)?;
            if keys().any(|it| it.name == key && it.effect == Effect::Start) {
                later.push(key);
            } else if !self.changed.contains_key(&key) {
                values.insert(key, value.trim().to_owned());
            }
        }
        let typed = Self::typed(values, self.advertised_ip)?;
        let config = Self {
            changed: self.changed.clone(),
            version: self.version,
            passed_over: self.passed_over.clone(),
            tls: self.tls.clone(),
            id: self.id,
            follows: self.follows,
            state_version: self.state_version,
            quotas: self.kept_quotas(&typed),
            ..typed
        };
        Ok((config, later))
    }

    /// What was used of a quota counts on when something else changes.
    fn kept_quotas(&self, new: &Self) -> Arc<Quotas> {
        let is_same = self.values["quotas"] == new.values["quotas"];
        if is_same { self.quotas.clone() } else { new.quotas.clone() }
    }

    /// Writes down what was changed while running, for the next start.
    pub fn keep_changes(&self) -> std::io::Result<()> {
        let pairs = self.changed.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let text = java_properties::write(pairs);
        atomic_file::write_atomically(&self.changes_path(), text.as_bytes())
    }

    /// The configuration with what was changed in earlier runs, whatever may not be changed any more.
    pub fn with_kept_changes(self) -> Result<Self, ConfigError> {
        match std::fs::read_to_string(self.changes_path()) {
            Ok(text) => self.with(java_properties::read(&text), true),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(self),
            Err(error) => Err(ConfigError::Unreadable(error.to_string())),
        }
    }

    /// Where clients reach the broker, as nameservers and tools are told.
    pub fn address(&self) -> String {
        host_and_port(&self.advertised_host, self.port)
    }

    /// Where replicas would reach it.
    pub fn replica_address(&self) -> String {
        host_and_port(&self.replica_host, self.ha_port)
    }

    /// Where changes are written down.
    pub fn changes_path(&self) -> PathBuf {
        self.store_root.join("config/broker.changed.conf")
    }

    /// Keys that were given a value of their own and only tune a JVM, or belong to what is not served.
    pub fn without_effect(&self) -> (Vec<&'static str>, Vec<&'static str>) {
        let changed = |effect: Effect| {
            keys()
                .filter(|key| key.effect == effect && self.values[key.name] != key.default)
                .map(|key| key.name)
                .collect()
        };
        (changed(Effect::Jvm), changed(Effect::None))
    }

    /// Every key that has a value and is no secret, as GET_BROKER_CONFIG answers.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.values.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        pairs.filter(|(key, value)| {
            *value != "null"
                && !value.starts_with(['$', '('])
                && (value.is_empty() || !SECRETS.contains(key))
        })
    }

    #[expect(clippy::too_many_lines, reason = "one line for each key")]
    fn typed(values: BTreeMap<String, String>, advertised_ip: IpAddr) -> Result<Self, ConfigError> {
        let read = Reader { values: &values };
        let ratio = |key| read.number(key, 1, 100).map(|ratio| ratio as u8);
        let replicas = Replicas::read(&values)?;
        for (key, value, expected) in PROMISES {
            if value == "true" {
                read.flag(key)?;
            }
            if values[key].eq_ignore_ascii_case(value) {
                return Err(read.bad(key, expected));
            }
        }
        // Directories that are not opened hold messages that nobody would see.
        let one_log =
            "several directories are not served yet; move all log files into one directory";
        if values["storePathCommitLog"].contains(',') {
            return Err(read.bad("storePathCommitLog", one_log));
        }
        if !matches!(&*values["readOnlyCommitLogStorePaths"], "" | "null") {
            return Err(read.bad("readOnlyCommitLogStorePaths", one_log));
        }
        let trace_topic = read.flag("traceTopicEnable")?.then(|| read.text("msgTraceTopicName"));
        Ok(Self {
            cluster: read.name("brokerClusterName")?,
            name: read.name("brokerName")?,
            // A stock master has the id 0, whatever its file says.
            id: match replicas.role {
                BrokerRole::Slave => read.number("brokerId", -1, i64::MAX)?,
                BrokerRole::AsyncMaster | BrokerRole::SyncMaster => 0,
            },
            advertised_host: read.host("brokerIP1"),
            advertised_ip,
            replica_host: read.host("brokerIP2"),
            bind_ip: read.address("bindAddress")?,
            port: read.port("listenPort")?,
            ha_port: read.port("haListenPort")?,
            nameservers: addresses(&values["namesrvAddr"]),
            store_root: read.text("storePathRootDir").into(),
            commit_log: Some(read.text("storePathCommitLog"))
                .filter(|path| !path.is_empty() && path != "null")
                .map(PathBuf::from),
            segment_bytes: read.number("mappedFileSizeCommitLog", 64 * 1024, 1 << 40)? as u64,
            sync_flush: read.one_of("flushDiskType", &["ASYNC_FLUSH", "SYNC_FLUSH"])? == 1,
            sync_flush_timeout: read.millis("syncFlushTimeout")?,
            flush_interval: read.millis("flushIntervalCommitLog")?,
            message_bytes_max: read.number("maxMessageSize", 1, 1 << 30)? as usize,
            delay_levels_ms: read.levels("messageDelayLevel")?,
            timers: read.flag("timerWheelEnable")?,
            timer_max_ms: read.number("timerMaxDelaySec", 0, 1 << 40)? * 1000,
            recall_messages: read.flag("recallMessageEnable")?,
            recall_when_not_writable: read.flag("allowRecallWhenBrokerNotWriteable")?,
            priority_ascending: read.flag("priorityOrderAsc")?,
            priority_retry_percent: read.number("popFromRetryProbabilityForPriority", 0, 100)?
                as u32,
            permission: read.number("brokerPermission", 0, 7)? as i32,
            auto_create_topic: read.flag("autoCreateTopicEnable")?,
            auto_create_group: read.flag("autoCreateSubscriptionGroup")?,
            default_topic_queues: read.number("defaultTopicQueueNums", 1, 65_535)? as i32,
            cluster_topic: read.flag("clusterTopicEnable")?,
            broker_topic: read.flag("brokerTopicEnable")?,
            trace_topic,
            region: read.text("regionId"),
            trace_on: read.flag("traceOn")?,
            long_polling: read.flag("longPollingEnable")?,
            server_load_balancer: read.flag("serverLoadBalancerEnable")?,
            pop_by_default: match values["defaultMessageRequestMode"].as_str() {
                "PULL" => false,
                "POP" => true,
                _ => return Err(read.bad("defaultMessageRequestMode", "PULL or POP")),
            },
            pop_share_queues: read.number("defaultPopShareQueueNum", -1, i64::from(i32::MAX))?
                as i32,
            pop_polling_size: read.number("popPollingSize", 0, i64::from(i32::MAX))? as usize,
            short_polling: read.millis("shortPollingTimeMills")?,
            register_period: read
                .millis("registerNameServerPeriod")?
                .clamp(Duration::from_secs(10), Duration::from_secs(60)),
            register_timeout: read.millis("registerBrokerTimeoutMills")?,
            compressed_register: read.flag("compressedRegister")?,
            reject_transactions: read.flag("rejectTransactionMessage")?,
            transaction_timeout_ms: read.number("transactionTimeOut", 0, 1 << 40)?,
            transaction_check_interval_ms: read.number("transactionCheckInterval", 1, 1 << 40)?,
            transaction_checks_max: read.number("transactionCheckMax", 0, 1 << 30)? as u32,
            flush_offsets_interval: read.millis("flushConsumerOffsetInterval")?,
            pull_bytes_max: read.number("maxTransferBytesOnMessageInMemory", 1, 1 << 27)? as usize,
            pull_messages_max: read.number("maxTransferCountOnMessageInMemory", 1, 65_535)?
                as usize,
            server_side_reset: read.flag("useServerSideResetOffset")?,
            notify_consumer_changes: read.flag("notifyConsumerIdsChangedEnable")?,
            lite_pull: read.flag("litePullMessageEnable")?,
            store_replies: read.flag("storeReplyMessageEnable")?,
            light_queues: read.flag("enableLmq")? && read.flag("enableMultiDispatch")?,
            light_queues_max: read
                .flag("enableLmqQuota")?
                .then(|| read.number("maxLmqConsumeQueueNum", 0, 1 << 32))
                .transpose()?
                .map(|max| max as usize),
            lite_subscriptions_max: read.number("maxLiteSubscriptionCount", 0, 1 << 32)? as usize,
            lite_subscription_timeout_ms: read.number(
                "liteSubscriptionCheckTimeoutMills",
                1000,
                1 << 40,
            )?,
            lite_topic_min_ms: read.number("minLiteTTl", 0, 1 << 40)?,
            lite_period: read
                .millis("liteTtlCheckInterval")?
                .min(read.millis("liteSubscriptionCheckInterval")?)
                .max(Duration::from_millis(100)),
            property_filter: read.flag("enablePropertyFilter")?,
            channel_expiry_ms: read.number("channelExpiredTimeout", 1000, i64::MAX)?,
            query_max: read.number("defaultQueryMaxNum", 1, 65_535)? as i32,
            accept_sends_from_ms: read.number("startAcceptSendRequestTimeStamp", 0, i64::MAX)?,
            reserved_hours: read.number("fileReservedTime", 0, 1 << 32)? as u64,
            delete_when: read.text("deleteWhen"),
            disk_ratios: [
                ratio("diskMaxUsedSpaceRatio")?,
                ratio("diskSpaceCleanForciblyRatio")?,
                ratio("diskSpaceWarningLevelRatio")?,
            ],
            force_cleaning: read.flag("cleanFileForciblyEnable")?,
            check_crc_on_recover: read.flag("checkCRCOnRecover")?,
            protect_system_topics: read.flag("validateSystemTopicWhenUpdateTopic")?,
            mixed_message_type: read.flag("enableMixedMessageType")?,
            clear_retry_topics: read.flag("clearRetryTopicWhenDeleteTopic")?,
            split_registration: read
                .flag("enableSplitRegistration")?
                .then(|| read.number("splitRegistrationSize", 2, 1 << 20))
                .transpose()?
                .map(|size| size as usize),
            single_topic_register: read.flag("enableSingleTopicRegister")?,
            force_register: read.flag("forceRegister")?,
            tls: tls::Settings { client_enabled: read.flag("useTLS")?, ..Default::default() },
            authenticates: read.flag("authenticationEnabled")?,
            authorizes: read.authorizes()?,
            mode: Mode::named(&values[MODE])
                .ok_or_else(|| read.bad(MODE, "enforcing or permissive"))?,
            access_is_decided: false,
            members: read.members()?,
            quotas: read.quotas()?,
            old_access: read.flag("migrateAuthFromV1Enabled")?.then(|| read.home().join("conf")),
            follows: false,
            state_version: 0,
            replicas,
            values,
            changed: BTreeMap::new(),
            version: DataVersion::default(),
            passed_over: Vec::new(),
        })
    }
}

/// Where our default is not stock's: addresses and paths that stock takes from the machine, and the
/// port that its start-up program sets.
const OUR_DEFAULTS: [(&str, &str); 17] = [
    // They cost nothing where nobody names one.
    ("enableLmq", "true"),
    ("enableMultiDispatch", "true"),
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
    ("tieredStoreMaxBytesPerSecond", "null"),
    ("tieredStoreReadBack", "null"),
    ("tieredStoreDropWhenFull", "null"),
    // By the number of replicas.
    ("minInSyncReplicas", "0"),
];

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The name of a broker that was given none: that of its host, as far as it may be the name of a topic.
fn name_of_host(host: &str) -> String {
    let allowed = |letter: char| letter.is_ascii_alphanumeric() || "_-.".contains(letter);
    let name = host.replace(|letter| !allowed(letter), "-");
    if name.bytes().all(|byte| byte == b'.') { "broker".to_owned() } else { name }
}

/// Whether a host is this machine to whoever reads its name.
pub fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// `a:1;b:2` or `a:1,b:2` as addresses.
fn addresses(text: &str) -> Vec<String> {
    let parts = text.split([';', ',']).map(str::trim);
    parts.filter(|part| !part.is_empty() && *part != "null").map(str::to_owned).collect()
}

fn host_and_port(host: &str, port: u16) -> String {
    match host.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{host}:{port}"),
    }
}

/// Keys that brokers had long ago: they are in many a file, and do nothing in a stock broker either.
fn is_old(key: &str) -> bool {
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
fn known(values: &BTreeMap<String, String>, key: &str) -> Result<String, ConfigError> {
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

struct Reader<'a> {
    values: &'a BTreeMap<String, String>,
}

impl Reader<'_> {
    fn text(&self, key: &'static str) -> String {
        self.values[key].clone()
    }

    fn bad(&self, key: &'static str, expected: &'static str) -> ConfigError {
        ConfigError::BadValue { key: key.to_owned(), value: self.text(key), expected }
    }

    /// It is a topic, too, and a folder: but unlike those of users it may have dots.
    fn name(&self, key: &'static str) -> Result<String, ConfigError> {
        let name = self.text(key);
        let dots = name.bytes().all(|byte| byte == b'.');
        match protocol::name::check_topic(&name.replace('.', "-")) {
            Ok(()) if !dots => Ok(name),
            _ => Err(self.bad(key, "a name of letters, digits, `_`, `-`, `%`, `|` and `.`")),
        }
    }

    /// An address or the name of a host.
    fn host(&self, key: &'static str) -> String {
        match self.values[key].as_str() {
            "" => Ipv4Addr::LOCALHOST.to_string(),
            host => host.to_owned(),
        }
    }

    /// The address that a host has now.
    fn resolved(&self, key: &'static str) -> Result<IpAddr, ConfigError> {
        let host = self.host(key);
        if let Ok(ip) = host.parse() {
            return Ok(ip);
        }
        let found = (host.as_str(), 0).to_socket_addrs();
        let found: Vec<IpAddr> = found.into_iter().flatten().map(|found| found.ip()).collect();
        let found = found.iter().find(|ip| ip.is_ipv4()).or_else(|| found.first()).copied();
        found.ok_or_else(|| self.bad(key, "an IP address, or the name of a host that has one"))
    }

    fn number(&self, key: &'static str, min: i64, max: i64) -> Result<i64, ConfigError> {
        let number: i64 = self.values[key].parse().map_err(|_| self.bad(key, "a whole number"))?;
        if (min..=max).contains(&number) {
            Ok(number)
        } else {
            Err(self.bad(key, "a number within its range"))
        }
    }

    /// Without authentication whoever asks could say to be anybody.
    fn authorizes(&self) -> Result<bool, ConfigError> {
        let authorizes = self.flag("authorizationEnabled")?;
        if authorizes && !self.flag("authenticationEnabled")? {
            let expected = "it needs authenticationEnabled=true; auth.enabled=true sets both";
            return Err(self.bad("authorizationEnabled", expected));
        }
        Ok(authorizes)
    }

    fn quotas(&self) -> Result<Arc<Quotas>, ConfigError> {
        let text = Some(self.text("quotas")).filter(|text| text != "null").unwrap_or_default();
        let quotas = Quotas::read(&text);
        quotas.map(Arc::new).map_err(|error| ConfigError::Quotas(error.to_string()))
    }

    /// Where a stock broker is installed.
    fn home(&self) -> PathBuf {
        let given =
            Some(self.text("rocketmqHome")).filter(|it| !it.is_empty() && it != "$ROCKETMQ_HOME");
        given.map(PathBuf::from).unwrap_or_else(|| {
            std::env::var_os("ROCKETMQ_HOME").map_or_else(|| PathBuf::from("."), PathBuf::from)
        })
    }

    fn members(&self) -> Result<Option<Credentials>, ConfigError> {
        let key = "innerClientAuthenticationCredentials";
        if matches!(&*self.values[key], "" | "null") {
            return Ok(None);
        }
        // The value is a secret, and not repeated.
        let expected = r#"it is {"accessKey":"…","secretKey":"…"}"#;
        let read = Credentials::read(&self.values[key]);
        read.map(Some).ok_or_else(|| ConfigError::BadSecret { key: key.to_owned(), expected })
    }

    fn port(&self, key: &'static str) -> Result<u16, ConfigError> {
        self.number(key, 0, 65_535).map(|port| port as u16)
    }

    fn millis(&self, key: &'static str) -> Result<Duration, ConfigError> {
        Ok(Duration::from_millis(self.number(key, 0, i64::MAX)? as u64))
    }

    fn flag(&self, key: &'static str) -> Result<bool, ConfigError> {
        match self.values[key].to_ascii_lowercase().as_str() {
            "true" => Ok(true),
            "false" => Ok(false),
            _ => Err(self.bad(key, TRUE_OR_FALSE)),
        }
    }

    fn address(&self, key: &'static str) -> Result<IpAddr, ConfigError> {
        match self.values[key].as_str() {
            "" | "localhost" => Ok(Ipv4Addr::LOCALHOST.into()),
            text => text.parse().map_err(|_| self.bad(key, "an IP address")),
        }
    }

    fn one_of(&self, key: &'static str, choices: &[&str]) -> Result<usize, ConfigError> {
        let chosen =
            choices.iter().position(|choice| self.values[key].eq_ignore_ascii_case(choice));
        chosen.ok_or_else(|| self.bad(key, "ASYNC_FLUSH or SYNC_FLUSH"))
    }

    /// `1s 5s 10m` as milliseconds.
    fn levels(&self, key: &'static str) -> Result<Vec<i64>, ConfigError> {
        let level = |text: &str| {
            let unit = match text.chars().last()? {
                's' => 1000,
                'm' => 60_000,
                'h' => 3_600_000,
                'd' => 86_400_000,
                _ => return None,
            };
            let count: i64 = text[..text.len() - 1].parse().ok()?;
            count.checked_mul(unit).filter(|ms| *ms >= 0)
        };
        let levels: Option<Vec<i64>> = self.values[key].split_whitespace().map(level).collect();
        let levels = levels.filter(|levels| !levels.is_empty() && levels.len() <= LEVELS_MAX);
        levels.ok_or_else(|| self.bad(key, "numbers with a unit s, m, h or d, between blanks"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(pairs: &[(&str, &str)]) -> Result<Config, ConfigError> {
        Config::new(pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())))
    }

    #[test]
    fn stock_keys_are_taken_and_typed() {
        let config = config(&[
            ("brokerName", "b-1"),
            ("flushDiskType", "SYNC_FLUSH"),
            ("namesrvAddr", "127.0.0.1:9876;127.0.0.2:9876"),
            ("sendMessageThreadPoolNums", "32"),
            ("enableLmqStats", "true"),
        ])
        .unwrap();
        assert!(config.sync_flush);
        assert_eq!(config.nameservers, ["127.0.0.1:9876", "127.0.0.2:9876"]);
        assert_eq!(config.delay_levels_ms[..3], [1000, 5000, 10_000]);
        assert_eq!(
            config.without_effect(),
            (vec!["sendMessageThreadPoolNums"], vec!["enableLmqStats"])
        );
    }

    #[test]
    fn an_unknown_key_is_refused_with_the_nearest_one() {
        let error = config(&[("flushDiscType", "x")]).unwrap_err();
        assert_eq!(error.to_string(), "unknown key `flushDiscType`, did you mean `flushDiskType`?");
        assert_eq!(config(&[("zzzz", "x")]).unwrap_err().to_string(), "unknown key `zzzz`");
    }

    #[test]
    fn a_bad_value_is_named() {
        for (key, value) in
            [("listenPort", "x"), ("autoCreateTopicEnable", "yes"), ("messageDelayLevel", "1x")]
        {
            let error = config(&[(key, value)]).unwrap_err().to_string();
            assert!(error.contains(key) && error.contains(value), "{error}");
        }
    }

    #[test]
    fn what_promises_safety_that_is_not_there_is_refused() {
        for (key, value, _) in PROMISES {
            let error = config(&[(key, value)]).unwrap_err().to_string();
            assert!(error.contains(key) && error.contains("not served"), "{error}");
            let default = keys().find(|known| known.name == key).unwrap().default;
            assert!(config(&[(key, default)]).is_ok());
        }
        for (key, value) in [
            ("storePathCommitLog", "/d1/commitlog,/d2/commitlog"),
            ("readOnlyCommitLogStorePaths", "/d1/commitlog"),
        ] {
            let error = config(&[(key, value)]).unwrap_err().to_string();
            assert!(error.contains(key) && error.contains("one directory"), "{error}");
            assert!(config(&[(key, "")]).is_ok());
        }
    }

    #[test]
    fn a_slave_has_a_number_and_replicas_a_port_beside_the_brokers() {
        let error = config(&[("brokerRole", "SLAVE")]).unwrap_err().to_string();
        assert!(error.contains("brokerId"), "{error}");
        let slave = config(&[("brokerRole", "SLAVE"), ("brokerId", "2")]).unwrap();
        assert_eq!((slave.id, slave.replicas.role), (2, BrokerRole::Slave));
        assert_eq!(config(&[("brokerId", "2")]).unwrap().id, 0, "a master is 0");
        for (pairs, port) in [
            (&[][..], 10912),
            (&[("listenPort", "20100")], 20101),
            (&[("listenPort", "20100"), ("haListenPort", "7")], 7),
            (&[("listenPort", "0")], 0),
        ] {
            assert_eq!(config(pairs).unwrap().ha_port, port, "{pairs:?}");
        }
    }

    #[test]
    fn one_switch_asks_who_sends_and_whether_they_may() {
        let asked = |pairs| config(pairs).map(|it| (it.authenticates, it.authorizes));
        assert_eq!(asked(&[]), Ok((false, false)));
        assert_eq!(asked(&[("auth.enabled", "true")]), Ok((true, true)));
        assert_eq!(asked(&[("authenticationEnabled", "true")]), Ok((true, false)));
        let error = asked(&[("authorizationEnabled", "true")]).unwrap_err().to_string();
        assert!(error.contains("authenticationEnabled"), "{error}");
        let error = asked(&[("auth.mode", "permissive")]).unwrap_err().to_string();
        assert!(error.contains("auth.enabled"), "{error}");
        let first = config(&[("auth.enabled", "true"), ("auth.mode", "permissive")]).unwrap();
        let then = first.updated([("auth.mode".to_owned(), "enforcing".to_owned())]).unwrap();
        assert_eq!((first.mode, then.mode), (Mode::Permissive, Mode::Enforcing));
    }

    #[test]
    fn who_advertises_an_address_listens_to_others() {
        let bind = |pairs| config(pairs).unwrap().bind_ip.to_string();
        assert_eq!(bind(&[]), "127.0.0.1");
        assert_eq!(bind(&[("brokerIP1", "10.0.0.7")]), "0.0.0.0");
        assert_eq!(bind(&[("brokerIP1", "10.0.0.7"), ("bindAddress", "10.0.0.7")]), "10.0.0.7");
        assert_eq!(bind(&[("brokerIP1", "localhost")]), "127.0.0.1");
        assert_eq!(bind(&[("brokerIP1", "::1")]), "::1");
        // No address, but leads to one, as the name of the machine itself often does.
        assert_eq!(bind(&[("brokerIP1", "127.1")]), "0.0.0.0");
    }

    #[test]
    fn what_stock_files_say_is_taken() {
        let config = config(&[
            ("brokerName", "broker.a"),
            ("brokerClusterName", "eu-1.cluster"),
            ("brokerIP1", "localhost"),
            ("autoCreateTopicEnable", "FALSE"),
            ("traceTopicEnable", "True"),
            ("scanAvailableNameSrv", "false"),
            ("storePathIndex", "/elsewhere"),
            ("mapedFileSizeCommitLog", "1"),
        ])
        .unwrap();
        assert_eq!((&*config.name, &*config.cluster), ("broker.a", "eu-1.cluster"));
        assert_eq!(config.address(), "localhost:10911");
        assert_eq!(config.advertised_ip, Ipv4Addr::LOCALHOST);
        assert!(!config.auto_create_topic && config.trace_topic.is_some());
        assert_eq!(config.values["isScanAvailableNameSrv"], "false");
        assert_eq!(config.without_effect().1, ["isScanAvailableNameSrv"]);
        assert_eq!(config.passed_over, ["storePathIndex", "mapedFileSizeCommitLog"]);
    }

    #[test]
    fn names_that_are_no_folders_and_hosts_that_are_nowhere_are_refused() {
        for (key, value) in
            [("brokerName", ".."), ("brokerClusterName", "a/b"), ("brokerIP1", "no such host")]
        {
            let error = config(&[(key, value)]).unwrap_err().to_string();
            assert!(error.contains(key) && error.contains(value), "{error}");
        }
    }

    #[test]
    fn a_broker_without_a_name_has_that_of_its_host() {
        assert_eq!(config(&[]).unwrap().name, name_of_host(&host_name()));
        for (host, name) in
            [("mq-1.example.org", "mq-1.example.org"), ("a b/ü", "a-b--"), ("", "broker")]
        {
            assert_eq!(name_of_host(host), name);
            assert_eq!(config(&[("brokerName", name)]).unwrap().name, name);
        }
    }

    #[test]
    fn replicas_are_told_an_address_of_their_own_or_that_of_clients() {
        let told = |pairs| config(pairs).unwrap().replica_address();
        assert_eq!(told(&[("brokerIP1", "10.0.0.7")]), "10.0.0.7:10912");
        assert_eq!(told(&[("brokerIP1", "10.0.0.7"), ("brokerIP2", "fd00::7")]), "[fd00::7]:10912");
    }

    #[test]
    fn live_keys_change_and_others_do_not() {
        let config = config(&[]).unwrap();
        let change = |key: &str, value: &str| config.updated([(key.to_owned(), value.to_owned())]);
        assert!(!change("autoCreateTopicEnable", "false").unwrap().auto_create_topic);
        assert!(matches!(change("brokerConfigPath", "x"), Err(ConfigError::Blacklisted(_))));
        assert!(matches!(change("listenPort", "1"), Err(ConfigError::StartOnly(_))));
        assert!(change("listenPort", "10911").unwrap().changed.is_empty());
        assert!(matches!(change("clusterTopicEnable", "false"), Err(ConfigError::StartOnly(_))));
    }

    #[test]
    fn a_changed_file_counts_at_once_where_a_key_allows_it() {
        let changed = |key: &str, value: &str| [(key.to_owned(), value.to_owned())];
        let config = config(&[("fileReservedTime", "48")]).unwrap();
        let config = config.updated(changed("traceOn", "false")).unwrap();
        let (config, later) = config.reloaded(changed("fileReservedTime", "24")).unwrap();
        assert_eq!((config.values["fileReservedTime"].as_str(), later.len()), ("24", 0));
        let (config, later) = config.reloaded(changed("listenPort", "1")).unwrap();
        assert_eq!((config.values["listenPort"].as_str(), later.len()), ("10911", 1));
        let (config, later) = config.reloaded(changed(ONE_SWITCH, "true")).unwrap();
        assert_eq!((config.authenticates, later), (false, vec![ONE_SWITCH.to_owned()]));
        // An operator changed it while the broker ran, and the file does not know.
        let (config, _) = config.reloaded(changed("traceOn", "true")).unwrap();
        assert_eq!(config.values["traceOn"], "false");
        assert!(config.reloaded(changed("fileReservedTim", "1")).is_err());
    }

    #[test]
    fn protected_keys_stay_whatever_the_list_says() {
        let config =
            config(&[("configBlackList", "traceOn;queryThreadPoolQueueCapacity")]).unwrap();
        let change = |key: &str| config.updated([(key.to_owned(), "false".to_owned())]);
        for key in ["configBlackList", "brokerConfigPath", "rocketmqHome", "traceOn"] {
            assert!(matches!(change(key), Err(ConfigError::Blacklisted(_))), "{key}");
        }
        assert!(change("longPollingEnable").is_ok());
    }

    #[test]
    fn kept_changes_hold_though_their_keys_are_listed_by_now_and_a_damaged_file_is_told() {
        let root = tempfile::tempdir().unwrap();
        let store = root.path().display().to_string();
        let config =
            config(&[("storePathRootDir", &store), ("configBlackList", "traceOn")]).unwrap();
        assert!(config.clone().with_kept_changes().unwrap().changed.is_empty());
        let path = config.changes_path();
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        for (bytes, kept) in [
            (&b"traceOn=false\n"[..], Some(false)),
            // Of a time when it could be changed while running.
            (b"traceOn=false\nclusterTopicEnable=false\n", Some(false)),
            (b"configBlackList=\n", None),
            (b"traceOn=\xff\n", None),
        ] {
            std::fs::write(&path, bytes).unwrap();
            let trace_on = config.clone().with_kept_changes().map(|config| config.trace_on);
            assert_eq!(trace_on.ok(), kept);
        }
    }

    #[test]
    fn there_is_at_least_one_delay_level() {
        assert!(config(&[("messageDelayLevel", " ")]).is_err());
        assert_eq!(config(&[("messageDelayLevel", "2d")]).unwrap().delay_levels_ms, [172_800_000]);
    }
}
