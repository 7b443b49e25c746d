//! How far the log of each broker group is known to be acknowledged, from the heartbeats of its master.
//!
//! A replica that claims an intact log but ends before this position was restored from a snapshot. Every controller
//! receives the heartbeats and keeps its own file, so the positions are not in the Raft log.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use machine::atomic_file::write_atomically;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::groups::{Group, Groups};
use crate::liveness::Heartbeat;

const FILE: &str = "acknowledged.json";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acknowledged {
    /// The inode and the creation time of the controller's directory, which differ in a copy.
    directory: Option<(u64, Option<SystemTime>)>,
    /// The directory was copied, so the controller may have forgotten changes of the in-sync sets.
    is_restored: bool,
    /// By group.
    positions: BTreeMap<String, i64>,
}

impl Acknowledged {
    /// Takes a heartbeat of the group's elected master.
    pub fn note(&mut self, name: &str, group: &Group, beat: &Heartbeat) {
        if beat.leads(group) {
            // A new master confirms nothing at first, and has a shorter log after an election that gave up messages.
            let position = self.position(name).min(beat.end).max(beat.confirmed);
            self.positions.insert(name.to_owned(), position);
        }
    }

    /// Every member of the group's in-sync set has had a log that reached this position. After a restore of the
    /// controller, no log reaches it until the group has had a master again.
    pub fn position(&self, name: &str) -> i64 {
        self.positions.get(name).copied().unwrap_or(if self.is_restored { i64::MAX } else { 0 })
    }

    /// Removes the groups that no longer exist.
    pub(crate) fn retain(&mut self, groups: &Groups) {
        self.positions.retain(|name, _| groups.get(name).is_some());
    }

    /// Reads the file in a controller's directory.
    pub(crate) fn read(folder: &Path) -> Self {
        let directory = std::fs::metadata(folder).ok().map(|it| (it.ino(), it.created().ok()));
        let empty = |is_restored| Self { directory, is_restored, positions: BTreeMap::new() };
        match std::fs::read(path(folder)).and_then(|it| Ok(serde_json::from_slice::<Self>(&it)?)) {
            Ok(read) if read.directory == directory => read,
            Ok(_) => empty(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => empty(false),
            Err(error) => {
                warn!(path = %path(folder).display(), %error, "cannot read the acknowledged log positions");
                empty(true)
            }
        }
    }

    /// Replaces that file. Waits for the disk.
    pub(crate) fn write(&self, folder: &Path) -> io::Result<()> {
        write_atomically(&path(folder), &serde_json::to_vec(self)?)
    }
}

fn path(folder: &Path) -> PathBuf {
    folder.join(FILE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_goes_back_only_with_the_masters_log_and_survives_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let copy = tempfile::tempdir().unwrap();
        let group = Group { epoch: 3, ..Group::default() };
        let mut known = Acknowledged::read(folder.path());
        let beats = [(3, 90, 70), (3, 95, 0), (2, 10, 10), (3, 60, 0)];
        let positions = beats.map(|(epoch, end, confirmed)| {
            known.note("g", &group, &Heartbeat { epoch, end, confirmed, ..Heartbeat::default() });
            known.position("g")
        });
        assert_eq!(positions, [70, 70, 70, 60]);
        known.write(folder.path()).unwrap();
        assert_eq!(Acknowledged::read(folder.path()), known);
        known.write(copy.path()).unwrap();
        assert_eq!(Acknowledged::read(copy.path()).position("g"), i64::MAX);
    }
}
