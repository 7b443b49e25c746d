//! Moves a log and its kept files away, before the master's replace them. The last such pair stays on the disk, in case
//! it was the valid one. If it was only outdated, the store deletes it when it needs the space.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result};
use broker_state::config::Config;
use replication::incomplete;
use store::{KEPT_FOLDER, LEVEL_FILE, OUTDATED};
use tracing::warn;

/// The store must be closed.
pub(super) fn all(config: &Config) -> Result<()> {
    let root = &config.store_root;
    let log = config.store_settings().commit_log;
    let kept = root.join(KEPT_FOLDER);
    let is_outdated = incomplete::is_outdated(root);

    // Kept files cannot be opened without their log, so they go first. After a crash, the marker keeps that log from
    // becoming a master's.
    if kept.exists() {
        incomplete::set_lacks_kept(root, true).context("cannot mark the store as incomplete")?;
        rename(&kept, is_outdated)?;
        File::open(root)?.sync_all()?;
    }
    rename(&log, is_outdated)?;

    [LEVEL_FILE, "ferromq", "epochFileCheckpoint"]
        .iter()
        .try_for_each(|derived| remove(&root.join(derived)))
}

fn rename(folder: &Path, is_outdated: bool) -> Result<()> {
    let aside = folder.with_extension("replaced");
    remove(&aside)?;
    fs::rename(folder, &aside).with_context(|| format!("cannot move {}", folder.display()))?;
    if is_outdated {
        File::create(aside.join(OUTDATED))
            .with_context(|| format!("cannot write to {}", aside.display()))?;
    }
    warn!(path = %aside.display(), "the previous messages were moved to this path; you can delete it");
    Ok(())
}

fn remove(path: &Path) -> Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", path.display()))
        }
        _ => Ok(()),
    }
}
