//! Reads JSON into JavaScript values in one pass, without changing the value of any number.

use std::borrow::Cow;

use json::DEPTH_MAX;

use crate::engine::{Engine, Slot, Value};
use crate::error::Thrown;

/// Every decimal number with this many digits survives the conversion to a float and back.
const FLOAT_DIGITS: usize = 15;
const POWERS_OF_TEN: [f64; FLOAT_DIGITS + 1] =
    [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15];
pub(crate) const SAFE_INTEGER_MAX: u64 = (1 << 53) - 1;

/// Returns `None` if the text is not JSON or is nested too deeply.
pub(crate) fn read<'a>(engine: &'a Engine, text: &str) -> Result<Option<Value<'a>>, Thrown> {
    let mut reader = Reader { engine, text, at: 0 };
    match reader.value(0) {
        Ok(value) => Ok(reader.peek().is_none().then_some(value)),
        Err(Stop::Invalid) => Ok(None),
        Err(Stop::Thrown) => Err(Thrown),
    }
}

/// The length of the prefix that has no quote, backslash or control character. Checks eight bytes at a time.
pub(crate) fn plain_prefix(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 255;
    let below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word & (ONES * 0x80);
    let (words, rest) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let found =
            below(word, 0x20) | below(word ^ (ONES * 0x22), 1) | below(word ^ (ONES * 0x5c), 1);
        if found != 0 {
            return index * 8 + found.trailing_zeros() as usize / 8;
        }
    }
    let plain = rest.iter().take_while(|&&byte| byte >= b' ' && byte != b'"' && byte != b'\\');
    words.len() * 8 + plain.count()
}

enum Stop {
    Invalid,
    Thrown,
}

impl From<Thrown> for Stop {
    fn from(_: Thrown) -> Self {
        Self::Thrown
    }
}

struct Reader<'a, 't> {
    engine: &'a Engine,
    text: &'t str,
    at: usize,
}

