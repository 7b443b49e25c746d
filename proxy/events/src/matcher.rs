//! Matches an event against many rules at once.
//!
//! A pattern expands into combinations: lists of terms that must all hold. Each combination is
//! indexed by one term, and evaluated in full only if the index selects it. The time for an event
//! therefore grows with the number of rules that nearly match, not with the number of all rules.
//! Adding or removing a rule updates a few small tables and never rebuilds the index.
//!
//! The index has the most selective term, together with the hash of a second required value. An
//! event is scanned once, only along the paths that some rule uses. The scan numbers array
//! elements, so that values from different elements are not combined. Only arrays inside arrays,
//! `exists: false` inside arrays and `$not` need the whole event.

mod index;
mod paths;
mod scan;
mod values;

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::sync::Arc;

use smallvec::SmallVec;

use crate::event::Event;
use crate::filter::Filter;
use crate::pattern::Dialect;
use crate::pattern::predicate::{Predicate, Scalar};
use crate::pattern::tree::Term;
use index::Index;
use paths::{Paths, ROOT};
use values::{EventValues, Found, Together};

const SHARDS: usize = 64;

/// The filters of a set of rules, by rule id.
#[derive(Debug, Clone)]
pub struct Matcher<Id> {
    ferro: RuleSet<Id>,
    /// Amazon's patterns are kept apart, because they see the event in Amazon's format.
    aws: RuleSet<Id>,
}

/// The rules that share one view of an event.
#[derive(Debug, Clone)]
struct RuleSet<Id> {
    dialect: Dialect,
    hasher: RandomState,
    ids: Vec<HashMap<Id, u32>>,
    rules: Slots<Rule<Id>>,
    combinations: Slots<Combination>,
    paths: Paths,
    index: Index,
    /// Combinations that require no value. They cannot be indexed, so they are evaluated for every
    /// event.
    always: Vec<u32>,
}

#[derive(Debug, Clone)]
struct Rule<Id> {
    id: Id,
    /// Most rules have one combination.
    combinations: SmallVec<u32, 2>,
}

#[derive(Debug, Clone)]
struct Combination {
    rule: u32,
    /// The term under which the combination is indexed, as a position in the result of
    /// `Body::ways`.
    access: Option<u16>,
    body: Body,
}

#[derive(Debug, Clone)]
enum Body {
    /// The compact form for the most common case: each path must equal one string.
    Texts(Texts),
    Terms(Box<[(u32, Term)]>),
    /// A filter that is not a pattern. It is evaluated for every event.
    Filter(Arc<Filter>),
}

impl<Id> Default for Matcher<Id> {
    fn default() -> Self {
        Self { ferro: RuleSet::new(Dialect::Ferro), aws: RuleSet::new(Dialect::Aws) }
    }
}

impl<Id: Clone + Eq + Hash> Matcher<Id> {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn len(&self) -> usize {
        self.ferro.rules.len() + self.aws.rules.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of combinations that no value of an event selects, such as those with only
    /// `anything-but`, `exists` or regular expressions. Each is evaluated for many events, so a bus
    /// may limit them.
    pub fn unselective(&self) -> usize {
        [&self.ferro, &self.aws].iter().map(|set| set.always.len() + set.index.by_path()).sum()
    }

    /// Adds a rule, or replaces its filter.
    pub fn insert(&mut self, id: Id, filter: impl Into<Filter>) {
        self.remove(&id);
        let filter = filter.into();
        match &filter {
            Filter::Pattern(pattern) if pattern.dialect() == Dialect::Aws => {
                self.aws.insert(id, filter)
            }
            _ => self.ferro.insert(id, filter),
        }
    }

    /// Removes a rule. Returns whether the rule existed.
    pub fn remove(&mut self, id: &Id) -> bool {
        self.ferro.remove(id) || self.aws.remove(id)
    }

