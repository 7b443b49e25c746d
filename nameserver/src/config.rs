//! The nameserver's configuration (`namesrv.conf`): its keys, their values, and updates at runtime.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use auth::Whitelist;
use protocol::java_properties;
use protocol::request::RequestCode;
use remoting::settings::Kind::{Flag, Int, Long, Text};
use remoting::settings::{self, Accepted, Problem, Problems, Setting};
use remoting::tls;

/// Every key of a stock nameserver's configuration file.
#[rustfmt::skip]
pub static KEYS: &[Setting] = &[
    Setting::new(Whitelist::AUTHENTICATION, Text, "").unset(),
    Setting::new("bindAddress", Text, "127.0.0.1"),
    Setting::new("configBlackList", Text, "configBlackList;configStorePath;kvConfigPath"),
    Setting::new("configStorePath", Text, "").unset(),
    Setting::new("deleteTopicWithBrokerRegistration", Flag, "false"),
    Setting::new("enableAllTopicList", Flag, "true"),
    Setting::new("enableControllerInNamesrv", Flag, "false"),
    Setting::new("enableTopicList", Flag, "true"),
    Setting::new("kvConfigPath", Text, "").unset(),
    Setting::new("listenPort", Int, "9876"),
    Setting::new("needWaitForService", Flag, "false"),
    Setting::new("notifyMinBrokerIdChanged", Flag, "false"),
    Setting::new("orderMessageEnable", Flag, "false"),
    Setting::new("returnOrderTopicConfigToBroker", Flag, "true"),
    Setting::new("scanNotActiveBrokerInterval", Long, "5000"),
    Setting::new("supportActingMaster", Flag, "false"),
    Setting::new("waitSecondsForService", Int, "45"),

    Setting::without_effect("clientRequestThreadPoolNums", Int, "8"),
    Setting::without_effect("clientRequestThreadPoolQueueCapacity", Int, "50000"),
    Setting::without_effect("clusterTest", Flag, "false"),
    Setting::without_effect("defaultThreadPoolNums", Int, "16"),
    Setting::without_effect("defaultThreadPoolQueueCapacity", Int, "10000"),
    Setting::without_effect("enableShutdownGracefully", Flag, "false"),
    Setting::without_effect("productEnvName", Text, "center"),
    Setting::without_effect("rocketmqHome", Text, "").unset(),
    Setting::without_effect("serverAsyncSemaphoreValue", Int, "64"),
    Setting::without_effect("serverCallbackExecutorThreads", Int, "0"),
    Setting::without_effect("serverChannelMaxIdleTimeSeconds", Int, "120"),
    Setting::without_effect("serverNettyWorkerGroupEnable", Flag, "true"),
    Setting::without_effect("serverOnewaySemaphoreValue", Int, "256"),
    Setting::without_effect("serverPooledByteBufAllocatorEnable", Flag, "true"),
    Setting::without_effect("serverSelectorThreads", Int, "3"),
    Setting::without_effect("serverSocketBacklog", Int, "1024"),
    Setting::without_effect("serverSocketRcvBufSize", Int, "0"),
    Setting::without_effect("serverSocketSndBufSize", Int, "0"),
    Setting::without_effect("serverWorkerThreads", Int, "8"),
    Setting::without_effect("shutdownWaitTimeSeconds", Int, "30"),
    Setting::without_effect("unRegisterBrokerQueueCapacity", Int, "3000"),
    Setting::without_effect("useEpollNativeSelector", Flag, "false"),
    Setting::without_effect("writeBufferHighWaterMark", Int, "0"),
    Setting::without_effect("writeBufferLowWaterMark", Int, "0"),

    // Of the client that the stock nameserver has for pushing; not shown unless set.
    Setting::without_effect("channelNotActiveInterval", Long, "").unset(),
    Setting::without_effect("clientAsyncSemaphoreValue", Int, "").unset(),
    Setting::without_effect("clientCallbackExecutorThreads", Int, "").unset(),
    Setting::without_effect("clientChannelMaxIdleTimeSeconds", Int, "").unset(),
    Setting::without_effect("clientCloseSocketIfTimeout", Flag, "").unset(),
    Setting::without_effect("clientOnewaySemaphoreValue", Int, "").unset(),
    Setting::without_effect("clientPooledByteBufAllocatorEnable", Flag, "").unset(),
    Setting::without_effect("clientSocketRcvBufSize", Int, "").unset(),
    Setting::without_effect("clientSocketSndBufSize", Int, "").unset(),
    Setting::without_effect("clientWorkerThreads", Int, "").unset(),
    Setting::without_effect("connectTimeoutMillis", Int, "").unset(),
    Setting::without_effect("disableCallbackExecutor", Flag, "").unset(),
    Setting::without_effect("disableNettyWorkerGroup", Flag, "").unset(),
    Setting::without_effect("enableReconnectForGoAway", Flag, "").unset(),
    Setting::without_effect("maxReconnectIntervalTimeSeconds", Long, "").unset(),
    Setting::without_effect("scanAvailableNameSrv", Flag, "").unset(),
    Setting::without_effect("socksProxyConfig", Text, "").unset(),
    Setting::new("useTLS", Flag, "").unset(),
    Setting::new(auth::MODE, Text, "").unset(),
];

