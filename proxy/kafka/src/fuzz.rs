//! The entry points of the fuzz targets. Each function returns whether the input was decoded.

use std::borrow::Cow;
use std::net::{Ipv4Addr, SocketAddr};

use bytes::Bytes;
use protocol::kafka::batch::{Batch, Record, RecordOf};
use protocol::kafka::records::{to_message, to_record};
use protocol::record::Record as Stored;

use crate::apis;

/// Decodes a request without its length.
pub fn request(frame: &[u8]) -> bool {
    let request = apis::read(Bytes::copy_from_slice(frame));
    request
        .is_ok_and(|mut request| (apis::row(request.key).check)(&mut request.body, request.version))
}

/// Converts the records of a batch to messages, and asserts that they come back unchanged.
pub fn batch(bytes: &[u8]) -> bool {
    let Ok(Some(batch)) = Batch::split(&mut Bytes::copy_from_slice(bytes)) else { return false };
    batch
        .small_records()
        .is_some_and(|mut records| records.all(|record| record.map(round_trip).is_ok()))
}

fn round_trip(record: Record) {
    let mut buffer = Vec::new();
    let host = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let message = to_message(record.clone(), true, &mut buffer);
    let stored = Stored {
        body_crc: 0,
        queue_id: 0,
        flag: 0,
        queue_offset: record.offset,
        physical_offset: 0,
        sys_flag: message.sys_flag,
        born_timestamp: message.born_ms,
        born_host: host,
        store_timestamp: 0,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: &message.body,
        topic: "",
        properties: &buffer,
    };

    let Record { offset, time_ms, key, value, headers } = record;
    let field = |bytes: Bytes| Cow::<[u8]>::Owned(bytes.to_vec());
    let headers =
        headers.into_iter().map(|(name, value)| (field(name), value.map(field))).collect();
    let expected =
        RecordOf { offset, time_ms, key: key.map(field), value: value.map(field), headers };
    assert_eq!(to_record(&stored, false), Ok(expected));
}
