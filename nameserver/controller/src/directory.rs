//! Finds the directory of a controller, so that a change of its keys never leaves the state of broker groups behind unnoticed.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use machine::atomic_file::write_atomically;
use tracing::warn;

use crate::raft::{self, Members};

const PREFIX: &str = "ferromq-";
const JRAFT_PREFIX: &str = "ferromq-jraft-";
/// Holds the settings that were changed over the network.
pub(crate) const CHANGES: &str = "changed.conf";

/// The name of a controller's directory. Several controllers of one machine may share `controllerStorePath`.
pub(crate) fn name(members: &Members, id: &str) -> String {
    if members.is_jraft {
        format!("{JRAFT_PREFIX}{}", id.replace(':', "_"))
    } else {
        format!("{PREFIX}{id}")
    }
}

/// Returns the directory to use, which is `own` unless this takes over the log of a lone controller. That log lies beside
/// `own`, or at `default_lone`. Any other log with broker groups that no configured controller would open is an error.
pub(crate) fn prepare(own: &Path, default_lone: &Path, members: &Members) -> Result<PathBuf> {
    let renamed = |lone: &Path| lone.with_file_name(name(members, &members.own));
    if own.exists() {
        return Ok(own.to_owned());
    }
    if members.is_jraft && renamed(default_lone).exists() {
        return Ok(renamed(default_lone));
    }
    let mut others = unused(own.parent().unwrap_or(own), members);
    if members.is_jraft && others.is_empty() && default_lone.exists() {
        others.push(default_lone.to_owned());
    }
    let mut lone = None;
    let mut changes = None;
    for other in others {
        let shown = other.display();
        let contents = match raft::contents(&other) {
            // A controller that shares the path has just taken it over.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            contents => contents.with_context(|| format!("cannot read {shown}"))?,
        };
        let is_lone = contents.voters.len() <= 1 && !has_prefix(&other, JRAFT_PREFIX);
        if !contents.has_groups {
            changes = fs::read(other.join(CHANGES)).ok().filter(|_| is_lone).or(changes);
        } else if is_lone && lone.is_none() {
            lone = Some(other);
        } else {
            bail!(
                "{shown} contains the state of broker groups, but this configuration would start an empty controller \
                 in {}. To keep that state, restore the previous controllerType, jRaftServerId and list of \
                 controllers. To discard it, move the directory out of controllerStorePath",
                own.display()
            );
        }
    }
    if let Some(lone) = lone {
        let new = renamed(&lone);
        match fs::rename(&lone, &new) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            moved => {
                moved.with_context(|| format!("cannot rename {}", lone.display()))?;
                fs::File::open(new.parent().unwrap_or(&new))?.sync_all()?;
                warn!(from = %lone.display(), to = %new.display(), "converting the log of a standalone controller for use by a jRaft controller group");
                return Ok(new);
            }
        }
    }
    if let Some(changes) = changes {
        fs::create_dir_all(own)?;
        write_atomically(&own.join(CHANGES), &changes)?;
    }
    Ok(own.to_owned())
}

/// The directories in `parent` that this configuration leaves unused. With DLedger's keys only those of jRaft count, because
/// a lone controller may share the path with others that it does not list.
fn unused(parent: &Path, members: &Members) -> Vec<PathBuf> {
    let prefix = if members.is_jraft { PREFIX } else { JRAFT_PREFIX };
    let is_used = |path: &Path| members.all.keys().any(|id| path.ends_with(name(members, id)));
    let paths = fs::read_dir(parent).into_iter().flatten().flatten().map(|entry| entry.path());
    paths
        .filter(|path| has_prefix(path, prefix) && path.join("log").is_file() && !is_used(path))
        .collect()
}

fn has_prefix(path: &Path, prefix: &str) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix))
}
