//! Splits a condition into tokens, even if it is invalid. Expressions, SQL92 and CESQL are alike at this level.

use crate::path::closing;

const LONG_SIGNS: [&str; 13] =
    ["===", "!==", "->>", "==", "!=", "<>", "<=", ">=", "=>", "=<", "||", "&&", "${"];
const KEYWORDS: &str = "and or xor not in is like glob regexp between escape distinct from null true false case \
                        when then else end as exists contains startswith endswith";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Path,
    /// A name with its dots, such as `total` or `data.total`.
    Name,
    Keyword,
    Function,
    Text,
    Number,
    Sign,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Token<'t> {
    pub(crate) kind: Kind,
    pub(crate) text: &'t str,
    pub(crate) at: usize,
}

impl Token<'_> {
    /// Whether the token is one of these keywords or signs, which are separated by blanks.
    pub(crate) fn is(&self, choices: &str) -> bool {
        matches!(self.kind, Kind::Keyword | Kind::Sign)
            && choices.split(' ').any(|choice| choice.eq_ignore_ascii_case(self.text))
    }

    pub(crate) fn end(&self) -> usize {
        self.at + self.text.len()
    }
}

/// Returns the tokens up to the end of the text or to `}}`, and the text after that.
pub(crate) fn split(text: &str) -> (Vec<Token<'_>>, &str) {
    let mut tokens = Vec::<Token<'_>>::new();
    let mut rest = skip_blanks(text);
    while !rest.is_empty() && !rest.starts_with("}}") {
        let (mut kind, length) = first(rest);
        // The type in a `CAST` is no name.
        if kind == Kind::Name && tokens.last().is_some_and(|last| last.is("as")) {
            kind = Kind::Keyword;
        }

        tokens.push(Token { kind, text: &rest[..length], at: text.len() - rest.len() });
        rest = skip_blanks(&rest[length..]);
    }
    (tokens, rest.strip_prefix("}}").unwrap_or(rest))
}

fn skip_blanks(text: &str) -> &str {
    let mut rest = text.trim_start();
    while let Some((_, end)) =
        [("--", "\n"), ("/*", "*/")].into_iter().find(|(start, _)| rest.starts_with(start))
    {
        rest = rest[2..].split_once(end).unwrap_or_default().1.trim_start();
    }
    rest
}

/// The kind and the length of the first token.
fn first(text: &str) -> (Kind, usize) {
    if let Some(sign) = LONG_SIGNS.iter().find(|sign| text.starts_with(*sign)) {
        return (Kind::Sign, sign.len());
    }

    match text.as_bytes() {
        [quote @ (b'\'' | b'"'), ..] => (Kind::Text, quoted_length(text, char::from(*quote))),
        [b'$', ..] => (Kind::Path, path_length(text)),
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => (Kind::Number, path_length(text)),
        [byte, ..] if is_word(*byte) => {
            let (word, rest) = text.split_at(path_length(text));
            if KEYWORDS.split(' ').any(|keyword| keyword.eq_ignore_ascii_case(word)) {
                return (Kind::Keyword, word.len());
            }
            let is_call = rest.trim_start().starts_with('(');
            (if is_call { Kind::Function } else { Kind::Name }, word.len())
        }
        _ => (Kind::Sign, 1),
    }
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// A doubled quote does not end a string.
fn quoted_length(text: &str, quote: char) -> usize {
    let mut length = 0;
    while text[length..].starts_with(quote) {
        match text[length + 1..].find(quote) {
            Some(end) => length += end + 2,
            None => return text.len(),
        }
    }
    length
}

/// The length of the path, name or number with which a text begins.
pub(crate) fn path_length(text: &str) -> usize {
    let mut length = 0;
    loop {
        let rest = &text[length..];
        length += match rest.as_bytes() {
            [b'[', ..] => closing(rest, b']').map_or(rest.len(), |end| end + 1),
            [b'.', b'*', ..] => 2,
            [byte, ..] if matches!(byte, b'.' | b'$') || is_word(*byte) => {
                rest.chars().next().map_or(1, char::len_utf8)
            }
            _ => return length,
        };
    }
}
