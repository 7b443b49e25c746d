//! The targets for batches that are stored as one record.

use std::net::SocketAddr;

use protocol::kafka::batch::Batch;
use protocol::kafka::records::to_message;
use protocol::kafka::stored_batch::{self, Options};
use protocol::record::{Record, sys_flag};
use protocol::whole_batch;

use super::Target;

pub(super) const TARGETS: &[(&str, Target)] = &[("stored_batch", stored_batch)];

const OPTIONS: Options = Options { append_time_ms: None, bytes_max: 1 << 20, body_max: 64 << 10 };

/// The input is a producer's batch, whose length and checksum are corrected. If it is accepted, it must open, and
/// Kafka's consumers must get the same records as all other readers.
fn stored_batch(input: &[u8]) -> bool {
    let Some(checked) = input.get(21..) else { return false };
    let mut whole = input.to_vec();
    whole[8..12].copy_from_slice(&(input.len() as u32 - 12).to_be_bytes());
    whole[17..21].copy_from_slice(&crc32c::crc32c(checked).to_be_bytes());

    // A log can also have bytes that were never validated.
    for flags in [stored_batch::sys_flag(false), sys_flag::INNER_BATCH | sys_flag::NEED_UNWRAP] {
        let record = log_record(&whole[8..], flags);
        whole_batch::is_costly(&record);
        let _ = whole_batch::open(&record);
    }
    stored_batch::may_have_tag(&whole[8..], "a");

    let Ok(prepared) = stored_batch::prepare(&whole.into(), OPTIONS) else { return false };
    let opened =
        whole_batch::open(&log_record(&prepared.body, stored_batch::sys_flag(false))).unwrap();
    assert_eq!(opened.messages.len(), prepared.head.count as usize);
    assert!(opened.messages.len() <= prepared.body.len());

    let mut fetched = Vec::new();
    let rest = stored_batch::put_head(&mut fetched, 0, &prepared.body).unwrap();
    fetched.extend_from_slice(&prepared.body[rest]);
    let mut records = Batch::split(&mut fetched.into()).unwrap().unwrap().records().unwrap();

    for place in opened.messages {
        let record = records.next().unwrap().unwrap();
        assert_eq!(record.offset, place.queue_offset);
        assert!((prepared.min_time_ms..=prepared.head.max_time_ms).contains(&record.time_ms));

        let mut properties = Vec::new();
        let expected = to_message(record, false, &mut properties);
        let (message, _) = Record::decode(&opened.bytes[place.range]).unwrap();
        assert_eq!(message.body, &expected.body[..]);
        assert!(
            message.properties.starts_with(&properties) && message.body.len() <= OPTIONS.body_max
        );
    }
    assert!(records.is_exhausted());
    true
}

fn log_record(body: &[u8], sys_flag: i32) -> Vec<u8> {
    let host = SocketAddr::from(([127, 0, 0, 1], 1));
    let record = Record {
        body_crc: 0,
        queue_id: 0,
        flag: 0,
        queue_offset: 0,
        physical_offset: 0,
        sys_flag,
        born_timestamp: 1,
        born_host: host,
        store_timestamp: 1,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body,
        topic: "t",
        properties: b"",
    };
    let mut bytes = Vec::new();
    record.encode_into(&mut bytes).unwrap();
    bytes
}
