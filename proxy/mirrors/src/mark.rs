//! The properties that mark a message as a copy. Clusters store them, so their format must not change.
//!
//! ```text
//! MIRROR_FROM    SITE/BROKER/QUEUE/OFFSET/GENERATION/SEQUENCE/SEAL    the previous hop
//! MIRROR_PATH    SITE,SITE                                            the sites passed, beginning with the origin
//! MIRROR_ORIGIN  SITE/BROKER/QUEUE/OFFSET/GENERATION                  only after more than one hop
//! MIRROR_STORED  TIME                                                 the store time at the origin
//! ```
//!
//! Applications resend messages with all their properties, and brokers carry properties into retries and dead letters.
//! The seal is a hash of the mark, the topic, the born time and the reconsume count, so it does not fit such a message,
//! which therefore counts as born at its site. The seal is no protection against deliberate forgery.

use std::io::Write as _;

use protocol::flows::hash;
use protocol::properties::{self, NAME_END, VALUE_END};
use protocol::record::Record;

pub const FROM: &str = protocol::mirrors::FROM;
pub const PATH: &str = "MIRROR_PATH";
pub const ORIGIN: &str = "MIRROR_ORIGIN";
pub const STORED: &str = "MIRROR_STORED";

/// The place of a message at one site. The topic is that of the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Place<'a> {
    /// Contains neither `/` nor `,`.
    pub site: &'a str,
    pub broker: &'a str,
    pub queue: i32,
    /// Increases when the queue was truncated or created again. Each mirror counts its own generations.
    pub generation: u32,
    pub offset: i64,
}

/// The mark of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark<'a> {
    /// The message that was copied.
    pub from: Place<'a>,
    /// The number of earlier copies from the same source queue, over all generations.
    pub sequence: u64,
    /// The message at the site where it was born. Equals `from` after one hop.
    pub origin: Place<'a>,
    /// The sites passed, separated by commas. The first is the origin's, and the last is that of `from`.
    pub path: &'a str,
}

/// The parts of a stored message to which a seal binds a mark.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    /// The topic as the broker stores it, with its namespace.
    pub topic: &'a str,
    pub born_ms: i64,
    pub reconsume_times: i32,
}

impl<'a> Mark<'a> {
    /// Returns the mark of a copy, or `None` if the message was born at the site that stores it.
    pub fn of(record: &Record<'a>) -> Option<Self> {
        let Record { topic, born_timestamp: born_ms, reconsume_times, .. } = *record;
        Self::read(record.properties, Subject { topic, born_ms, reconsume_times })
    }

    /// Like [`Mark::of`], for a message that is not available as a record.
    pub fn read(stored: &'a [u8], subject: Subject<'_>) -> Option<Self> {
        let (text, found) = properties::get_str(stored, FROM)?.rsplit_once('/')?;
        let path = properties::get_str(stored, PATH)?;
        let origin = properties::get_str(stored, ORIGIN);
        let expected = seal(text.as_bytes(), path, origin.unwrap_or_default().as_bytes(), subject);
        if u64::from_str_radix(found, 16) != Ok(expected) {
            return None;
        }
        let (from, sequence) = text.rsplit_once('/')?;
        let from = Place::parse(from)?;
        let origin = origin.map_or(Some(from), Place::parse)?;
        Some(Self { from, sequence: sequence.parse().ok()?, origin, path })
    }

    /// Appends the mark to encoded properties that contain no mark and end with a separator.
    pub fn write(&self, subject: Subject<'_>, out: &mut Vec<u8>) {
        let mut origin = Vec::new();
        if self.path.contains(',') {
            self.origin.write(&mut origin);
            properties::append(out, ORIGIN, &origin);
        }
        properties::append(out, PATH, self.path.as_bytes());
        out.extend_from_slice(FROM.as_bytes());
        out.push(NAME_END);
        let start = out.len();
        self.from.write(out);
        // Writing to a vector cannot fail.
        let _ = write!(out, "/{}", self.sequence);
        let seal = seal(&out[start..], self.path, &origin, subject);
        let _ = write!(out, "/{seal:x}");
        out.push(VALUE_END);
    }

    /// Returns the sites passed, beginning with the origin.
    pub fn sites(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.path.split(',')
    }
}

impl<'a> Place<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (site, rest) = text.split_once('/')?;
        let mut parts = rest.rsplitn(4, '/');
        let generation = parts.next()?.parse().ok()?;
        let offset = parts.next()?.parse().ok()?;
        let queue = parts.next()?.parse().ok()?;
        Some(Self { site, broker: parts.next()?, queue, generation, offset })
    }

    fn write(&self, out: &mut Vec<u8>) {
        let Self { site, broker, queue, generation, offset } = self;
        let _ = write!(out, "{site}/{broker}/{queue}/{offset}/{generation}");
    }
}

/// The store time of a copy's message at the site where it was born. Not every copy has it; scheduled messages
/// have none. The result means nothing unless the record has a [`Mark`].
pub fn stored_ms(record: &Record<'_>) -> Option<i64> {
    properties::get_number(record.properties, STORED)
}

/// The store time of a copy's message in the queue from which it was copied. It is known only after one hop.
pub fn source_ms(record: &Record<'_>, mark: &Mark<'_>) -> Option<i64> {
    stored_ms(record).filter(|_| mark.origin == mark.from)
}

/// Returns a hash of 48 bits.
fn seal(from: &[u8], path: &str, origin: &[u8], subject: Subject<'_>) -> u64 {
    let born = subject.born_ms.to_be_bytes();
    let times = subject.reconsume_times.to_be_bytes();
    hash(&[from, path.as_bytes(), origin, subject.topic.as_bytes(), &born, &times]) >> 16
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUBJECT: Subject<'_> = Subject { topic: "orders", born_ms: 1000, reconsume_times: 0 };
    const FIRST: Place<'_> =
        Place { site: "a", broker: "x/y", queue: 3, generation: 1, offset: 17 };
    const SECOND: Place<'_> = Place { site: "b", broker: "z", queue: 0, generation: 0, offset: 5 };

    fn written(mark: &Mark<'_>) -> Vec<u8> {
        let mut stored = b"TAGS\x01paid\x02".to_vec();
        mark.write(SUBJECT, &mut stored);
        stored
    }

    #[test]
    fn marks_have_their_documented_format() {
        let mark = Mark { from: SECOND, sequence: 4, origin: FIRST, path: "a,b" };
        let stored = written(&mark);
        let text = String::from_utf8_lossy(&stored).replace('\u{1}', "=").replace('\u{2}', " ");
        let expected = "TAGS=paid MIRROR_ORIGIN=a/x/y/3/17/1 MIRROR_PATH=a,b MIRROR_FROM=b/z/0/5/0/4/b41a74804f21 ";
        assert_eq!(text, expected);
        assert_eq!(Mark::read(&stored, SUBJECT), Some(mark));
    }

    #[test]
    fn a_resent_or_retried_copy_has_no_mark() {
        let mark = Mark { from: FIRST, sequence: 9, origin: FIRST, path: "a" };
        let stored = written(&mark);
        assert_eq!(Mark::read(&stored, SUBJECT), Some(mark));
        for subject in [
            Subject { topic: "%RETRY%billing", ..SUBJECT },
            Subject { born_ms: 1001, ..SUBJECT },
            Subject { reconsume_times: 1, ..SUBJECT },
        ] {
            assert_eq!(Mark::read(&stored, subject), None, "{subject:?}");
        }
    }
}
