//! Reads the tokens of JSON for the parser and for the validator, so that both accept the same texts.

use std::borrow::Cow;

/// Limit (Events): Levels of arrays and objects in an event or a pattern.
pub const DEPTH_MAX: usize = 128;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not valid JSON at byte {at}: {what}")]
pub struct JsonError {
    pub at: usize,
    pub what: &'static str,
}

pub(crate) type Read<T> = Result<T, JsonError>;

/// The first quote, backslash or control character from `at` on, or the end. Looks at eight bytes at a time.
#[inline]
pub fn plain_end(bytes: &[u8], mut at: usize) -> usize {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    while let Some(word) = bytes.get(at..).and_then(|rest| rest.first_chunk()) {
        let word = u64::from_le_bytes(*word);
        // Sets the high bit of the first ASCII byte that is below a limit after some of its bits are flipped. The bits
        // of later bytes have no meaning.
        let below = |flipped: u8, limit: u8| {
            (word ^ (ONES * u64::from(flipped))).wrapping_sub(ONES * u64::from(limit))
        };
        // Flipping one bit exchanges the quote with the blank, which directly follows the control characters.
        let found = (below(b'"' ^ b' ', b' ' + 1) | below(b'\\', 1)) & !word & (ONES << 7);
        if found != 0 {
            return at + found.trailing_zeros() as usize / 8;
        }
        at += 8;
    }
    while bytes.get(at).is_some_and(|byte| !matches!(byte, b'"' | b'\\' | 0..0x20)) {
        at += 1;
    }
    at
}

/// Decodes the text between the quotes of a JSON string. An invalid escape gives the empty string.
pub fn unescape(raw: &str) -> Cow<'_, str> {
    let mut lexer = Lexer { text: raw, at: 0 };
    let mut text = String::with_capacity(raw.len());
    while let Some(at) = raw[lexer.at..].find('\\') {
        text.push_str(&raw[lexer.at..lexer.at + at]);
        lexer.at += at;
        match lexer.escaped() {
            Ok(escaped) => text.push(escaped),
            Err(_) => return Cow::Borrowed(""),
        }
    }
    text.push_str(&raw[lexer.at..]);
    Cow::Owned(text)
}

pub(crate) struct Lexer<'a> {
    pub(crate) text: &'a str,
    pub(crate) at: usize,
}

