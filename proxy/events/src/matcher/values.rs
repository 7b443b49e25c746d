//! The values read from an event so far, and the check that the matching ones satisfy a pattern
//! together.

use std::cell::OnceCell;

use json::Json;
use smallvec::SmallVec;

use super::index;
use super::scan::{ArrayElement, Leaf, Leaves};
use crate::event::Event;
use crate::pattern::Dialect;
use crate::pattern::predicate::Scalar;
use crate::pattern::tree::{Term, Tree};

/// Up to this many values are searched linearly.
const FEW: usize = 16;

pub(super) struct EventValues<'e> {
    pub(super) event: &'e Event,
    dialect: Dialect,
    /// The event as message properties, for SQL92 expressions.
    pub(super) properties: OnceCell<Vec<u8>>,
    leaves: Leaves<'e>,
    /// An index of the strings by hash, built for events with many values.
    texts: OnceCell<Vec<(u64, u32)>>,
    whole: OnceCell<Json<'e>>,
}

/// The location of the values that satisfy a term.
pub(super) enum Found {
    Nowhere,
    /// A matching value is outside any array, or is the only element of its array.
    Outside,
    Within(Elements),
}

pub(super) type Elements = SmallVec<ArrayElement, 4>;

impl<'e> EventValues<'e> {
    pub(super) fn new(event: &'e Event, dialect: Dialect, leaves: Leaves<'e>) -> Self {
        let texts = OnceCell::new();
        let whole = OnceCell::new();
        Self { event, dialect, properties: OnceCell::new(), leaves, texts, whole }
    }

    pub(super) fn leaves(&self) -> &[Leaf<'e>] {
        &self.leaves
    }

    /// Locates the values at a path that satisfy a predicate.
    pub(super) fn find(&self, node: u32, is: impl Fn(Scalar<'_>) -> bool) -> Found {
        let leaves = self.leaves.iter().filter(|leaf| leaf.node == node && is(leaf.scalar()));
        found(leaves)
    }

    pub(super) fn find_text(&self, node: u32, text: &str) -> Found {
        if self.leaves.len() <= FEW {
            return self.find(node, |value| value == Scalar::Text(text));
        }

        let texts = self.texts.get_or_init(|| {
            let hash = |(at, leaf): (usize, &Leaf<'_>)| match leaf.scalar() {
                Scalar::Text(text) => Some((index::hash(leaf.node, text), at as u32)),
                _ => None,
            };
            let mut texts: Vec<_> = self.leaves.iter().enumerate().filter_map(hash).collect();
            texts.sort_unstable();
            texts
        });

        let wanted = index::hash(node, text);
        let start = texts.partition_point(|(hash, _)| *hash < wanted);
        let same = texts[start..].iter().take_while(|(hash, _)| *hash == wanted);
        let leaves = same.map(|(_, at)| &self.leaves[*at as usize]);
        found(leaves.filter(|leaf| leaf.node == node && leaf.scalar() == Scalar::Text(text)))
    }

    /// Evaluates terms against the fully parsed event.
    pub(super) fn satisfies(&self, terms: &[Term]) -> bool {
        let whole = self.whole.get_or_init(|| self.dialect.view(self.event));
        Tree::new(terms).holds(Some(whole))
    }
}

fn found<'l, 'e: 'l>(leaves: impl Iterator<Item = &'l Leaf<'e>>) -> Found {
    let mut elements = Elements::new();
    for leaf in leaves {
        if leaf.within.element == 0 {
            return Found::Outside;
        }
        elements.push(leaf.within);
    }
    if elements.is_empty() { Found::Nowhere } else { Found::Within(elements) }
}

/// For each array, the elements that satisfy all terms added so far.
#[derive(Default)]
pub(super) struct Together {
    arrays: SmallVec<Elements, 2>,
    /// Whether the elements of the outermost arrays are not enough to decide the match.
    pub(super) unsure: bool,
}

impl Together {
    /// Adds the location of a term's values. Returns whether all terms can still match together.
    pub(super) fn add(&mut self, found: Found) -> bool {
        let elements = match found {
            Found::Nowhere => return false,
            Found::Outside => return true,
            Found::Within(elements) => elements,
        };

        let same = self.arrays.iter_mut().find(|other| other[0].array == elements[0].array);
        let Some(other) = same else {
            self.arrays.push(elements);
            return true;
        };

        // Both lists are in the order of the event, so a binary search works.
        let element =
            |element: u32| elements.binary_search_by_key(&element, |within| within.element);
        self.unsure |= elements.iter().chain(other.iter()).any(|within| within.nested);
        other.retain(|within| element(within.element).is_ok());
        !other.is_empty()
    }
}
