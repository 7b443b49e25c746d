//! Splits SQL text into tokens, as far as the rewrites of queries need them. Comments and white space are dropped.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A keyword, a name without quotes, or digits.
    Word,
    QuotedName,
    String,
    Symbol,
}

#[derive(Debug, Clone, Copy)]
pub struct Token<'a> {
    pub kind: Kind,
    pub start: usize,
    pub text: &'a str,
}

impl Token<'_> {
    pub fn end(&self) -> usize {
        self.start + self.text.len()
    }

    /// The text of a name or a string, without its quotes.
    pub fn unquoted(&self) -> String {
        match self.kind {
            Kind::Word | Kind::Symbol => self.text.to_owned(),
            Kind::QuotedName | Kind::String => rusqlite::vtab::dequote(self.text).into_owned(),
        }
    }
}

pub fn tokens(sql: &str) -> Vec<Token<'_>> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..);
    let mut tokens = Vec::new();
    let mut start = 0;
    while start < sql.len() {
        let rest = &sql[start..];
        let through = |from: usize, end: &str| {
            rest[from..].find(end).map_or(rest.len(), |at| from + at + end.len())
        };
        let (kind, length) = match rest.as_bytes() {
            [b'-', b'-', ..] => (None, through(2, "\n")),
            [b'/', b'*', ..] => (None, through(2, "*/")),
            [b'\'', ..] => (Some(Kind::String), quoted_length(rest)),
            [b'"' | b'`', ..] => (Some(Kind::QuotedName), quoted_length(rest)),
            [b'[', ..] => (Some(Kind::QuotedName), through(1, "]")),
            [b'-', b'>', b'>', ..] => (Some(Kind::Symbol), 3),
            [b'-', b'>', ..] | [b'|', b'|', ..] => (Some(Kind::Symbol), 2),
            [byte, ..] if byte.is_ascii_whitespace() => (None, 1),
            [byte, ..] if is_word(byte) => {
                (Some(Kind::Word), rest.bytes().take_while(is_word).count())
            }
            _ => (Some(Kind::Symbol), 1),
        };
        tokens.extend(kind.map(|kind| Token { kind, start, text: &rest[..length] }));
        start += length;
    }
    tokens
}

pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// The length of the quoted text at the start of `text`. A doubled quote does not end it.
fn quoted_length(text: &str) -> usize {
    let bytes = text.as_bytes();
    let mut at = 1;
    while at < bytes.len() {
        if bytes[at] == bytes[0] {
            at += 1;
            if bytes.get(at) != Some(&bytes[0]) {
                break;
            }
        }
        at += 1;
    }
    at
}