    /// The rules whose filters match the event, each once.
    pub fn matches(&self, event: &Event) -> Vec<Id> {
        let mut ids = Vec::new();
        for set in [&self.ferro, &self.aws] {
            if set.rules.len() > 0 {
                set.add_matches(event, &mut ids);
            }
        }
        ids
    }
}

impl<Id> RuleSet<Id> {
    fn new(dialect: Dialect) -> Self {
        Self {
            dialect,
            hasher: RandomState::new(),
            ids: (0..SHARDS).map(|_| HashMap::new()).collect(),
            rules: Slots::default(),
            combinations: Slots::default(),
            paths: Paths::new(),
            index: Index::new(),
            always: Vec::new(),
        }
    }
}

impl<Id: Clone + Eq + Hash> RuleSet<Id> {
    fn insert(&mut self, id: Id, filter: Filter) {
        let rule = self.rules.next();
        let combinations = match filter {
            Filter::Pattern(pattern) => {
                let combinations = pattern.combinations().into_iter();
                combinations.map(|terms| self.add_combination(rule, terms)).collect()
            }
            filter => {
                let body = Body::Filter(Arc::new(filter));
                let at = self.combinations.put(Combination { rule, access: None, body });
                self.always.push(at);
                SmallVec::from([at])
            }
        };

        let shard = self.shard(&id);
        self.ids[shard].insert(id.clone(), rule);
        self.rules.put(Rule { id, combinations });
    }

    fn remove(&mut self, id: &Id) -> bool {
        let shard = self.shard(id);
        let Some(rule) = self.ids[shard].remove(id) else { return false };
        if let Some(rule) = self.rules.take(rule) {
            for combination in &rule.combinations {
                self.remove_combination(*combination);
            }
        }
        true
    }

    fn add_matches(&self, event: &Event, ids: &mut Vec<Id>) {
        let leaves = scan::scan(event, self.dialect, &self.paths);
        let values = EventValues::new(event, self.dialect, leaves);

        let mut candidates: SmallVec<u32, 32> = SmallVec::from(&self.always[..]);
        self.index.find(values.leaves(), &mut candidates);
        if candidates.len() > 1 {
            candidates.sort_unstable();
            candidates.dedup();
        }

        let mut rules: SmallVec<u32, 32> = candidates
            .iter()
            .filter_map(|at| self.combinations.get(*at))
            .filter(|combination| self.holds(combination, &values))
            .map(|combination| combination.rule)
            .collect();
        if rules.len() > 1 {
            rules.sort_unstable();
            rules.dedup();
        }

        ids.extend(rules.iter().filter_map(|rule| Some(self.rules.get(*rule)?.id.clone())));
    }

    fn shard(&self, id: &Id) -> usize {
        self.hasher.hash_one(id) as usize % SHARDS
    }

    /// Indexes one combination of a rule, and returns its number.
    fn add_combination(&mut self, rule: u32, terms: Vec<Term>) -> u32 {
        let terms: Box<[(u32, Term)]> = terms
            .into_iter()
            .map(|term| match &term {
                Term::Is(field) | Term::Absent(field) => (self.paths.acquire(&field.path), term),
                Term::Not(..) => (ROOT, term),
            })
            .collect();
        let body = Texts::of(&terms).map_or(Body::Terms(terms), Body::Texts);

        let at = self.combinations.next();
        let ways = body.ways();
        let access = self.index.best(&ways);
        match access {
            Some(by) => self.index.insert(&ways, by, at),
            None => self.always.push(at),
        }
        self.combinations.put(Combination { rule, access, body })
    }

    fn remove_combination(&mut self, at: u32) {
        let Some(combination) = self.combinations.take(at) else { return };
        match combination.access {
            Some(by) => self.index.remove(&combination.body.ways(), by, at),
            None => self.always.retain(|other| *other != at),
        }

        match &combination.body {
            Body::Texts(texts) => {
                for (node, _) in texts.iter() {
                    self.paths.release(node);
                }
            }
            Body::Terms(terms) => {
                for (node, _) in terms.iter().filter(|(_, term)| !matches!(term, Term::Not(..))) {
                    self.paths.release(*node);
                }
            }
            Body::Filter(_) => {}
        }
    }

