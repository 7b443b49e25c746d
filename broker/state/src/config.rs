//! The broker's configuration (`broker.conf`): every key of the stock broker, and the few of them that take effect.

pub mod cold;
mod durability;
mod error;
pub mod kafka;
mod leader;
mod nameservers;
mod reader;
pub mod replicas;
mod store;
mod table;
pub mod tiering;
mod unsupported;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use auth::quota::Quota;
use auth::{Credentials, MODE, Mode, ONE_SWITCH, Whitelist};
use machine::atomic_file;
use remoting::settings;
use remoting::tls;

use protocol::body::DataVersion;
use protocol::java_properties;

use cold::ColdLimits;
pub use durability::FlushMode;
pub use error::ConfigError;
use kafka::KafkaListener;
use reader::{Reader, TRUE_OR_FALSE, addresses};
use replicas::{BrokerRole, Replicas};
use table::{CONFIGURED, KEPT_PROMISES, PROMISES, PROTECTED, is_old, known};
pub use table::{Effect, Key, OUR_DEFAULTS, SECRETS, keys};

/// The smallest `mappedFileSizeCommitLog`.
pub const LOG_FILE_BYTES_MIN: u64 = 64 * 1024;

/// The values in force, by key, and the typed view of those we act on.
#[derive(Debug, Clone)]
pub struct Config {
    pub values: BTreeMap<String, String>,
    /// Those that were changed while running.
    pub changed: BTreeMap<String, String>,
    /// The values that the changed keys would have without their change.
    pub overridden: BTreeMap<String, String>,
    /// The keys that the file, the flags or the environment have set.
    pub given_keys: BTreeSet<String>,
    /// Counts the changes while running.
    pub version: DataVersion,
    /// The given keys that only old versions of RocketMQ have.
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
    /// The nameservers of the file, the flags and the environment, before any change at run time.
    pub configured_nameservers: Vec<String>,
    /// Used only while none of `nameservers` can be reached.
    pub fallback_nameservers: Vec<String>,
    pub store_root: PathBuf,
    pub commit_log: Option<PathBuf>,
    pub segment_bytes: u64,
    pub flush: FlushMode,
    /// Whether the operator has written `brokerRole`. A master without it waits for a slave that keeps up.
    pub role_is_written: bool,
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
    /// The idle time after which a group that only Kafka clients have used is deleted, if any.
    pub kafka_group_retention: Option<Duration>,
    pub kafka: KafkaListener,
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
    pub cold_limits: ColdLimits,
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
    /// The value of `readerIdleTimeoutMs`; see [`Config::reader_idle_timeout`].
    pub reader_idle_timeout_ms: Option<i64>,
    pub delete_when: String,
    pub disk_ratios: [u8; 3],
    pub force_cleaning: bool,
    pub check_crc_on_recover: bool,
    pub protect_system_topics: bool,
    pub mixed_message_type: bool,
    pub clear_retry_topics: bool,
    /// Whether a master writes samples and changes to the history topic.
    pub history: bool,
    /// Whether a master records types, producers and subscriptions for the catalogue.
    pub discovery: bool,
    /// Topics that one registration names at most, and whether the table is told again and again.
    pub split_registration: Option<usize>,
    pub single_topic_register: bool,
    pub force_register: bool,
    pub tls: tls::Settings,
    /// Requests have to be signed by a user; and the user has to be allowed to send them.
    pub authenticates: bool,
    pub authorizes: bool,
    /// Codes that anybody may send; and codes that every user may.
    pub authentication_whitelist: Whitelist,
    pub authorization_whitelist: Whitelist,
    /// Where requests have to be signed, what becomes of those that are not.
    pub mode: Mode,
    /// Somebody has said whether requests have to be signed.
    pub access_is_decided: bool,
    /// What the processes of this cluster sign with among themselves.
    pub members: Option<Credentials>,
    /// How much users, topics and groups may do.
    pub quotas: Arc<Vec<Quota>>,
    /// Where RocketMQ 4.x has the files of its access control, if they are to be taken over.
    pub old_access: Option<PathBuf>,
    pub replicas: Replicas,
    /// What the broker is at the moment: a copy of its master's log, which writes nothing of its own.
    pub follows: bool,
    /// Counts the masters of the group, by which nameservers tell the newer of two.
    pub state_version: i64,
}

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
        // These depend on other keys, which flags and the environment may still set.
        let pairs = pairs.iter().filter(|(key, _)| !unsupported::is_checked(key));
        Config::new(pairs.cloned()).map(drop).map_err(refused)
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
        let expected = "this contradicts authenticationEnabled=true; remove one of the two keys";
        return Err(ConfigError::BadValue { key: ONE_SWITCH.to_owned(), value, expected });
    }
    values.insert("authenticationEnabled".to_owned(), value.clone());
    values.insert("authorizationEnabled".to_owned(), value);
    Ok(())
}

