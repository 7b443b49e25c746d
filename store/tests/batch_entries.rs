//! A Kafka batch has one queue entry, and queues mix such entries with those of single messages.

mod model;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use protocol::kafka::batch::{self, Record};
use protocol::kafka::codec::Codec;
use protocol::level::Level;
use protocol::record::sys_flag::{INNER_BATCH, KAFKA_BATCH, NEED_UNWRAP};
use store::{
    Batch, Config, KAFKA_BATCH_BYTES_MAX, NewMessage, PushError, QueueRef, Store, UNIT, Unit,
};

use crate::common::{self, NOW, checkpoint, message};

/// Opens a store at the level that allows Kafka batches.
pub(crate) fn open_raised(config: Config) -> Arc<Store> {
    let store = Store::open(config).unwrap();
    store.raise_level(Level::NEWEST).unwrap();
    store
}

/// Adds a Kafka batch whose values are the numbers from 0 to `count - 1`, as text.
pub(crate) fn push_batch(store: &Store, batch: &mut Batch, queue: QueueRef, count: u16) {
    push_body(store, batch, queue, &body_of(count), count.into()).unwrap();
}

fn body_of(count: u16) -> Bytes {
    let record = |number: u16| Record {
        time_ms: NOW,
        value: Some(number.to_string().into()),
        ..Record::default()
    };
    batch::encode(&Vec::from_iter((0..count).map(record)), Codec::None).unwrap().slice(8..)
}

fn push_body(
    store: &Store,
    batch: &mut Batch,
    queue: QueueRef,
    body: &[u8],
    count: u32,
) -> Result<(), PushError> {
    let properties = format!("INNER_NUM\u{1}{count}\u{2}");
    let properties = [properties.as_bytes()];
    let new = NewMessage { sys_flag: INNER_BATCH | KAFKA_BATCH, ..message(body, &properties) };
    store.push(batch, queue, &new)
}

fn large_files(root: &Path) -> Config {
    Config { segment_bytes: 32 << 20, ..common::config(root) }
}

fn state_bytes(root: &Path) -> u64 {
    let files = std::fs::read_dir(root.join("ferromq")).unwrap().map(Result::unwrap);
    let states = files.filter(|file| file.file_name().to_string_lossy().starts_with("state-"));
    states.map(|file| file.metadata().unwrap().len()).sum()
}

#[test]
fn the_bytes_of_a_queue_follow_its_batches_and_not_their_records() {
    // The bytes in memory, in the state file and in queue files, after a few batches and after many.
    let measure = |records: u16| {
        let dir = tempfile::tempdir().unwrap();
        let store = open_raised(large_files(dir.path()));
        let mut batch = Batch::new();
        push_batch(&store, &mut batch, store.queue("t", 0).unwrap(), records);

        [100, 540].map(|batches| {
            for _ in 0..batches {
                store.append(&mut batch, NOW).unwrap();
            }
            checkpoint(&store);

            let stats = store.stats();
            assert_eq!(stats.keys_in_memory, 0);
            [stats.queue_tail_bytes as u64, state_bytes(dir.path()), stats.queue_file_bytes]
        })
    };

    let [few, many] = measure(500);
    assert_eq!([few, many], measure(2));
    assert_eq!([few[0], few[2]], [100 * 20, 0]);
    assert!(few[1] < 100 * 20 + 500, "{few:?}");
    assert_eq!([many[0], many[2]], [0, 24 + 640 * 20 + 10 * 4]);
}

#[test]
fn messages_and_batches_that_alternate_share_few_blocks() {
    const PAIRS: i64 = 35_000;
    let dir = tempfile::tempdir().unwrap();
    let store = open_raised(large_files(dir.path()));
    checkpoint(&store);
    let queue = store.queue("t", 0).unwrap();

    let mut batch = Batch::new();
    for _ in 0..1000 {
        store.push(&mut batch, queue, &message(b"x", &[])).unwrap();
        push_batch(&store, &mut batch, queue, 3);
    }
    for _ in 0..PAIRS / 1000 {
        store.append(&mut batch, NOW).unwrap();
    }

    let sizes = Vec::from_iter(batch.entries().take(2).map(|stored| stored.size));
    let check = |store: &Store| {
        let queue = store.queue("t", 0).unwrap();
        // The second block begins with the pair 32,768.
        for pair in (0..PAIRS).step_by(331).chain([32_767, 32_768, PAIRS - 1]) {
            let position = pair as u64 * u64::from(sizes[0] + sizes[1]);
            let single = Unit { position, size: sizes[0], tags_code: 0 };
            let whole =
                Unit::kafka_batch(position + u64::from(sizes[0]), sizes[1], 4 * pair + 1, 3);
            let expected = [single, whole, whole, whole];
            for skip in 0..4 {
                let offset = 4 * pair + skip as i64;
                let found = store.units(queue, offset, 4 - skip).unwrap();
                assert_eq!(found, (offset, expected[skip..].to_vec()));
            }
        }
    };
    check(&store);

    checkpoint(&store);
    let entries = 2 * PAIRS as u64;
    let tables = entries.div_ceil(64) * 4;
    assert_eq!(store.stats().queue_file_bytes, 2 * 24 + entries * UNIT as u64 + tables);
    assert!(state_bytes(dir.path()) < 1000);
    check(&store);

    drop(store);
    let store = Store::open(large_files(dir.path())).unwrap();
    assert_eq!(store.stats().queue_tail_bytes, 0, "the queue was rebuilt");
    check(&store);
}

