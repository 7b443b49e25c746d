//! The JSON header: read in one pass, escapes undone in place, numbers taken where text is expected.

mod scan;

use std::borrow::Cow;

use super::{Command, Encoding, FieldWriter, FrameError, Head, Pairs, push_pair};
use crate::fields::{Fields, decimal};
use crate::language::Language;

/// How deep an unknown member may nest before the header is refused.
const DEPTH_MAX: usize = 32;

pub(super) fn decode<'a>(header: &'a mut [u8], body: &'a [u8]) -> Result<Command<'a>, FrameError> {
    let mut parser = Parser { text: header, at: 0 };
    let mut parsed = HeaderFields::default();
    parser.object(|parser, key| match parser.slice(key) {
        b"code" => parser.number().map(|value| parsed.code = value),
        b"version" => parser.number().map(|value| parsed.version = value),
        b"opaque" => parser.number().map(|value| parsed.opaque = value),
        b"flag" => parser.number().map(|value| parsed.flag = value),
        b"language" => parser.scalar().map(|value| parsed.language = value),
        b"remark" => parser.scalar().map(|value| parsed.remark = value),
        b"extFields" => parser.fields(&mut parsed.pairs).map(|sent| parsed.sent = sent),
        _ => parser.skip(DEPTH_MAX),
    })?;
    parser.blanks();
    if parser.at != parser.text.len() {
        return Err(parser.error());
    }
    let header: &[u8] = header;
    let slice = |(at, len): (usize, usize)| &header[at..at + len];
    // C++ clients send the ordinal.
    let language = |text| match decimal(text) {
        Some(ordinal) => Language::from_ordinal(u8::try_from(ordinal).unwrap_or(u8::MAX)),
        None => Language::from_name(text),
    };
    Ok(Command {
        code: parsed.code,
        language: parsed.language.map(slice).map_or(Language::Unknown, language),
        version: parsed.version,
        opaque: parsed.opaque,
        flag: parsed.flag,
        remark: parsed.remark.map(slice).map(String::from_utf8_lossy),
        fields: Fields::from_parts(header, parsed.pairs, parsed.sent),
        body: Cow::Borrowed(body),
        encoding: Encoding::Json,
    })
}

type Span = (usize, usize);

#[derive(Default)]
struct HeaderFields {
    code: i32,
    version: i32,
    opaque: i32,
    flag: i32,
    language: Option<Span>,
    remark: Option<Span>,
    pairs: Pairs,
    sent: bool,
}

struct Parser<'a> {
    text: &'a mut [u8],
    at: usize,
}

