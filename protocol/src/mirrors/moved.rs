//! The property that tells mirrors which messages of a retired broker group they have copied before the move.
//!
//! ```text
//! MIRROR_MOVED    BROKER/QUEUE/OFFSET/RETIREMENT/ID,ID/SEAL
//! ```
//!
//! Retries and resent messages keep all properties. The seal is a hash of the value, the new broker group, the topic,
//! the born time and the reconsume count, so it does not fit them. Clusters store this format, so it must not change.
//!
//! A stored batch has a line feed and the name of the new broker group in place of `/SEAL`. Each of its messages gets the
//! property in the form above when the batch is opened.

use crate::flows::hash;
use crate::properties;
use crate::record::{Record, sys_flag};

pub const MOVED: &str = "MIRROR_MOVED";
/// The flags of a batch of RocketMQ that is stored as one record.
const BATCH: i32 = sys_flag::INNER_BATCH | sys_flag::NEED_UNWRAP;

/// The place of a message before a retirement moved it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moved<'a> {
    pub broker: &'a str,
    pub queue: i32,
    pub offset: i64,
    pub retirement: i64,
    /// The ids of the mirrors that had passed the message there, separated by commas.
    pub mirrors: &'a str,
}

impl<'a> Moved<'a> {
    /// Reads the property of a record that the group `holder` stores.
    pub fn of(record: &Record<'a>, holder: &str) -> Option<Self> {
        let (text, found) = properties::get_str(record.properties, MOVED)?.rsplit_once('/')?;
        if u64::from_str_radix(found, 16) != Ok(seal(text, record, holder)) {
            return None;
        }
        Self::parse(text)
    }

    /// Reads the property of a stored batch. Also returns the group that stores it.
    pub(crate) fn of_batch(batch: &Record<'a>) -> Option<(Self, &'a str)> {
        let (text, holder) = properties::get_str(batch.properties, MOVED)?.split_once('\n')?;
        Some((Self::parse(text)?, holder))
    }

    fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.rsplitn(5, '/');
        let mirrors = parts.next()?;
        let retirement = parts.next()?.parse().ok()?;
        let offset = parts.next()?.parse().ok()?;
        let queue = parts.next()?.parse().ok()?;
        Some(Self { broker: parts.next()?, queue, offset, retirement, mirrors })
    }

    /// The value of the property for a record that moves to the group `holder`.
    pub fn value(&self, record: &Record<'_>, holder: &str) -> String {
        let Self { broker, queue, offset, retirement, mirrors } = self;
        let text = format!("{broker}/{queue}/{offset}/{retirement}/{mirrors}");
        if sys_flag::is_kafka_batch(record.sys_flag) || record.sys_flag & BATCH == BATCH {
            return format!("{text}\n{holder}");
        }
        format!("{text}/{:x}", seal(&text, record, holder))
    }
}

fn seal(text: &str, record: &Record<'_>, holder: &str) -> u64 {
    let born = record.born_timestamp.to_be_bytes();
    let times = record.reconsume_times.to_be_bytes();
    hash(&[text.as_bytes(), holder.as_bytes(), record.topic.as_bytes(), &born, &times]) >> 16
}
