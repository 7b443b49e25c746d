//! Values in URL-encoded forms.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use super::json;
use super::piece::{Piece, split_inclusive};

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(super) fn write(pieces: &[Piece<'_>], out: &mut String) {
    for field in split_inclusive(pieces, '&') {
        let mut halves = split_inclusive(&field, '=').into_iter();
        let name = halves.next().unwrap_or_default();
        let value = Vec::from_iter(halves.flatten());
        write_decoded(&name, out);
        write_decoded(&value, out);
    }
}

/// Writes a name or a value. The receiver decodes it first, and may then find JSON, as in `payload={"text":"${note}"}`.
fn write_decoded(pieces: &[Piece<'_>], out: &mut String) {
    let decode = |piece: &Piece<'_>| match piece.is_literal() {
        true => {
            let text = piece.text.trim_end_matches('&').replace('+', " ");
            Some(percent_decode_str(&text).decode_utf8_lossy().into_owned())
        }
        false => None,
    };
    let literals: Vec<Option<String>> = pieces.iter().map(decode).collect();
    let decoded = pieces.iter().zip(&literals);
    let decoded: Vec<Piece<'_>> = decoded
        .map(|(piece, literal)| Piece { text: literal.as_deref().unwrap_or(piece.text), ..*piece })
        .collect();
    let as_json = json::is_document(&decoded).then(|| json::encode(&decoded));
    for (at, piece) in pieces.iter().enumerate() {
        if piece.is_literal() {
            out.push_str(piece.text);
        } else {
            let text = as_json.as_ref().map_or(piece.text, |texts| &*texts[at]);
            out.extend(utf8_percent_encode(text, RESERVED));
        }
    }
}
