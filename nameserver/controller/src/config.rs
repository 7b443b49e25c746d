//! The controller's configuration: the keys of a stock controller's file, and their values.

mod listen;
mod members;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use auth::{Credentials, Mode};
use protocol::java_properties;
use remoting::settings::Kind::{Flag, Int, Long, Text};
use remoting::settings::{self, Problems, Setting};
use remoting::tls;

use crate::raft::Members;
use crate::waits::TIMEOUT_KEY;
use crate::{directory, migration};

/// The keys of a controller alone: a nameserver's file may hold them, too.
#[rustfmt::skip]
pub static KEYS: &[Setting] = &[
    Setting::new("controllerDLegerGroup", Text, "default"),
    Setting::new("controllerDLegerPeers", Text, "").unset(),
    Setting::new("controllerDLegerSelfId", Text, "n0"),
    Setting::new("controllerStorePath", Text, "").unset(),
    Setting::new("controllerType", Text, "DLedger"),
    Setting::new("jRaftControllerRPCAddr", Text, "").unset(),
    Setting::new("jRaftGroupId", Text, "").unset(),
    Setting::new("jRaftInitConf", Text, "").unset(),
    Setting::new("jRaftServerId", Text, "").unset(),
    Setting::new("enableElectUncleanMaster", Flag, "false"),
    Setting::new("notifyBrokerRoleChanged", Flag, "true"),
    Setting::new("scanInactiveMasterInterval", Long, "200"),
    Setting::new(TIMEOUT_KEY, Long, "").unset(),
    Setting::new(auth::MODE, Text, "").unset(),

    Setting::without_effect("controllerRequestThreadPoolQueueCapacity", Int, "50000"),
    Setting::without_effect("controllerThreadPoolNums", Int, "16"),
    Setting::without_effect("electMasterMaxRetryCount", Int, "3"),
    Setting::without_effect("isProcessReadEvent", Flag, "false"),
    Setting::without_effect("mappedFileSize", Int, "1073741824"),
    Setting::without_effect("jRaftElectionTimeoutMs", Int, "").unset(),
    Setting::without_effect("jRaftScanWaitTimeoutMs", Int, "").unset(),
    Setting::without_effect("jRaftSnapshotIntervalSecs", Int, "").unset(),
    Setting::without_effect("metricGrpcExporterIntervalInMills", Long, "").unset(),
    Setting::without_effect("metricGrpcExporterTimeOutInMills", Long, "").unset(),
    Setting::without_effect("metricLoggingExporterIntervalInMills", Long, "").unset(),
    Setting::without_effect("metricsExporterType", Text, "").unset(),
    Setting::without_effect("metricsGrpcExporterHeader", Text, "").unset(),
    Setting::without_effect("metricsGrpcExporterTarget", Text, "").unset(),
    Setting::without_effect("metricsInDelta", Flag, "").unset(),
    Setting::without_effect("metricsLabel", Text, "").unset(),
    Setting::without_effect("metricsPromExporterHost", Text, "").unset(),
    Setting::without_effect("metricsPromExporterPort", Int, "").unset(),
];

/// What may be changed while a controller runs.
const CHANGEABLE: &[&str] = &[
    "enableElectUncleanMaster",
    "notifyBrokerRoleChanged",
    "scanInactiveMasterInterval",
    TIMEOUT_KEY,
    auth::MODE,
];
/// Keys that nobody may change over the network, in stock's words.
const PROTECTED: &[&str] = &["configBlackList", "configStorePath", "rocketmqHome"];
/// Where a controller listens if nobody says it.
const PORT: u16 = 9878;

/// How a controller is to behave.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Every known key with its value, as shown to who asks (1010).
    values: BTreeMap<&'static str, String>,
    /// Those that were changed over the network.
    changed: BTreeMap<&'static str, String>,
    pub listen: SocketAddr,
    pub folder: PathBuf,
    /// The directory of a lone controller without `controllerStorePath`.
    default_lone: PathBuf,
    pub elect_unclean: bool,
    pub notify: bool,
    pub scan_ms: u64,
    /// How long an election waits for absent replicas after all others have restarted. By default
    /// there is no limit, because the end of the wait can discard acknowledged messages.
    pub recovery_timeout_ms: Option<i64>,
    pub(crate) members: Members,
    pub tls: tls::Settings,
    /// The cluster credentials, with which controllers and brokers sign their requests.
    pub credentials: Option<Credentials>,
    /// What becomes of requests that are not signed at all.
    pub mode: Mode,
}