impl Lexer<'_> {
    #[cold]
    #[inline]
    fn error(&self, what: &'static str) -> JsonError {
        JsonError { at: self.at, what }
    }

    #[inline]
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    /// Skips white space, and returns the first byte of the next token.
    #[inline]
    pub(crate) fn token(&mut self) -> Option<u8> {
        loop {
            match self.peek() {
                // One comparison decides the usual case.
                Some(byte) if byte > b' ' => return Some(byte),
                Some(b' ' | b'\n' | b'\r' | b'\t') => self.at += 1,
                other => return other,
            }
        }
    }

    #[inline]
    fn eat(&mut self, byte: u8) -> bool {
        let is_next = self.token() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    pub(crate) fn end(&mut self) -> Read<()> {
        match self.token() {
            Some(_) => Err(self.error("unexpected data after the end of the value")),
            None => Ok(()),
        }
    }

    /// Reads the opening bracket of an array or an object, and returns whether an entry follows.
    #[inline]
    pub(crate) fn open(&mut self, depth: usize, close: u8) -> Read<bool> {
        if depth >= DEPTH_MAX {
            return Err(self.error("arrays and objects are nested more than 128 levels deep"));
        }
        self.at += 1;
        Ok(!self.eat(close))
    }

    /// Reads the comma or the closing bracket after an entry, and returns whether another entry follows.
    #[inline]
    pub(crate) fn more(&mut self, close: u8) -> Read<bool> {
        let has_more = match self.token() {
            Some(b',') => true,
            Some(byte) if byte == close => false,
            _ if close == b']' => return Err(self.error("`,` or `]` is expected here")),
            _ => return Err(self.error("`,` or `}` is expected here")),
        };
        self.at += 1;
        Ok(has_more)
    }

    /// Advances to the opening quote of a key, and returns its position.
    #[inline]
    pub(crate) fn key_start(&mut self) -> Read<usize> {
        match self.token() {
            Some(b'"') => Ok(self.at),
            _ => Err(self.error("a key in quotes is expected here")),
        }
    }

    #[inline]
    pub(crate) fn colon(&mut self) -> Read<()> {
        if self.eat(b':') { Ok(()) } else { Err(self.error("`:` is expected here")) }
    }

    /// Reads a number, `true`, `false` or `null`.
    #[inline(always)]
    pub(crate) fn literal(&mut self) -> Read<()> {
        let rest = &self.text.as_bytes()[self.at..];
        self.at += match rest {
            [b'-' | b'0'..=b'9', ..] => return self.number(),
            [] => return Err(self.error("unexpected end of input; expected a value")),
            _ if rest.starts_with(b"true") || rest.starts_with(b"null") => 4,
            _ if rest.starts_with(b"false") => 5,
            _ => return Err(self.error("a value is expected here")),
        };
        Ok(())
    }

    #[inline(always)]
    fn number(&mut self) -> Read<()> {
        self.at += usize::from(self.peek() == Some(b'-'));
        match self.peek() {
            Some(b'0') => self.at += 1,
            _ => self.digits()?,
        }
        if self.peek() == Some(b'.') {
            self.at += 1;
            self.digits()?;
        }
        if matches!(self.peek(), Some(b'e' | b'E')) {
            self.at += 1;
            self.at += usize::from(matches!(self.peek(), Some(b'+' | b'-')));
            self.digits()?;
        }
        if matches!(self.peek(), Some(b'0'..=b'9')) {
            return Err(self.error("a number cannot have a leading zero"));
        }
        Ok(())
    }

    #[inline]
    fn digits(&mut self) -> Read<()> {
        let start = self.at;
        while matches!(self.peek(), Some(b'0'..=b'9')) {
            self.at += 1;
        }
        if self.at == start { Err(self.error("a digit is expected here")) } else { Ok(()) }
    }

    /// Reads a string. `on_escape` gets the positions of the start and the end of each escape, and its character.
    #[inline(always)]
    pub(crate) fn string(&mut self, mut on_escape: impl FnMut(usize, usize, char)) -> Read<()> {
        self.at += 1;
        loop {
            self.at = plain_end(self.text.as_bytes(), self.at);
            match self.peek() {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(());
                }
                Some(b'\\') => {
                    // A reference to `self` in this call would keep its position out of a register.
                    let mut escape = Lexer { ..*self };
                    let character = escape.escaped()?;
                    on_escape(self.at, escape.at, character);
                    self.at = escape.at;
                }
                Some(_) => return Err(self.error("a control character must be escaped")),
                None => return Err(self.error("unterminated string")),
            }
        }
    }

    fn escaped(&mut self) -> Read<char> {
        self.at += 1;
        let escaped = match self.peek() {
            Some(b'"') => '"',
            Some(b'\\') => '\\',
            Some(b'/') => '/',
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            Some(b'u') => return self.unicode(),
            _ => return Err(self.error("unknown escape sequence")),
        };
        self.at += 1;
        Ok(escaped)
    }

    /// `\uXXXX`, or two of them that make one character.
    fn unicode(&mut self) -> Read<char> {
        let first = self.hex()?;
        let code = if (0xD800..0xDC00).contains(&first) {
            if !self.text.as_bytes()[self.at..].starts_with(b"\\u") {
                return Err(self.error("the second half of a surrogate pair is missing"));
            }
            self.at += 1;
            let second = self.hex()?;
            if !(0xDC00..0xE000).contains(&second) {
                return Err(self.error("the second half of a surrogate pair is missing"));
            }
            0x10000 + ((first - 0xD800) << 10) + (second - 0xDC00)
        } else {
            first
        };
        char::from_u32(code).ok_or_else(|| self.error("unpaired surrogate in a Unicode escape"))
    }

    fn hex(&mut self) -> Read<u32> {
        self.at += 1;
        let digits = self.text.as_bytes().get(self.at..self.at + 4);
        let code = digits.and_then(|digits| {
            digits
                .iter()
                .try_fold(0, |code, digit| Some(code * 16 + char::from(*digit).to_digit(16)?))
        });
        let code = code.ok_or_else(|| self.error("four hexadecimal digits are expected here"))?;
        self.at += 4;
        Ok(code)
    }
}
