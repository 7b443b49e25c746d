//! Stores the special kinds of records that every client must be able to read.

use anyhow::{Context as _, Result};
use protocol::header::send::Send;
use protocol::header::topic::CreateTopic;
use protocol::message::BatchEntry;
use protocol::properties;
use protocol::record::sys_flag::{COMPRESSED, COMPRESSION_LZ4, COMPRESSION_ZLIB, COMPRESSION_ZSTD};
use protocol::request::RequestCode;

use crate::ask;
use crate::wire::{Wire, success};

/// The client case that reads the topic of [`store_bodies`].
pub const BODIES: &str = "stored-bodies";
/// The client case that reads the topic of [`store_batch`].
pub const BATCH: &str = "stored-batch";

/// The key, the system flag and the body in hex. The compressed bodies are `order ` a thousand times.
pub const RECORDS: [(&str, i32, &str); 8] = [
    ("a", 0, "61"),
    ("deleted", 0, ""),
    (
        "gzip",
        COMPRESSED,
        "1f8b0800000000000203edc4211100000804b02a8403fd77f41784c06e62d99eadd8b66ddbb66ddbb6edc70773b3911970170000",
    ),
    (
        "zlib",
        COMPRESSED | COMPRESSION_ZLIB,
        "785eedc4211100000804b02a8403fd77f41784c06e62d99eadd8b66ddbb66ddbb6edc7078a23bad9",
    ),
    (
        "lz4",
        COMPRESSED | COMPRESSION_LZ4,
        "04224d18607073270000006f6f72646572200600ffffffffffffffffffffffffffffffffffffffffffffff6950726465722000000000",
    ),
    ("zstd", COMPRESSED | COMPRESSION_ZSTD, "28b52ffd0058740000306f726465722001006797be1401010000"),
    ("damaged", COMPRESSED, "64616d61676564"),
    ("b", 0, "62"),
];

/// Creates a compacted topic with [`RECORDS`].
pub fn store_bodies(wire: &mut Wire, topic: &str) -> Result<()> {
    create(wire, topic, "+cleanup.policy=COMPACTION")?;
    for (key, sys_flag, body) in RECORDS {
        let body = const_hex::decode(body).context("a body in hex")?;
        let text = String::from_utf8(properties::encode([("KEYS", key)]))?;
        let header = Send { sys_flag, properties: Some(&text), ..Send::plain("tests", topic, 0) };
        let request = ask::send(RequestCode::SendMessageV2, &header, body);
        success(request.code, wire.call(request)?)?;
    }
    Ok(())
}

/// Creates a topic with the messages `a`, `b` and `c` in one record.
pub fn store_batch(wire: &mut Wire, topic: &str) -> Result<()> {
    create(wire, topic, "+queue.type=BatchCQ")?;
    let mut batch = Vec::new();
    for body in [b"a", b"b", b"c"] {
        BatchEntry { flag: 0, body, properties: b"" }.encode_into(&mut batch)?;
    }
    let properties = Some("UNIQ_KEY\u{1}0A0B0C\u{2}");
    let header = Send { batch: true, properties, ..Send::plain("tests", topic, 0) };
    let request = ask::send(RequestCode::SendBatchMessage, &header, batch);
    let reply = success(request.code, wire.call(request)?)?;
    reply.fields.get("batchUniqId").context("the batch was not stored as one record")?;
    Ok(())
}

fn create(wire: &mut Wire, topic: &str, attribute: &str) -> Result<()> {
    let attributes = Some(format!("+message.type=NORMAL,{attribute}"));
    wire.ask(&CreateTopic { attributes, ..ask::topic(topic, 1) }).map(drop)
}