impl Parser<'_> {
    fn error(&self) -> FrameError {
        FrameError::BadJson(self.at)
    }

    fn slice(&self, (at, len): Span) -> &[u8] {
        &self.text[at..at + len]
    }

    fn blanks(&mut self) {
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
    }

    /// Consumes `byte` if it is the next one after any blanks.
    #[inline(always)]
    fn accept(&mut self, byte: u8) -> bool {
        match self.text.get(self.at) {
            Some(next) if *next == byte => {}
            Some(b'!'..) | None => return false,
            Some(_) => {
                self.blanks();
                if self.text.get(self.at) != Some(&byte) {
                    return false;
                }
            }
        }
        self.at += 1;
        true
    }

    #[inline(always)]
    fn expect(&mut self, byte: u8) -> Result<(), FrameError> {
        if self.accept(byte) { Ok(()) } else { Err(self.error()) }
    }

    fn object(
        &mut self,
        mut member: impl FnMut(&mut Self, Span) -> Result<(), FrameError>,
    ) -> Result<(), FrameError> {
        self.expect(b'{')?;
        if self.accept(b'}') {
            return Ok(());
        }
        loop {
            let key = self.key()?;
            member(self, key)?;
            if !self.accept(b',') {
                return self.expect(b'}');
            }
        }
    }

    /// The name of a member, and its colon.
    #[inline(always)]
    fn key(&mut self) -> Result<Span, FrameError> {
        // The fields of a send have one letter.
        if let [b'"', b'a'..=b'z', b'"', b':', ..] = self.text[self.at..] {
            self.at += 4;
            return Ok((self.at - 3, 1));
        }
        self.expect(b'"')?;
        let key = self.string()?;
        self.expect(b':')?;
        Ok(key)
    }

    /// Whether there is a list, and not null in its place.
    fn fields(&mut self, pairs: &mut Pairs) -> Result<bool, FrameError> {
        self.blanks();
        if self.text[self.at..].starts_with(b"null") {
            self.at += 4;
            return Ok(false);
        }
        self.object(|parser, key| {
            if let Some(value) = parser.scalar()? {
                push_pair(pairs, key, value);
            }
            Ok(())
        })?;
        Ok(true)
    }

    /// A string, number or boolean as text; `None` for null.
    #[inline(always)]
    fn scalar(&mut self) -> Result<Option<Span>, FrameError> {
        if self.accept(b'"') { self.string().map(Some) } else { self.word() }
    }

    /// A value without quotes; `None` for null.
    #[inline]
    fn word(&mut self) -> Result<Option<Span>, FrameError> {
        let start = self.at;
        let is_part =
            |byte: &&u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.');
        self.at += self.text[start..].iter().take_while(is_part).count();
        match &self.text[start..self.at] {
            b"" => Err(self.error()),
            b"null" => Ok(None),
            word => Ok(Some((start, word.len()))),
        }
    }

    fn number(&mut self) -> Result<i32, FrameError> {
        let Some(span) = self.scalar()? else { return Ok(0) };
        decimal(self.slice(span)).and_then(|it| it.try_into().ok()).ok_or_else(|| self.error())
    }

    /// The rest of a string after its opening quote, unescaped in place (what is unescaped is never longer).
    #[inline(always)]
    fn string(&mut self) -> Result<Span, FrameError> {
        let start = self.at;
        self.skip_plain()?;
        let end = if self.text[self.at] == b'"' { self.at } else { self.unescape()? };
        self.at += 1;
        Ok((start, end - start))
    }

    /// Advances to the next quote or backslash.
    #[inline(always)]
    fn skip_plain(&mut self) -> Result<(), FrameError> {
        self.at += scan::quote_or_backslash(&self.text[self.at..]).ok_or_else(|| self.error())?;
        Ok(())
    }

    /// Unescapes a string from a backslash up to its closing quote. Returns the end of the unescaped text.
    #[inline(never)]
    fn unescape(&mut self) -> Result<usize, FrameError> {
        let mut end = self.at;
        while self.text[self.at] == b'\\' {
            // The separators of properties have this form, and every send has several.
            if let [_, b'u', b'0', b'0', b'0', digit @ b'0'..=b'9', ..] = self.text[self.at..] {
                self.text[end] = digit - b'0';
                (end, self.at) = (end + 1, self.at + 6);
            } else {
                end += self.escape()?.encode_utf8(&mut self.text[end..]).len();
            }
            let plain = self.at;
            self.skip_plain()?;
            self.text.copy_within(plain..self.at, end);
            end += self.at - plain;
        }
        Ok(end)
    }

    fn escape(&mut self) -> Result<char, FrameError> {
        let letter = self.text.get(self.at + 1).copied().ok_or_else(|| self.error())?;
        self.at += 2;
        Ok(match letter {
            b'n' => '\n',
            b't' => '\t',
            b'r' => '\r',
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'v' => '\u{b}',
            b'"' | b'\\' | b'/' | b'\'' => char::from(letter),
            b'u' => {
                let first = self.hex()?;
                let low_follows = self.text[self.at..].starts_with(b"\\u");
                if (0xD800..0xDC00).contains(&first) && low_follows {
                    self.at += 2;
                    let second = self.hex()?;
                    char::decode_utf16([first, second])
                        .next()
                        .and_then(Result::ok)
                        .ok_or_else(|| self.error())?
                } else {
                    char::from_u32(first.into()).unwrap_or(char::REPLACEMENT_CHARACTER)
                }
            }
            _ => return Err(self.error()),
        })
    }

    fn hex(&mut self) -> Result<u16, FrameError> {
        let digits = self.text.get(self.at..self.at + 4).ok_or_else(|| self.error())?;
        let mut value = 0;
        for digit in digits {
            let digit = char::from(*digit).to_digit(16).ok_or_else(|| self.error())?;
            value = value << 4 | digit as u16;
        }
        self.at += 4;
        Ok(value)
    }

    /// Passes over a value of any kind.
    fn skip(&mut self, depth: usize) -> Result<(), FrameError> {
        if depth == 0 {
            return Err(self.error());
        }
        self.blanks();
        if self.text.get(self.at) == Some(&b'{') {
            return self.object(|parser, _| parser.skip(depth - 1));
        }
        if !self.accept(b'[') {
            return self.scalar().map(drop);
        }
        if self.accept(b']') {
            return Ok(());
        }
        loop {
            self.skip(depth - 1)?;
            if !self.accept(b',') {
                return self.expect(b']');
            }
        }
    }
}