impl<'a, 't> Reader<'a, 't> {
    fn value(&mut self, depth: usize) -> Result<Value<'a>, Stop> {
        match self.peek().ok_or(Stop::Invalid)? {
            b'"' => Ok(self.engine.string(self.string()?)?),
            b'{' if depth < DEPTH_MAX => self.object(depth + 1),
            b'[' if depth < DEPTH_MAX => self.array(depth + 1),
            b't' => self.word(b"true", self.engine.boolean(true)),
            b'f' => self.word(b"false", self.engine.boolean(false)),
            b'n' => self.word(b"null", self.engine.null()),
            _ => self.number(),
        }
    }

    fn object(&mut self, depth: usize) -> Result<Value<'a>, Stop> {
        self.at += 1;
        let object = self.engine.object()?;
        let mut more = !self.take(b'}');
        while more {
            let name = self.string()?;
            if !self.take(b':') {
                return Err(Stop::Invalid);
            }
            object.define(name, self.value(depth)?)?;
            more = self.separator(b'}')?;
        }
        Ok(object)
    }

    fn array(&mut self, depth: usize) -> Result<Value<'a>, Stop> {
        self.at += 1;
        let array = self.engine.array()?;
        let mut more = !self.take(b']');
        let mut index = 0;
        while more {
            array.define_element(index, self.value(depth)?)?;
            index += 1;
            more = self.separator(b']')?;
        }
        Ok(array)
    }

    /// Returns true after a comma and false after `end`.
    fn separator(&mut self, end: u8) -> Result<bool, Stop> {
        let byte = self.peek().filter(|&byte| byte == b',' || byte == end).ok_or(Stop::Invalid)?;
        self.at += 1;
        Ok(byte == b',')
    }

    fn word(&mut self, word: &[u8], value: Value<'a>) -> Result<Value<'a>, Stop> {
        if !self.rest().starts_with(word) {
            return Err(Stop::Invalid);
        }
        self.at += word.len();
        Ok(value)
    }

    fn string(&mut self) -> Result<Cow<'t, [u8]>, Stop> {
        if !self.take(b'"') {
            return Err(Stop::Invalid);
        }
        let mut text = Cow::Borrowed(self.plain());
        loop {
            match self.next()? {
                b'"' => return Ok(text),
                b'\\' => self.escape(text.to_mut())?,
                _ => return Err(Stop::Invalid),
            }
            text.to_mut().extend_from_slice(self.plain());
        }
    }

    fn plain(&mut self) -> &'t [u8] {
        let plain = &self.rest()[..plain_prefix(self.rest())];
        self.at += plain.len();
        plain
    }

    fn escape(&mut self, text: &mut Vec<u8>) -> Result<(), Stop> {
        match self.next()? {
            byte @ (b'"' | b'\\' | b'/') => text.push(byte),
            b'b' => text.push(8),
            b'f' => text.push(12),
            b'n' => text.push(b'\n'),
            b'r' => text.push(b'\r'),
            b't' => text.push(b'\t'),
            b'u' => {
                let mut unit = 0;
                for _ in 0..4 {
                    unit =
                        unit * 16 + char::from(self.next()?).to_digit(16).ok_or(Stop::Invalid)?;
                }
                match char::from_u32(unit) {
                    Some(it) => text.extend_from_slice(it.encode_utf8(&mut [0; 4]).as_bytes()),
                    // QuickJS decodes each surrogate to one UTF-16 unit, so pairs need no special case.
                    None => {
                        text.extend([0xed, 0x80 | (unit >> 6) as u8 & 63, 0x80 | unit as u8 & 63])
                    }
                }
            }
            _ => return Err(Stop::Invalid),
        }
        Ok(())
    }

    fn number(&mut self) -> Result<Value<'a>, Stop> {
        let start = self.at;
        let sign = if self.take_adjacent(b"-") { -1.0 } else { 1.0 };
        let leading_zero = self.rest().starts_with(b"0");
        let mut mantissa = 0;
        let whole = self.digits(&mut mantissa)?;
        if leading_zero && whole > 1 {
            return Err(Stop::Invalid);
        }
        let fraction = if self.take_adjacent(b".") { self.digits(&mut mantissa)? } else { 0 };
        let has_exponent = self.take_adjacent(b"eE");
        if has_exponent {
            self.take_adjacent(b"+-");
            self.digits(&mut 0)?;
        } else if whole + fraction <= FLOAT_DIGITS {
            // Both operands are exact, so the quotient is rounded correctly.
            return Ok(self.engine.number(sign * mantissa as f64 / POWERS_OF_TEN[fraction]));
        }
        let text = &self.text[start..self.at];
        if let Ok(integer) = text.parse::<i64>() {
            let is_safe = integer.unsigned_abs() <= SAFE_INTEGER_MAX;
            return Ok(if is_safe {
                self.engine.number(integer as f64)
            } else {
                self.engine.big_int(integer)?
            });
        }
        match lossless_float(text).filter(|_| fraction > 0 || has_exponent) {
            Some(float) => Ok(self.engine.number(float)),
            None => Ok(self.engine.kept(Slot::ExactNumber).call([&self.engine.string(text)?])?),
        }
    }

    /// Reads one or more digits into `mantissa`, which may overflow, and returns their count.
    fn digits(&mut self, mantissa: &mut u64) -> Result<usize, Stop> {
        let start = self.at;
        while let Some(digit @ b'0'..=b'9') = self.text.as_bytes().get(self.at) {
            *mantissa = mantissa.wrapping_mul(10).wrapping_add(u64::from(digit - b'0'));
            self.at += 1;
        }
        if self.at == start { Err(Stop::Invalid) } else { Ok(self.at - start) }
    }

    fn rest(&self) -> &'t [u8] {
        &self.text.as_bytes()[self.at..]
    }

    fn next(&mut self) -> Result<u8, Stop> {
        let byte = *self.text.as_bytes().get(self.at).ok_or(Stop::Invalid)?;
        self.at += 1;
        Ok(byte)
    }

    /// Skips whitespace and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.text.as_bytes().get(self.at)? {
                b' ' | b'\t' | b'\n' | b'\r' => self.at += 1,
                byte => return Some(byte),
            }
        }
    }

    fn take(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.at += usize::from(found);
        found
    }

    fn take_adjacent(&mut self, bytes: &[u8]) -> bool {
        let found = self.text.as_bytes().get(self.at).is_some_and(|byte| bytes.contains(byte));
        self.at += usize::from(found);
        found
    }
}

/// Returns the float for a JSON number if it prints with the same significant digits.
fn lossless_float(text: &str) -> Option<f64> {
    let digits = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
    };
    let float = text.parse::<f64>().ok().filter(|float| float.is_finite())?;
    (digits(text) == digits(&format!("{float:e}"))).then_some(float)
}
