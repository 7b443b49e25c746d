//! The pieces of a template that is filled in: literal text and values.

/// The origin and the type of a piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Text that the author of the template has written.
    Literal,
    /// A string, without quotes or escapes.
    Text,
    /// The JSON of any other value.
    Json,
    /// A value that the event lacks. Its text is empty.
    Missing,
}

/// A value has no encoding in its position. The text says which values are possible there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UnfitValue(pub(super) &'static str);

#[derive(Debug, Clone, Copy)]
pub(super) struct Piece<'a> {
    pub(super) kind: Kind,
    pub(super) text: &'a str,
}

impl Piece<'_> {
    pub(super) fn is_literal(&self) -> bool {
        self.kind == Kind::Literal
    }
}

/// The literal text, with the digit 0 in place of each value.
pub(super) fn sample(pieces: &[Piece<'_>]) -> String {
    pieces.iter().map(|it| if it.is_literal() { it.text } else { "0" }).collect()
}

/// Splits pieces after each `separator` in their literal text.
pub(super) fn split_inclusive<'a>(pieces: &[Piece<'a>], separator: char) -> Vec<Vec<Piece<'a>>> {
    let mut groups = Vec::new();
    let mut group = Vec::new();
    for piece in pieces {
        if !piece.is_literal() {
            group.push(*piece);
            continue;
        }
        for text in piece.text.split_inclusive(separator) {
            group.push(Piece { kind: Kind::Literal, text });
            if text.ends_with(separator) {
                groups.push(std::mem::take(&mut group));
            }
        }
    }
    groups.extend((!group.is_empty()).then_some(group));
    groups
}

/// The quote that is open after `text`, in a syntax whose strings have backslash escapes. `open` is the quote before it.
pub(super) fn open_quote(text: &str, quotes: &str, mut open: Option<char>) -> Option<char> {
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match open {
            Some(_) if character == '\\' => _ = characters.next(),
            Some(quote) if character == quote => open = None,
            None if quotes.contains(character) => open = Some(character),
            _ => {}
        }
    }
    open
}
