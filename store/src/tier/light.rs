//! Reads a light queue from the object store, where its records are stored under their own topics.

use std::collections::BTreeMap;
use std::io;

use protocol::record::Record;

use crate::queue::Topic;
use crate::shared::Core;
use crate::tier::cache::{CachedRecord, Chunk};
use crate::tier::damaged::Damaged;
use crate::tier::manifest::Entry;
use crate::tier::object::{Index, Run, light};
use crate::tier::parallel::{PARALLEL_REQUESTS, run_parallel};
use crate::tier::remote::PIECE_BYTES;
use crate::tier::state::Tier;
use crate::tier::table::Table;

/// The maximum number of offsets in one chunk.
const OFFSETS_MAX: i64 = 1024;

impl Core {
    /// Fetches the records from the offset `first` on, with one set of parallel requests.
    pub(crate) fn load_light(
        &self,
        tier: &Tier,
        entry: &Entry,
        index: &Index,
        run: &Run,
        first: i64,
    ) -> io::Result<Chunk> {
        let wanted = light::item(&run.topic, first, 0);
        // Key index entries hold only the low 32 bits of a light queue offset, so stop where those bits wrap around.
        let mut end = run.end.min(first + OFFSETS_MAX).min((first | i64::from(u32::MAX)) + 1);
        let mut keys = Table::keys(tier, entry, index);
        let mut found = Vec::new();
        let mut blocks = BTreeMap::new();
        let mut block_bytes = 0;
        let mut last = first;
        for number in keys.first_key(wanted)?..keys.items {
            let item = keys.key(number)?;
            let offset = first + i64::from(item.store_seconds) - i64::from(wanted.store_seconds);
            if item.hash != wanted.hash || offset >= end {
                break;
            }
            if offset > last && (blocks.len() >= PARALLEL_REQUESTS || block_bytes >= PIECE_BYTES) {
                end = offset;
                break;
            }
            let (from, block) = index.block_at(item.position)?;
            if blocks.insert(from, block).is_none() {
                block_bytes += u64::from(block.bytes);
            }
            found.push((offset, from, (item.position - from) as usize));
            last = offset;
        }
        let mut read = BTreeMap::new();
        for blocks in Vec::from_iter(blocks).chunks(PARALLEL_REQUESTS) {
            read.extend(run_parallel(blocks, |(from, block)| {
                Ok((*from, tier.block(entry, *from, block)?))
            })?);
        }
        let mut data = Vec::new();
        let mut damage = Vec::new();
        let mut records = Vec::<CachedRecord>::new();
        for (offset, from, at) in found {
            let bytes = &read[&from][at..];
            let (record, size) = Record::decode(bytes).map_err(|_| {
                Damaged("an entry of the object's lookup table does not point to a message")
            })?;
            let position = record.physical_offset.cast_unsigned();
            // Verify the record: another name may have the same hash, and a deleted queue may have had the same offsets.
            let is_it = position >= run.position
                && light::offsets(&record).any(|entered| entered == (&*run.topic, offset));
            let is_new = records.last().is_none_or(|last| last.offset < offset);
            if !(is_it && is_new && tier.is_kept(&record)) {
                continue;
            }
            let topic = Topic::new(record.topic);
            let index_fields =
                self.index_fields(&topic, record.sys_flag, record.properties, &mut Vec::new());
            let tags_code = index_fields.tags.code(record.store_timestamp, record.queue_offset);
            let at = data.len() as u32;
            let cached =
                CachedRecord { offset, offsets: 1, position, tags_code, at, size: size as u32 };
            damage.extend(cached.damage(&record));
            records.push(cached);
            data.extend_from_slice(&bytes[..size]);
        }
        Ok(Chunk { first, end, data: data.into(), records, damage })
    }
}
