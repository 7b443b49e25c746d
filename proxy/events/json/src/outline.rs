//! The places of the members in the text of an object. The validator finds them, so that paths need no second pass.

use std::ops::Range;

use crate::lexer::unescape;

/// An object with more members has no outline. This bounds the memory that an outline adds to its text.
const MEMBERS_MAX: usize = 64;

#[derive(Debug, Clone)]
pub struct Outline(Vec<Place>);

/// The positions count from the opening brace.
#[derive(Debug, Clone)]
struct Place {
    /// The key without its quotes.
    key: Range<u32>,
    has_escapes: bool,
    value: Range<u32>,
}

impl Outline {
    /// The value of the last member with this key. `json` is the text of the object, without white space before it.
    pub fn get<'a>(&self, json: &'a str, key: &str) -> Option<&'a str> {
        let text = |range: &Range<u32>| json.get(range.start as usize..range.end as usize);
        let found = self.0.iter().rfind(|place| match place.has_escapes {
            true => text(&place.key).is_some_and(|raw| unescape(raw) == key),
            false => place.key.len() == key.len() && text(&place.key) == Some(key),
        });
        text(&found?.value)
    }

    pub(crate) fn new() -> Self {
        Self(Vec::with_capacity(16))
    }

    /// Adds a member. Returns `None` if the object is too large for an outline.
    #[inline]
    pub(crate) fn add(
        &mut self,
        key: Range<usize>,
        has_escapes: bool,
        value: Range<usize>,
    ) -> Option<()> {
        // The other positions are lower.
        let end = u32::try_from(value.end).ok().filter(|_| self.0.len() < MEMBERS_MAX)?;
        let key = key.start as u32..key.end as u32;
        self.0.push(Place { key, has_escapes, value: value.start as u32..end });
        Some(())
    }
}
