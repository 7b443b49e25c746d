//! The slaves of a master with fixed roles, kept in its store. After a restart the master asks them for the part of the
//! log that it may have lost.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use machine::atomic_file::write_atomically;
use remoting::blocking::in_place;
use tracing::{info, warn};

/// One line for each slave: its id and its address for clients.
const FILE: &str = "ferromq/slaves";
/// A slave that has been absent for so long has only messages that the master flushed long ago.
const ABSENT_MAX_MS: u64 = 300_000;
/// Limit (Replication): Slaves that a master with fixed roles waits for at startup.
const SLAVES_MAX: usize = 64;
const ADDRESS_BYTES_MAX: usize = 300;

#[derive(Debug)]
struct Slave {
    address: String,
    /// Milliseconds since the master began.
    seen_ms: u64,
}

/// The slaves that have followed this master recently.
#[derive(Debug)]
pub struct Roster {
    path: PathBuf,
    slaves: BTreeMap<i64, Slave>,
}

impl Roster {
    /// The roster of the store below `root`. It is empty if the file is missing.
    pub fn read(root: &Path) -> Self {
        let path = root.join(FILE);
        let text = fs::read_to_string(&path).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                warn!(path = %path.display(), %error, "cannot read the list of slaves");
            }
            String::new()
        });
        let slave = |line: &str| {
            let (id, address) = line.split_once(' ').unwrap_or((line, ""));
            Some((id.parse().ok()?, Slave { address: address.trim().to_owned(), seen_ms: 0 }))
        };
        Self { path, slaves: text.lines().filter_map(slave).take(SLAVES_MAX).collect() }
    }

    /// The address of each slave by its id. The address is empty if the slave has sent no valid one.
    pub fn addresses(&self) -> BTreeMap<i64, String> {
        self.slaves.iter().map(|(id, slave)| (*id, slave.address.clone())).collect()
    }

    /// Adds a slave. The file is on disk when this returns, before the slave's copy can count for an acknowledgement.
    pub fn add(&mut self, id: i64, address: &str, now_ms: u64) {
        if self.slaves.len() >= SLAVES_MAX && !self.slaves.contains_key(&id) {
            return warn!(
                id,
                limit = SLAVES_MAX,
                "the list of slaves is full; after a restart, the master will not wait for this slave"
            );
        }
        let address = checked(address);
        let before = self.slaves.insert(id, Slave { address: address.to_owned(), seen_ms: now_ms });
        if before.is_none_or(|before| before.address != address) {
            self.write();
        }
    }

    /// Removes the slaves that have not been connected for five minutes.
    pub fn forget_absent(&mut self, connected: &[i64], now_ms: u64) {
        for (_, slave) in self.slaves.iter_mut().filter(|(id, _)| connected.contains(id)) {
            slave.seen_ms = now_ms;
        }
        let absent: Vec<i64> = (self.slaves.iter())
            .filter(|(_, slave)| now_ms.saturating_sub(slave.seen_ms) > ABSENT_MAX_MS)
            .map(|(id, _)| *id)
            .collect();
        if !absent.is_empty() {
            info!(slaves = ?absent, "these slaves have been absent for too long; after a restart, the master will no longer wait for them");
            self.remove(|id| absent.contains(&id));
        }
    }

    /// Removes the slaves for whose id `is_removed` holds.
    pub fn remove(&mut self, is_removed: impl Fn(i64) -> bool) {
        let before = self.slaves.len();
        self.slaves.retain(|id, _| !is_removed(*id));
        if self.slaves.len() != before {
            self.write();
        }
    }

    fn write(&self) {
        let mut text = String::new();
        for (id, slave) in &self.slaves {
            let _ = writeln!(text, "{id} {}", slave.address);
        }
        if let Err(error) = in_place(|| write_atomically(&self.path, text.as_bytes())) {
            warn!(path = %self.path.display(), %error, "cannot write the list of slaves; after a restart, the master might not wait for its slaves to reconnect");
        }
    }
}

/// The address that a slave has sent, or an empty one if it cannot be an address.
pub(crate) fn checked(address: &str) -> &str {
    let is_plain =
        address.len() <= ADDRESS_BYTES_MAX && address.bytes().all(|it| it.is_ascii_graphic());
    if is_plain { address } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slave_is_remembered_until_it_has_been_absent_for_five_minutes() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("ferromq")).unwrap();
        let stored = || Roster::read(root.path()).addresses().into_iter().collect::<Vec<_>>();
        let mut roster = Roster::read(root.path());
        roster.add(1, "a:1", 0);
        roster.add(2, "forged\n3 b:2", 0);
        assert_eq!(stored(), [(1, "a:1".to_owned()), (2, String::new())]);
        roster.forget_absent(&[1], ABSENT_MAX_MS);
        assert_eq!(stored().len(), 2);
        roster.forget_absent(&[], ABSENT_MAX_MS + 1);
        assert_eq!(stored(), [(1, "a:1".to_owned())]);
    }
}