#[test]
fn a_batch_is_visible_only_when_it_is_confirmed_even_in_a_queue_file() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_raised(large_files(dir.path()));
    checkpoint(&store);
    store.wait_for_confirmation();
    let queue = store.queue("t", 0).unwrap();

    let mut batch = Batch::new();
    push_batch(&store, &mut batch, queue, 7);
    let ends = Vec::from_iter((0..300).map(|_| store.append(&mut batch, NOW).unwrap().end));

    let visible = || {
        let stretches = store.sizes(queue, 3, 0).unwrap();
        (store.units(queue, 0, 10_000).unwrap().1.len(), stretches.len())
    };
    assert_eq!(visible(), (0, 0));
    store.confirm(ends[9]);
    assert_eq!(visible(), (70, 10));

    checkpoint(&store);
    assert_eq!(store.stats().queue_tail_bytes, 0);
    assert_eq!(visible(), (70, 10));
    store.confirm(ends[299]);
    assert_eq!(visible(), (2100, 300));
}

#[test]
fn a_damaged_number_of_offsets_fails_the_read_and_skips_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_raised(large_files(dir.path()));
    checkpoint(&store);
    let queue = store.queue("t", 0).unwrap();
    let mut batch = Batch::new();
    (0..300).for_each(|_| push_batch(&store, &mut batch, queue, 2));
    store.append(&mut batch, NOW).unwrap();
    checkpoint(&store);

    let path = dir.path().join("ferromq/queues/0000000001.units");
    let mut bytes = std::fs::read(&path).unwrap();
    let tags_code = 24 + 100 * UNIT + 12;
    assert_eq!(bytes[tags_code..][..8], [0x4b, 0x42, 0, 2, 0, 0, 0, 200]);
    bytes[tags_code + 3] = 10;
    std::fs::write(&path, bytes).unwrap();

    let error = store.units(queue, 200, 1).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
    assert_eq!(store.units(queue, 256, 1).unwrap().1[0].first_offset(256), 256);
}

#[test]
fn a_batch_needs_the_level_a_valid_count_and_room_in_a_log_file() {
    let dir = tempfile::tempdir().unwrap();
    let store = common::open(dir.path());
    let queue = store.queue("t", 0).unwrap();
    let mut batch = Batch::new();
    let mut push = |bytes, count| push_body(&store, &mut batch, queue, &vec![1; bytes], count);

    assert!(matches!(push(100, 1), Err(PushError::Level(_))));
    store.raise_level(Level::NEWEST).unwrap();
    for (bytes, count) in [(100, 0), (100, 101), (70_000, 65_536)] {
        assert_eq!(push(bytes, count), Err(PushError::BatchCount), "{bytes} {count}");
    }
    assert!(matches!(push(65_500, 1), Err(PushError::MessageTooLarge { max: 65_528, .. })));
    assert_eq!((batch.len(), batch.bytes()), (0, 0));
}

#[test]
fn the_largest_batch_is_stored_whatever_the_limit_of_a_message() {
    let dir = tempfile::tempdir().unwrap();
    let config = || Config { message_bytes_max: 1000, ..large_files(dir.path()) };
    let store = open_raised(config());
    let queue = store.queue("t", 0).unwrap();
    let mut batch = Batch::new();
    let body = vec![1; KAFKA_BATCH_BYTES_MAX + 1];

    let refused = push_body(&store, &mut batch, queue, &body, 65_535);
    assert!(matches!(refused, Err(PushError::MessageTooLarge { .. })));
    push_body(&store, &mut batch, queue, &body[1..], 65_535).unwrap();
    let refused = push_body(&store, &mut batch, queue, &body[..100], 1);
    assert!(matches!(refused, Err(PushError::GroupTooLarge { .. })));
    store.append(&mut batch, NOW).unwrap();

    drop(store);
    let store = Store::open(config()).unwrap();
    let queue = store.queue("t", 0).unwrap();
    assert_eq!((store.kafka_batches(queue), store.stats().queue_tail_bytes), (0..65_535, UNIT));
    assert_eq!(store.units(queue, 65_534, 9).unwrap().1[0].first_offset(65_534), 0);
}

#[test]
fn a_record_that_wraps_a_batch_is_limited_only_by_a_log_file() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_raised(Config { message_bytes_max: 1000, ..common::config(dir.path()) });
    let queue = store.queue("t", 0).unwrap();
    let push = |batch: &mut Batch, bytes| store.push(batch, queue, &message(&vec![1; bytes], &[]));

    let mut batch = Batch::with_limit(usize::MAX);
    assert!(matches!(push(&mut batch, 2000), Err(PushError::MessageTooLarge { .. })));
    batch.allow_large_records();
    assert!(matches!(push(&mut batch, 70_000), Err(PushError::GroupTooLarge { .. })));
    push(&mut batch, 2000).unwrap();
    assert_eq!(batch.len(), 1);
}

#[test]
fn the_flag_of_kafka_means_nothing_in_the_sends_of_rocketmq() {
    let dir = tempfile::tempdir().unwrap();
    let store = common::open(dir.path());
    let queue = store.queue("t", 0).unwrap();

    let mut batch = Batch::new();
    for sys_flag in [KAFKA_BATCH, KAFKA_BATCH | INNER_BATCH | NEED_UNWRAP] {
        let new = NewMessage { sys_flag, ..message(b"body", &[b"INNER_NUM\x013\x02"]) };
        store.push(&mut batch, queue, &new).unwrap();
    }
    store.append(&mut batch, NOW).unwrap();

    let (_, units) = store.units(queue, 0, 9).unwrap();
    assert_eq!(Vec::from_iter(units.iter().map(|unit| unit.tags_code)), [0; 4]);
    assert_eq!(store.stats().queue_tail_bytes, 4 * UNIT);
}
