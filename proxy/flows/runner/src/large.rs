//! Carries an event that is larger than a message through an outbox, as several parts.
//!
//! The parts have the same delivery id and are committed together, but messages of other tasks can lie between them. A
//! reader ignores a part until it meets the last one, and then looks back for the others. Its checkpoint names the first
//! part, so that the broker keeps the parts that the reader has passed.

use std::time::Duration;

use backend::{Entry, PullResult};
use bytes::Bytes;
use protocol::properties::{self, name};
use worker::{Queue, topics};

use crate::checkpoint::{LargeEvent, Work};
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

/// Notes the part that a reader has just passed.
pub(crate) fn note(work: &mut Work, id: &str, (index, count): (usize, usize)) {
    let offset = work.positions[0].offset - 1;
    if index == 0 && work.large.iter().all(|event| event.first != offset) {
        work.large.push(LargeEvent { id: id.to_owned(), first: offset, last: None });
    }

    let is_open = |event: &&mut LargeEvent| event.id == id && event.last.is_none();
    if index + 1 == count
        && let Some(event) = work.large.iter_mut().find(is_open)
    {
        event.last = Some(offset);
    }
}

/// Forgets the events before an offset to which the reader will not return.
pub(crate) fn forget_before(work: &mut Work, offset: i64) {
    work.large.retain(|event| is_needed(event, offset));
}

/// The offset of the first part that a reader needs when it continues from a checkpoint.
pub(crate) fn first_needed(work: &Work) -> Option<i64> {
    let offset = work.positions.first()?.offset;
    work.large.iter().filter(|event| is_needed(event, offset)).map(|event| event.first).min()
}

fn is_needed(event: &LargeEvent, offset: i64) -> bool {
    event.last.unwrap_or(event.first + 2 * DISTANCE_MAX) >= offset
}

/// Returns the outbox messages with the `count` parts that precede a part at the offset `end`, in their order.
pub(crate) async fn earlier(
    cluster: &Cluster,
    (queue, tag): (&Queue, &str),
    (id, count): (&str, usize),
    mut end: i64,
) -> worker::Result<Vec<Entry>> {
    let mut parts = Vec::new();
    let mut distance = count as i64;
    while parts.len() < count && end > 0 && distance <= DISTANCE_MAX {
        let start = (end - distance).max(0);
        let mut offset = start;
        let mut found = Vec::new();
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::Position;

    #[test]
    fn a_first_part_is_needed_until_the_position_is_after_the_last_part() {
        let position = Position { queue: String::new(), offset: 0, last: None };
        let mut work = Work { positions: vec![position], ..Work::default() };
        for (offset, id, index, expected) in
            [(5, "a", 0, Some(5)), (6, "b", 0, Some(5)), (8, "a", 1, Some(6)), (9, "b", 1, None)]
        {
            work.positions[0].pass(offset, 0);
            note(&mut work, id, (index, 2));
            assert_eq!(first_needed(&work), expected, "after {offset}");
        }

        // A reader commits an earlier position while it holds events that it has not delivered.
        work.positions[0].offset = 8;
        assert_eq!(first_needed(&work), Some(5));
        forget_before(&mut work, 9);
        assert_eq!(first_needed(&work), Some(6));
    }
}
