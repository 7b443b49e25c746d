//! The names of a table in order, so that a page of a listing costs no more than its own entries.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use parking_lot::Mutex;

/// Where a page begins.
#[derive(Debug, Clone, Copy)]
pub enum Start<'a> {
    /// At this name, or at the next one after it.
    Name(&'a str),
    /// After so many names.
    Index(usize),
}

#[derive(Debug, Default)]
pub struct Names(Mutex<Sorted>);

#[derive(Debug, Default)]
struct Sorted {
    names: BTreeSet<Arc<str>>,
    /// The index and the name of the last page that began at an index. The next page is counted from there.
    bookmark: Option<(usize, Arc<str>)>,
}

impl Names {
    pub fn insert(&self, name: Arc<str>) {
        let mut sorted = self.0.lock();
        if sorted.names.insert(name) {
            sorted.bookmark = None;
        }
    }

    pub fn remove(&self, name: &str) {
        let mut sorted = self.0.lock();
        if sorted.names.remove(name) {
            sorted.bookmark = None;
        }
    }

    /// At most `count` names.
    pub fn page(&self, start: Start<'_>, count: usize) -> Vec<Arc<str>> {
        let Sorted { names, bookmark } = &mut *self.0.lock();
        let (from, skipped) = match (start, &*bookmark) {
            (Start::Name(name), _) => (name, 0),
            (Start::Index(index), Some((at, name))) if *at <= index => (&**name, index - at),
            (Start::Index(index), _) => ("", index),
        };
        let rest = names.range::<str, _>((Included(from), Unbounded));
        let page: Vec<_> = rest.skip(skipped).take(count).cloned().collect();
        if let (Start::Index(index), Some(first)) = (start, page.first()) {
            *bookmark = Some((index, first.clone()));
        }
        page
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_follow_the_order_of_names_after_every_change() {
        let names = Names::default();
        ["d", "b", "e", "c"].into_iter().for_each(|name| names.insert(name.into()));
        let page = |start| names.page(start, 2).join(" ");
        assert_eq!(
            [1, 3, 0, 4, 2].map(|at| page(Start::Index(at))),
            ["c d", "e", "b c", "", "d e"]
        );
        names.insert("a".into());
        assert_eq!(page(Start::Index(2)), "c d");
        names.remove("b");
        assert_eq!(page(Start::Index(2)), "d e");
        assert_eq!(["", "b", "e", "f"].map(|at| page(Start::Name(at))), ["a c", "c d", "e", ""]);
    }
}
