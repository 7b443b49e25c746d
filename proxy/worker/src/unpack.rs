//! Splits the batches of a topic with `queue.type=BatchCQ`, which stores a whole batch as one
//! record.

use std::borrow::Cow;

use bytes::Bytes;
use protocol::message::batch_entries;
use protocol::properties::{self, name};
use protocol::record::{Record, body_crc, sys_flag};

use crate::topics;

/// Returns the records of a pull with one record for each message. A pull can begin inside a batch,
/// so the messages before the offset `from` are removed.
pub fn unpack(records: Bytes, from: i64) -> Result<Bytes, String> {
    if topics::decode(&records).all(|record| record.sys_flag & sys_flag::INNER_BATCH == 0) {
        return Ok(records);
    }

    let mut rest = &records[..];
    let mut unpacked = Vec::with_capacity(records.len());
    let whole_batch = sys_flag::INNER_BATCH | sys_flag::NEED_UNWRAP;
    while !rest.is_empty() {
        let (record, bytes) = Record::decode(rest).map_err(|error| error.to_string())?;
        if record.sys_flag & whole_batch == whole_batch {
            split(&record, from, &mut unpacked).map_err(|reason| {
                format!("the batch at offset {} is invalid: {reason}", record.queue_offset)
            })?;
        } else if record.queue_offset >= from {
            unpacked.extend_from_slice(&rest[..bytes]);
        }
        rest = &rest[bytes..];
    }
    Ok(unpacked.into())
}

fn split(batch: &Record<'_>, from: i64, out: &mut Vec<u8>) -> Result<(), String> {
    let mut body = Cow::Borrowed(batch.body);
    if batch.sys_flag & sys_flag::COMPRESSED != 0 {
        let plain = protocol::compression::decompress(batch.body);
        body = Cow::Owned(plain.map_err(|error| error.to_string())?);
    }

    let first = properties::get_number::<i64>(batch.properties, name::INNER_BASE);
    let id = protocol::id::encode_offset_id(batch.store_host, batch.physical_offset);
    let batch_flags = sys_flag::INNER_BATCH | sys_flag::NEED_UNWRAP | sys_flag::COMPRESSED;

    for (entry, queue_offset) in batch_entries(&body).zip(first.unwrap_or(batch.queue_offset)..) {
        let entry = entry.map_err(|error| error.to_string())?;
        if queue_offset < from {
            continue;
        }

        let mut stored = entry.properties.to_vec();
        // The messages share their place in the log, so that place alone cannot serve as an id.
        if !properties::contains(&stored, name::UNIQ_KEY) {
            let own_id = format!("{id}-{queue_offset}");
            properties::append(&mut stored, name::UNIQ_KEY, own_id.as_bytes());
        }

        let record = Record {
            body_crc: body_crc(entry.body),
            flag: entry.flag,
            queue_offset,
            sys_flag: batch.sys_flag & !batch_flags,
            body: entry.body,
            properties: &stored,
            ..*batch
        };
        record.encode_into(out).map_err(|error| error.to_string())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use protocol::message::BatchEntry;

    use super::*;

    #[test]
    fn a_batch_becomes_its_messages_from_the_requested_offset_on() {
        let mut body = Vec::new();
        let mut stored = Vec::new();
        for text in [b"a", b"b", b"c"] {
            BatchEntry { flag: 0, body: text, properties: b"" }.encode_into(&mut body).unwrap();
        }
        let host = SocketAddr::from(([127, 0, 0, 1], 1));
        let batch = Record {
            body_crc: body_crc(&body),
            queue_id: 0,
            flag: 0,
            queue_offset: 6,
            physical_offset: 0,
            sys_flag: sys_flag::INNER_BATCH | sys_flag::NEED_UNWRAP,
            born_timestamp: 1,
            born_host: host,
            store_timestamp: 1,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: &body,
            topic: "in",
            properties: b"",
        };
        batch.encode_into(&mut stored).unwrap();
        let single = Record { queue_offset: 9, sys_flag: 0, body: b"d", ..batch };
        single.encode_into(&mut stored).unwrap();
        let unpacked = unpack(stored.into(), 7).unwrap();
        let found: Vec<_> =
            topics::decode(&unpacked).map(|it| (it.queue_offset, it.body)).collect();
        assert_eq!(found, [(7, &b"b"[..]), (8, &b"c"[..]), (9, &b"d"[..])]);
    }
}