/// A configuration that cannot be used as it is.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error(transparent)]
    Keys(#[from] Problems),
    #[error("`controllerDLegerPeers` must have the form n0-host:port;n1-host:port, not `{0}`")]
    Peers(String),
    #[error("`controllerDLegerSelfId` is {0}, which is not listed in `controllerDLegerPeers`")]
    NotAPeer(String),
    #[error("`controllerType` must be DLedger or jRaft, not `{0}`")]
    Type(String),
    #[error("`{key}` cannot be `{value}`: {expected}")]
    JRaft { key: &'static str, value: String, expected: &'static str },
    #[error(
        "the number of controllers must be 1, 3 or 5, not {0}; an even number tolerates no more failures than the odd \
     number below it"
    )]
    Number(usize),
    #[error(transparent)]
    Access(#[from] auth::Refused),
    #[error("`{0}` is read only at startup; change it in the configuration file and restart")]
    StartOnly(String),
    #[error("`{TIMEOUT_KEY}` must be 0 or more milliseconds, not `{0}`")]
    RecoveryTimeout(String),
    #[error("Can not update config in black list.")]
    Protected,
    #[error("invalid settings in {path}: {why}")]
    Kept { path: String, why: String },
}

impl Config {
    /// What these pairs say, and which of their keys change nothing here. `bind` is where to listen unless the
    /// controller's own entry among the peers names an address; `data` is for what has no place of its own.
    pub fn new(
        given: &BTreeMap<String, String>,
        bind: IpAddr,
        data: &Path,
    ) -> Result<(Self, Vec<&'static str>), Refused> {
        let accepted = settings::check(KEYS, given)?;
        let mut values: BTreeMap<&'static str, String> =
            KEYS.iter().filter_map(|it| Some((it.key, it.default?.to_owned()))).collect();
        values.extend(accepted.values);
        members::check_unused_list(&values)?;
        if values.get("controllerDLegerPeers").is_none_or(String::is_empty) {
            let alone =
                format!("{}-{}", values["controllerDLegerSelfId"], SocketAddr::new(bind, PORT));
            values.insert("controllerDLegerPeers", alone);
        }
        let folder = values.get("controllerStorePath").filter(|path| !path.is_empty());
        let folder = folder.map_or_else(|| data.join("controller"), PathBuf::from);
        values.insert("controllerStorePath", folder.display().to_string());
        let mut members = members::read(&values)?;
        let mut folder = folder.join(directory::name(&members, &members.own));
        let default_lone = data.join("controller/ferromq-n0");
        if let Some(keys) = migration::keys_of_lone_log(&members, &folder, &default_lone) {
            values.extend(keys);
            members = members::read(&values)?;
            folder.clone_from(&default_lone);
        }
        let config = Self {
            values,
            changed: BTreeMap::new(),
            listen: listen::address(&members, bind),
            folder,
            default_lone,
            elect_unclean: false,
            notify: true,
            scan_ms: 0,
            recovery_timeout_ms: None,
            members,
            tls: tls::Settings::default(),
            credentials: None,
            mode: Mode::default(),
        };
        Ok((config.with_changeable()?.with_kept()?, accepted.without_effect))
    }

    /// Settles the directory at the start, which may take over the log of a lone controller.
    pub(crate) fn with_directory(self) -> anyhow::Result<Self> {
        let folder = directory::prepare(&self.folder, &self.default_lone, &self.members)?;
        Ok(Self { folder, ..self }.with_kept()?)
    }

    /// Reads the values that may be changed while the controller runs.
    fn with_changeable(self) -> Result<Self, Refused> {
        let values = &self.values;
        let flag = |key| values[key].eq_ignore_ascii_case("true");
        let mode = match values.get(auth::MODE) {
            Some(mode) => Mode::named(mode).ok_or_else(|| auth::Refused::Mode(mode.clone()))?,
            None => Mode::default(),
        };
        let scan: i64 = values["scanInactiveMasterInterval"].parse().unwrap_or(200);
        Ok(Self {
            elect_unclean: flag("enableElectUncleanMaster"),
            notify: flag("notifyBrokerRoleChanged"),
            scan_ms: scan.clamp(10, 60_000).unsigned_abs(),
            recovery_timeout_ms: recovery_timeout_ms(&self.values)?,
            mode,
            ..self
        })
    }

