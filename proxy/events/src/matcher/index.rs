//! The index that finds candidate rules by the values of an event. Each combination of a pattern is
//! indexed under one of its fields, the one that few others share; the matcher then evaluates each
//! candidate in full.

mod ranges;

use std::collections::HashMap;
use std::collections::hash_map::Entry as Slot;

use json::decimal::Decimal;
use smallvec::SmallVec;

use super::scan::Leaf;
use crate::hash::{self, AsIsBuild};
use crate::pattern::fold::folded;
use crate::pattern::predicate::{Anchor, Predicate, Scalar, Wildcard, address, network_key};
use ranges::{Range, Ranges};

/// The maximum number of bytes in the key of a prefix or suffix, and of a substring. The remaining
/// bytes are compared when the candidate is evaluated.
const EDGE_BYTES: usize = 16;
const PART_BYTES: usize = 4;
/// The index is divided into many small hash tables, so that resizing one causes no long pause.
const SHARDS: usize = 256;

/// The kind of an index key: how the key is derived from a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Kind {
    Exact,
    Prefix(u8),
    Suffix(u8),
    /// A substring of this many bytes, at any position.
    Part(u8),
    Folded,
    FoldedPrefix(u8),
    FoldedSuffix(u8),
    /// A network prefix of this many bits, for IPv4 and for IPv6.
    Network4(u8),
    Network6(u8),
}

/// The place in the index where a combination is stored for one predicate.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Access {
    Key(Key),
    Range(Range),
    /// Indexed by the path alone. Every event with a value at that path selects the combination.
    Path,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Key {
    kind: Kind,
    hash: u64,
}

impl Access {
    fn key(&self) -> Option<Key> {
        match self {
            Self::Key(key) => Some(*key),
            _ => None,
        }
    }
}

impl Key {
    /// Whether this is a substring key. It cannot be a second key, because `collect_keys` keeps
    /// only those substrings of a value that have index entries.
    fn is_part(&self) -> bool {
        matches!(self.kind, Kind::Part(_))
    }
}

/// The index lookups that can find one term of a combination.
#[derive(Debug)]
pub(super) struct Way {
    node: u32,
    /// One access for each alternative of the term.
    accesses: Vec<Access>,
    /// An additional key that every matching value has. It can serve as the second key.
    also: Option<Key>,
}

#[derive(Debug, Clone)]
pub(super) struct Index {
    shards: Vec<HashMap<u64, Entries, AsIsBuild>>,
    nodes: Vec<Node>,
    /// The number of entries that are indexed by a path alone.
    by_path: usize,
}

#[derive(Debug, Clone, Default)]
struct Node {
    /// The kinds of keys that are in use at this path, each with a reference count.
    kinds: Vec<(Kind, u32)>,
    ranges: Ranges,
    all: Vec<u32>,
}

/// The id of a combination, and the short hash of a second key that it requires. If an event lacks
/// that key, the combination is not evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    second: u32,
    id: u32,
}

/// The value of `Entry::second` for a combination without a second key.
const NONE: u32 = 0;
/// Up to this many keys are searched linearly.
const FEW: usize = 16;

/// The sorted entries of one key. Most keys have one entry.
#[derive(Debug, Clone)]
enum Entries {
    One(Entry),
    #[expect(
        clippy::box_collection,
        reason = "a vector's three words would be most of a small rule"
    )]
    Many(Box<Vec<Entry>>),
}

impl Entries {
    fn as_slice(&self) -> &[Entry] {
        match self {
            Self::One(entry) => std::slice::from_ref(entry),
            Self::Many(entries) => entries,
        }
    }

    fn insert(&mut self, entry: Entry) {
        if let Self::One(first) = self {
            *self = Self::Many(Box::new(vec![*first]));
        }
        if let Self::Many(entries) = self {
            entries.insert(entries.partition_point(|other| *other < entry), entry);
        }
    }

    /// Removes an entry. Returns whether no entry remains.
    fn remove(&mut self, entry: Entry) -> bool {
        match self {
            Self::One(one) => *one == entry,
            Self::Many(entries) => {
                if let Ok(at) = entries.binary_search(&entry) {
                    entries.remove(at);
                }
                entries.is_empty()
            }
        }
    }