/// Keys that nobody may change over the network, whatever `configBlackList` says.
pub const PROTECTED: &[&str] =
    &["configBlackList", "configStorePath", "kvConfigPath", "rocketmqHome"];

/// Keys that are looked at once, when the process starts.
pub const START_ONLY: &[&str] = &[
    Whitelist::AUTHENTICATION,
    "bindAddress",
    "enableControllerInNamesrv",
    "listenPort",
    "useTLS",
];

/// How a nameserver is to behave.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Every known key with its value, as shown to who asks (319).
    values: BTreeMap<&'static str, String>,
    /// Those that were changed over the network.
    changed: BTreeMap<&'static str, String>,
    pub listen: SocketAddr,
    pub kv_config_path: PathBuf,
    /// Beside it is kept what was changed over the network.
    config_store_path: PathBuf,
    pub accept_all_topic_list: bool,
    pub accept_topic_list: bool,
    pub delete_topic_with_broker_registration: bool,
    pub notify_min_broker_id_changed: bool,
    pub order_message_enable: bool,
    pub return_order_topic_config_to_broker: bool,
    pub support_acting_master: bool,
    /// How long after its start it knows too little to answer for routes.
    pub wait_ms: i64,
    pub scan_interval_ms: u64,
    pub tls: tls::Settings,
    /// Whether callers are asked who they are, by the users of which brokers.
    pub access: auth::Settings,
    /// Anybody may ask for routes: the admin tool and the pull consumer of the Go client do not sign that. It is the
    /// only code of `authenticationWhitelist` that counts here.
    pub has_open_routes: bool,
    /// The controller in this process, if there is one.
    pub controller: Option<controller::config::Config>,
}

