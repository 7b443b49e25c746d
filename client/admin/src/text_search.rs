//! Finds text in a message as it is shown, which can differ from its bytes.

use std::cell::OnceCell;

use encoding_rs::{DecoderResult, GBK};
use protocol::kafka::{HEADERS_PROPERTY, records};
use protocol::properties::{self, name};
use regex::bytes::{Regex, RegexBuilder};

/// A body counts as GBK if this many of its first bytes are valid, because a list shows no more.
const PROBE_BYTES: usize = 512;
const PHRASE_BYTES_MAX: usize = 4096;

/// Text in the body, the tag, a key, a user's property or a header, in any case. `NAME=VALUE` also matches that property
/// or header.
#[derive(Debug, Clone)]
pub struct Phrase {
    text: String,
    regex: Regex,
}

impl Phrase {
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.len() > PHRASE_BYTES_MAX {
            return Err(format!(
                "the text is longer than {PHRASE_BYTES_MAX} bytes; use a part of it"
            ));
        }

        let regex = RegexBuilder::new(&pattern(text)).case_insensitive(true).build();
        Ok(Self { text: text.to_owned(), regex: regex.map_err(|error| error.to_string())? })
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether a message with these stored properties and this body has the phrase.
    pub fn is_in(&self, properties: &[u8], body: &Body<'_>) -> bool {
        self.regex.is_match(body.bytes)
            || self.is_in_properties(properties)
            || self.is_in_headers(properties, body.bytes)
            || body.gbk().is_some_and(|text| self.regex.is_match(text.as_bytes()))
            || body.unescaped().is_some_and(|text| self.regex.is_match(text))
    }

    fn pair(&self) -> Option<(&[u8], &[u8])> {
        self.text.split_once('=').map(|(name, value)| (name.as_bytes(), value.as_bytes()))
    }

    /// Searches the headers of a Kafka record that are not properties, such as repeated and empty ones.
    fn is_in_headers(&self, stored: &[u8], body: &[u8]) -> bool {
        let json = properties::get(stored, HEADERS_PROPERTY);
        let json = json.or_else(|| records::Body::of(stored, body).long_headers);
        let headers = json.and_then(|json| records::merge_headers(&[], json)).unwrap_or_default();
        headers.iter().any(|(name, value)| {
            let value = value.as_deref().unwrap_or_default();
            self.pair() == Some((&**name, value)) || self.regex.is_match(value)
        })
    }

    fn is_in_properties(&self, stored: &[u8]) -> bool {
        let Self { text, regex } = self;
        let pair = self.pair();
        properties::pairs(stored).any(|(name, value)| {
            // Brokers add the same properties to all messages, so a word in them would match everything.
            let is_own = || match std::str::from_utf8(name) {
                Ok(name::UNIQ_KEY) => value == text.as_bytes(),
                Ok(name::TAGS | name::KEYS) | Err(_) => true,
                Ok(name) => !properties::is_reserved(name),
            };
            pair == Some((name, value)) || regex.is_match(value) && is_own()
        })
    }
}

/// A body and its other forms, each of which is computed at most once.
#[derive(Debug)]
pub struct Body<'a> {
    bytes: &'a [u8],
    gbk: OnceCell<Option<String>>,
    unescaped: OnceCell<Option<Vec<u8>>>,
}

impl<'a> Body<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, gbk: OnceCell::new(), unescaped: OnceCell::new() }
    }

    /// The body, converted to UTF-8 if it is GBK.
    pub fn shown(&self) -> &[u8] {
        self.gbk().map_or(self.bytes, str::as_bytes)
    }

    fn gbk(&self) -> Option<&str> {
        self.gbk.get_or_init(|| gbk(self.bytes)).as_deref()
    }

    fn unescaped(&self) -> Option<&[u8]> {
        self.unescaped.get_or_init(|| unescaped(self.shown())).as_deref()
    }
}

/// The text of a body that is GBK and not UTF-8.
pub fn gbk(body: &[u8]) -> Option<String> {
    if str::from_utf8(body).is_ok() {
        return None;
    }
    let start = &body[..body.len().min(PROBE_BYTES)];
    let mut room = [0; 4 * PROBE_BYTES];
    let mut decoder = GBK.new_decoder_without_bom_handling();
    let (result, ..) = decoder.decode_to_utf8_without_replacement(start, &mut room, false);
    (result == DecoderResult::InputEmpty)
        .then(|| GBK.decode_without_bom_handling(body).0.into_owned())
}

/// The body with the escapes in its JSON strings replaced, such as `\u00f6` by `ö`; `None` if it has none.
fn unescaped(body: &[u8]) -> Option<Vec<u8>> {
    if !body.contains(&b'\\') {
        return None;
    }
    let mut plain = Vec::with_capacity(body.len());
    let mut rest = body;
    while let Some(quote) = rest.iter().position(|byte| *byte == b'"') {
        let mut strings =
            serde_json::Deserializer::from_slice(&rest[quote..]).into_iter::<String>();
        let Some(Ok(string)) = strings.next() else { break };
        plain.extend([&rest[..=quote], string.as_bytes(), b"\""].into_iter().flatten());
        rest = &rest[quote + strings.byte_offset()..];
    }
    plain.extend_from_slice(rest);
    Some(plain)
}

/// A regular expression for a phrase. The console joins lines in a list and indents JSON, so spaces match loosely.
fn pattern(phrase: &str) -> String {
    let mut pattern = String::new();
    let mut previous = None;
    for one in phrase.chars() {
        match (one, previous) {
            (' ', Some(' ')) => {}
            (' ', Some(':' | ',')) => pattern.push_str(r"[ \t\r\n]*"),
            (' ', _) => pattern.push_str(r"[ \t\r\n]+"),
            _ => pattern.push_str(&regex::escape(one.encode_utf8(&mut [0; 4]))),
        }
        previous = Some(one);
    }
    pattern
}