    /// Adds to `found` the combinations whose second key is in `keys`.
    fn select(&self, keys: &[u32], found: &mut impl Extend<u32>) {
        let entries = self.as_slice();
        if entries.len() > 4 * keys.len() {
            for key in keys {
                let start = entries.partition_point(|entry| entry.second < *key);
                let same = entries[start..].iter().take_while(|entry| entry.second == *key);
                found.extend(same.map(|entry| entry.id));
            }
        } else {
            let has = |key: &u32| {
                if keys.len() <= FEW { keys.contains(key) } else { keys.binary_search(key).is_ok() }
            };
            let with = entries.iter().filter(|entry| has(&entry.second));
            found.extend(with.map(|entry| entry.id));
        }
    }
}

impl Index {
    pub(super) fn new() -> Self {
        Self { shards: vec![HashMap::default(); SHARDS], nodes: Vec::new(), by_path: 0 }
    }

    pub(super) fn by_path(&self) -> usize {
        self.by_path
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        let empty =
            |node: &Node| node.kinds.is_empty() && node.ranges.is_empty() && node.all.is_empty();
        self.shards.iter().all(HashMap::is_empty) && self.nodes.iter().all(empty)
    }

    /// Chooses the most selective term, under which the combination is then indexed.
    pub(super) fn best(&self, ways: &[Way]) -> Option<u16> {
        let numbers = 0..u16::try_from(ways.len()).unwrap_or(u16::MAX);
        numbers.min_by_key(|number| self.cost(&ways[usize::from(*number)].accesses))
    }

    /// Estimates how many candidates a term would produce. The value is only useful for comparing
    /// terms.
    fn cost(&self, accesses: &[Access]) -> usize {
        let one = |access: &Access| match access {
            Access::Key(key) => {
                let entries = self.shards[shard(key.hash)].get(&key.hash);
                let kind = match key.kind {
                    Kind::Exact | Kind::Folded | Kind::Network4(32) | Kind::Network6(128) => 1,
                    Kind::Prefix(bytes) | Kind::Suffix(bytes) => 40 >> bytes.min(4),
                    Kind::Part(bytes) => 100 >> bytes.min(4),
                    _ => 20,
                };
                entries.map_or(0, |entries| entries.as_slice().len()) + kind
            }
            Access::Range(_) => 10_000,
            Access::Path => 1_000_000,
        };

        accesses.iter().map(one).fold(0, usize::saturating_add)
    }

    /// Indexes combination `id` under its term number `by`.
    pub(super) fn insert(&mut self, ways: &[Way], by: u16, id: u32) {
        let second = second(ways, by);
        if let Some((node, key)) = second {
            self.node(node).acquire_kind(key.kind);
        }

        let entry = Entry { second: second.map_or(NONE, |(_, key)| short(key.hash)), id };
        let Way { node, accesses, .. } = &ways[usize::from(by)];
        for access in accesses {
            match access {
                Access::Key(key) => {
                    self.node(*node).acquire_kind(key.kind);
                    match self.shards[shard(key.hash)].entry(key.hash) {
                        Slot::Occupied(mut entries) => entries.get_mut().insert(entry),
                        Slot::Vacant(slot) => drop(slot.insert(Entries::One(entry))),
                    }
                }
                Access::Range(range) => self.node(*node).ranges.insert(*range, id),
                Access::Path => {
                    self.node(*node).all.push(id);
                    self.by_path += 1;
                }
            }
        }
    }

