//! Validates JSON text without keeping any of it: the first check of every event.

use super::{DEPTH_MAX, JsonError, unescape};

/// Whether the keys of each object differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keys {
    Unique,
    /// Some object has a duplicate key. Keys are compared by their 64-bit hashes, after escapes are decoded.
    Twins,
}

/// Accepts what [`super::parse`] accepts.
pub(crate) fn check(text: &str) -> Result<Keys, JsonError> {
    let mut checker = Checker { bytes: text.as_bytes(), at: 0, keys: Vec::new(), twins: false };
    checker.value(0)?;
    checker.space();
    if checker.at < text.len() {
        return Err(checker.error("unexpected data after the end of the value"));
    }
    Ok(if checker.twins { Keys::Twins } else { Keys::Unique })
}

/// The first quote, backslash or control character from `at` on, or the end. Looks at eight bytes at a time.
#[inline]
pub fn plain_end(bytes: &[u8], mut at: usize) -> usize {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // Sets the high bit of the first byte that is below a limit; what it does to later ones does not count.
    let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word;
    while let Some(word) = bytes.get(at..).and_then(|rest| rest.first_chunk()) {
        let word = u64::from_le_bytes(*word);
        let is = |byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
        let found = (is(b'"') | is(b'\\') | below(word, 0x20)) & (ONES << 7);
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

struct Checker<'a> {
    bytes: &'a [u8],
    at: usize,
    /// The hashed keys of the objects that are open.
    keys: Vec<u64>,
    twins: bool,
}

/// Objects with more keys than this are sorted to find twins.
const FEW_KEYS: usize = 32;

type Checked = Result<(), JsonError>;

impl Checker<'_> {
    #[cold]
    fn error(&self, what: &'static str) -> JsonError {
        JsonError { at: self.at, what }
    }

    fn peek(&self) -> u8 {
        // No JSON has a zero byte outside of its strings.
        self.bytes.get(self.at).copied().unwrap_or(0)
    }

    fn space(&mut self) {
        while matches!(self.peek(), b' ' | b'\n' | b'\r' | b'\t') {
            self.at += 1;
        }
    }

    fn value(&mut self, depth: usize) -> Checked {
        self.space();
        match self.peek() {
            b'"' => self.string(),
            b'{' if depth < DEPTH_MAX => self.object(depth + 1),
            b'[' if depth < DEPTH_MAX => self.array(depth + 1),
            b'-' | b'0'..=b'9' => self.number(),
            b't' => self.word(b"true"),
            b'f' => self.word(b"false"),
            b'n' => self.word(b"null"),
            _ => Err(self.error("a value is expected here")),
        }
    }

    fn word(&mut self, word: &[u8]) -> Checked {
        if !self.bytes[self.at..].starts_with(word) {
            return Err(self.error("a value is expected here"));
        }
        self.at += word.len();
        Ok(())
    }

    fn array(&mut self, depth: usize) -> Checked {
        self.at += 1;
        self.space();
        if self.peek() == b']' {
            self.at += 1;
            return Ok(());
        }
        loop {
            self.value(depth)?;
            self.space();
            self.at += 1;
            match self.bytes.get(self.at - 1) {
                Some(b',') => {}
                Some(b']') => return Ok(()),
                _ => return Err(self.error("`,` or `]` is expected here")),
            }
        }
    }

    fn object(&mut self, depth: usize) -> Checked {
        self.at += 1;
        self.space();
        if self.peek() == b'}' {
            self.at += 1;
            return Ok(());
        }
        let first = self.keys.len();
        loop {
            self.space();
            if self.peek() != b'"' {
                return Err(self.error("a key in quotes is expected here"));
            }
            let start = self.at;
            self.string()?;
            self.key(first, start);
            self.space();
            if self.peek() != b':' {
                return Err(self.error("`:` is expected here"));
            }
            self.at += 1;
            self.value(depth)?;
            self.space();
            self.at += 1;
            match self.bytes.get(self.at - 1) {
                Some(b',') => {}
                Some(b'}') => break,
                _ => return Err(self.error("`,` or `}` is expected here")),
            }
        }
        let keys = &mut self.keys[first..];
        if keys.len() > FEW_KEYS {
            keys.sort_unstable();
            self.twins |= keys.windows(2).any(|pair| pair[0] == pair[1]);
        }
        self.keys.truncate(first);
        Ok(())
    }

    fn key(&mut self, first: usize, start: usize) {
        let key = &self.bytes[start + 1..self.at - 1];
        let hash = match plain_end(self.bytes, start + 1) + 1 < self.at {
            // An escaped key must get the same hash as its plain spelling.
            true => crate::hash::bytes(0, unescape(&String::from_utf8_lossy(key)).as_bytes()),
            false => crate::hash::bytes(0, key),
        };
        let others = &self.keys[first..];
        if others.len() <= FEW_KEYS {
            self.twins |= others.contains(&hash);
        }
        self.keys.push(hash);
    }

    fn string(&mut self) -> Checked {
        self.at = plain_end(self.bytes, self.at + 1);
        while let Some(&byte) = self.bytes.get(self.at) {
            self.at += 1;
            match byte {
                b'"' => return Ok(()),
                b'\\' => self.escape()?,
                _ => return Err(self.error("a control character must be escaped")),
            }
            self.at = plain_end(self.bytes, self.at);
        }
        Err(self.error("unterminated string"))
    }

    fn escape(&mut self) -> Checked {
        let escaped = self.peek();
        self.at += 1;
        match escaped {
            b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't' => Ok(()),
            b'u' => match self.hex()? {
                0xD800..0xDC00 if self.bytes[self.at..].starts_with(b"\\u") => {
                    self.at += 2;
                    match self.hex()? {
                        0xDC00..0xE000 => Ok(()),
                        _ => Err(self.error("the second half of a surrogate pair is missing")),
                    }
                }
                0xD800..0xE000 => Err(self.error("unpaired surrogate in a Unicode escape")),
                _ => Ok(()),
            },
            _ => Err(self.error("unknown escape sequence")),
        }
    }

    fn hex(&mut self) -> Result<u32, JsonError> {
        let digits = self.bytes.get(self.at..self.at + 4).unwrap_or_default();
        let code = digits
            .iter()
            .try_fold(0, |code, digit| Some(code * 16 + char::from(*digit).to_digit(16)?));
        match code {
            Some(code) if !digits.is_empty() => {
                self.at += 4;
                Ok(code)
            }
            _ => Err(self.error("four hexadecimal digits are expected here")),
        }
    }

    fn number(&mut self) -> Checked {
        self.at += usize::from(self.peek() == b'-');
        if self.peek() == b'0' {
            self.at += 1;
        } else {
            self.digits()?;
        }
        if self.peek() == b'.' {
            self.at += 1;
            self.digits()?;
        }
        if matches!(self.peek(), b'e' | b'E') {
            self.at += 1;
            self.at += usize::from(matches!(self.peek(), b'+' | b'-'));
            self.digits()?;
        }
        if self.peek().is_ascii_digit() {
            return Err(self.error("a number cannot have a leading zero"));
        }
        Ok(())
    }

    fn digits(&mut self) -> Checked {
        let start = self.at;
        self.at += self.bytes[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        if self.at == start { Err(self.error("a digit is expected here")) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Mutilated documents are accepted by both readers or by none.
    #[test]
    fn both_readers_accept_the_same() {
        let start =
            r#"{"a":[1,-0.5e+3,"x\u00e4\ud83d\ude00\n"],"b":{"c":null,"d":true},"e":[[],{}]}"#;
        let bytes = b"{}[]\",:\\ue0-+.1 \x01tfn";
        let (mut state, mut accepted) = (7_u64, 0);
        let mut random = |below: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize % below
        };
        for _ in 0..50_000 {
            let mut text = start.as_bytes().to_vec();
            for _ in 0..1 + random(3) {
                let at = random(text.len());
                match random(3) {
                    0 => text[at] = bytes[random(bytes.len())],
                    1 => {
                        text.remove(at);
                    }
                    _ => text.insert(at, bytes[random(bytes.len())]),
                }
            }
            let Ok(text) = std::str::from_utf8(&text) else { continue };
            let (parsed, checked) = (super::super::parse(text.as_bytes()), check(text));
            assert_eq!(parsed.is_ok(), checked.is_ok(), "{text}: {parsed:?} {checked:?}");
            accepted += usize::from(checked.is_ok());
        }
        assert!(accepted > 1000, "{accepted}");
    }

    #[test]
    fn keys_given_twice_are_seen() {
        let many: Vec<_> = (0..100).map(|key| format!("\"{key}\":0")).collect();
        for (text, keys) in [
            (r#"{"a":1,"b":{"a":2}}"#.to_owned(), Keys::Unique),
            (r#"{"a":1,"b":{"a":2,"a":3}}"#.to_owned(), Keys::Twins),
            (r#"{"a":1,"\u0061":2}"#.to_owned(), Keys::Twins),
            (r#"{"\u540d":1,"\u5b57":2,"a\/b":3,"\"":4,"\n":5}"#.to_owned(), Keys::Unique),
            (r#"{"\u540d":1,"名":2}"#.to_owned(), Keys::Twins),
            (r#"{"a\/b":1,"a/b":2}"#.to_owned(), Keys::Twins),
            (r#"{"\ud83d\ude00":1,"\uD83D\uDE00":2}"#.to_owned(), Keys::Twins),
            (r#"{"":1,"\u0000":2,"\u0000\u0000":3}"#.to_owned(), Keys::Unique),
            (format!("{{{}}}", many.join(",")), Keys::Unique),
            (format!("{{{},\"50\":1}}", many.join(",")), Keys::Twins),
        ] {
            assert_eq!(check(&text), Ok(keys), "{text}");
        }
    }

    #[test]
    fn plain_text_ends_at_the_same_byte_wherever_that_stands() {
        for (byte, at) in (0..=255).flat_map(|byte| (0..20).map(move |at| (byte, at))) {
            let mut text = [0xc3; 20];
            text[at] = byte;
            let ends = matches!(byte, b'"' | b'\\' | 0..0x20);
            assert_eq!(plain_end(&text, 0), if ends { at } else { 20 });
        }
    }
}
