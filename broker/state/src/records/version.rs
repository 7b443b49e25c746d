//! The version of a record, and the rule by which two copies merge in any order.
//!
//! A record has *lives*: each deletion and each creation begins the next one, and a later life replaces an earlier one
//! entirely. No clock can therefore undo a deletion. Within a life, each *part* of the record, such as a password or the
//! entries for one resource, has the stamp of its last change. A stamp is higher than the one that it replaces, so clocks
//! decide only between two changes of one part by groups that have not met in between.
//!
//! A part that was stored at cluster level 1 has no stamp. It loses to any change, and never replaces another copy.

use std::collections::{BTreeMap, BTreeSet};

use protocol::fnv;
use serde::{Deserialize, Serialize};

/// The names and values of the parts of a record. A deleted record has none.
pub type Parts = Vec<(String, String)>;

/// The life of a record that a broker has created from its configuration. It gives way to any other.
const SEEDED: u64 = 1;
/// Later lives are even while the record exists, and odd while it is deleted.
const CREATED: u64 = 2;
const DELETED: u64 = 3;

/// A stamp is a time in milliseconds, followed by this many bits for the broker group.
const ORIGIN_BITS: u32 = 20;
const TIME_MAX_MS: u64 = (1 << 42) - 1;
/// The stamps of seeded records count down from here in seconds, so that the first seed wins.
const SEED_TIME: u64 = 1 << 33;
/// Limit (Sign-in): Removed entries and members that a user or a role remembers for absent broker groups.
const REMOVED_MAX: usize = 1000;

/// The default is the version of a record that has never existed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Version {
    life: u64,
    /// By the name of the part. A removed part keeps its stamp.
    stamps: BTreeMap<String, u64>,
}

/// The broker group that makes a change, and its time.
#[derive(Debug, Clone, Copy)]
pub struct Author<'a> {
    pub group: &'a str,
    pub now_ms: i64,
}

impl Author<'_> {
    fn stamp(self, time: u64) -> u64 {
        (time.min(TIME_MAX_MS) << ORIGIN_BITS) | origin(self.group)
    }

    fn time(self) -> u64 {
        u64::try_from(self.now_ms).unwrap_or(0)
    }
}

fn origin(group: &str) -> u64 {
    u64::from(fnv::hash32(group.bytes())) % (1 << ORIGIN_BITS)
}

