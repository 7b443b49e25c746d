//! Turns the bytes of a file or an HTTP body into text. Parsers take that text, and know no encodings or marks.

use std::borrow::Cow;

use bytes::Bytes;
use encoding_rs::{Encoding, UTF_8};
pub use ferromq_protocol::text::{pem, pem_of_ssl_cert_file};

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    #[error("it is not valid {0}; save it as UTF-8")]
    Invalid(&'static str),
    /// UTF-16 without a mark is often valid UTF-8, and a lenient parser would then skip every line.
    #[error("it contains zero bytes; save it as UTF-8")]
    ZeroBytes,
}

impl From<NotText> for std::io::Error {
    fn from(error: NotText) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

/// Decodes UTF-8, or UTF-16 if a byte-order mark says so. The text has no mark, and its line ends are unchanged.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes[mark..]);
    let text = text.ok_or_else(|| NotText::Invalid(encoding.name()))?;
    if text.contains('\0') { Err(NotText::ZeroBytes) } else { Ok(text) }
}

/// Like [`decode`], for an HTTP body. A body in UTF-8 is not copied.
pub fn decode_body(body: &Bytes) -> Result<Bytes, NotText> {
    Ok(match decode(body)? {
        Cow::Borrowed(text) => body.slice_ref(text.as_bytes()),
        Cow::Owned(text) => text.into(),
    })
}

/// Removes the mark from a file that is already text: a string in a request or a record, or the body of a message.
pub fn unmarked(text: &str) -> &str {
    text.trim_start_matches('\u{feff}')
}

/// Decodes a file of Java properties like [`decode`], but also accepts Latin-1, which is the encoding of that format.
/// RocketMQ's files of accounts are read in the same way, because their comments often have a local encoding.
pub fn decode_properties(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    match decode(bytes) {
        Err(_) if Encoding::for_bom(bytes).is_none() && !bytes.contains(&0) => {
            Ok(encoding_rs::mem::decode_latin1(bytes))
        }
        decoded => decoded,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "brokerName=café\r\n";

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn a_mark_selects_the_encoding_and_is_removed() {
        let marked = format!("\u{feff}{TEXT}");
        for saved in [
            TEXT.as_bytes(),
            marked.as_bytes(),
            &utf16(&marked, u16::to_le_bytes),
            &utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(saved).unwrap(), TEXT, "{saved:x?}");
            assert_eq!(decode_properties(saved).unwrap(), TEXT, "{saved:x?}");
            assert_eq!(decode_body(&saved.to_vec().into()).unwrap(), TEXT, "{saved:x?}");
        }
        assert_eq!(decode_body(&"\u{feff}".into()).unwrap(), "");
        assert_eq!(unmarked(&marked), TEXT);
    }

    #[test]
    fn other_bytes_are_refused_and_never_replaced() {
        for (saved, error) in [
            (&b"\xEF\xBB\xBFcaf\xE9"[..], NotText::Invalid("UTF-8")),
            (b"\xFF\xFEa\0b", NotText::Invalid("UTF-16LE")),
            (b"\xFE\xFF\xD8\x3D", NotText::Invalid("UTF-16BE")),
            (b"\xFF\xFE\0\0a\0\0\0", NotText::ZeroBytes),
            (&utf16("aclEnable=true", u16::to_le_bytes), NotText::ZeroBytes),
            (&utf16(TEXT, u16::to_be_bytes), NotText::Invalid("UTF-8")),
        ] {
            assert_eq!(decode(saved), Err(error), "{saved:x?}");
            assert_eq!(decode_properties(saved), Err(error), "{saved:x?}");
        }
    }

    #[test]
    fn only_properties_may_be_latin_1() {
        let saved = b"brokerName=caf\xE9\r\n";
        assert_eq!(decode_properties(saved).unwrap(), TEXT);
        assert_eq!(decode(saved), Err(NotText::Invalid("UTF-8")));
    }
}
