//! The seeds for Kafka: each kind of request and response, and a record batch for each codec.

use std::io::Write as _;

use crate::{hex, join};

/// The key of a request, its version, and the response behind the correlation id.
const RESPONSES: [(u8, u8, &str); 14] = [
    // ApiVersions, SaslHandshake and SaslAuthenticate
    (18, 0, "0000 00000002 0001 0000 000d 0003 0000 000c"),
    (17, 1, "0000 00000001 0005 504c41494e"),
    (36, 1, "0000 ffff 00000003 763d78 000000000036ee80"),
    // Metadata: the brokers, the cluster and its controller, a topic, and its partition
    (
        3,
        4,
        "00000000 00000001 00000001 0001 68 00002384 ffff
            0001 63 00000001
            00000001 0000 0001 74 00
            00000001 0000 00000000 00000001 00000001 00000001 00000001 00000001",
    ),
    (
        3,
        12,
        "00 00000000 02 00000001 02 68 00002384 00 00
             02 63 00000001
             02 0000 02 74 0123456789abcdef0123456789abcdef 00
             02 0000 00000000 00000001 00000005 02 00000001 02 00000001 01 00
             00000018 00 00",
    ),
    // Fetch: a topic, its partition, an aborted transaction, the records, and the place where the log diverges
    (
        1,
        4,
        "00000000 00000001 0001 74
            00000001 00000000 0000 0000000000000009 0000000000000009
            00000001 0000000000000007 0000000000000002
            00000002 abcd",
    ),
    (
        1,
        13,
        "00 00000000 0000 00000000 02 0123456789abcdef0123456789abcdef
             02 00000000 0000 0000000000000009 0000000000000009 0000000000000000
             02 0000000000000007 0000000000000002 00
             ffffffff 03 abcd
             01 00 0d 00000004 0000000000000008 00
             00 00",
    ),
    // Produce
    (0, 3, "00000001 0001 74 00000001 00000000 0000 0000000000000009 ffffffffffffffff 00000000"),
    (
        0,
        8,
        "00000001 0001 74 00000001 00000000 0057 ffffffffffffffff ffffffffffffffff 0000000000000000
            00000001 00000000 0003 626164 ffff 00000000",
    ),
    // ListOffsets and FindCoordinator
    (
        2,
        5,
        "00000000 00000001 0001 74 00000001 00000000 0000 ffffffffffffffff 0000000000000009 00000005",
    ),
    (10, 2, "00000000 0000 ffff 00000001 0001 68 00002384"),
    // OffsetFetch and OffsetCommit
    (9, 3, "00000000 00000001 0001 74 00000001 00000000 0000000000000009 0000 0000 0000"),
    (9, 5, "00000000 00000001 0001 74 00000001 00000000 0000000000000009 00000005 0000 0000 0000"),
    (8, 7, "00000000 00000001 0001 74 00000001 00000000 0000"),
];

/// Requests that real clients have sent.
pub(crate) fn requests() -> Vec<Vec<u8>> {
    let lines = include_str!("../../../tests/kafka/requests.hex").lines();
    lines.filter(|it| !it.starts_with('#')).map(hex).collect()
}

pub(crate) fn responses() -> Vec<Vec<u8>> {
    let seed =
        |(key, version, body): (u8, u8, &str)| join(&[&[key, version, 0, 0, 0, 1], &hex(body)]);
    RESPONSES.into_iter().map(seed).collect()
}

pub(crate) fn batches() -> Vec<Vec<u8>> {
    let headers = join(&[
        &[6],
        &field(b"region"),
        &field(b"eu"),
        &field(b"orderId"),
        &field(b"7"),
        &field(b"raw"),
        &field(b"\xff"),
    ]);
    // The attributes, the time and the offset precede the key. The length 1 stands for null.
    let first = field(&join(&[&[0, 0, 0], &field(b"key"), &field(br#"{"id":7}"#), &headers]));
    let second = field(&join(&[&[0, 4, 2], &field(b"\0\xff"), &[1, 0]]));
    let marker = field(&join(&[&[0, 0, 0], &field(&[0; 4]), &field(&[0; 6]), &[0]]));
    let records = [first, second].concat();

    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&records).unwrap();
    let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
    lz4.write_all(&records).unwrap();
    let snappy = snap::raw::Encoder::new().compress_vec(&records).unwrap();
    let length = (snappy.len() as u32).to_be_bytes();
    let framed_snappy = join(&[b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01", &length, &snappy]);
    vec![
        batch(0, 2, &records),
        // A transaction with the broker's time, and the marker of its abort.
        batch(0x18, 2, &records),
        batch(0x30, 1, &marker),
        batch(1, 2, &gzip.finish().unwrap()),
        batch(2, 2, &snappy),
        batch(2, 2, &framed_snappy),
        batch(3, 2, &lz4.finish().unwrap()),
        batch(4, 2, &zstd::bulk::compress(&records, 3).unwrap()),
    ]
}

/// The batches that a producer may send, which excludes the marker of a transaction.
pub(crate) fn produced_batches() -> Vec<Vec<u8>> {
    batches().into_iter().filter(|batch| batch[22] & 0x20 == 0).collect()
}

/// Fewer than 64 bytes behind their length, which is zigzag-encoded.
fn field(bytes: &[u8]) -> Vec<u8> {
    assert!(bytes.len() < 64);
    join(&[&[2 * bytes.len() as u8], bytes])
}

fn batch(attributes: u8, count: u8, records: &[u8]) -> Vec<u8> {
    let time = 1_790_000_000_000_i64.to_be_bytes();
    let last = [0, 0, 0, count - 1];
    let producer = [0xff_u8; 14];
    let checked =
        join(&[&[0, attributes], &last, &time, &time, &producer, &[0, 0, 0, count], records]);
    let length = checked.len() as u32 + 9;
    let checksum = crc32c::crc32c(&checked);
    // The offset, the length, the leader's epoch and the version precede the checksum.
    join(&[&[0; 8], &length.to_be_bytes(), &[0, 0, 0, 5, 2], &checksum.to_be_bytes(), &checked])
}
