//! Group commit: several batches are combined and appended with one write.

use crate::log::batch::{Batch, Item};
use crate::shared::Store;

impl Store {
    /// Copies `batch` to the end of `group` and returns the index of its first message there.
    /// Returns `None` if `group` would exceed the batch size limit. Takes no lock.
    pub fn join(&self, group: &mut Batch, batch: &Batch) -> Option<usize> {
        if group.bytes.len() + batch.bytes.len() > self.core.group_bytes_max {
            return None;
        }

        let first = group.items.len();
        let [bytes, keys, lights] = [group.bytes.len(), group.keys.len(), group.lights.len()]
            .map(|len| u32::try_from(len).expect("groups are smaller than 4 GiB"));

        group.bytes.extend_from_slice(&batch.bytes);
        group.keys.extend_from_slice(&batch.keys);
        group.lights.extend(batch.lights.iter().map(|light| light.shifted_by(lights)));
        group.items.extend(batch.items.iter().map(|item| Item {
            at: bytes + item.at,
            keys_end: keys + item.keys_end,
            lights_end: lights + item.lights_end,
            ..*item
        }));

        group.begun = group.begun.filter(|_| first > 0).into_iter().chain(batch.begun).min();
        group.atomic |= batch.atomic;
        group.has_groups |= batch.has_groups;
        group.joined += 1;
        Some(first)
    }
}

impl Batch {
    /// The number of batches that [`Store::join`] has combined into this one for a group commit.
    pub fn joined(&self) -> u64 {
        self.joined
    }

    /// Copies this batch's offsets and positions from `group`, the combined batch in which it was
    /// appended.
    pub fn appended_with(&mut self, group: &Batch, first: usize) {
        let copies = &group.items[first..];
        let Some(at) = copies.first().map(|item| item.at as usize) else { return };

        let bytes = &group.bytes[at..][..self.bytes.len()];
        self.bytes.copy_from_slice(bytes);
        self.base = group.base + at as u64;

        for (item, copy) in self.items.iter_mut().zip(copies) {
            item.queue_offset = copy.queue_offset;
        }
    }
}
