//! Finds the offset for a store time. In the topic of an archive, the store times of the originals count.

use std::ops::Range;

use protocol::archives;

use super::source::{Response, Source, StoredRecord};
use crate::error::Error;

const GROWTH: i64 = 8;

/// The offset that divides `offsets` into the messages that were stored before `at_ms` and the others. It can lie in a gap.
pub fn offset_at(source: &dyn Source, offsets: Range<i64>, at_ms: i64) -> Response<'_, i64> {
    Box::pin(async move {
        let is_earlier = |it: &StoredRecord| it.stored_ms < at_ms;
        // Moved events were stored again by another clock.
        if archives::is_moved(&source.queue().topic) {
            return search(source, offsets, &is_earlier).await;
        }
        let start = source.offset_at(at_ms.max(0)).await?.max(offsets.start).min(offsets.end);
        match archives::has_copies(&source.queue().topic) {
            // Brokers know only the times of copies, and a copy never precedes its original.
            true => search(source, start..offsets.end, &is_earlier).await,
            false => Ok(start),
        }
    })
}

/// Finds the end of the messages that are before some point. It is usually close to the start of `unknown`, so the search
/// takes growing steps before it bisects. This saves reads from an object store.
pub(super) async fn search(
    source: &dyn Source,
    mut unknown: Range<i64>,
    is_before: &(dyn Fn(&StoredRecord) -> bool + Sync),
) -> Result<i64, Error> {
    let mut step = Some(1_i64);
    while !unknown.is_empty() {
        let length = unknown.end - unknown.start;
        let probe = unknown.start + step.map_or(length / 2, |step| step.min(length) - 1);
        let (mut batch, mut records) = source.pull_past(probe, 1, "*").await?;
        // An offset in a gap is on the same side as the next message.
        while records.is_empty() && !batch.is_deleted && batch.next < unknown.end {
            (batch, records) = source.pull_past(batch.next, 1, "*").await?;
        }
        if batch.is_deleted || records.first().is_some_and(is_before) {
            let after = records.first().map_or(batch.next, |it| it.offset.max(probe) + 1);
            unknown.start = after.min(unknown.end);
            step = step.map(|step| step.saturating_mul(GROWTH));
        } else {
            (unknown.end, step) = (probe, None);
        }
    }
    Ok(unknown.start)
}
