//! The text that the console shows for a body, which can differ from its bytes.

use encoding_rs::{DecoderResult, GBK};

/// A body counts as GBK if this many of its first bytes are valid, because a list shows no more.
const PROBE_BYTES: usize = 512;

/// The text of a body that is GBK and not UTF-8.
pub(crate) fn gbk(body: &[u8]) -> Option<String> {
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
pub(crate) fn unescaped(body: &[u8]) -> Option<Vec<u8>> {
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
pub(crate) fn pattern(phrase: &str) -> String {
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
