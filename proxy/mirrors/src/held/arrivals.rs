//! The note that a commit of copies leaves about the messages among them that had waited at the source.
//!
//! ```text
//! length of the source broker's name u16, name, and for each message: name u64, send u64
//! ```

use bytes::{Buf as _, BufMut as _};
use protocol::record::Record;

use super::waiting::Identity;

/// The clock by which a broker delivers may be ahead of the one that dates its records.
const CLOCK_SLACK_MS: i64 = 10 * 60_000;

/// The delayed messages and retries of one source broker that one commit has copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Arrivals {
    pub broker: String,
    pub messages: Vec<Identity>,
}

impl Arrivals {
    pub fn new(source_broker: &str) -> Self {
        Self { broker: source_broker.to_owned(), messages: Vec::new() }
    }

    /// Notes a record as the source stores it, if it may have waited there after the mirror was created.
    pub fn add(&mut self, record: &Record<'_>, created_ms: i64) {
        if record.store_timestamp >= created_ms.saturating_sub(CLOCK_SLACK_MS) {
            self.messages.extend(Identity::of_delivered(record));
        }
    }

    /// Returns the body of the note, or `None` if no message had waited.
    pub fn encode(&self) -> Option<Vec<u8>> {
        if self.messages.is_empty() {
            return None;
        }
        let mut body = Vec::new();
        body.put_u16(u16::try_from(self.broker.len()).ok()?);
        body.put_slice(self.broker.as_bytes());
        for Identity { name, send } in &self.messages {
            body.put_u64(*name);
            body.put_u64(*send);
        }
        Some(body)
    }

    pub fn decode(mut body: &[u8]) -> Option<Self> {
        let length = body.try_get_u16().ok()?;
        let (broker, mut rest) = body.split_at_checked(length.into())?;
        let mut arrivals = Self::new(str::from_utf8(broker).ok()?);
        while !rest.is_empty() {
            let name = rest.try_get_u64().ok()?;
            let send = rest.try_get_u64().ok()?;
            arrivals.messages.push(Identity { name, send });
        }
        Some(arrivals)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_does_not_change() {
        let mut arrivals = Arrivals::new("b");
        assert_eq!(arrivals.encode(), None);
        arrivals.messages.push(Identity { name: 1, send: 2 });
        let body = arrivals.encode().unwrap();
        assert_eq!(body, b"\0\x01b\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02");
        assert_eq!(Arrivals::decode(&body), Some(arrivals));
        assert_eq!(Arrivals::decode(&body[..12]), None);
    }
}
