//! Carries an event that is larger than a message through an outbox, as several parts.
//!
//! The parts have the same delivery id and are committed together, but messages of other tasks can lie between them. A
//! reader ignores a part until it meets the last one, and then looks back for the others. So it needs no state.

use std::time::Duration;

use backend::{Entry, PullResult};
use bytes::Bytes;
use protocol::properties::{self, name};
use worker::{Queue, topics};

use crate::source::Cluster;
use crate::{draft, wire};

/// The property that has the index of a part and the number of parts.
pub(crate) const PART: &str = "EB_FLOW_PART";
const PART_BYTES_MAX: usize = 2 << 20;
/// The number of messages among which a reader looks for the parts of one event.
const DISTANCE_MAX: i64 = 1 << 20;

pub(crate) fn cut(whole: &Entry, body_bytes_max: usize) -> Vec<Entry> {
    let bodies: Vec<Bytes> = wire::parts(&whole.body, body_bytes_max.min(PART_BYTES_MAX)).collect();
    let part = |(index, body): (usize, &Bytes)| {
        let mut stored = whole.properties.clone();
        properties::append(&mut stored, PART, format!("{index} {}", bodies.len()).as_bytes());
        draft::entry(stored, body.clone())
    };
    bodies.iter().enumerate().map(part).collect()
}

/// The index of a part and the number of parts, or `None` for a whole event.
pub(crate) fn place(inner: &Entry) -> Option<(usize, usize)> {
    let (index, count) = properties::get_str(&inner.properties, PART)?.split_once(' ')?;
    Some((index.parse().ok()?, count.parse().ok()?))
}

/// Returns the outbox messages with the `count` parts that precede a part at the offset `end`, in their order.
pub(crate) async fn earlier(
    cluster: &Cluster,
    (queue, tag): (&Queue, &str),
    (id, count): (&str, usize),
    mut end: i64,
) -> worker::Result<Vec<Entry>> {
    let (mut parts, mut distance) = (Vec::new(), count as i64);
    while parts.len() < count && end > 0 && distance <= DISTANCE_MAX {
        let start = (end - distance).max(0);
        let (mut offset, mut found) = (start, Vec::new());
        while offset < end {
            let wanted = (end - offset).min(1024) as i32;
            let pulled = cluster.pull(queue, offset, wanted, Some(tag), Duration::ZERO).await?;
            let (records, next) = match pulled {
                PullResult::Found { records, next_offset } => (records, next_offset),
                PullResult::Nothing { next_offset } | PullResult::Moved { next_offset } => {
                    (Bytes::new(), next_offset)
                }
            };
            for record in topics::decode(&records).filter(|it| it.queue_offset < end) {
                let outer = draft::entry_of(&record, &records);
                let is_part = draft::unwrap(&outer.properties, &outer.body).is_some_and(
                    |(envelope, inner)| envelope.name == id && place(&inner).is_some(),
                );
                if is_part && properties::get_str(record.properties, name::TAGS) == Some(tag) {
                    found.push(outer);
                }
            }
            offset = next.max(offset + 1);
        }
        found.append(&mut parts);
        (parts, end, distance) = (found, start, distance * 2);
    }
    let surplus = parts.len().checked_sub(count).ok_or_else(|| {
        worker::Error::Invalid(format!(
            "the first parts of a large event are no longer in `{}`; skip the event with `ferromq flow skip`",
            queue.topic
        ))
    })?;
    Ok(parts.split_off(surplus))
}
