//! The object format of a closed log file: its records sorted by topic and queue, and the data needed to find them and to
//! rebuild the file. Layout: `docs/internals/storage-format.md`.

mod build;
mod checksum;
mod index;
mod keys;
pub(crate) mod light;
mod pack;
mod rewrite;
mod rows;
mod salvage;
mod scan;
mod unpack;

pub(crate) use build::Builder;
pub(crate) use checksum::{ObjectSummary, Sink};
pub(crate) use index::{Block, FOOTER, Index, ROW_BYTES, Run};
pub(crate) use pack::{pack, pack_places};
pub(crate) use rewrite::rewrite;
pub(crate) use salvage::salvage;
pub(crate) use scan::Places;
pub(crate) use unpack::unpack;

#[cfg(test)]
mod tests {
    use std::io;
    use std::net::SocketAddr;
    use std::ops::Range;

    use bytes::Bytes;
    use protocol::record::{self, Record};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::queue::Topic;
    use crate::{Batch, Clock, Config, NewMessage, Store};

    /// The files of a random log with messages of many sizes and topics.
    fn logs(seed: u64) -> Vec<(u64, Vec<u8>)> {
        let dir = tempfile::tempdir().unwrap();
        let clock = Clock::new(|| 0, || 0);
        let config = Config {
            maintenance: false,
            segment_bytes: 256 << 10,
            ..Config::new(dir.path(), clock)
        };
        let store = Store::open(config).unwrap();
        let mut random = StdRng::seed_from_u64(seed);
        let nobody = SocketAddr::from(([127, 0, 0, 1], 1));
        for now_ms in 0..600 {
            let mut batch = Batch::new();
            for _ in 0..random.random_range(1..5) {
                let topic = ["a", "b", "a longer one"][random.random_range(0..3)];
                let queue = store.queue(topic, random.random_range(0..3)).unwrap();
                let body = vec![b'x'; random.random_range(0..2000)];
                // Some records belong to no queue.
                let sys_flag = if random.random_ratio(1, 20) { 0x4 } else { 0 };
                let message = NewMessage {
                    sys_flag,
                    properties: &[b"KEYS\x01one two\x02TAGS\x01t\x02"],
                    ..NewMessage::plain(nobody, 0, &body)
                };
                store.push(&mut batch, queue, &message).unwrap();
            }
            store.append(&mut batch, now_ms).unwrap();
            if now_ms == 300 {
                store.delete_topic("b", now_ms).unwrap();
            }
        }
        store.flush().unwrap();
        let segments = store.core.segments.all();
        segments.iter().map(|s| (s.base, std::fs::read(&s.path).unwrap())).collect()
    }

    fn packed(log: &[u8], position: u64) -> (Vec<u8>, ObjectSummary) {
        packed_within(1 << 20, log, position)
    }

    fn packed_within(sorted_max: usize, log: &[u8], position: u64) -> (Vec<u8>, ObjectSummary) {
        let mut object = Vec::new();
        let mut index_fields = |record: &Record<'_>, keys: &mut Vec<u32>| {
            keys.push(Topic::new(record.topic).key_prefix.for_index());
            u16::from(record::sys_flag::enters_queue(record.sys_flag))
        };
        let written =
            pack::pack_within(sorted_max, log, position, &mut index_fields, &mut |bytes| {
                object.extend_from_slice(bytes);
                Ok(())
            });
        (object, written.unwrap())
    }

    fn unpacked(object: &[u8]) -> io::Result<Vec<u8>> {
        let index_at = Index::start(&object[object.len() - FOOTER..])?;
        let index = Index::decode(&object[index_at as usize..])?;
        let mut log = vec![0; index.file_bytes as usize];
        let read = |range: Range<u64>| {
            Ok(Bytes::copy_from_slice(&object[range.start as usize..range.end as usize]))
        };
        unpack(&index, read, |at, bytes| {
            log[at as usize..][..bytes.len()].copy_from_slice(bytes);
            Ok(())
        })?;
        assert_eq!(crc32fast::hash(&log), index.file_crc);
        Ok(log)
    }

    #[test]
    fn a_log_file_comes_back_byte_for_byte_also_a_damaged_one() {
        let seed = rand::rng().random();
        println!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        for (position, mut log) in logs(seed) {
            for damages in 0..3 {
                let (object, written) = packed(&log, position);
                assert_eq!(written.bytes, object.len() as u64);
                assert_eq!(written.crc, crc32fast::hash(&object));
                assert_eq!(
                    Index::decode(&object[written.index.index_at as usize..]),
                    Ok(written.index)
                );
                assert!(unpacked(&object).unwrap() == log, "{position} {damages}");
                let sorted_max = random.random_range(1..300);
                assert!(packed_within(sorted_max, &log, position).0 == object, "{sorted_max}");
                let at = random.random_range(0..log.len() - 100);
                log[at..at + 100].fill(random.random());
            }
        }
    }

    #[test]
    fn a_queue_lies_together_in_its_order() {
        let (position, log) = logs(7).remove(1);
        let (object, written) = packed(&log, position);
        let mut at = 0;
        for run in &written.index.runs {
            assert_eq!(u64::from(run.start), at);
            let mut next = run.first;
            for block in &run.blocks {
                let mut records = &object[at as usize..][..block.bytes as usize];
                assert_eq!(crc32fast::hash(records), block.crc);
                assert!(run.first == run.end || block.offset == next);
                while !records.is_empty() {
                    let (record, size) = Record::decode(records).unwrap();
                    assert_eq!((record.topic, record.queue_id), (&*run.topic, run.queue_id));
                    assert!(run.first == run.end || record.queue_offset == next);
                    next += 1;
                    records = &records[size..];
                }
                at += u64::from(block.bytes);
            }
            assert!(run.first == run.end || next == run.end);
        }
        assert_eq!(at, written.index.keys_at);
        assert!(written.index.runs.len() >= 9);
    }
}