    pub(super) fn remove(&mut self, ways: &[Way], by: u16, id: u32) {
        let second = second(ways, by);
        if let Some((node, key)) = second {
            self.node(node).release_kind(key.kind);
        }

        let entry = Entry { second: second.map_or(NONE, |(_, key)| short(key.hash)), id };
        let Way { node, accesses, .. } = &ways[usize::from(by)];
        for access in accesses {
            match access {
                Access::Key(key) => {
                    self.node(*node).release_kind(key.kind);
                    if let Slot::Occupied(mut entries) =
                        self.shards[shard(key.hash)].entry(key.hash)
                        && entries.get_mut().remove(entry)
                    {
                        entries.remove();
                    }
                }
                Access::Range(range) => self.node(*node).ranges.remove(range, id),
                Access::Path => {
                    let all = &mut self.node(*node).all;
                    if let Some(at) = all.iter().position(|other| *other == id) {
                        all.swap_remove(at);
                        self.by_path -= 1;
                    }
                }
            }
        }
    }

    fn node(&mut self, node: u32) -> &mut Node {
        let at = node as usize;
        if self.nodes.len() <= at {
            self.nodes.resize_with(at + 1, Node::default);
        }
        &mut self.nodes[at]
    }

    /// Adds to `found` the candidates: the combinations that an event with these values may match.
    pub(super) fn find(&self, leaves: &[Leaf<'_>], found: &mut impl Extend<u32>) {
        let mut keys: SmallVec<u64, 32> = SmallVec::new();
        for leaf in leaves {
            self.collect_keys(leaf, &mut keys, found);
        }

        let mut seconds: SmallVec<u32, 32> = SmallVec::new();
        seconds.push(NONE);
        seconds.extend(keys.iter().map(|key| short(*key)));
        if seconds.len() > FEW {
            seconds.sort_unstable();
            seconds.dedup();
        }

        for key in &keys {
            if let Some(entries) = self.shards[shard(*key)].get(key) {
                entries.select(&seconds, found);
            }
        }
    }

    /// Adds the index keys of a value to `keys`. Adds to `found` the combinations that need no key:
    /// those indexed by path or by numeric range.
    fn collect_keys(
        &self,
        leaf: &Leaf<'_>,
        keys: &mut impl Extend<u64>,
        found: &mut impl Extend<u32>,
    ) {
        let Some(node) = self.nodes.get(leaf.node as usize) else { return };
        found.extend(node.all.iter().copied());

        let exact = node.kinds.iter().any(|(kind, _)| *kind == Kind::Exact);
        let plain = |bytes: &[u8]| exact.then(|| key(leaf.node, Kind::Exact, bytes).hash);
        match leaf.scalar() {
            Scalar::Text(text) => {
                if !node.ranges.is_empty()
                    && let Some(number) = Decimal::of_text(text)
                {
                    node.ranges.find(&number, found);
                }

                let mut fold = None;
                for (kind, _) in &node.kinds {
                    let Kind::Part(size) = kind else {
                        texts(*kind, text, &mut fold, &mut |kind, bytes| {
                            keys.extend([key(leaf.node, kind, bytes).hash]);
                        });
                        continue;
                    };
                    // A long string has many substrings, so keep only those that are in the index.
                    let parts = text.as_bytes().windows(usize::from(*size));
                    let parts = parts.map(|part| key(leaf.node, *kind, part).hash);
                    let mut known: SmallVec<u64, 32> =
                        parts.filter(|key| self.shards[shard(*key)].contains_key(key)).collect();
                    known.sort_unstable();
                    known.dedup();
                    keys.extend(known);
                }
            }
            Scalar::Number(number) => {
                keys.extend(plain(&number.key()));
                node.ranges.find(&number, found);
            }
            Scalar::Null => keys.extend(plain(&[0])),
            Scalar::Bool(truth) => keys.extend(plain(&[1, u8::from(truth)])),
        }
    }
}

impl Node {
    fn acquire_kind(&mut self, kind: Kind) {
        match self.kinds.iter_mut().find(|(known, _)| *known == kind) {
            Some((_, count)) => *count += 1,
            None => self.kinds.push((kind, 1)),
        }
    }

