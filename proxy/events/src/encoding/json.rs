//! Values in JSON, and in sequences of JSON documents.

use std::borrow::Cow;

use super::piece::{Kind, Piece, open_quote, sample};

/// Whether the literal text begins with an object, an array or a string.
pub(super) fn begins(pieces: &[Piece<'_>]) -> bool {
    // Each document of `application/json-seq` follows a control character.
    sample(pieces).trim_start_matches(|it: char| it <= ' ').starts_with(['{', '[', '"'])
}

/// Whether the pieces are a JSON object or array, although no content type says so. Text such as `[${level}]` is not.
pub(super) fn is_document(pieces: &[Piece<'_>]) -> bool {
    let sample = sample(pieces);
    sample.trim_start().starts_with(['{', '['])
        && sample.contains('"')
        && json::parse(sample.as_bytes()).is_ok()
}

/// The text of each piece. A value is escaped inside a string, and is a JSON value elsewhere.
pub(super) fn encode<'a>(pieces: &[Piece<'a>]) -> Vec<Cow<'a, str>> {
    let mut quote = None;
    let encode = |piece: &Piece<'a>| {
        let mut out = String::new();
        match piece.kind {
            Kind::Literal => {
                quote = open_quote(piece.text, "\"", quote);
                return Cow::Borrowed(piece.text);
            }
            _ if quote.is_some() => json::escape(piece.text, &mut out),
            Kind::Text => json::write_text(piece.text, &mut out),
            // A document from an event may have line breaks between its tokens, which would end a line of NDJSON.
            Kind::Json => out = piece.text.replace(['\r', '\n'], " "),
            Kind::Missing => out.push_str("null"),
        }
        Cow::Owned(out)
    };
    pieces.iter().map(encode).collect()
}

/// Escapes `&`, `<` and `>`, which JSON can have only inside strings.
pub(super) fn without_markup(document: &str) -> String {
    document.replace('&', "\\u0026").replace('<', "\\u003c").replace('>', "\\u003e")
}
