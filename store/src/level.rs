//! The cluster level of a store, in the file `level`.
//!
//! The file is durable before the log has any form of its level, and is read before anything else. A program therefore
//! refuses a store that it would misread, and changes nothing in it.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use machine::atomic_file::write_atomically;
use parking_lot::Mutex;
use protocol::level::Level;
use tracing::info;

use crate::error::OpenError;
use crate::migration;

/// A store without this file has the first level.
pub const LEVEL_FILE: &str = "level";

#[derive(Debug)]
pub(crate) struct StoredLevel {
    number: AtomicU32,
    raising: Mutex<()>,
}

impl StoredLevel {
    /// Fails if this program does not support the level of the store.
    pub(crate) fn open(root: &Path) -> Result<Self, OpenError> {
        let level = read(root).map_err(OpenError::io("read", root.join(LEVEL_FILE)))?;
        let admitted = level.admit(Level::NEWEST).map_err(io::Error::other);
        admitted.map_err(OpenError::io("open", root))?;
        Ok(Self { number: AtomicU32::new(level.0), raising: Mutex::default() })
    }

    pub(crate) fn get(&self) -> Level {
        Level(self.number.load(Ordering::Acquire))
    }

    pub(crate) fn raise(&self, root: &Path, level: Level) -> io::Result<()> {
        let _raising = self.raising.lock();
        if level > self.get() {
            write_level(root, level)?;
            self.number.store(level.0, Ordering::Release);
            info!(%level, "the store has a new cluster level");
        }
        Ok(())
    }
}

pub(crate) fn read(root: &Path) -> io::Result<Level> {
    match std::fs::read_to_string(root.join(LEVEL_FILE)) {
        Ok(text) => text.trim().parse().map_err(io::Error::other),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Level::FIRST),
        Err(error) => Err(error),
    }
}

/// Gives a level to a store that is being restored.
pub fn write_level(root: &Path, level: Level) -> io::Result<()> {
    if level > read(root)? {
        write_atomically(&root.join(LEVEL_FILE), format!("{level}\n").as_bytes())?;
    }
    migration::bar_first_level(root, level)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Clock, Config, Store};

    fn open(root: &Path) -> Result<std::sync::Arc<Store>, OpenError> {
        Store::open(Config { maintenance: false, ..Config::new(root, Clock::new(|| 0, || 0)) })
    }

    /// Release 0.5.0 opens a store only if `ferromq/cut` is absent or a number.
    fn opens_at_the_first_level(root: &Path) -> bool {
        let text = std::fs::read_to_string(root.join("ferromq/cut"));
        text.map_or(true, |text| text.trim().parse::<u64>().is_ok())
    }

    #[test]
    fn a_raised_level_outlasts_a_truncation_and_the_loss_of_derived_files() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let store = open(root).unwrap();
        assert_eq!(store.level(), Level::FIRST);
        assert!(opens_at_the_first_level(root));

        store.raise_level(Level::NEWEST).unwrap();
        store.raise_level(Level::FIRST).unwrap();
        assert!(!opens_at_the_first_level(root));
        drop(store);

        Store::truncate(root, 0).unwrap();
        assert!(!opens_at_the_first_level(root));
        assert_eq!(crate::log::truncation::wanted(root).unwrap(), Some(0));
        assert_eq!(open(root).unwrap().level(), Level::NEWEST);
        assert_eq!(crate::log::truncation::wanted(root).unwrap(), None);
        assert!(!opens_at_the_first_level(root));

        std::fs::remove_dir_all(root.join("ferromq")).unwrap();
        assert_eq!(open(root).unwrap().level(), Level::NEWEST);
        assert!(!opens_at_the_first_level(root));
    }

    #[test]
    fn a_store_of_a_later_level_is_refused_before_anything_is_written() {
        let folder = tempfile::tempdir().unwrap();
        let later = Level::NEWEST.0 + 1;
        std::fs::write(folder.path().join(LEVEL_FILE), format!("{later}\n")).unwrap();

        let refusal = open(folder.path()).unwrap_err().to_string();
        assert!(refusal.contains(&format!("has cluster level {later}")), "{refusal}");
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
