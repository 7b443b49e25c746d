//! Values in the quoted strings and the parameters of a header.

use percent_encoding::percent_encode_byte;

use super::piece::{Piece, open_quote, sample};

/// Control characters are left to the caller, which rejects them in any header.
pub(super) fn write(name: &str, pieces: &[Piece<'_>], out: &mut String) {
    let sample = sample(pieces);
    let is_cookie = name.eq_ignore_ascii_case("cookie");
    // Headers share no syntax, so the template shows which characters separate its parameters.
    let is_separator = |character: char| match character {
        ';' | '"' => true,
        ',' => is_cookie || sample.contains(','),
        '&' | '#' => sample.contains(['&', '?']),
        ' ' | '\\' => is_cookie,
        _ => false,
    };
    let mut quote = None;
    let mut is_parameter = false;
    for piece in pieces {
        if piece.is_literal() {
            quote = open_quote(piece.text, "\"", quote);
            if let Some(at) = piece.text.rfind(['=', ';', ',']) {
                is_parameter = piece.text[at..].starts_with('=');
            }
            out.push_str(piece.text);
            continue;
        }
        for character in piece.text.chars() {
            // Cookies have no backslash escapes, and many servers split them without regard to quotes.
            if quote.is_some() && !is_cookie {
                out.extend(matches!(character, '"' | '\\').then_some('\\'));
                out.push(character);
            } else if (is_parameter || is_cookie && pieces.len() > 1) && is_separator(character) {
                out.push_str(percent_encode_byte(character as u8));
            } else {
                out.push(character);
            }
        }
    }
}
