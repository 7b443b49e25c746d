//! The configuration of the broker whose store `ferromq server store restore` or `ferromq backup restore` writes.

use std::path::{Path, PathBuf};

use anyhow::Result;
use broker::config::Config;

use crate::config::Given;
use crate::flags::{BrokerSettings, flag_pairs};

/// The flags with which the restored broker will be started.
#[derive(Debug, clap::Args)]
pub(crate) struct RestoredBroker {
    #[command(flatten)]
    settings: BrokerSettings,
    /// Restore into the data directory of `ferromq server standalone`, unless the configuration sets storePathRootDir.
    #[arg(short, long, value_name = "DIRECTORY")]
    data: Option<PathBuf>,
}

impl RestoredBroker {
    /// The value of `--namesrv`.
    pub(crate) fn namesrv(&self) -> Option<String> {
        self.settings.namesrv.clone()
    }

    /// The data directory of a standalone server.
    pub(crate) fn data(&self) -> Option<&Path> {
        self.data.as_deref()
    }

    /// The value that the file or the environment has for a key of the proxies.
    pub(crate) fn of_proxy(&self, key: &str) -> Option<String> {
        // A stock broker.conf has no section for them.
        let file = self.settings.config.as_deref().filter(|path| crate::config::is_toml(path));
        let pairs = Given::load(file, "proxy").ok()?.pairs;
        pairs.into_iter().rfind(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// Whether the file or a flag sets a key.
    pub(crate) fn sets(&self, key: &str) -> Result<bool> {
        let file = Given::load_alone(self.settings.config.as_deref(), "broker")?;
        let flags = flag_pairs(&self.settings.settings)?;
        Ok(file.get(key).is_some() || flags.iter().any(|(name, _)| name == key))
    }

    /// The configuration, with `name` in place of the default broker name, which is the name of this machine.
    pub(crate) fn config(&self, name: Option<&str>) -> Result<Config> {
        let BrokerSettings { config, namesrv, settings } = &self.settings;
        let mut settings = settings.clone();
        settings.extend(name.map(|name| format!("brokerName={name}")));
        if let Some(data) = &self.data
            && !self.sets("storePathRootDir")?
        {
            settings.push(format!("storePathRootDir={}", data.join("store").display()));
        }
        let config = config.clone();
        let namesrv = namesrv.clone();
        crate::roles::broker_config(&BrokerSettings { config, namesrv, settings })
    }
}