/// A configuration that cannot be used as it is.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error(transparent)]
    Keys(#[from] Problems),
    #[error("`bindAddress` must be an IP address, not `{0}`")]
    BindAddress(String),
    #[error("`listenPort` must be between 0 and 65535, not {0}")]
    ListenPort(String),
    #[error("`{0}` is not supported; remove the key or set it to false")]
    NotBuiltIn(&'static str),
    #[error(
        "`socksProxyConfig` is not supported, and connections would bypass the SOCKS proxy: remove the key"
    )]
    Socks,
    #[error(transparent)]
    Tls(#[from] tls::TlsError),
    #[error(transparent)]
    Access(#[from] auth::Refused),
    #[error(transparent)]
    Controller(#[from] controller::config::Refused),
}

/// A change that is not made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotChanged {
    #[error("Can not update config in black list.")]
    Protected,
    #[error("`{0}` is read only at startup; change it in the configuration file and restart")]
    StartOnly(String),
    #[error(transparent)]
    Refused(#[from] Refused),
}

/// A file of kept changes that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Unusable {
    #[error("cannot read {path}: {error}")]
    Unreadable { path: String, error: io::Error },
    #[error("invalid settings in {path}: {error}")]
    Kept { path: String, error: NotChanged },
}

impl Config {
    /// The defaults, with what must be kept in `data`.
    pub fn new(data: &Path) -> Self {
        Self::from_values(defaults(data)).expect("the defaults are usable")
    }

    /// What a stock `namesrv.conf` says, as far as a stock nameserver would not pass it over.
    pub fn read_file(text: &str) -> Result<settings::file::Accepted, settings::Problem> {
        let check = |pairs: &[(String, String)]| {
            let given = pairs.iter().filter(|(key, _)| {
                !tls::is_key(key) && !auth::Settings::KEYS.contains(&key.as_str())
            });
            for (key, value) in given {
                let table = if is_of_controller(key) { controller::config::KEYS } else { KEYS };
                if let Err(error) = settings::judge(table, key, value) {
                    let flag = settings::Kind::Flag;
                    let is_flag =
                        matches!(error, settings::Problem::Unreadable { kind, .. } if kind == flag);
                    return Err(settings::file::Refused { key: Some(key.clone()), is_flag, error });
                }
            }
            Ok(())
        };
        settings::file::read(text, check, |_| false)
    }

    /// What the text of a `namesrv.conf` says, and which of its keys change nothing here.
    pub fn read(text: &str, data: &Path) -> Result<(Self, Vec<&'static str>), Refused> {
        let pairs = java_properties::read(text).into_iter();
        let (tls, mut given): (BTreeMap<_, _>, BTreeMap<_, _>) =
            pairs.partition(|(key, _)| tls::is_key(key));
        let mut tls = tls::Settings::read(tls)?;
        let access = auth::Settings::take(&mut given)?;
        let (of_controller, given) = given.into_iter().partition(|(key, _)| is_of_controller(key));
        let mut accepted = settings::check(KEYS, &given)?;
        let mut values = defaults(data);
        values.extend(accepted.values);
        let config = Self::from_values(values)?;
        tls.client_enabled |= config.tls.client_enabled;
        let mut of_controller: BTreeMap<String, String> = of_controller;
        if access.mode != auth::Mode::default() {
            of_controller.insert(auth::MODE.to_owned(), access.mode.name().to_owned());
        }
        let (mut controller, without_effect) =
            controller::config::Config::new(&of_controller, config.listen.ip(), data)?;
        let enabled = config.values["enableControllerInNamesrv"].eq_ignore_ascii_case("true");
        accepted.without_effect.extend(without_effect);
        controller.tls = tls.clone();
        controller.credentials = access.to_ask_with()?;
        Ok((
            Self { tls, access, controller: enabled.then_some(controller), ..config },
            accepted.without_effect,
        ))
    }

    /// What the file of a controller that runs alone says: its own keys, and those that any server has.
    pub fn read_controller(
        text: &str,
        data: &Path,
    ) -> Result<(controller::config::Config, Vec<&'static str>), Refused> {
        let alone = format!("{text}\nenableControllerInNamesrv=true\n");
        let (config, without_effect) = Self::read(&alone, data)?;
        let controller = config.controller.expect("it was asked for in the line above");
        Ok((controller, without_effect))
    }

    /// This configuration with some values changed, as asked for over the network (318).
    pub fn changed(&self, changes: &BTreeMap<String, String>) -> Result<Self, NotChanged> {
        let listed: Vec<&str> = self.values["configBlackList"].split(';').collect();
        if changes.keys().any(|key| listed.contains(&key.as_str())) {
            return Err(NotChanged::Protected);
        }
        let changed = self.with(changes)?;
        if changed.access.mode == auth::Mode::Permissive && !changed.access.authenticates {
            return Err(Refused::Access(auth::Refused::Idle).into());
        }
        Ok(changed)
    }

    /// This configuration with what was changed over the network in earlier runs.
    pub fn with_kept_changes(self) -> Result<Self, Unusable> {
        let path = self.changes_path();
        let shown = || path.display().to_string();
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(self),
            Err(error) => return Err(Unusable::Unreadable { path: shown(), error }),
        };
        self.with(&java_properties::read(&text))
            .map_err(|error| Unusable::Kept { path: shown(), error })
    }

    /// Where changes made over the network are kept, and nothing but them.
    pub fn changes_path(&self) -> PathBuf {
        self.config_store_path.with_file_name("namesrv.changed.conf")
    }

    /// What has to be kept for the next start.
    pub fn changes_text(&self) -> String {
        java_properties::write(self.changed.iter().map(|(key, value)| (*key, value.as_str())))
    }

    fn with(&self, changes: &BTreeMap<String, String>) -> Result<Self, NotChanged> {
        if changes.keys().any(|key| PROTECTED.contains(&key.as_str())) {
            return Err(NotChanged::Protected);
        }
        let Accepted { values: mut new, .. } =
            settings::check(KEYS, changes).map_err(Refused::from)?;
        for key in START_ONLY {
            // Not kept: the file may say something else at the next start.
            if new.remove(key).is_some_and(|value| self.values.get(key) != Some(&value)) {
                return Err(NotChanged::StartOnly((*key).to_owned()));
            }
        }
        let mut values = self.values.clone();
        let mut changed = self.changed.clone();
        values.extend(new.clone());
        changed.extend(new);
        let tls = self.tls.clone();
        let controller = self.controller.clone();
        let mut access = self.access.clone();
        if let Some(mode) = values.get(auth::MODE) {
            let wrong = || Refused::Access(auth::Refused::Mode(mode.clone()));
            access.mode = auth::Mode::named(mode).ok_or_else(wrong)?;
        }
        Ok(Self { changed, tls, access, controller, ..Self::from_values(values)? })
    }

    /// This configuration as it is once a socket is bound.
    pub(crate) fn listening_on(mut self, address: SocketAddr) -> Self {
        self.values.insert("bindAddress", address.ip().to_string());
        self.values.insert("listenPort", address.port().to_string());
        self.listen = address;
        self
    }

    /// All keys and values, sorted.
    pub fn text(&self) -> String {
        java_properties::write(self.values.iter().map(|(key, value)| (*key, value.as_str())))
    }

    fn from_values(values: BTreeMap<&'static str, String>) -> Result<Self, Refused> {
        let flag = |key| values[key].eq_ignore_ascii_case("true");
        if flag("clusterTest") {
            return Err(Refused::NotBuiltIn("clusterTest"));
        }
        if values.get("socksProxyConfig").is_some_and(|it| settings::names_socks_proxy(it)) {
            return Err(Refused::Socks);
        }
        let address = &values["bindAddress"];
        let ip: IpAddr = address.parse().map_err(|_| Refused::BindAddress(address.clone()))?;
        let port = &values["listenPort"];
        let port = port.parse().map_err(|_| Refused::ListenPort(port.clone()))?;
        let wait_ms = number::<i64>(&values, "waitSecondsForService").saturating_mul(1000);
        Ok(Self {
            listen: SocketAddr::new(ip, port),
            kv_config_path: values["kvConfigPath"].clone().into(),
            config_store_path: values["configStorePath"].clone().into(),
            accept_all_topic_list: flag("enableAllTopicList"),
            accept_topic_list: flag("enableTopicList"),
            delete_topic_with_broker_registration: flag("deleteTopicWithBrokerRegistration"),
            notify_min_broker_id_changed: flag("notifyMinBrokerIdChanged"),
            order_message_enable: flag("orderMessageEnable"),
            return_order_topic_config_to_broker: flag("returnOrderTopicConfigToBroker"),
            support_acting_master: flag("supportActingMaster"),
            wait_ms: if flag("needWaitForService") { wait_ms } else { 0 },
            scan_interval_ms: number::<i64>(&values, "scanNotActiveBrokerInterval").max(10) as u64,
            tls: tls::Settings {
                client_enabled: values
                    .get("useTLS")
                    .is_some_and(|it| it.eq_ignore_ascii_case("true")),
                ..Default::default()
            },
            access: auth::Settings::default(),
            has_open_routes: values.get(Whitelist::AUTHENTICATION).is_some_and(|codes| {
                Whitelist::read(codes).has(RequestCode::GetRouteInfo.to_wire())
            }),
            controller: None,
            values,
            changed: BTreeMap::new(),
        })
    }
}

