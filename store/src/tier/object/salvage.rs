//! Finds the usable records in a block whose checksum is wrong.

use protocol::record::{self, Record, sys_flag};

use super::index::{PlacedBlock, Run};

/// Returns the records whose header fits their place. The caller must still check their bodies.
///
/// Only the block's checksum covers headers and properties. If neither a body nor the structure explains the mismatch,
/// any record may be the wrong one, and none is returned.
pub(crate) fn salvage(bytes: &[u8], run: &Run, block: &PlacedBlock) -> Vec<u8> {
    let mut found = Vec::new();
    let mut is_explained = (bytes.len() as u64) < block.range.end - block.range.start;
    let mut expected = block.offsets.start..block.offsets.start + 1;
    let mut at = 0;
    while at < bytes.len() {
        let fits = |(record, _): &(Record<'_>, usize)| {
            record.topic == &*run.topic
                && record.queue_id == run.queue_id
                && (run.first == run.end || expected.contains(&record.queue_offset))
        };
        let Some((record, size)) = Record::decode(&bytes[at..]).ok().filter(fits) else {
            is_explained = true;
            expected.end = block.offsets.end;
            at += 1;
            continue;
        };

        // Damage that reaches the start of the next record may have begun in the properties of this one.
        let rest = &bytes[at + size..];
        let is_followed = rest.is_empty()
            || matches!(record::peek(rest), Ok(_) | Err(record::RecordError::Truncated { .. }));
        if is_followed {
            found.extend_from_slice(&bytes[at..at + size]);
        }
        is_explained |= record.check_body().is_err();

        let next = record.queue_offset.saturating_add(1);
        let is_batch = record.sys_flag & sys_flag::INNER_BATCH != 0;
        expected = next..if is_batch {
            block.offsets.end
        } else {
            block.offsets.end.min(next.saturating_add(1))
        };
        at += size;
    }
    if is_explained { found } else { Vec::new() }
}