    /// This configuration with some values changed, as asked for over the network (1009).
    pub fn changed(&self, changes: &BTreeMap<String, String>) -> Result<Self, Refused> {
        if changes.keys().any(|key| PROTECTED.contains(&key.as_str())) {
            return Err(Refused::Protected);
        }
        let accepted = settings::check(KEYS, changes)?;
        let fixed = accepted
            .values
            .iter()
            .find(|(key, value)| !CHANGEABLE.contains(key) && self.values.get(*key) != Some(value));
        if let Some((key, _)) = fixed {
            return Err(Refused::StartOnly((*key).to_owned()));
        }
        let mut config = self.clone();
        config.values.extend(accepted.values.clone());
        config.changed.extend(accepted.values);
        config.with_changeable()
    }

    /// Where changes made over the network are kept.
    pub(crate) fn changes_path(&self) -> PathBuf {
        self.folder.join(directory::CHANGES)
    }

    pub(crate) fn changes_text(&self) -> String {
        java_properties::write(self.changed.iter().map(|(key, value)| (*key, value.as_str())))
    }

    fn with_kept(self) -> Result<Self, Refused> {
        let path = self.changes_path();
        let kept = |why: String| Refused::Kept { path: path.display().to_string(), why };
        match std::fs::read_to_string(&path) {
            Ok(text) => {
                self.changed(&java_properties::read(&text)).map_err(|error| kept(error.to_string()))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(self),
            Err(error) => Err(kept(error.to_string())),
        }
    }

    /// All keys and values, sorted.
    pub fn text(&self) -> String {
        // The header for a collector usually holds a token.
        let shown = self.values.iter().filter(|(key, _)| **key != "metricsGrpcExporterHeader");
        java_properties::write(shown.map(|(key, value)| (*key, value.as_str())))
    }
}

fn recovery_timeout_ms(values: &BTreeMap<&'static str, String>) -> Result<Option<i64>, Refused> {
    let Some(text) = values.get(TIMEOUT_KEY) else { return Ok(None) };
    let timeout_ms = text.parse::<i64>().ok().filter(|ms| *ms >= 0);
    timeout_ms.map(Some).ok_or_else(|| Refused::RecoveryTimeout(text.clone()))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn a_lone_controller_keeps_its_log_until_that_is_moved() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join("elsewhere");
        let given = [("controllerStorePath".to_owned(), path.display().to_string())].into();
        for folder in [data.path().join("controller/ferromq-n0"), path.join("ferromq-n0")] {
            std::fs::create_dir_all(&folder).unwrap();
            let (config, _) = Config::new(&given, [127, 0, 0, 1].into(), data.path()).unwrap();
            assert_eq!(config.folder, folder);
        }
    }

    #[test]
    fn a_lone_controller_keeps_the_id_that_its_log_has() {
        let data = tempfile::tempdir().unwrap();
        let folder = data.path().join("controller/ferromq-n0");
        std::fs::create_dir_all(&folder).unwrap();
        let given = [("controllerDLegerSelfId".to_owned(), "n1".to_owned())].into();
        let (config, _) = Config::new(&given, [127, 0, 0, 1].into(), data.path()).unwrap();
        assert_eq!((config.folder, config.members.own.as_str()), (folder, "n0"));
    }

    fn read(text: &str) -> Result<Config, Refused> {
        let data = Path::new("/nowhere");
        Ok(Config::new(&java_properties::read(text), Ipv4Addr::LOCALHOST.into(), data)?.0)
    }

    #[test]
    fn only_a_configured_timeout_ends_the_wait_for_replicas() {
        for (text, timeout_ms) in [("", None), ("replicaRecoveryTimeoutMillis=3000", Some(3000))] {
            assert_eq!(read(text).unwrap().recovery_timeout_ms, timeout_ms);
        }
    }