/// Whether only a controller has this key.
fn is_of_controller(key: &str) -> bool {
    let has = |table: &[Setting]| table.iter().any(|setting| setting.key == key);
    has(controller::config::KEYS) && !has(KEYS)
}

fn defaults(data: &Path) -> BTreeMap<&'static str, String> {
    let mut values: BTreeMap<&'static str, String> = KEYS
        .iter()
        .filter_map(|setting| Some((setting.key, setting.default?.to_owned())))
        .collect();
    let folder = data.join("namesrv");
    values.insert("kvConfigPath", folder.join("kvConfig.json").display().to_string());
    values.insert("configStorePath", folder.join("namesrv.properties").display().to_string());
    values
}

fn number<T: FromStr>(values: &BTreeMap<&'static str, String>, key: &str) -> T {
    values[key].parse().ok().expect("numbers were looked over when they came in")
}

impl From<Problem> for Refused {
    fn from(problem: Problem) -> Self {
        Self::Keys(Problems(vec![problem]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<(Config, Vec<&'static str>), Refused> {
        Config::read(text, Path::new("/data"))
    }

    #[test]
    fn a_stock_file_is_accepted_and_its_thread_pools_are_named_once() {
        let text = "listenPort=9999\n# a comment\nserverWorkerThreads=32\nsupportActingMaster=true\n\
                    useTLS=true\ntls.server.mode=enforcing\nkvConfigPath=/elsewhere/kv.json\n";
        let (config, without_effect) = read(text).unwrap();
        assert_eq!(config.listen.port(), 9999);
        assert!(config.support_acting_master);
        assert_eq!(config.kv_config_path, Path::new("/elsewhere/kv.json"));
        assert!(config.tls.client_enabled);
        assert_eq!(config.tls.mode, tls::Mode::Enforcing);
        assert_eq!(without_effect, ["serverWorkerThreads"]);
    }

    #[test]
    fn a_file_keeps_the_keys_of_its_controller() {
        let text = "enableControllerInNamesrv=true\ncontrollerDLegerPeers=n0-127.0.0.1:9877\n";
        let accepted = Config::read_file(text).unwrap();
        assert_eq!(accepted.pairs.len(), 2, "{:?}", accepted.notes);
    }

    #[test]
    fn what_cannot_be_used_is_refused_with_a_sentence() {
        for (text, sentence) in [
            ("listenport=1", "unknown key `listenport`, did you mean `listenPort`?"),
            ("listenPort=70000", "`listenPort` must be between 0 and 65535, not 70000"),
            (
                "tls.server.modus=x",
                "unknown key `tls.server.modus`, did you mean `tls.server.mode`?",
            ),
            ("bindAddress=nowhere", "`bindAddress` must be an IP address, not `nowhere`"),
            (
                "clusterTest=true",
                "`clusterTest` is not supported; remove the key or set it to false",
            ),
        ] {
            assert_eq!(read(text).unwrap_err().to_string(), sentence);
        }
    }

    #[test]
    fn a_controller_is_there_if_it_is_enabled() {
        let text = "controllerDLegerPeers=n0-127.0.0.1:1234\ncontrollerDLegerSelfId=n0\n";
        assert_eq!(read(text).unwrap().0.controller, None);
        let enabled = format!("{text}enableControllerInNamesrv=true\n");
        let controller = read(&enabled).unwrap().0.controller.unwrap();
        assert_eq!(controller.listen.port(), 1234);
        let alone =
            Config::read_controller(&format!("{text}serverWorkerThreads=3"), Path::new("/data"));
        assert_eq!(alone.unwrap(), (controller, vec!["serverWorkerThreads"]));
    }

    #[test]
    fn what_is_shown_reads_back_as_the_same() {
        let (config, _) = read("scanNotActiveBrokerInterval=77\nproductEnvName=a b\n").unwrap();
        let (again, _) = read(&config.text()).unwrap();
        assert_eq!(again, config);
    }

    #[test]
    fn protected_keys_stay_whatever_the_list_says() {
        let (config, _) = read("configBlackList=enableTopicList").unwrap();
        let change = |key: &str, value: &str| {
            config.changed(&BTreeMap::from([(key.to_owned(), value.to_owned())]))
        };
        for key in ["configBlackList", "configStorePath", "kvConfigPath", "rocketmqHome"] {
            assert_eq!(change(key, "x"), Err(NotChanged::Protected));
        }
        assert_eq!(change("enableTopicList", "false"), Err(NotChanged::Protected));
        assert!(!change("enableAllTopicList", "false").unwrap().accept_all_topic_list);
        let port = change("listenPort", "1").unwrap_err().to_string();
        assert!(port.starts_with("`listenPort` is read only at startup"), "{port}");
        assert_eq!(change("listenPort", "9876").unwrap().changes_text(), "");
        let unknown = change("enableAllTopicLists", "false").unwrap_err().to_string();
        assert!(unknown.ends_with("did you mean `enableAllTopicList`?"), "{unknown}");
    }

    #[test]
    fn every_key_of_the_table_is_there_once() {
        let mut keys: Vec<&str> = KEYS.iter().map(|setting| setting.key).collect();
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys.len(), KEYS.len());
        for setting in KEYS {
            let default = setting.default.unwrap_or("");
            assert!(
                setting.default.is_none() || settings::judge(KEYS, setting.key, default).is_ok(),
                "{} does not accept its own default",
                setting.key
            );
        }
    }
}
