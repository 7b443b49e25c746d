//! Finds the uploaded log files of the broker that `ferromq server store restore` restores.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use broker::config::Config;
use store::tier::{Remote, folder_name};

use crate::broker_name;
use crate::restored::RestoredBroker;

/// Returns the broker's configuration and its object store. If `brokerName` is not set, the files are looked for under
/// the name of this machine, and then under the name that `ferromq server standalone` uses.
pub(super) fn find(broker: &RestoredBroker) -> Result<(Config, Arc<dyn Remote>)> {
    let config = broker.config(None)?;
    let (remote, has_files) = open(&config)?;
    if has_files {
        return Ok((config, remote));
    }
    if !broker.sets("brokerName")? {
        let config = broker.config(Some(broker_name::STANDALONE))?;
        if let (remote, true) = open(&config)? {
            return Ok((config, remote));
        }
    }
    let others = archived_brokers(&config);
    let found = match &others[..] {
        [] => String::new(),
        others => format!(". The directory has the files of {}", others.join(", ")),
    };
    bail!(
        "{} contains no log files; set brokerClusterName and brokerName to the names of the broker that uploaded \
         them{found}",
        remote.location()
    )
}

/// The object store of a configuration, and whether a broker has published files in it.
fn open(config: &Config) -> Result<(Arc<dyn Remote>, bool)> {
    let remote = broker::config::tiering::remote(config)?.context(
        "set tieredStoreFilePath or objectStoreBucket to the location of the uploaded log files",
    )?;
    let has_files = !remote.list("manifests")?.is_empty();
    if !has_files && let Some(root) = directory(config) {
        // Opening the object store has created this folder. The removal fails if the folder has contents.
        let folder = root.join(folder_name(&config.cluster)).join(folder_name(&config.name));
        let _ = std::fs::remove_dir(folder);
    }
    Ok((remote, has_files))
}

fn directory(config: &Config) -> Option<&Path> {
    config.values.get("tieredStoreFilePath").filter(|path| !path.is_empty()).map(Path::new)
}

/// The folders `CLUSTER/BROKER` that have files, if the object store is a directory.
fn archived_brokers(config: &Config) -> Vec<String> {
    let Some(root) = directory(config) else { return Vec::new() };
    let entries = |folder: &Path| std::fs::read_dir(folder).into_iter().flatten().flatten();
    let brokers = entries(root).flat_map(|cluster| entries(&cluster.path())).map(|it| it.path());
    let name = |path: &Path| Some(path.strip_prefix(root).ok()?.display().to_string());
    let brokers = brokers.filter(|path| path.join("manifests").is_dir());
    let mut names: Vec<_> = brokers.filter_map(|path| name(&path)).collect();
    names.sort_unstable();
    names
}