    fn release_kind(&mut self, kind: Kind) {
        if let Some(at) = self.kinds.iter().position(|(known, _)| *known == kind) {
            self.kinds[at].1 -= 1;
            if self.kinds[at].1 == 0 {
                self.kinds.remove(at);
            }
        }
    }
}

/// Chooses the second key: one that an event must have in addition to the key under which the
/// combination is indexed.
fn second(ways: &[Way], by: u16) -> Option<(u32, Key)> {
    let by = usize::from(by);
    let others = ways.iter().enumerate().filter(|(number, _)| *number != by);
    let mut keys = others.filter_map(|(_, way)| match way.accesses[..] {
        [Access::Key(key)] if !key.is_part() => Some((way.node, key)),
        _ => None,
    });
    keys.next().or_else(|| Some((ways[by].node, ways[by].also?)))
}

/// Shortens a hash to 32 bits. The result is never [`NONE`].
fn short(hash: u64) -> u32 {
    (hash >> 8) as u32 | 1
}

/// Calls `each` with the bytes that form a string's key of this kind, if it has one. `fold` caches
/// the case-folded string.
fn texts(kind: Kind, text: &str, fold: &mut Option<String>, each: &mut impl FnMut(Kind, &[u8])) {
    let bytes = text.as_bytes();
    match kind {
        Kind::Exact => each(kind, bytes),
        Kind::Prefix(size) => {
            if let Some(start) = bytes.get(..usize::from(size)) {
                each(kind, start);
            }
        }
        Kind::Suffix(size) => {
            if let Some(at) = bytes.len().checked_sub(usize::from(size)) {
                each(kind, &bytes[at..]);
            }
        }
        Kind::Part(_) => {}
        Kind::Folded | Kind::FoldedPrefix(_) | Kind::FoldedSuffix(_) => {
            let bytes = fold.get_or_insert_with(|| folded(text)).as_bytes();
            match kind {
                Kind::FoldedPrefix(size) => {
                    if let Some(start) = bytes.get(..usize::from(size)) {
                        each(kind, start);
                    }
                }
                Kind::FoldedSuffix(size) => {
                    if let Some(at) = bytes.len().checked_sub(usize::from(size)) {
                        each(kind, &bytes[at..]);
                    }
                }
                _ => each(kind, bytes),
            }
        }
        Kind::Network4(bits) | Kind::Network6(bits) => {
            if let Some(address) = address(text)
                && address.is_ipv4() == matches!(kind, Kind::Network4(_))
                && let Ok(network) = ipnet::IpNet::new(address, bits)
            {
                each(kind, &network_key(&network));
            }
        }
    }
}

fn shard(hash: u64) -> usize {
    // Use the middle bits, because the hash tables use the highest and the lowest.
    (hash >> 40) as usize % SHARDS
}

fn key(node: u32, kind: Kind, bytes: &[u8]) -> Key {
    let (kind_number, size) = match kind {
        Kind::Exact => (0, 0),
        Kind::Prefix(size) => (1, size),
        Kind::Suffix(size) => (2, size),
        Kind::Part(size) => (3, size),
        Kind::Folded => (4, 0),
        Kind::FoldedPrefix(size) => (5, size),
        Kind::FoldedSuffix(size) => (6, size),
        Kind::Network4(bits) => (7, bits),
        Kind::Network6(bits) => (8, bits),
    };

    let space = u64::from(node) << 16 | kind_number << 8 | u64::from(size);
    Key { kind, hash: hash::bytes(space, bytes) }
}

/// The lookup for a term that requires one exact string.
pub(super) fn text(node: u32, text: &str) -> Way {
    let key = key(node, Kind::Exact, text.as_bytes());
    Way { node, accesses: vec![Access::Key(key)], also: None }
}

/// The hash of the exact key for a string at a path.
pub(super) fn hash(node: u32, text: &str) -> u64 {
    key(node, Kind::Exact, text.as_bytes()).hash
}

/// The lookups for a field with the alternatives `any`.
pub(super) fn way(node: u32, any: &[Predicate]) -> Way {
    let accesses = any.iter().map(|predicate| access(node, predicate)).collect();
    let keys = match any {
        [Predicate::Wildcard(wildcard)] => wildcard_keys(node, wildcard),
        [Predicate::All(all)] => all_keys(node, all),
        _ => Vec::new(),
    };
    Way { node, accesses, also: keys.into_iter().skip(1).find(|key| !key.is_part()) }
}

fn access(node: u32, predicate: &Predicate) -> Access {
    let exact = |bytes: &[u8]| Access::Key(key(node, Kind::Exact, bytes));
    match predicate {
        Predicate::Null => exact(&[0]),
        Predicate::Bool(truth) => exact(&[1, u8::from(*truth)]),
        Predicate::Number(number) => exact(&number.key()),
        Predicate::Text(text) => exact(text.as_bytes()),
        Predicate::Prefix(text) => edge(node, Kind::Prefix, text, true),
        Predicate::Suffix(text) => edge(node, Kind::Suffix, text, false),
        Predicate::Contains(text) => part(node, text),
        Predicate::IgnoreCase(anchor, text) => folded_access(node, *anchor, text),
        // For an ASCII pattern, every string that matches by Amazon's rule also matches by ours, so
        // the same key finds it.
        Predicate::IgnoreCaseAws(anchor, text) if text.is_ascii() => {
            folded_access(node, *anchor, &text.to_ascii_lowercase())
        }
        Predicate::Wildcard(wildcard) => first(&wildcard_keys(node, wildcard)),
        Predicate::Numeric { bounds, .. } => Range::of(bounds).map_or(Access::Path, Access::Range),
        Predicate::Cidr(network) => {
            let bits = network.prefix_len();
            let kind =
                if network.addr().is_ipv4() { Kind::Network4(bits) } else { Kind::Network6(bits) };
            Access::Key(key(node, kind, &network_key(network)))
        }
        Predicate::All(all) => first(&all_keys(node, all)),
        Predicate::IgnoreCaseAws(..)
        | Predicate::Regex(_)
        | Predicate::Exists
        | Predicate::AnythingBut(_) => Access::Path,
    }
}

/// The access for a prefix if `first` is true, and otherwise for a suffix.
fn edge(node: u32, kind: fn(u8) -> Kind, text: &str, first: bool) -> Access {
    let bytes = text.as_bytes();
    let size = bytes.len().min(EDGE_BYTES);
    if size == 0 {
        return Access::Path;
    }
    let edge = if first { &bytes[..size] } else { &bytes[bytes.len() - size..] };
    Access::Key(key(node, kind(size as u8), edge))
}

/// The access for a substring. It uses the last bytes, which differ more often than the first.
fn part(node: u32, text: &str) -> Access {
    let part = &text.as_bytes()[text.len().saturating_sub(PART_BYTES)..];
    if part.is_empty() {
        Access::Path
    } else {
        Access::Key(key(node, Kind::Part(part.len() as u8), part))
    }
}

fn folded_access(node: u32, anchor: Anchor, text: &str) -> Access {
    match anchor {
        Anchor::Whole => Access::Key(key(node, Kind::Folded, text.as_bytes())),
        Anchor::Start => edge(node, Kind::FoldedPrefix, text, true),
        Anchor::End => edge(node, Kind::FoldedSuffix, text, false),
    }
}

/// The keys of a wildcard pattern, the most selective first.
fn wildcard_keys(node: u32, Wildcard(parts): &Wildcard) -> Vec<Key> {
    let (Some(start), Some(end)) = (parts.first(), parts.last()) else { return Vec::new() };
    if parts.len() == 1 {
        return vec![key(node, Kind::Exact, start.as_bytes())];
    }

    let middle = parts[1..parts.len() - 1].iter().max_by_key(|part| part.len());
    let middle = middle.map_or("", |part| &**part);
    let mut keys = vec![
        (start.len(), edge(node, Kind::Prefix, start, true)),
        (end.len(), edge(node, Kind::Suffix, end, false)),
        (middle.len().min(PART_BYTES), part(node, middle)),
    ];

    keys.sort_by_key(|(length, _)| std::cmp::Reverse(*length));
    keys.into_iter().filter_map(|(_, access)| access.key()).collect()
}

fn all_keys(node: u32, all: &[Predicate]) -> Vec<Key> {
    all.iter().filter_map(|predicate| access(node, predicate).key()).collect()
}

fn first(keys: &[Key]) -> Access {
    keys.first().map_or(Access::Path, |key| Access::Key(*key))
}