    #[test]
    fn a_stock_file_names_the_controllers() {
        let text = "controllerDLegerGroup=group1\ncontrollerDLegerSelfId=n1\ncontrollerStorePath=/x\n\
                    controllerDLegerPeers=n0-10.0.0.1:9877;n1-127.0.0.1:9868;n2-some-host:9858\n";
        let config = read(text).unwrap();
        assert_eq!(config.listen, "127.0.0.1:9868".parse().unwrap());
        assert_eq!(config.folder, Path::new("/x/ferromq-n1"));
        assert_eq!(config.members.all["n2"], "some-host:9858");
        assert_eq!(config.members.own, "n1");
    }

    /// As RocketMQ's Helm chart writes the file of the second of three controllers.
    const HELM: &str = "controllerType=jRaft\njRaftGroupId=jRaft-controller-group\n\
        jRaftServerId = 127.0.0.2:9888  \n\
        jRaftInitConf=127.0.0.1:9888,127.0.0.2:9888,127.0.0.3:9888\n\
        jRaftControllerRPCAddr=127.0.0.1:9878,127.0.0.2:9878,127.0.0.3:9878\n\
        jRaftSnapshotIntervalSecs = 3600\ncontrollerStorePath=/x\n";

    #[test]
    fn the_keys_of_jraft_name_the_controllers() {
        let with_priorities = "jRaftInitConf=127.0.0.1:9888::9, 127.0.0.2:9888:0,127.0.0.3:9888";
        for more in ["", with_priorities, "controllerDLegerPeers=n0-127.0.0.9:1"] {
            let config = read(&format!("{HELM}{more}")).unwrap();
            assert_eq!(config.listen, "127.0.0.2:9878".parse().unwrap());
            assert_eq!(config.folder, Path::new("/x/ferromq-jraft-127.0.0.2_9888"));
            assert_eq!(config.members.group, "jRaft-controller-group");
            assert_eq!(config.members.all.len(), 3);
            assert_eq!(config.members.all["127.0.0.3:9888"], "127.0.0.3:9878");
        }
        assert_eq!(read("controllerType=jRaft").unwrap().listen.port(), 9770);
    }

    #[test]
    fn keys_of_jraft_that_form_no_group_are_refused() {
        for (line, sentence) in [
            ("controllerType=DLedger", "this requires controllerType=jRaft"),
            ("controllerType=raft", "DLedger or jRaft, not `raft`"),
            ("jRaftServerId=127.0.0.4:9888", "one of the entries of jRaftInitConf"),
            ("jRaftControllerRPCAddr=a:1,b:1", "for each entry of jRaftInitConf"),
            ("jRaftControllerRPCAddr=a:1,b:1,a:1", "one distinct host:port"),
            ("jRaftInitConf=a:1,a:1,b:1", "twice"),
            ("jRaftInitConf=a:1,b:1,c:1/learner", "learners are not supported"),
        ] {
            let refused = read(&format!("{HELM}{line}")).unwrap_err().to_string();
            assert!(refused.contains(sentence), "{refused}");
        }
    }

    #[test]
    fn without_peers_it_is_alone() {
        let config = read("").unwrap();
        assert_eq!(config.listen, "127.0.0.1:9878".parse().unwrap());
        assert_eq!(config.members.all.len(), 1);
    }

    #[test]
    fn what_cannot_be_used_is_refused_with_a_sentence() {
        for (text, sentence) in [
            ("controllerDLegerPears=x", "did you mean `controllerDLegerPeers`?"),
            ("controllerDLegerPeers=n0-a:1;n1-b:2", "1, 3 or 5, not 2"),
            ("controllerDLegerPeers=127.0.0.1:9878", "must have the form n0-host:port"),
            ("controllerDLegerPeers=n0-a:1\ncontrollerDLegerSelfId=n7", "is n7, which"),
        ] {
            let refused = read(text).unwrap_err().to_string();
            assert!(refused.contains(sentence), "{refused}");
        }
    }

    #[test]
    fn only_what_is_looked_at_again_may_be_changed() {
        let config = read("").unwrap();
        let change = |key: &str, value: &str| {
            config.changed(&BTreeMap::from([(key.to_owned(), value.to_owned())]))
        };
        let changed = change("enableElectUncleanMaster", "true").unwrap();
        assert!(changed.elect_unclean && !config.elect_unclean);
        assert_eq!(changed.changes_text().trim(), "enableElectUncleanMaster=true");
        assert!(matches!(change("controllerDLegerGroup", "x"), Err(Refused::StartOnly(_))));
        assert_eq!(change("configStorePath", "x"), Err(Refused::Protected));
    }
}
