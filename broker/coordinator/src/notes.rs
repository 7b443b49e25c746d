//! The metadata texts of a group's committed offsets. The offsets themselves are on the brokers of
//! their queues.

use std::collections::{BTreeMap, BTreeSet};

use crate::messages::{Error, Note, encode};

/// The limit for the JSON of all notes of a group.
const BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Debug, Default)]
pub struct Notes {
    /// By `TOPIC/PARTITION`.
    pub all: BTreeMap<String, Note>,
    /// The keys that have changed. The driver stores them, and clears this set.
    pub unsaved: BTreeSet<String>,
    bytes: usize,
}

impl Notes {
    /// Sets a note, or removes it if its text is empty.
    pub fn set(&mut self, note: &Note) -> Result<(), Error> {
        let key = format!("{}/{}", note.topic, note.partition);
        let old = self.all.get(&key);
        let new = Some(note).filter(|note| !note.text.is_empty());
        if old == new {
            return Ok(());
        }

        let [removed, added] = [old, new].map(|note| note.map_or(0, |note| encode(note).len()));
        if self.bytes - removed + added > BYTES_MAX {
            return Err(Error::NotesTooLarge);
        }

        self.bytes = self.bytes - removed + added;
        self.all.remove(&key);
        self.all.extend(new.map(|note| (key.clone(), note.clone())));
        self.unsaved.insert(key);
        Ok(())
    }
}
