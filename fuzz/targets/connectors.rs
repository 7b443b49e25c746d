//! The targets for the bytes that connectors receive from other brokers and from databases.

use super::{Target, check_json, parts};

pub(super) const TARGETS: &[(&str, Target)] = &[
    ("kafka_request", kafka::fuzz::request),
    ("kafka_response", kafka_response),
    ("kafka_batch", kafka_batch),
    ("amqp", connector_queues::amqp::fuzz),
    ("nats", connector_queues::nats::fuzz),
    ("jetstream", connector_queues::nats::fuzz_jetstream),
    ("postgres_messages", connector_postgres::fuzz::messages),
    ("pgoutput", connector_postgres::fuzz::replication),
    ("postgres_value", postgres_value),
    ("binlog_rows", binlog_rows),
    ("binlog_json", binlog_json),
    ("binlog_statement", binlog_statement),
    ("gtids", gtids),
    ("change_event", change_event),
];

/// The input is the key of the request, its version, and the response.
fn kafka_response(input: &[u8]) -> bool {
    let [key, version, frame @ ..] = input else { return false };
    connector_kafka::fuzz::response(i16::from(*key), i16::from(*version), frame)
}

/// The input is read as it is, and as one batch with the right length and checksum.
fn kafka_batch(input: &[u8]) -> bool {
    connector_kafka::fuzz::batches(input);
    let Some(checked) = input.get(21..) else { return false };
    let mut batch = input.to_vec();
    batch[8..12].copy_from_slice(&(input.len() as u32 - 12).to_be_bytes());
    batch[17..21].copy_from_slice(&crc32c::crc32c(checked).to_be_bytes());
    kafka::fuzz::batch(&batch);
    connector_kafka::fuzz::batches(&batch)
}

/// The input is two bytes of the type's OID, a byte that says whether the value is an array, and the text.
fn postgres_value(input: &[u8]) -> bool {
    let [high, low, arrays, text @ ..] = input else { return false };
    let oid = u32::from(u16::from_be_bytes([*high, *low]));
    connector_postgres::fuzz::value(oid, u32::from(*arrays), text, check_json)
}

/// The input is a byte that is odd for MariaDB, the type of the row event, the table map, and the row event.
fn binlog_rows(input: &[u8]) -> bool {
    let [server, event_type, events @ ..] = input else { return false };
    let (map, rows) = parts(events);
    connector_mysql::fuzz::rows(*server & 1 == 1, map, *event_type, rows, check_json).is_some()
}

fn binlog_json(input: &[u8]) -> bool {
    let Some(text) = connector_mysql::fuzz::json(input) else { return false };
    check_json(&text);
    true
}

/// The input is a byte that is odd if the statement is compressed, and the query event.
fn binlog_statement(input: &[u8]) -> bool {
    let [compression, event @ ..] = input else { return false };
    connector_mysql::fuzz::statement(event, *compression & 1 == 1)
}

/// A set is stored as text, so it must be read again without change.
fn gtids(input: &[u8]) -> bool {
    let read = connector_mysql::fuzz::gtids;
    let Some(text) = read(&String::from_utf8_lossy(input)) else { return false };
    assert_eq!(read(&text).as_ref(), Some(&text));
    true
}

fn change_event(input: &[u8]) -> bool {
    let Ok(all) = cdc::Change::parse(input) else { return false };
    for change in &all {
        check_json(&cdc::row_to_json(change.row()));
    }
    !all.is_empty()
}
