//! Values in JavaScript and GraphQL, whose strings have the same `\u` escapes.

use std::fmt::Write as _;

use super::json;
use super::piece::{Kind, Piece, open_quote};

pub(super) const QUOTES: &str = "\"'`";

pub(super) fn write(pieces: &[Piece<'_>], out: &mut String) {
    let mut quote = None;
    for piece in pieces {
        if piece.is_literal() {
            quote = open_quote(piece.text, QUOTES, quote);
            out.push_str(piece.text);
        } else {
            write_value(*piece, quote.is_some(), out);
        }
    }
}

/// Outside a string, a single word stays a name or a number, and other text becomes a string.
pub(super) fn write_value(value: Piece<'_>, is_quoted: bool, out: &mut String) {
    if value.kind == Kind::Json && !is_quoted {
        return out.push_str(&json::without_markup(value.text));
    }
    let is_plain = |it: char| it.is_alphanumeric() || matches!(it, '.' | '-' | '_');
    let quote = if is_quoted || value.text.chars().all(is_plain) { "" } else { "\"" };
    out.push_str(quote);
    for character in value.text.chars() {
        let is_special = character.is_ascii() || matches!(character, '\u{2028}' | '\u{2029}');
        if is_special && !is_plain(character) && character != ' ' {
            let _ = write!(out, "\\u{:04x}", u32::from(character));
        } else {
            out.push(character);
        }
    }
    out.push_str(quote);
}
