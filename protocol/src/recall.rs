//! The recall handle, with which a producer cancels a pending delayed message.
//!
//! A handle is the URL-safe base64 of `v1 TOPIC BROKER TIME ID send=NUMBER`. The last word is a FerroMQ extension that
//! distinguishes sends with the same id. RocketMQ's clients and brokers ignore words after the fifth.

use std::borrow::Cow;

/// Handles are about a hundred bytes long.
const TEXT_BYTES_MAX: usize = 4096;
const SEND: &str = " send=";
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecallHandle<'a> {
    pub topic: Cow<'a, str>,
    pub broker: Cow<'a, str>,
    /// When the message is due.
    pub due_ms: i64,
    /// The unique key of the message.
    pub id: Cow<'a, str>,
    /// The number that the broker gave to the send. Handles of stock brokers have none.
    pub send: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("recall handle is invalid")]
pub struct NoHandle;

impl RecallHandle<'_> {
    pub fn encode(&self) -> String {
        let Self { topic, broker, due_ms, id, send } = self;
        let send = send.map(|send| format!("{SEND}{send}")).unwrap_or_default();
        let bytes = format!("v1 {topic} {broker} {due_ms} {id}{send}").into_bytes();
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
        let (text, send) = text
            .rsplit_once(SEND)
            .and_then(|(rest, send)| Some((rest, Some(send.parse().ok()?))))
            .unwrap_or((&text, None));
        // The producer chooses the id, so it may contain spaces.
        let mut words = text.splitn(5, ' ').filter(|word| !word.is_empty());
        if words.next() != Some("v1") {
            return Err(NoHandle);
        }
        let mut word = || words.next().map(str::to_owned).ok_or(NoHandle);
        Ok(RecallHandle {
            topic: word()?.into(),
            broker: word()?.into(),
            due_ms: word()?.parse().map_err(|_| NoHandle)?,
            id: word()?.into(),
            send,
        })
    }
}

fn base64(text: &str) -> Option<Vec<u8>> {
    let digits = text.trim_end_matches('=');
    if digits.len() > TEXT_BYTES_MAX || digits.len() % 4 == 1 {
        return None;
    }
    let mut bytes = Vec::with_capacity(digits.len());
    let mut bits = 0u32;
    let mut held = 0u32;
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
            send: None,
        };
        assert_eq!(handle.encode(), "djEgdCBicm9rZXItYSAxNyBpZA==");
        let numbered = RecallHandle { send: Some(7), ..handle.clone() }.encode();
        assert_eq!(base64(&numbered).unwrap(), b"v1 t broker-a 17 id send=7");
        for id in ["a", "ab", "abc", "ü", "a b", "a send=b"] {
            for send in [None, Some(0), Some(u64::MAX)] {
                let handle = RecallHandle { id: id.into(), send, ..handle.clone() };
                assert_eq!(RecallHandle::decode(&handle.encode()), Ok(handle));
            }
        }
        for bad in ["", "x", "djIgdCBicm9rZXItYSAxNyBpZA==", "djEgdA==", "é", "====", "!!!!"] {
            assert_eq!(RecallHandle::decode(bad), Err(NoHandle), "{bad}");
        }
    }
}
