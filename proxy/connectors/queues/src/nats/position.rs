//! The position in a JetStream stream, and the rules that find missing messages and recreated streams.

use serde_json::Value;

#[derive(Debug, Default)]
pub(super) struct StreamInfo {
    /// A restart of the server can change this time, so it identifies a stream only during one connection.
    pub(super) created: String,
    first: u64,
    pub(super) last: u64,
    /// The store times of the first and the last message. They can be 0 if the stream is empty.
    first_ms: i64,
    pub(super) last_ms: i64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Position {
    /// The last sequence number that was read or that the subject excludes.
    pub(super) sequence: u64,
    /// No message up to `sequence` that the stream still has was stored after this time.
    pub(super) stored_ms: i64,
}

impl StreamInfo {
    pub(super) fn parse(info: &Value) -> Option<Self> {
        let state = &info["state"];
        let time = |name: &str| {
            let time: jiff::Timestamp = state[name].as_str()?.parse().ok()?;
            Some(time.as_millisecond().max(0))
        };
        let first_ms = if state["messages"] == 0 { 0 } else { time("first_ts")? };
        Some(Self {
            created: info["created"].as_str()?.to_owned(),
            first: state["first_seq"].as_u64()?,
            last: state["last_seq"].as_u64()?,
            first_ms,
            last_ms: time("last_ts")?.max(first_ms),
        })
    }
}

impl Position {
    pub(super) fn before_first(info: &StreamInfo) -> Self {
        Self { sequence: info.first.saturating_sub(1), stored_ms: 0 }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (sequence, stored_ms) = text.split_once('@')?;
        Some(Self { sequence: sequence.parse().ok()?, stored_ms: stored_ms.parse().ok()? })
    }

    pub(super) fn text(&self) -> String {
        format!("{}@{}", self.sequence, self.stored_ms)
    }

    pub(super) fn advance(&mut self, sequence: u64, stored_ms: i64) {
        *self = Self { sequence, stored_ms: stored_ms.max(self.stored_ms) };
    }

    /// Describes the problem if the stream is not the one that was read up to this position.
    pub(super) fn replacement(&self, info: &StreamInfo) -> Option<String> {
        let reuses_numbers = info.first <= self.sequence && info.first_ms > self.stored_ms;
        (reuses_numbers || info.last < self.sequence)
            .then(|| format!("was recreated or rolled back after the message {}", self.sequence))
    }

    /// Describes what is missing if reading continues at the sequence number `next`.
    pub(super) fn gap(&self, next: u64, info: &StreamInfo) -> Option<String> {
        let from = self.sequence.saturating_add(1);
        let to = next.min(info.first);
        (from < to).then(|| format!("no longer has the unread messages {from} to {}", to - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POSITION: Position = Position { sequence: 5, stored_ms: 1_769_847_300_250 };

    #[test]
    fn the_stored_form_of_a_position_does_not_change() {
        assert_eq!(POSITION.text(), "5@1769847300250");
        assert_eq!(Position::parse("5@1769847300250"), Some(POSITION));
    }

    #[test]
    fn a_jump_is_a_gap_only_if_the_stream_begins_after_the_position() {
        let gap = |next, first| POSITION.gap(next, &StreamInfo { first, ..StreamInfo::default() });
        assert_eq!((gap(9, 6), gap(6, 15)), (None, None));
        assert!(gap(9, 8).unwrap().contains("6 to 7"));
    }

    #[test]
    fn a_stream_is_another_one_if_it_is_shorter_or_a_read_number_has_a_newer_message() {
        let is_replaced = |first, last, later_ms: i64| {
            let first_ms = POSITION.stored_ms + later_ms;
            let info = StreamInfo { first, last, first_ms, ..StreamInfo::default() };
            POSITION.replacement(&info).is_some()
        };
        assert!(is_replaced(1, 4, -9) && is_replaced(1, 20, 1));
        assert!(!is_replaced(1, 5, -9) && !is_replaced(5, 20, 0) && !is_replaced(6, 20, 9));
    }
}
