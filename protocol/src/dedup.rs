//! The window in which a topic stores a repeated send only once.

use std::collections::BTreeMap;

use twox_hash::XxHash3_64;

use crate::properties;

/// The attribute with the length of the window. Without it, a topic has no window.
pub const WINDOW_MS: &str = "dedup.window.ms";
/// The attribute that names the property which identifies a send in place of the message id.
pub const KEY: &str = "dedup.key";

pub const WINDOW_MS_MIN: i64 = 1000;
/// Limit (Sending): Deduplication window of a topic.
pub const WINDOW_MS_MAX: i64 = 7 * 24 * 3_600_000;

/// FerroMQ's field of the response to a send that has repeated earlier messages. It has one entry
/// for each message of the request: the id of the first send, or nothing for a new message.
pub const FIRST_IDS_FIELD: &str = "ferromqFirstIds";
/// No property can contain this character.
pub const ID_SEPARATOR: char = properties::VALUE_END as char;

/// The settings of a topic's window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    pub window_ms: i64,
    /// A message without this property is identified by its id.
    pub key: Option<String>,
}

impl Rule {
    pub fn of(attributes: &BTreeMap<String, String>) -> Option<Self> {
        let window_ms = attributes.get(WINDOW_MS)?.parse().ok()?;
        Some(Self { window_ms, key: attributes.get(KEY).cloned() })
    }

    /// The hash that identifies a send, or `None` for a message with neither a key nor an id.
    #[inline]
    pub fn hash(&self, properties: &[u8], id: Option<&[u8]>) -> Option<u64> {
        if let Some(name) = &self.key
            && let Some(key) = properties::get(properties, name)
            && !key.trim_ascii().is_empty()
        {
            let seed = XxHash3_64::oneshot(name.as_bytes());
            return Some(XxHash3_64::oneshot_with_seed(seed, key.trim_ascii()));
        }
        id.filter(|id| !id.is_empty()).map(XxHash3_64::oneshot)
    }
}

/// Whether a topic with these attributes has a window. The names may have the sign of a request.
pub fn has_window(attributes: &BTreeMap<String, String>) -> bool {
    attributes.contains_key(WINDOW_MS) || attributes.contains_key("+dedup.window.ms")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_identifies_a_send_if_the_message_has_it_and_the_hashes_never_change() {
        let by_id = Rule { window_ms: 1000, key: None };
        let by_key = Rule { key: Some("KEYS".to_owned()), ..by_id };
        let keyed = properties::encode([("KEYS", "order-4711")]);
        let id = Some(&b"order-4711"[..]);

        assert_eq!(by_id.hash(&keyed, id), Some(0xeb5e_a296_3eb0_cc60));
        assert_eq!(by_key.hash(&keyed, id), Some(0xef64_91fd_ab4e_2b80));
        assert_eq!(by_key.hash(&keyed, None), by_key.hash(&keyed, id));
        assert_eq!(by_key.hash(&properties::encode([("KEYS", " ")]), id), by_id.hash(b"", id));
        assert_eq!(by_key.hash(b"", None), None);
    }
}
