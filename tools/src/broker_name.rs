//! Keeps a store and the name of its broker group together.
//!
//! Kafka's partitions, flows and mirrors refer to queues by this name. Under another name, the
//! same queues would count as new ones.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use broker::config::Config;
use tracing::warn;

/// The name of the broker of `ferromq server standalone`, unless its configuration has one.
pub(crate) const STANDALONE: &str = "broker-a";
const KEY: &str = "brokerName";

/// Adds the store's name to settings that have none, or else `default`. Refuses another name.
pub(crate) fn choose(given: &mut Vec<(String, String)>, default: Option<&str>) -> Result<()> {
    let last = |key: &str| given.iter().rfind(|it| it.0 == key).map(|it| it.1.trim());
    let path = last("storePathRootDir").map(|root| file(Path::new(root)));
    let stored = path.as_deref().map(read).transpose()?.flatten();

    let Some(name) = last(KEY) else {
        let name = stored.or_else(|| default.map(str::to_owned));
        given.extend(name.map(|name| (KEY.to_owned(), name)));
        return Ok(());
    };
    if let Some((path, stored)) = path.zip(stored) {
        ensure!(
            name == stored,
            "brokerName is `{name}`, but the store belongs to the broker group `{stored}`; set \
             brokerName={stored}, or use another storePathRootDir. To rename a group that Kafka's \
             clients, flows and mirrors have never used, delete {}",
            path.display()
        );
    }
    Ok(())
}

/// The name of a broker group, before it is written to the store.
pub(crate) struct Pending {
    path: PathBuf,
    name: String,
}

impl Pending {
    pub(crate) fn of(config: &Config) -> Self {
        Self { path: file(&config.store_root), name: config.name.clone() }
    }

    /// Writes the name, unless the store has one. Call it once the store is restored or locked.
    pub(crate) fn save(self) -> Result<()> {
        let Self { path, name } = self;
        if path.exists() {
            return Ok(());
        }
        machine::atomic_file::write_atomically(&path, name.as_bytes())
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// A broker also starts on a full disk, so it only logs a failure.
    pub(crate) fn save_or_warn(self) {
        if let Err(error) = self.save() {
            warn!(error = format!("{error:#}"), "cannot save the name of the broker group");
        }
    }
}

fn file(store: &Path) -> PathBuf {
    store.join(KEY)
}

fn read(path: &Path) -> Result<Option<String>> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text.trim().to_owned()).filter(|name| !name.is_empty())),
        // The broker itself reports a store that is not a folder.
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}
