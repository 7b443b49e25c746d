//! The stored position in a partition.

use crate::error::{Error, Result};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    /// The next offset to read.
    pub(crate) offset: i64,
    /// The leader epoch of the record before it, or -1. The broker uses it to detect a truncated log.
    pub(crate) epoch: i32,
    /// The id of the topic, or 0. It changes when the topic is created again.
    pub(crate) topic: u128,
}

impl Position {
    /// Fields that a later release appends are ignored.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let mut fields = text.split(':');
        let mut read = || {
            let offset = fields.next()?.parse().ok()?;
            let epoch = fields.next()?.parse().ok()?;
            Some(Self { offset, epoch, topic: u128::from_str_radix(fields.next()?, 16).ok()? })
        };
        read().ok_or_else(|| {
            Error::new(format!("{text:?} is not a position in Kafka; reset the flow"))
        })
    }
}

impl std::fmt::Display for Position {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}:{:x}", self.offset, self.epoch, self.topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_does_not_change() {
        let text = "42:3:f123456789abcdef0123456789abcdef";
        let position =
            Position { offset: 42, epoch: 3, topic: 0xf123_4567_89ab_cdef_0123_4567_89ab_cdef };
        assert_eq!((position.to_string().as_str(), Position::parse(text)), (text, Ok(position)));
        assert_eq!(Position::parse("0:-1:0:more"), Ok(Position { offset: 0, epoch: -1, topic: 0 }));
        assert!(Position::parse("42").is_err());
    }
}