/// Members in the alphabetical order in which Java writes them.
pub(super) fn encode(
    out: &mut Vec<u8>,
    head: &Head<'_>,
    fields: impl FnOnce(&mut FieldWriter<'_>),
) {
    let mut digits = itoa::Buffer::new();
    out.extend_from_slice(b"{\"code\":");
    out.extend_from_slice(digits.format(head.code).as_bytes());
    let before = out.len();
    out.extend_from_slice(b",\"extFields\":{");
    let mut writer = FieldWriter { out, encoding: Encoding::Json, count: 0, keep_empty: false };
    fields(&mut writer);
    if writer.count == 0 && !writer.keep_empty {
        out.truncate(before);
    } else {
        out.push(b'}');
    }
    out.extend_from_slice(b",\"flag\":");
    out.extend_from_slice(digits.format(head.flag).as_bytes());
    out.extend_from_slice(b",\"language\":\"");
    out.extend_from_slice(head.language.name().as_bytes());
    out.extend_from_slice(b"\",\"opaque\":");
    out.extend_from_slice(digits.format(head.opaque).as_bytes());
    if let Some(remark) = head.remark {
        out.extend_from_slice(b",\"remark\":");
        put_escaped(out, remark.as_bytes());
    }
    out.extend_from_slice(b",\"serializeTypeCurrentRPC\":\"JSON\",\"version\":");
    out.extend_from_slice(digits.format(head.version).as_bytes());
    out.push(b'}');
}

#[inline(always)]
pub(super) fn put_field(out: &mut Vec<u8>, first: bool, name: &[u8], value: &[u8]) {
    if !first {
        out.push(b',');
    }
    if !(scan::is_plain_ascii(name) && scan::is_plain_ascii(value)) {
        put_escaped(out, name);
        out.push(b':');
        return put_escaped(out, value);
    }
    out.push(b'"');
    out.extend_from_slice(name);
    out.extend_from_slice(b"\":\"");
    out.extend_from_slice(value);
    out.push(b'"');
}

fn put_escaped(out: &mut Vec<u8>, text: &[u8]) {
    // A field may hold bytes that are not text; JSON may not.
    let text = match std::str::from_utf8(text) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => String::from_utf8_lossy(text),
    };
    out.push(b'"');
    let mut plain = 0;
    for (at, byte) in text.bytes().enumerate() {
        let escape = match byte {
            b'"' => b'"',
            b'\\' => b'\\',
            0x20.. => continue,
            b'\n' => b'n',
            b'\r' => b'r',
            b'\t' => b't',
            0x08 => b'b',
            0x0c => b'f',
            _ => b'u',
        };
        out.extend_from_slice(&text.as_bytes()[plain..at]);
        out.extend_from_slice(&[b'\\', escape]);
        if escape == b'u' {
            const HEX: &[u8; 16] = b"0123456789ABCDEF";
            let high = HEX[usize::from(byte >> 4)];
            let low = HEX[usize::from(byte & 15)];
            out.extend_from_slice(&[b'0', b'0', high, low]);
        }
        plain = at + 1;
    }
    out.extend_from_slice(&text.as_bytes()[plain..]);
    out.push(b'"');
}
