//! The records that belong to the whole cluster: users, roles and quotas.
//!
//! This table has the [`Version`] of each record, also of a deleted one, and the values of the kinds that have no table
//! of their own. In the log, the version of a user or a role follows the events with its contents.

mod progress;
pub(crate) mod stored;
mod version;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::events::Event;
pub use progress::Progress;
use stored::BUCKETS;
pub use stored::{Key, Kind, Stored};
pub use version::{Author, Parts, Version};

/// Limit (Sign-in): Deleted users, roles and quotas that a cluster remembers for absent broker groups.
const DELETED_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub struct Records {
    table: Mutex<Table>,
    generation: AtomicU64,
    pub progress: Progress,
    /// The records that a slave has taken from a master directly, so that its log may lack them.
    pub unlogged: Mutex<BTreeSet<Key>>,
}

#[derive(Debug, Default)]
struct Table {
    entries: BTreeMap<Key, Entry>,
    /// The sum of the fingerprints in each bucket.
    digests: BTreeMap<usize, u64>,
    /// The deleted records, by the number of their entry.
    deleted: BTreeMap<u64, Key>,
}

#[derive(Debug)]
struct Entry {
    version: Version,
    value: Option<String>,
    fingerprint: u64,
    number: u64,
}

impl Table {
    fn insert(&mut self, Stored { key, version, value }: Stored, number: u64) {
        self.remove(&key);
        let fingerprint = version.fingerprint(&format!("{} {}", key.kind as u8, key.name));
        let digest = self.digests.entry(key.bucket()).or_default();
        *digest = digest.wrapping_add(fingerprint);
        if version.is_deleted() {
            self.deleted.insert(number, key.clone());
        }
        self.entries.insert(key, Entry { version, value, fingerprint, number });

        if self.deleted.len() > DELETED_MAX
            && let Some((_, oldest)) = self.deleted.pop_first()
        {
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, key: &Key) {
        let Some(entry) = self.entries.remove(key) else { return };
        let digest = self.digests.entry(key.bucket()).or_default();
        *digest = digest.wrapping_sub(entry.fingerprint);
        self.deleted.remove(&entry.number);
    }
}

impl Records {
    /// A number that grows with each change of a record.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub fn put(&self, stored: &Stored) {
        let mut table = self.table.lock();
        table.insert(stored.clone(), self.generation.fetch_add(1, Ordering::AcqRel));
    }

    /// Notes an event with the contents of a record. At cluster level 1, no version follows it.
    pub(crate) fn follow(&self, event: &Event) {
        match event {
            Event::User(user) => self.note(Kind::User, &user.username, true),
            Event::UserDeleted(name) => self.note(Kind::User, name, false),
            Event::Role(role) => self.note(Kind::Role, &role.name, true),
            Event::RoleDeleted(name) => self.note(Kind::Role, name, false),
            _ => {}
        }
    }

    fn note(&self, kind: Kind, name: &str, exists: bool) {
        let key = Key::new(kind, name);
        let mut table = self.table.lock();
        let number = self.generation.fetch_add(1, Ordering::AcqRel);
        if table.entries.get(&key).is_none_or(|entry| entry.version.exists() != exists) {
            table.insert(Stored { key, version: Version::unstamped(exists), value: None }, number);
        }
    }

    pub fn version(&self, key: &Key) -> Version {
        self.table.lock().entries.get(key).map(|entry| entry.version.clone()).unwrap_or_default()
    }

    /// Whether a user of this name was deleted and has not been created again.
    pub fn is_deleted_user(&self, name: &str) -> bool {
        self.version(&Key::new(Kind::User, name)).is_deleted()
    }

    /// Whether another deletion would displace the oldest one.
    pub fn is_full_of_deletions(&self) -> bool {
        self.table.lock().deleted.len() >= DELETED_MAX
    }

    pub fn value(&self, kind: Kind, name: &str) -> Option<String> {
        self.table.lock().entries.get(&Key::new(kind, name))?.value.clone()
    }

    /// The values of all existing records of a kind, by name.
    pub fn values(&self, kind: Kind) -> BTreeMap<String, String> {
        let table = self.table.lock();
        let all = table.entries.range(Key::new(kind, "")..).take_while(|(key, _)| key.kind == kind);
        all.filter_map(|(key, entry)| Some((key.name.clone(), entry.value.clone()?))).collect()
    }

    /// One number for each bucket. Two groups have the same versions in a bucket if their numbers are equal.
    pub fn digests(&self) -> Vec<u64> {
        let table = self.table.lock();
        (0..BUCKETS).map(|bucket| table.digests.get(&bucket).copied().unwrap_or(0)).collect()
    }

    pub fn fingerprints(&self, bucket: usize) -> Vec<(Key, u64)> {
        let table = self.table.lock();
        let entries = table.entries.iter().filter(|(key, _)| key.bucket() == bucket);
        entries.map(|(key, entry)| (key.clone(), entry.fingerprint)).collect()
    }

    /// The events for a snapshot, around those with the `contents` of users and roles.
    pub(crate) fn events(&self, contents: Vec<Event>) -> Vec<Event> {
        let table = self.table.lock();
        let deletion = |key: &Key| match key.kind {
            Kind::User => Some(Event::UserDeleted(key.name.clone())),
            Kind::Role => Some(Event::RoleDeleted(key.name.clone())),
            Kind::Quota => None,
        };
        let versions = table.entries.iter().filter_map(|(key, Entry { version, value, .. })| {
            let is_implied =
                key.kind != Kind::Quota && *version == Version::unstamped(version.exists());
            let stored =
                || Stored { key: key.clone(), version: version.clone(), value: value.clone() };
            (!is_implied).then(|| Event::Record(Box::new(stored())))
        });
        table.deleted.values().filter_map(deletion).chain(contents).chain(versions).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_deleted_name_is_forgotten_at_the_limit() {
        let records = Records::default();
        (0..=DELETED_MAX).for_each(|number| records.note(Kind::User, &number.to_string(), false));
        records.note(Kind::User, "2", true);
        assert_eq!(["0", "1", "2"].map(|name| records.is_deleted_user(name)), [false, true, false]);
        assert_eq!(records.events(Vec::new())[0], Event::UserDeleted("1".to_owned()));
    }

    #[test]
    fn digests_depend_on_the_versions_and_not_on_their_history() {
        let [one, other] = [(); 2].map(|()| Records::default());
        one.note(Kind::User, "ann", true);
        other.note(Kind::User, "ann", false);
        assert_ne!(one.digests(), other.digests());
        one.note(Kind::User, "ann", false);
        assert_eq!(one.digests(), other.digests());
    }

    #[test]
    fn a_record_keeps_its_stored_form() {
        let line = r#"record {"key":{"kind":"quota","name":"a b"},"version":{"life":2,"stamps":{"value":1887436800000000007}},"value":"{}"}"#;
        let Some(Event::Record(stored)) = Event::read(line) else { panic!("{line}") };
        let records = Records::default();
        records.put(&stored);
        assert_eq!(records.value(Kind::Quota, "a b").as_deref(), Some("{}"));

        let mut text = Vec::new();
        records.events(Vec::new()).iter().for_each(|event| event.write(&mut text));
        assert_eq!(String::from_utf8(text).unwrap().trim_end(), line);
        assert_eq!(records.fingerprints(stored.key.bucket())[0].1, 9_343_266_910_984_156_737);
    }
}
