//! The segments of a queue of a static topic: which broker stores which offsets, and how that list may change.
//!
//! Each broker stores its segments under the logical queue id and with logical offsets.

use std::ops::Range;

use protocol::body::LogicQueueMappingItem as Item;

/// Limit (Topics and groups): Segments of one queue of a static topic.
pub const SEGMENTS_MAX: usize = 64;
/// Offsets stay below this value, so that sums of them cannot overflow.
const OFFSET_MAX: i64 = 1 << 60;

/// A range of offsets that one broker group stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment<'a> {
    pub broker: &'a str,
    /// The queue id that RocketMQ's tools use for the segment.
    pub physical_id: i32,
    pub start: i64,
    /// Exclusive; `i64::MAX` until the next segment has a first offset.
    pub end: i64,
}

/// The segments whose first offset is decided, oldest first.
pub fn decided(items: &[Item]) -> impl Iterator<Item = Segment<'_>> {
    let items = match items {
        [earlier @ .., last] if last.logic_offset < 0 => earlier,
        all => all,
    };
    items.iter().enumerate().map(move |(at, item)| Segment {
        broker: &item.bname,
        physical_id: item.queue_id,
        start: item.logic_offset,
        end: match items.get(at + 1) {
            None => i64::MAX,
            Some(next) if item.end_offset < 0 => next.logic_offset,
            Some(_) => item.logic_offset + item.end_offset,
        },
    })
}

/// The segment in which a reader at `offset` finds its next message.
pub fn find(items: &[Item], offset: i64) -> Option<Segment<'_>> {
    decided(items).find(|segment| offset < segment.end || segment.end == i64::MAX)
}

/// The first offset at or after `offset` that `broker` stores; `offset` itself if there is none.
pub fn first_on(items: &[Item], broker: &str, offset: i64) -> i64 {
    let own = decided(items).find(|segment| segment.broker == broker && offset < segment.end);
    own.map_or(offset, |segment| segment.start.max(offset))
}

/// The last offset before `offset` that `broker` stores.
pub fn last_on(items: &[Item], broker: &str, offset: i64) -> Option<i64> {
    let own = decided(items).filter(|it| it.broker == broker && it.start < offset).last()?;
    Some(offset.min(own.end) - 1)
}

/// How far a group has consumed the whole queue, if it has consumed all segments before `floor` and the segments of
/// `broker` before `reached`.
pub fn pass(items: &[Item], broker: &str, floor: i64, reached: i64) -> i64 {
    let mut offset = floor;
    for segment in decided(items).filter(|segment| floor < segment.end) {
        offset = offset.max(segment.start);
        if segment.broker == broker {
            offset = offset.max(reached.min(segment.end));
        }
        if offset < segment.end {
            break;
        }
    }
    offset
}

/// How many offsets of the range `broker` stores.
pub fn count_on(items: &[Item], broker: &str, range: &Range<i64>) -> i64 {
    let own = decided(items).filter(|segment| segment.broker == broker);
    own.map(|segment| (segment.end.min(range.end) - segment.start.max(range.start)).max(0)).sum()
}

/// The last offset before `offset` that lies in a segment.
pub fn before(items: &[Item], offset: i64) -> Option<i64> {
    let segment = decided(items).take_while(|segment| segment.start < offset).last()?;
    Some(offset.min(segment.end) - 1)
}

/// Checks a list that a tool has sent.
pub fn check(items: &[Item]) -> Result<(), String> {
    if !(1..=SEGMENTS_MAX).contains(&items.len()) {
        return Err(format!(
            "it has {} segments, and must have 1 to {SEGMENTS_MAX}; old segments are removed when their messages expire",
            items.len()
        ));
    }
    for item in items {
        let has_valid_offsets =
            [item.logic_offset, item.end_offset].iter().all(|it| (-1..OFFSET_MAX).contains(it));
        if item.r#gen < 0 || item.queue_id < 0 || item.start_offset != 0 || !has_valid_offsets {
            return Err(format!(
                "segment {} is not valid: gen and queueId must not be negative, startOffset must be 0, and \
                 logicOffset and endOffset must be between -1 and 2^60",
                item.r#gen
            ));
        }
    }
    if items[0].logic_offset < 0 {
        return Err("its first segment has no logicOffset".to_owned());
    }
    for (item, next) in items.iter().zip(&items[1..]) {
        let end = item.logic_offset + item.end_offset.max(0);
        if item.r#gen >= next.r#gen
            || item.logic_offset < 0
            || (0..end).contains(&next.logic_offset)
        {
            return Err(format!("segment {} does not follow segment {}", next.r#gen, item.r#gen));
        }
    }
    Ok(())
}

/// The list that `broker` keeps when it has `known` and is sent `given`. Offsets that were decided never change.
pub fn merge(known: &[Item], given: &[Item], broker: &str) -> Result<Vec<Item>, String> {
    let (Some(old), Some(new)) = (known.last(), given.last()) else { return Ok(given.to_vec()) };
    // Only the previous leader decides where a queue goes. The offer to another broker can be withdrawn.
    let is_offer = old.bname == broker && old.logic_offset < 0;
    if new.r#gen < old.r#gen && !is_offer {
        return Ok(known.to_vec());
    }
    if new.r#gen == old.r#gen && new.bname != old.bname && !is_offer {
        let how = if old.logic_offset < 0 { "is already moving to" } else { "is on" };
        return Err(format!("it {how} {}", old.bname));
    }
    if new.r#gen > old.r#gen && new.bname == broker && old.bname == broker && !is_offer {
        return Err(format!("it is already on {broker}"));
    }
    let mut merged = given.to_vec();
    for (item, segment) in known.iter().zip(decided(known)) {
        let same = |it: &&mut Item| it.r#gen == item.r#gen && it.bname == item.bname;
        let Some(kept) = merged.iter_mut().find(same) else { continue };
        kept.logic_offset = segment.start;
        if segment.end < i64::MAX {
            kept.end_offset = segment.end - segment.start;
        }
    }
    check(&merged)?;
    // A takeover needs the previous segment even if it is empty, because its broker has the consumer offsets.
    let takes_over = new.bname == broker && (old.bname != broker || is_offer);
    Ok(if takes_over { merged } else { tidy(merged) })
}

/// Ends the segment before the last one at `end`, which its broker has reported.
pub fn close(items: &[Item], end: i64) -> Result<Vec<Item>, String> {
    let mut items = items.to_vec();
    if let [.., previous, last] = items.as_mut_slice() {
        if last.logic_offset < end {
            return Err(format!(
                "its new segment would start at offset {}, but {} has messages up to offset {end}",
                last.logic_offset, previous.bname
            ));
        }
        previous.end_offset = (end - previous.logic_offset).max(0);
    }
    Ok(tidy(items))
}

/// Removes empty segments. RocketMQ's tools accept an `endOffset` only before a gap, so it is omitted elsewhere.
fn tidy(mut items: Vec<Item>) -> Vec<Item> {
    let ends: Vec<i64> = decided(&items).map(|segment| segment.end).collect();
    for (item, end) in items.iter_mut().zip(ends) {
        item.end_offset = if end == i64::MAX { -1 } else { end - item.logic_offset };
    }
    items.retain(|item| item.logic_offset < 0 || item.end_offset != 0);
    for at in 1..items.len() {
        if items[at - 1].logic_offset + items[at - 1].end_offset == items[at].logic_offset {
            items[at - 1].end_offset = -1;
        }
    }
    items
}

#[cfg(test)]
mod tests;