fn by_name(parts: &Parts) -> BTreeMap<&str, &str> {
    parts.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

impl Version {
    /// The version of a record that was stored without one.
    pub fn unstamped(exists: bool) -> Self {
        Self { life: if exists { CREATED } else { DELETED }, stamps: BTreeMap::new() }
    }

    pub fn seeded(parts: &Parts, author: Author<'_>) -> Self {
        let stamp = author.stamp(SEED_TIME.saturating_sub(author.time() / 1000));
        Self { life: SEEDED, stamps: parts.iter().map(|(name, _)| (name.clone(), stamp)).collect() }
    }

    pub fn exists(&self) -> bool {
        self.life > 0 && !self.is_deleted()
    }

    pub fn is_deleted(&self) -> bool {
        self.life >= DELETED && self.life % 2 == 1
    }

    pub fn is_seeded(&self) -> bool {
        self.life == SEEDED
    }

    /// Whether a group other than this one has made the last change.
    pub fn is_from_other_than(&self, group: &str) -> bool {
        self.stamps.values().max().is_some_and(|stamp| stamp % (1 << ORIGIN_BITS) != origin(group))
    }

    /// The version after a change. The `named` parts get a stamp even if they keep their value, because another group
    /// may have a different one.
    pub fn changed(&self, before: &Parts, after: &Parts, named: &[&str], by: Author<'_>) -> Self {
        if after.is_empty() {
            let life = if self.exists() { self.life.max(CREATED) | 1 } else { self.life };
            return Self { life, stamps: BTreeMap::new() };
        }

        let life = self.life.saturating_add(u64::from(self.is_deleted())).max(CREATED);
        let mut next = Self { life, stamps: self.stamps.clone() };
        let old = by_name(before);
        let new = by_name(after);
        let differing = old.keys().chain(new.keys()).filter(|it| old.get(*it) != new.get(*it));
        let names: BTreeSet<&str> = differing.chain(named).copied().collect();
        if names.is_empty() {
            return self.clone();
        }

        let last = self.stamps.values().max().map_or(0, |stamp| stamp >> ORIGIN_BITS);
        let stamp = by.stamp(by.time().max(last + 1));
        next.stamps.extend(names.into_iter().map(|name| (name.to_owned(), stamp)));
        next.forget_oldest_removals(after);
        next
    }

    /// The result of merging `other`, with its parts, into this copy. `None` if it has nothing new.
    pub fn merged(&self, own: &Parts, other: &Self, theirs: &Parts) -> Option<(Self, Parts)> {
        if other.life != self.life {
            return (other.life > self.life).then(|| (other.clone(), theirs.clone()));
        }

        let is_newer = |name: &str| other.stamps.get(name) > self.stamps.get(name);
        let mut own_values = by_name(own);
        own_values.retain(|name, _| !is_newer(name));
        // The order of the other copy comes first, so that both list the entries of a policy alike.
        let mut parts = Parts::new();
        for (name, value) in theirs {
            let newer = is_newer(name).then_some(value.as_str());
            let value = newer.or_else(|| own_values.remove(name.as_str()));
            parts.extend(value.map(|value| (name.clone(), value.to_owned())));
        }
        parts
            .extend(own.iter().filter(|(name, _)| own_values.contains_key(name.as_str())).cloned());

        let mut next = self.clone();
        let newer = other.stamps.iter().filter(|(name, _)| is_newer(name));
        next.stamps.extend(newer.map(|(name, stamp)| (name.clone(), *stamp)));
        next.forget_oldest_removals(&parts);
        (next != *self).then_some((next, parts))
    }

    fn forget_oldest_removals(&mut self, parts: &Parts) {
        let present = by_name(parts);
        let removed = self.stamps.iter().filter(|(name, _)| !present.contains_key(name.as_str()));
        let mut removed = Vec::from_iter(removed.map(|(name, stamp)| (*stamp, name.clone())));
        removed.sort_unstable();
        for (_, name) in removed.iter().rev().skip(REMOVED_MAX) {
            self.stamps.remove(name);
        }
    }

    /// The hash by which masters compare their copies of the record with this `label`.
    pub fn fingerprint(&self, label: &str) -> u64 {
        let stamps = self
            .stamps
            .iter()
            .flat_map(|(name, stamp)| name.bytes().chain([0xff]).chain(stamp.to_be_bytes()));
        let hash = fnv::hash128(label.bytes().chain(self.life.to_be_bytes()).chain(stamps));
        // Fingerprints are added up, and the low bits alone would let two opposite changes cancel out.
        (hash >> 64) as u64 ^ hash as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;
    const ON_TIME: Author<'static> = Author { group: "a", now_ms: 1_800_000_000_000 };
    const FAST: Author<'static> = Author { group: "b", now_ms: ON_TIME.now_ms + HOUR_MS };

    type Replica = (Version, Parts);

    /// Reads `name=value name=value`.
    fn parts(text: &str) -> Parts {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    fn change(copy: &Replica, to: &str, by: Author<'_>) -> Replica {
        (copy.0.changed(&copy.1, &parts(to), &[], by), parts(to))
    }

    fn merge(own: &Replica, other: &Replica) -> Replica {
        own.0.merged(&own.1, &other.0, &other.1).unwrap_or_else(|| own.clone())
    }

    #[track_caller]
    fn check(one: &Replica, other: &Replica, expected: &str) {
        let [left, right] = [merge(one, other), merge(other, one)];
        assert_eq!(left.0, right.0);
        assert_eq!(by_name(&left.1), by_name(&parts(expected)));
        assert_eq!(by_name(&right.1), by_name(&left.1));
        assert_eq!(left.0.merged(&left.1, &other.0, &other.1), None);
    }

    #[test]
    fn a_change_replaces_what_it_has_seen_whatever_the_clocks_say() {
        let first = change(&Replica::default(), "secret=old", FAST);
        check(&first, &change(&first, "secret=new", ON_TIME), "secret=new");
    }

    #[test]
    fn a_deletion_wins_over_a_later_change_of_an_absent_group() {
        let first = change(&Replica::default(), "secret=old topic=pub", ON_TIME);
        let deleted = change(&first, "", ON_TIME);
        let changed = change(&first, "secret=new topic=pub", FAST);
        check(&deleted, &changed, "");
        check(&change(&deleted, "secret=third", ON_TIME), &changed, "secret=third");
    }

    #[test]
    fn changes_of_different_parts_are_both_kept() {
        let first = change(&Replica::default(), "secret=old x=pub", ON_TIME);
        let revoked = change(&first, "secret=new", ON_TIME);
        check(&revoked, &change(&first, "secret=old x=pub y=sub", FAST), "secret=new y=sub");
    }

    #[test]
    fn a_named_part_wins_although_it_has_kept_its_value() {
        let disabled = change(&Replica::default(), "status=off", ON_TIME);
        let enabled = change(&disabled, "status=on", ON_TIME);
        let again = disabled.0.changed(&disabled.1, &disabled.1, &["status"], FAST);
        check(&enabled, &(again, disabled.1), "status=off");
    }

    #[test]
    fn a_seed_gives_way_to_everything_but_a_later_seed() {
        let seed = |text, by| (Version::seeded(&parts(text), by), parts(text));
        let first = seed("secret=first", ON_TIME);
        check(&first, &seed("secret=second", FAST), "secret=first");
        check(&first, &(Version::unstamped(true), parts("secret=kept")), "secret=kept");
        check(&first, &change(&first, "", ON_TIME), "");
        check(&seed("secret=second", FAST), &change(&first, "secret=new", ON_TIME), "secret=new");
    }

    #[test]
    fn copies_without_stamps_are_spread_but_replace_none() {
        let [one, other] =
            ["secret=one", "secret=other"].map(|it| (Version::unstamped(true), parts(it)));
        check(&one, &Replica::default(), "secret=one");
        check(&one, &(Version::unstamped(false), Parts::new()), "");
        assert_eq!(merge(&one, &other), one);
        check(&change(&one, "secret=new", ON_TIME), &other, "secret=new");
    }

    #[test]
    fn only_the_newest_removals_are_remembered() {
        let mut copy = Replica::default();
        for number in 0..REMOVED_MAX + 5 {
            copy = change(&copy, &format!("{number}=pub"), ON_TIME);
        }
        assert_eq!(copy.0.stamps.len(), REMOVED_MAX + 1);
        assert!(!copy.0.stamps.contains_key("0"));
    }
}
