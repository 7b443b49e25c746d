//! The values read from an event so far, and the check that the matching ones satisfy a pattern together.

use std::cell::OnceCell;

use smallvec::SmallVec;

use super::index;
use super::scan::{ArrayElement, Leaf, Leaves};
use crate::event::Event;
use crate::json::Json;
use crate::pattern::predicate::Scalar;
use crate::pattern::tree::{Term, Tree};
use crate::view;

/// So many values are looked through one by one.
const FEW: usize = 16;

pub(super) struct Seen<'e> {
    pub(super) event: &'e Event,
    /// What SQL92 expressions are asked of.
    pub(super) properties: OnceCell<Vec<u8>>,
    leaves: Leaves<'e>,
    /// Where each text is among many values.
    texts: OnceCell<Vec<(u64, u32)>>,
    whole: OnceCell<Json<'e>>,
}

/// Where the values stand that satisfy a term.
pub(super) enum Found {
    Nowhere,
    /// One is not in an array, or in one that holds nothing else.
    Outside,
    Within(Elements),
}

pub(super) type Elements = SmallVec<[ArrayElement; 4]>;

impl<'e> Seen<'e> {
    pub(super) fn new(event: &'e Event, leaves: Leaves<'e>) -> Self {
        let (texts, whole) = (OnceCell::new(), OnceCell::new());
        Self { event, properties: OnceCell::new(), leaves, texts, whole }
    }

    pub(super) fn leaves(&self) -> &[Leaf<'e>] {
        &self.leaves
    }

    /// The values at a path that are so.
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

    /// Judges terms by the whole event.
    pub(super) fn satisfies(&self, terms: &[Term]) -> bool {
        Tree::new(terms).holds(Some(self.whole.get_or_init(|| view::of(self.event))))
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

/// The elements in which all terms so far have their values, array by array.
#[derive(Default)]
pub(super) struct Together {
    arrays: SmallVec<[Elements; 2]>,
    /// Whether elements of the outermost arrays do not tell all.
    pub(super) unsure: bool,
}

impl Together {
    /// Adds where a term has its values and says whether all terms can still hold together.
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
        // Both are in the order of the event.
        let element =
            |element: u32| elements.binary_search_by_key(&element, |within| within.element);
        self.unsure |= elements.iter().chain(other.iter()).any(|within| within.nested);
        other.retain(|within| element(within.element).is_ok());
        !other.is_empty()
    }
}
