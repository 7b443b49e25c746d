//! The flags that roles are started with.

use std::path::PathBuf;

use anyhow::{Result, bail};
use clap::Args;

/// The flags of `ferromq server standalone`, which runs all roles in one process.
#[derive(Debug, Args)]
pub(crate) struct Standalone {
    /// Data directory.
    #[arg(short, long, default_value = "./data")]
    pub(crate) data: PathBuf,
    /// Configuration file: RocketMQ's broker.conf, or a TOML file with a section for each role.
    #[arg(short, long)]
    pub(crate) config: Option<PathBuf>,
    /// Port of the nameserver, unless the configuration file sets it [default: 9876]
    #[arg(long)]
    pub(crate) nameserver_port: Option<u16>,
    /// Port of the broker, unless the configuration file sets it [default: 10911]
    #[arg(long)]
    pub(crate) broker_port: Option<u16>,
    /// Port for gRPC clients, unless the configuration file sets it [default: 8081]
    #[arg(long)]
    pub(crate) proxy_port: Option<u16>,
    /// Additional port for Kafka clients, such as 9092; the other client ports serve them too.
    #[arg(long)]
    pub(crate) kafka_port: Option<u16>,
    /// Configuration file of the proxy, in the format of RocketMQ's rmq-proxy.json.
    #[arg(long)]
    pub(crate) proxy_config: Option<PathBuf>,
    /// Set a configuration key of the broker, or one that only the proxy has; this overrides the file.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) settings: Vec<String>,
}

impl Default for Standalone {
    fn default() -> Self {
        Self {
            data: "./data".into(),
            config: None,
            nameserver_port: None,
            broker_port: None,
            proxy_port: None,
            kafka_port: None,
            proxy_config: None,
            settings: Vec::new(),
        }
    }
}

/// How to start a nameserver.
#[derive(Debug, Args)]
pub(crate) struct Role {
    /// Data directory of the nameserver.
    #[arg(short, long, default_value = "./data/nameserver")]
    pub(crate) data: PathBuf,
    /// Configuration file: RocketMQ's namesrv.conf, or a TOML file with a section for each role.
    #[arg(short, long)]
    pub(crate) config: Option<PathBuf>,
    /// Set a configuration key; this overrides the file.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) settings: Vec<String>,
}

/// How to start a controller.
#[derive(Debug, Args)]
pub(crate) struct ControllerRole {
    /// Directory for the Raft log, unless the configuration file sets it.
    #[arg(short, long, default_value = "./data")]
    pub(crate) data: PathBuf,
    /// Configuration file, in the format of a RocketMQ controller.
    #[arg(short, long)]
    pub(crate) config: Option<PathBuf>,
    /// Set a configuration key; this overrides the file.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) settings: Vec<String>,
}

/// The settings of a broker.
#[derive(Debug, Args)]
pub(crate) struct BrokerSettings {
    /// Configuration file: RocketMQ's broker.conf, or a TOML file with a section for each role.
    #[arg(short, long)]
    pub(crate) config: Option<PathBuf>,
    /// Nameserver addresses (`host:port`), separated by semicolons.
    #[arg(short, long)]
    pub(crate) namesrv: Option<String>,
    /// Set a configuration key; this overrides the file.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) settings: Vec<String>,
}

/// How to start a proxy.
#[derive(Debug, Args)]
pub(crate) struct ProxyRole {
    /// Configuration file: RocketMQ's rmq-proxy.json, or a TOML file with a section for each role.
    #[arg(short, long, visible_alias = "pc")]
    pub(crate) config: Option<PathBuf>,
    /// Nameserver addresses (`host:port`), separated by semicolons.
    #[arg(short, long)]
    pub(crate) namesrv: Option<String>,
    /// Port for gRPC clients, unless the configuration file sets it [default: 8081]
    #[arg(long)]
    pub(crate) port: Option<u16>,
    /// Additional port for Kafka clients, such as 9092; the other client ports serve them too.
    #[arg(long)]
    pub(crate) kafka_port: Option<u16>,
    /// Directory in which the only proxy of a cluster makes its key for stored secrets, unless eventKeyFile is set.
    #[arg(short, long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Set a configuration key; this overrides the file.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) settings: Vec<String>,
}

/// The keys and values of `--set`.
pub(crate) fn flag_pairs(settings: &[String]) -> Result<Vec<(String, String)>> {
    let pair = |text: &String| match text.split_once('=') {
        Some((key, value)) => Ok((key.trim().to_owned(), value.to_owned())),
        None => bail!("`{text}` must have the form KEY=VALUE"),
    };
    settings.iter().map(pair).collect()
}
