use std::net::SocketAddr;
use std::sync::Arc;

use protocol::properties;
use protocol::record::body_crc;

use super::*;
use crate::log::segment::file_name;
use crate::stock::files::numbered;
use crate::{Clock, Config};

const FILE_BYTES: usize = 65_536;
/// The log does not begin at 0: its first files have expired.
const BEGIN: usize = 3 * FILE_BYTES;

/// A DLedger log in memory.
#[derive(Default)]
struct Ledger {
    bytes: Vec<u8>,
    entries: i64,
    /// The position of each message.
    positions: Vec<u64>,
}

impl Ledger {
    fn of(messages: usize) -> Self {
        let mut ledger = Self::default();
        for number in 0..messages {
            ledger
                .message(number * 37 % 900, [&b""[..], b"KEYS\x01k", b"KEYS\x01k\x02"][number % 3]);
        }
        ledger
    }

    fn message(&mut self, body_bytes: usize, properties: &[u8]) {
        let host = SocketAddr::from(([127, 0, 0, 1], 1));
        let body = vec![b'x'; body_bytes + 1];
        let record = Record {
            body_crc: body_crc(&body),
            queue_id: 0,
            flag: 0,
            queue_offset: 500 + self.positions.len() as i64,
            physical_offset: 0,
            sys_flag: 0,
            born_timestamp: 1,
            born_host: host,
            store_timestamp: 2,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: &body,
            topic: "t",
            properties,
        };
        let mut bytes = Vec::new();
        record.encode_into(&mut bytes).unwrap();
        self.entry(&bytes);
        self.positions.push((BEGIN + self.bytes.len() - bytes.len()) as u64);
    }

    fn entry(&mut self, body: &[u8]) {
        let size = HEADER_BYTES + body.len();
        let left = FILE_BYTES - self.bytes.len() % FILE_BYTES;
        if size + 8 > left {
            self.bytes.extend([u32::MAX, left as u32].map(u32::to_be_bytes).concat());
            self.bytes.resize(self.bytes.len() + left - 8, 0);
        }
        let position = (BEGIN + self.bytes.len()) as i64;
        self.bytes.extend([1, size as u32].map(u32::to_be_bytes).concat());
        self.bytes.extend([self.entries, 7, position].map(i64::to_be_bytes).concat());
        self.bytes.extend([0, 0, 0, body.len() as u32].map(u32::to_be_bytes).concat());
        self.bytes.extend(body);
        self.entries += 1;
    }

    /// Damages the body of a message.
    fn damage(&mut self, message: usize) {
        self.bytes[self.positions[message] as usize - BEGIN + 88] ^= 1;
    }

    fn import(&self, dir: &Path, committed: Option<i64>) -> io::Result<(Converted, Arc<Store>)> {
        let config = Config::new(dir.join("store"), Clock::new(|| 0, || 0));
        std::fs::create_dir_all(&config.commit_log)?;
        // Add a preallocated, empty file at the end.
        for (number, chunk) in self.bytes.chunks(FILE_BYTES).chain([&[][..]]).enumerate() {
            let mut chunk = chunk.to_vec();
            chunk.resize(FILE_BYTES, 0);
            std::fs::write(dir.join(file_name((BEGIN + number * FILE_BYTES) as u64)), chunk)?;
        }
        let files = numbered(&[dir])?;
        let converted = convert(&files, committed, &config.commit_log)?;
        assert_eq!(last_entry(&files)?, converted.last);
        let config = Config { segment_bytes: FILE_BYTES as u64, maintenance: false, ..config };
        Ok((converted, Store::open(config).unwrap()))
    }
}

fn offsets(store: &Store) -> (i64, i64) {
    let queue = store.queue("t", 0).unwrap();
    (store.min_offset(queue), store.max_offset(queue))
}

#[test]
fn every_message_is_found_by_its_old_position_with_its_offset_and_properties() {
    let dir = tempfile::tempdir().unwrap();
    let ledger = Ledger::of(1000);
    let (converted, store) = ledger.import(dir.path(), Some(989)).unwrap();
    let last = Some(EntryId { term: 7, index: 999 });
    let expected = Converted { messages: 1000, uncommitted: 10, moved: 0, last, torn_at: None };
    assert_eq!((converted, offsets(&store)), (expected, (500, 1500)));
    for (number, position) in ledger.positions.iter().enumerate() {
        let found = store.message_at(*position, Access::Blocking).unwrap();
        let bytes = found.or_else(|| store.moved_message_at(*position).unwrap()).unwrap();
        let (record, _) = Record::decode(&bytes).unwrap();
        assert_eq!(record.queue_offset, 500 + number as i64);
        assert_eq!(record.body.len(), number * 37 % 900 + 1);
        let pairs: Vec<_> = properties::pairs(record.properties).collect();
        assert_eq!(pairs, [(&b"KEYS"[..], &b"k"[..])][..usize::from(number % 3 > 0)]);
    }
}

#[test]
fn a_message_after_an_empty_entry_or_after_full_properties_moves_and_is_counted() {
    let dir = tempfile::tempdir().unwrap();
    let mut ledger = Ledger::of(2);
    ledger.entry(b"");
    ledger.message(1, b"");
    ledger.message(1, &[b'p'; PROPERTIES_BYTES_MAX]);
    ledger.message(1, b"");
    ledger.message(1, b"");
    let (converted, store) = ledger.import(dir.path(), None).unwrap();
    assert_eq!((converted.messages, converted.moved, offsets(&store)), (6, 2, (500, 506)));
    assert!(store.message_at(ledger.positions[5], Access::Blocking).unwrap().is_some());
}

#[test]
fn only_an_uncommitted_end_of_the_log_may_be_damaged() {
    for (message, committed, outcome) in [
        (299, Some(298), Ok(299)),
        (299, None, Ok(299)),
        (299, Some(299), Err("entries up to 299 were committed")),
        (5, None, Err("later files have more entries")),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let mut ledger = Ledger::of(300);
        ledger.damage(message);
        match (ledger.import(dir.path(), committed), outcome) {
            (Ok((converted, store)), Ok(messages)) => {
                assert_eq!(converted.torn_at, Some(ledger.positions[message] - 48));
                assert_eq!(offsets(&store), (500, 500 + messages));
            }
            (Err(error), Err(text)) => assert!(error.to_string().contains(text), "{error}"),
            (other, _) => panic!("{message} {committed:?}: {:?}", other.map(|it| it.0)),
        }
    }
}
