//! The positions at which a search or a tail continues.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use protocol::record::JavaHash;

use super::range::QueueRange;
use crate::error::Error;

/// An offset for each queue of a topic, or a log position for each broker's key index. Its text is safe in a URL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cursor {
    pub(super) is_of_index: bool,
    /// The key is the hash of the broker's name, and the queue number.
    places: BTreeMap<(u32, i32), i64>,
    /// In a compacted topic, all pages read the snapshot of the first.
    snapshot: Option<Box<Snapshot>>,
}

/// The start of the searched offsets and the end of the snapshot, for each queue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Snapshot {
    starts: Cursor,
    ends: Cursor,
}

fn key(broker: &str, queue: i32) -> (u32, i32) {
    (JavaHash::default().with(broker.as_bytes()).for_index(), queue)
}

impl Cursor {
    pub(super) fn get(&self, broker: &str, queue: i32) -> Option<i64> {
        self.places.get(&key(broker, queue)).copied()
    }

    pub(super) fn set(&mut self, broker: &str, queue: i32, place: i64) {
        self.places.insert(key(broker, queue), place.max(0));
    }

    pub(super) fn keep_snapshot(&mut self, queues: &[QueueRange]) {
        let snapshot = self.snapshot.get_or_insert_default();
        for QueueRange { place, broker, offsets, snapshot_end, .. } in queues {
            snapshot.starts.set(broker, place.queue.queue_id, offsets.start);
            snapshot.ends.set(broker, place.queue.queue_id, snapshot_end.unwrap_or(offsets.end));
        }
    }

    /// Limits the ranges to the snapshot of the first page, if there is one.
    pub(super) fn resume_snapshot(&self, queues: &mut [QueueRange]) {
        let Some(Snapshot { starts, ends }) = self.snapshot.as_deref() else { return };
        for queue in queues {
            let of = |cursor: &Self| cursor.get(&queue.broker, queue.place.queue.queue_id);
            if let Some((start, end)) = of(starts).zip(of(ends)) {
                queue.offsets = start.min(queue.offsets.end)..end.min(queue.offsets.end);
                queue.snapshot_end = Some(end);
            }
        }
    }
}

/// Writes `q` or `k`, and then `_BROKER-QUEUE-PLACE`. The next queue of the same broker needs only `.PLACE`. The
/// starts and the ends of a snapshot follow in the same form, each after a `~`.
impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_of_index { "k" } else { "q" })?;
        let mut following = None;
        for (&(broker, queue), place) in &self.places {
            match following == Some((broker, queue)) {
                true => write!(f, ".{place:x}")?,
                false => write!(f, "_{broker:x}-{queue:x}-{place:x}")?,
            }
            following = Some((broker, queue.saturating_add(1)));
        }
        match self.snapshot.as_deref() {
            Some(Snapshot { starts, ends }) => write!(f, "~{starts}~{ends}"),
            None => Ok(()),
        }
    }
}

impl FromStr for Cursor {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let reason = "the cursor is invalid; pass it exactly as an earlier search returned it";
        parse(text).ok_or_else(|| Error::Invalid(reason.to_owned()))
    }
}

fn parse(text: &str) -> Option<Cursor> {
    let Some((places, snapshot)) = text.split_once('~') else { return parse_places(text) };
    let (starts, ends) = snapshot.split_once('~')?;
    let snapshot = Snapshot { starts: parse_places(starts)?, ends: parse_places(ends)? };
    Some(Cursor { snapshot: Some(Box::new(snapshot)), ..parse_places(places)? })
}

fn parse_places(text: &str) -> Option<Cursor> {
    let mut runs = text.split('_');
    let is_of_index = runs.next().filter(|kind| ["k", "q"].contains(kind))? == "k";
    let mut places = BTreeMap::new();
    for run in runs {
        let [broker, first, run] = run.split('-').collect::<Vec<_>>()[..] else { return None };
        let broker = u32::from_str_radix(broker, 16).ok()?;
        let mut queue = i32::from_str_radix(first, 16).ok()?;
        for place in run.split('.') {
            places.insert((broker, queue), i64::from_str_radix(place, 16).ok()?);
            queue = queue.checked_add(1)?;
        }
    }
    Some(Cursor { is_of_index, places, snapshot: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_reads_back_and_other_text_is_refused() {
        let mut cursor = Cursor::default();
        for (broker, queue, place) in [("a", 0, 0), ("a", 1, 255), ("a", 3, 7), ("ü_", 0, i64::MAX)]
        {
            cursor.set(broker, queue, place);
        }
        assert_eq!(cursor.to_string().parse(), Ok(cursor.clone()));
        let snapshot = Snapshot { starts: Cursor::default(), ends: cursor.clone() };
        cursor.snapshot = Some(Box::new(snapshot));
        assert_eq!(cursor.to_string().parse(), Ok(cursor));
        for text in
            ["", "x", "q_", "q_1-0", "q_1-0--1", "q_1-7fffffff-1.2", "q_1-0-z", "q~q", "q~q~q~q"]
        {
            assert!(text.parse::<Cursor>().is_err(), "{text}");
        }
    }
}
