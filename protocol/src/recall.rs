//! The recall handle, with which a producer cancels a pending delayed message.
//!
//! URL-safe base64 of `v1 TOPIC BROKER TIME ID`: who holds it knows which broker to ask.

use std::borrow::Cow;

/// Handles are about a hundred bytes long.
const TEXT_BYTES_MAX: usize = 4096;
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecallHandle<'a> {
    pub topic: Cow<'a, str>,
    pub broker: Cow<'a, str>,
    /// When the message is due.
    pub due_ms: i64,
    /// The unique key of the message.
    pub id: Cow<'a, str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("recall handle is invalid")]
pub struct NoHandle;

impl RecallHandle<'_> {
    pub fn encode(&self) -> String {
        let Self { topic, broker, due_ms, id } = self;
        let bytes = format!("v1 {topic} {broker} {due_ms} {id}").into_bytes();
        let mut text = String::with_capacity(bytes.len().div_ceil(3) * 4);
        for group in bytes.chunks(3) {
            let byte = |at: usize| u32::from(group.get(at).copied().unwrap_or(0));
            let word = byte(0) << 16 | byte(1) << 8 | byte(2);
            for index in 0..4 {
                let digit = ALPHABET[(word >> (18 - 6 * index) & 63) as usize];
                text.push(if index <= group.len() { char::from(digit) } else { '=' });
            }
        }
        text
    }

    pub fn decode(text: &str) -> Result<RecallHandle<'static>, NoHandle> {
        let text = base64(text).and_then(|bytes| String::from_utf8(bytes).ok()).ok_or(NoHandle)?;
        let mut words = text.split(' ').filter(|word| !word.is_empty());
        if words.next() != Some("v1") {
            return Err(NoHandle);
        }
        let mut word = || words.next().map(str::to_owned).ok_or(NoHandle);
        Ok(RecallHandle {
            topic: word()?.into(),
            broker: word()?.into(),
            due_ms: word()?.parse().map_err(|_| NoHandle)?,
            id: word()?.into(),
        })
    }
}

fn base64(text: &str) -> Option<Vec<u8>> {
    let digits = text.trim_end_matches('=');
    if digits.len() > TEXT_BYTES_MAX || digits.len() % 4 == 1 {
        return None;
    }
    let (mut bytes, mut bits, mut held) = (Vec::with_capacity(digits.len()), 0u32, 0u32);
    for digit in digits.bytes() {
        let value = match digit {
            b'A'..=b'Z' => digit - b'A',
            b'a'..=b'z' => digit - b'a' + 26,
            b'0'..=b'9' => digit - b'0' + 52,
            b'-' | b'+' => 62,
            b'_' | b'/' => 63,
            _ => return None,
        };
        bits = bits << 6 | u32::from(value);
        held += 6;
        if held >= 8 {
            held -= 8;
            bytes.push((bits >> held & 0xFF) as u8);
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_is_the_text_that_stock_clients_know() {
        let handle = RecallHandle {
            topic: "t".into(),
            broker: "broker-a".into(),
            due_ms: 17,
            id: "id".into(),
        };
        assert_eq!(handle.encode(), "djEgdCBicm9rZXItYSAxNyBpZA==");
        for id in ["a", "ab", "abc", "ü"] {
            let handle = RecallHandle { id: id.into(), ..handle.clone() };
            assert_eq!(RecallHandle::decode(&handle.encode()), Ok(handle));
        }
        for bad in ["", "x", "djIgdCBicm9rZXItYSAxNyBpZA==", "djEgdA==", "é", "====", "!!!!"] {
            assert_eq!(RecallHandle::decode(bad), Err(NoHandle), "{bad}");
        }
    }
}