    /// Whether a combination matches. The scanned values usually decide this. The event is parsed
    /// in full only for cases such as nested arrays, negation, absence inside an array, or several
    /// terms on one path.
    fn holds(&self, combination: &Combination, values: &EventValues<'_>) -> bool {
        let mut together = Together::default();
        match &combination.body {
            Body::Filter(filter) => filter.matches_with(values.event, &values.properties),
            Body::Texts(texts) => {
                if !texts.iter().all(|(node, text)| together.add(values.find_text(node, text))) {
                    return false;
                }
                if !together.unsure {
                    return true;
                }

                let term = |(node, text)| Term::text(self.paths.keys(node), text);
                values.satisfies(&texts.iter().map(term).collect::<Vec<_>>())
            }
            Body::Terms(terms) => {
                for (number, (node, term)) in terms.iter().enumerate() {
                    match term {
                        Term::Is(field) => {
                            let is_match =
                                |value: Scalar<'_>| field.any.iter().any(|one| one.holds(value));
                            if !together.add(values.find(*node, is_match)) {
                                return false;
                            }
                        }
                        Term::Absent(_) => match values.find(*node, |_| true) {
                            Found::Nowhere => {}
                            Found::Outside => return false,
                            Found::Within(_) => together.unsure = true,
                        },
                        Term::Not(..) => together.unsure = true,
                    }
                    // Two terms on the same path must hold for the same value.
                    together.unsure |= terms[..number].iter().any(|(other, _)| other == node);
                }

                if !together.unsure {
                    return true;
                }
                values.satisfies(&terms.iter().map(|(_, term)| term.clone()).collect::<Vec<_>>())
            }
        }
    }
}

impl Body {
    /// The index lookups for each term that requires a value.
    fn ways(&self) -> Vec<index::Way> {
        match self {
            Self::Texts(texts) => {
                texts.iter().map(|(node, text)| index::text(node, text)).collect()
            }
            Self::Terms(terms) => {
                let ways = terms.iter().filter_map(|(node, term)| match term {
                    Term::Is(field) => Some(index::way(*node, &field.any)),
                    _ => None,
                });
                ways.collect()
            }
            Self::Filter(_) => Vec::new(),
        }
    }
}

/// Packed pairs of a path node and a string: four bytes for the node, two for the length, and then
/// the string.
#[derive(Debug, Clone)]
struct Texts(Box<[u8]>);

impl Texts {
    fn of(terms: &[(u32, Term)]) -> Option<Self> {
        let mut bytes = Vec::new();
        for (number, (node, term)) in terms.iter().enumerate() {
            let Term::Is(field) = term else { return None };
            let [Predicate::Text(text)] = &*field.any else { return None };
            if terms[..number].iter().any(|(other, _)| other == node) {
                return None;
            }

            bytes.extend_from_slice(&node.to_le_bytes());
            bytes.extend_from_slice(&u16::try_from(text.len()).ok()?.to_le_bytes());
            bytes.extend_from_slice(text.as_bytes());
        }
        Some(Self(bytes.into()))
    }

    fn iter(&self) -> impl Iterator<Item = (u32, &str)> {
        let mut rest = &*self.0;
        std::iter::from_fn(move || {
            let (node, after) = rest.split_first_chunk()?;
            let (length, after) = after.split_first_chunk()?;
            let (text, after) = after.split_at_checked(usize::from(u16::from_le_bytes(*length)))?;
            rest = after;
            Some((u32::from_le_bytes(*node), std::str::from_utf8(text).ok()?))
        })
    }
}

/// A slab: each item keeps its number until it is removed. Items are stored in chunks of a fixed
/// size, so growth never copies them.
#[derive(Debug, Clone)]
struct Slots<T> {
    chunks: Vec<Vec<Option<T>>>,
    free: Vec<u32>,
    length: u32,
}

const CHUNK: usize = 1024;

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self { chunks: Vec::new(), free: Vec::new(), length: 0 }
    }
}

impl<T> Slots<T> {
    fn len(&self) -> usize {
        self.length as usize - self.free.len()
    }

    /// The number that the next `put` will assign.
    fn next(&self) -> u32 {
        self.free.last().copied().unwrap_or(self.length)
    }

    fn put(&mut self, item: T) -> u32 {
        let at = self.next();
        if self.free.pop().is_some() {
            self.chunks[at as usize / CHUNK][at as usize % CHUNK] = Some(item);
            return at;
        }

        if (self.length as usize).is_multiple_of(CHUNK) {
            self.chunks.push(Vec::with_capacity(CHUNK));
        }
        self.chunks[at as usize / CHUNK].push(Some(item));
        self.length = at.checked_add(1).expect("fewer than 4 billion");
        at
    }

    fn get(&self, at: u32) -> Option<&T> {
        self.chunks.get(at as usize / CHUNK)?.get(at as usize % CHUNK)?.as_ref()
    }

    fn take(&mut self, at: u32) -> Option<T> {
        let chunk = self.chunks.get_mut(at as usize / CHUNK)?;
        let item = chunk.get_mut(at as usize % CHUNK)?.take()?;
        self.free.push(at);
        Some(item)
    }
}

#[cfg(test)]
mod tests;
