//! Validates JSON text without keeping any of it: the first check of every event.

use crate::hash;
use crate::lexer::{JsonError, Lexer, Read, unescape};

/// Whether the keys of each object differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keys {
    Unique,
    /// Some object has a duplicate key. Keys are compared by their 64-bit hashes, after escapes are decoded.
    Twins,
}

/// Objects with more keys than this are sorted to find duplicates.
const FEW_KEYS: usize = 32;

/// Accepts the same texts as [`crate::parse()`].
pub fn check(text: &str) -> Result<Keys, JsonError> {
    let mut checker = Checker { lexer: Lexer { text, at: 0 }, keys: Vec::new(), twins: false };
    checker.value(0)?;
    checker.lexer.end()?;
    Ok(if checker.twins { Keys::Twins } else { Keys::Unique })
}

/// Whether `text` is JSON that stays within [`crate::DEPTH_MAX`] when it is nested in `levels` objects.
pub fn is_embeddable(text: &str, levels: usize) -> bool {
    let nested = || ["[".repeat(levels).as_str(), text, &"]".repeat(levels)].concat();
    check(text).is_ok() && check(&nested()).is_ok()
}

struct Checker<'a> {
    lexer: Lexer<'a>,
    /// The hashed keys of the objects that are open.
    keys: Vec<u64>,
    twins: bool,
}

impl Checker<'_> {
    fn value(&mut self, depth: usize) -> Read<()> {
        match self.lexer.token() {
            Some(b'"') => self.lexer.string(|_, _, _| {}),
            Some(b'{') => self.object(depth),
            Some(b'[') => self.array(depth),
            _ => self.lexer.literal(),
        }
    }

    fn array(&mut self, depth: usize) -> Read<()> {
        let mut has_more = self.lexer.open(depth, b']')?;
        while has_more {
            self.value(depth + 1)?;
            has_more = self.lexer.more(b']')?;
        }
        Ok(())
    }

    fn object(&mut self, depth: usize) -> Read<()> {
        let first = self.keys.len();
        let mut has_more = self.lexer.open(depth, b'}')?;
        while has_more {
            self.key(first)?;
            self.value(depth + 1)?;
            has_more = self.lexer.more(b'}')?;
        }
        let keys = &mut self.keys[first..];
        if keys.len() > FEW_KEYS {
            keys.sort_unstable();
            self.twins |= keys.windows(2).any(|pair| pair[0] == pair[1]);
        }
        self.keys.truncate(first);
        Ok(())
    }

    /// Reads a key with its colon. The keys of its object begin at index `first`.
    fn key(&mut self, first: usize) -> Read<()> {
        let start = self.lexer.key_start()?;
        let mut has_escapes = false;
        self.lexer.string(|_, _, _| has_escapes = true)?;
        let key = start + 1..self.lexer.at - 1;
        let hash = match has_escapes {
            // An escaped key must get the same hash as its plain spelling.
            true => hash::bytes(0, unescape(&self.lexer.text[key]).as_bytes()),
            false => hash::bytes(0, &self.lexer.text.as_bytes()[key]),
        };
        let others = &self.keys[first..];
        if others.len() <= FEW_KEYS {
            self.twins |= others.contains(&hash);
        }
        self.keys.push(hash);
        self.lexer.colon()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plain_end;

    /// Mutilated documents are accepted by both readers or by none.
    #[test]
    fn both_readers_accept_the_same() {
        let start =
            r#"{"a":[1,-0.5e+3,"x\u00e4\ud83d\ude00\n"],"b":{"c":null,"d":true},"e":[[],{}]}"#;
        let bytes = b"{}[]\",:\\ue0-+.1 \x01tfn";
        let mut state = 7_u64;
        let mut accepted = 0;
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
            let parsed = crate::parse(text.as_bytes());
            let checked = check(text);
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