impl Config {
    /// Reads `given` over the defaults. Unknown keys are errors.
    pub fn new(given: impl IntoIterator<Item = (String, String)>) -> Result<Self, ConfigError> {
        let mut values: BTreeMap<String, String> = keys()
            .map(|key| (key.name.to_owned(), key.default.to_owned()))
            .chain(OUR_DEFAULTS.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())))
            .chain([("brokerName".to_owned(), name_of_host(&remoting::process::host_name()))])
            .collect();
        let (tls, given): (Vec<_>, Vec<_>) =
            given.into_iter().partition(|(key, _)| tls::is_key(key));
        let tls = tls::Settings::read(tls)?;
        let (old, given): (Vec<_>, Vec<_>) = given.into_iter().partition(|(key, _)| is_old(key));
        let given_keys = given.iter().map(|(key, _)| key.clone()).collect();
        let mut bound = false;
        let mut for_replicas = false;
        let mut has_replica_port = false;
        let mut role_is_written = false;
        let mut has_copies = false;
        let mut access_is_decided = false;
        let mut one_switch = None;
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
            role_is_written |= key == "brokerRole";
            has_copies |= key == "inSyncReplicas";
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
        let advertised = read.resolved("brokerIP1")?;
        let host = read.host("brokerIP1");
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
        durability::resolve(&mut values, has_copies)?;
        let config = Self::typed(values, advertised)?.not_idle()?;
        let passed_over = old.into_iter().map(|(key, _)| key).collect();
        let config = Self { given_keys, ..config };
        let client_enabled = tls.client_enabled || config.tls.client_enabled;
        let tls = tls::Settings { client_enabled, ..tls };
        Ok(Self { passed_over, tls, access_is_decided, role_is_written, ..config })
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

    /// Whether a change of this key is for all replicas of the group, and not only for this process.
    pub fn is_of_group(&self, key: &str) -> bool {
        known(&self.values, key).is_ok_and(|key| table::is_of_group(&key))
    }

    /// Refuses a mode that does nothing, to whoever asks for it.
    fn not_idle(self) -> Result<Self, ConfigError> {
        if self.mode == Mode::Permissive && !self.authenticates {
            let expected = "this mode requires auth.enabled=true; without it, signatures are not checked at all";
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
        let mut overridden = self.overridden.clone();
        for (key, value) in changes {
            let key = known(&values, &key)?;
            if PROTECTED.contains(&key.as_str()) {
                return Err(ConfigError::Blacklisted(key));
            }
            if value.trim() == CONFIGURED {
                changed.remove(&key);
                values.extend(overridden.remove_entry(&key));
                continue;
            }
            if key == nameservers::KEY && !at_start {
                if addresses(&value) == self.nameservers {
                    continue;
                }
                nameservers::check(&value)?;
            }
            let start_only = table::is_start_only(&key);
            if start_only && !at_start {
                if values[&key] == value.trim() {
                    // Not kept: the file may say something else at the next start.
                    continue;
                }
                return Err(ConfigError::StartOnly(key));
            }
            overridden.entry(key.clone()).or_insert_with(|| values[&key].clone());
            changed.insert(key.clone(), value.trim().to_owned());
            values.insert(key, value.trim().to_owned());
        }
        let typed = Self::typed(values, self.advertised_ip)?;
        Ok(Self {
            changed,
            overridden,
            given_keys: self.given_keys.clone(),
            configured_nameservers: self.configured_nameservers.clone(),
            version: self.version,
            passed_over: self.passed_over.clone(),
            tls: self.tls.clone(),
            id: self.id,
            follows: self.follows,
            role_is_written: self.role_is_written,
            state_version: self.state_version,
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
        let mut overridden = self.overridden.clone();
        let mut later = Vec::new();
        let mut given_keys = self.given_keys.clone();
        for (key, value) in changes {
            if is_old(&key) || tls::is_key(&key) || key == ONE_SWITCH {
                later.push(key);
                continue;
            }
            let key = known(&values, &key)?;
            // A flag or the environment may override the file's nameservers.
            if table::is_start_only(&key) || key == nameservers::KEY {
                later.push(key);
            } else {
                // A key that was removed from the file arrives with its default.
                if keys().any(|known| known.name == key && known.default == value.trim()) {
                    given_keys.remove(&key);
                } else {
                    given_keys.insert(key.clone());
                }
                let is_changed = self.changed.contains_key(&key);
                let target = if is_changed { &mut overridden } else { &mut values };
                target.insert(key, value.trim().to_owned());
            }
        }
        let typed = Self::typed(values, self.advertised_ip)?;
        let config = Self {
            changed: self.changed.clone(),
            overridden,
            given_keys,
            configured_nameservers: self.configured_nameservers.clone(),
            version: self.version,
            passed_over: self.passed_over.clone(),
            tls: self.tls.clone(),
            id: self.id,
            follows: self.follows,
            role_is_written: self.role_is_written,
            state_version: self.state_version,
            ..typed
        };
        Ok((config, later))
    }

    /// Writes down what was changed while running, for the next start.
    pub fn keep_changes(&self) -> std::io::Result<()> {
        let pairs = self.changed.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let mut text = java_properties::write(pairs);
        if self.changed.contains_key(nameservers::KEY) {
            text.insert_str(0, &nameservers::record(&self.configured_nameservers));
        }
        atomic_file::write_atomically(&self.changes_path(), text.as_bytes())
    }

    /// The configuration with what was changed in earlier runs, whatever may not be changed any more.
    pub fn with_kept_changes(self) -> Result<Self, ConfigError> {
        match std::fs::read_to_string(self.changes_path()) {
            Ok(text) if nameservers::is_reconfigured(&text, &self.configured_nameservers) => {
                let mut changes = java_properties::read(&text);
                let saved = changes.remove(nameservers::KEY);
                tracing::info!(
                    saved,
                    "the configured nameservers have changed, and replace the list that was set at run time"
                );
                let config = self.with(changes, true)?;
                if let Err(error) = config.keep_changes() {
                    tracing::warn!(%error, "cannot remove namesrvAddr from the saved settings");
                }
                Ok(config)
            }
            Ok(text) => self.with(java_properties::read(&text), true),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(self),
            Err(error) => Err(ConfigError::Unreadable(error.to_string())),
        }
    }

    /// Whether the operator has set a key, if only to its default.
    pub fn is_written(&self, key: &str) -> bool {
        self.given_keys.contains(key) || self.changed.contains_key(key)
    }

    /// Where clients reach the broker, as nameservers and tools are told.
    pub fn address(&self) -> String {
        host_and_port(&self.advertised_host, self.port)
    }

    /// Where Kafka clients reach it, if it serves them. That needs nameservers, and with access control the cluster
    /// credentials.
    pub fn kafka_address(&self) -> Option<String> {
        let may_call = !self.authenticates || self.members.is_some();
        let is_served = self.kafka.is_enabled && may_call && !self.nameservers.is_empty();
        is_served.then(|| self.kafka.advertised.clone().unwrap_or_else(|| self.address()))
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
        unsupported::check(&read, &replicas)?;
        // Directories that are not opened hold messages that nobody would see.
        let one_log = "FerroMQ keeps its log in one directory; move all log files into one, or copy the store with `ferromq server store import STORE NEW -c broker.conf`";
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
            bind_ip: read.resolved("bindAddress")?,
            port: read.port("listenPort")?,
            ha_port: read.port("haListenPort")?,
            nameservers: addresses(&values["namesrvAddr"]),
            configured_nameservers: addresses(&values["namesrvAddr"]),
            fallback_nameservers: addresses(&values["namesrvFallbackAddr"]),
            store_root: read.text("storePathRootDir").into(),
            commit_log: Some(read.text("storePathCommitLog"))
                .filter(|path| !path.is_empty() && path != "null")
                .map(PathBuf::from),
            segment_bytes: read.number(
                "mappedFileSizeCommitLog",
                LOG_FILE_BYTES_MIN.cast_signed(),
                1 << 40,
            )? as u64,
            flush: FlushMode::read(&read)?,
            role_is_written: false,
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
            kafka_group_retention: match read.number("kafkaGroupRetentionMs", -1, 1 << 50)? {
                -1 => None,
                ms @ 1000.. => Some(Duration::from_millis(ms.cast_unsigned())),
                _ => return Err(read.bad("kafkaGroupRetentionMs", "expected -1 or at least 1000")),
            },
            kafka: KafkaListener::read(&read)?,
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
                _ => return Err(read.bad("defaultMessageRequestMode", "expected PULL or POP")),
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
            cold_limits: ColdLimits::read(&read)?,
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
            reader_idle_timeout_ms: match values["readerIdleTimeoutMs"].as_str() {
                "null" | "" => None,
                _ => Some(read.number("readerIdleTimeoutMs", 0, 1 << 50)?),
            },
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
            history: read.flag("enableHistory")?,
            discovery: read.flag("enableDiscovery")?,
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
            authentication_whitelist: Whitelist::read(&values[Whitelist::AUTHENTICATION]),
            authorization_whitelist: Whitelist::read(&values[Whitelist::AUTHORIZATION]),
            mode: Mode::named(&values[MODE])
                .ok_or_else(|| read.bad(MODE, "expected enforcing or permissive"))?,
            access_is_decided: false,
            members: read.members()?,
            quotas: read.quotas()?,
            old_access: read.flag("migrateAuthFromV1Enabled")?.then(|| read.home().join("conf")),
            follows: false,
            state_version: 0,
            replicas,
            values,
            changed: BTreeMap::new(),
            overridden: BTreeMap::new(),
            given_keys: BTreeSet::new(),
            version: DataVersion::default(),
            passed_over: Vec::new(),
        })
    }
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

fn host_and_port(host: &str, port: u16) -> String {
    match host.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{host}:{port}"),
    }
}

#[cfg(test)]
mod tests;
