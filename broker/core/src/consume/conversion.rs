//! Converts stored records that a remoting client cannot decode. The log keeps them unchanged.
//!
//! The Java client silently drops the rest of a pull at the first such record, and then commits an
//! offset beyond it.

use std::borrow::Cow;
use std::io::Write as _;

use broker_state::error::failed;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::ZlibEncoder;
use protocol::compression::decompress;
use protocol::frame::{Command, FRAME_BYTES_MAX};
use protocol::language::{Language, version};
use protocol::properties::{self, name as property};
use protocol::record::{self, Record, V1_TOPIC_BYTES_MAX, body_crc, sys_flag};
use protocol::reply::Refusal;
use protocol::request::RequestCode;
use protocol::whole_batch::Kind;
use store::Filter;

use crate::threads::Threads;

/// Every FerroMQ process announces itself as a Java client of this release (5.5.0) or a later one.
const OWN_VERSION_MIN: i32 = 513;
/// Bodies are sent decompressed while the response stays below this size, and with zlib beyond it.
const PLAIN_RESPONSE_BYTES_MAX: usize = 8 << 20;
/// Leaves room for the header in a frame.
const RESPONSE_BYTES_MAX: usize = FRAME_BYTES_MAX - (64 << 10);
/// No bytes, compressed with zlib.
const EMPTY_ZLIB: &[u8] = &[0x78, 0x9c, 0x03, 0x00, 0x00, 0x00, 0x00, 0x01];
const COMPRESSION_FLAGS: i32 = sys_flag::COMPRESSED | sys_flag::COMPRESSION_MASK;

/// The kinds of records that a client decodes correctly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reader {
    /// Java clients turn an empty body into `null`, on which the consumers of 4.x fail.
    empty_bodies: bool,
    lz4_and_zstd: bool,
    /// Whether the client opens RocketMQ's batches itself. Only a pull can return several messages in
    /// the place of one.
    whole_batches: bool,
    long_topics: bool,
}

impl Reader {
    /// A client of this language and release.
    pub fn new(language: Language, release: i32) -> Self {
        let is_java = language == Language::Java;
        Self {
            empty_bodies: !is_java,
            lz4_and_zstd: is_java && release >= version::V4_9_4,
            whole_batches: false,
            long_topics: is_java && release >= version::V5_0_0,
        }
    }

    /// The sender of a request that reads messages. Returns `None` for a FerroMQ process, which
    /// copies and repairs records and so needs them as they are stored. It differs from the Java
    /// client only in the fields that it sends.
    pub(crate) fn of(request: &Command<'_>) -> Option<Self> {
        use RequestCode as Code;
        let has = |field| request.fields.get(field).is_some();
        let is_java_since = |first| request.language == Language::Java && request.version >= first;

        let mut reader = Self::new(request.language, request.version);
        let is_client = match Code::from_wire(request.code)? {
            Code::PullMessage | Code::LitePullMessage => {
                reader.whole_batches = is_java_since(version::V5_0_0);
                has("maxMsgBytes") && has("expressionType")
            }
            Code::PopMessage | Code::PopLiteMessage | Code::PeekMessage => {
                // RocketMQ's proxy names no broker. It forwards bodies unchanged, and not all of
                // its clients read zlib.
                reader.empty_bodies |= !has("bname");
                has("bname")
            }
            Code::ViewMessageById => has("topic"),
            // All of FerroMQ's callers decompress the results of a query.
            _ => true,
        };
        (is_client || !is_java_since(OWN_VERSION_MIN)).then_some(reader)
    }

    /// Whether the client needs any of these records in another form.
    pub(crate) fn needs_conversion(&self, slices: &[Bytes]) -> bool {
        records(slices).any(|record| !self.reads(record))
    }

    /// The records in a form that the client reads. It may decompress many megabytes, so it belongs
    /// on the blocking pool.
    pub(crate) fn convert(&self, slices: &[Bytes]) -> Result<Bytes, Refusal> {
        let mut out = Vec::new();
        let mut unread = slices.iter().map(Bytes::len).sum::<usize>();
        for record in records(slices) {
            unread -= record.len();
            self.write(record, unread, &mut out)?;

            if out.len() > RESPONSE_BYTES_MAX {
                return Err(failed(format_args!(
                    "this client cannot read the compression of these messages, and after \
                     conversion they exceed the limit of {RESPONSE_BYTES_MAX} bytes; request \
                     fewer messages at a time"
                )));
            }
        }
        Ok(out.into())
    }

    /// Like `convert`, for a worker thread. Records that need no conversion are returned
    /// at once.
    pub async fn converted(
        reader: Option<Self>,
        slices: Vec<Bytes>,
        threads: &Threads,
    ) -> Result<Vec<Bytes>, Refusal> {
        let Some(reader) = reader.filter(|reader| reader.needs_conversion(&slices)) else {
            return Ok(slices);
        };
        // The box keeps the futures of waiting pops small.
        let convert = move || reader.convert(&slices);
        let work = Box::pin(threads.run(PLAIN_RESPONSE_BYTES_MAX, convert, Bytes::len));
        Ok(vec![work.await?])
    }

    fn reads(&self, bytes: &[u8]) -> bool {
        let Ok((record, _)) = Record::decode(bytes) else { return true };
        self.reads_body(&record) && (self.long_topics || record.topic.len() <= V1_TOPIC_BYTES_MAX)
    }

    /// Clients select the decompressor by the flags, which are the same for zlib and for the gzip
    /// of gRPC clients.
    fn reads_body(&self, record: &Record<'_>) -> bool {
        if record.sys_flag & sys_flag::COMPRESSED == 0 {
            return self.empty_bodies || !record.body.is_empty();
        }
        match (record.sys_flag & sys_flag::COMPRESSION_MASK, record.body) {
            (0 | sys_flag::COMPRESSION_ZLIB, [method, check, ..]) => {
                method & 0x0f == 8 && u16::from_be_bytes([*method, *check]).is_multiple_of(31)
            }
            (sys_flag::COMPRESSION_LZ4, [0x04, 0x22, 0x4d, 0x18, ..])
            | (sys_flag::COMPRESSION_ZSTD, [0x28, 0xb5, 0x2f, 0xfd, ..]) => self.lz4_and_zstd,
            _ => false,
        }
    }

    /// Appends one record to a response in which `unread` more bytes follow.
    fn write(&self, bytes: &[u8], unread: usize, out: &mut Vec<u8>) -> Result<(), Refusal> {
        let Ok((mut record, _)) = Record::decode(bytes) else { return Ok(()) };
        let body;
        if !self.reads_body(&record) {
            let room = PLAIN_RESPONSE_BYTES_MAX.saturating_sub(out.len() + unread);
            let converted = self.body(&record, room)?;
            body = converted.bytes;
            record.sys_flag = (record.sys_flag & !COMPRESSION_FLAGS) | converted.flags;
            record.body = &body;
            record.body_crc = body_crc(&body);
        }

        if !self.long_topics && record.topic.len() > V1_TOPIC_BYTES_MAX {
            // Only retries and dead letters have such names. A consumer shows a retry under its
            // original topic anyway.
            let original = properties::get_str(record.properties, property::RETRY_TOPIC);
            let topic = original.unwrap_or(record.topic);
            record.topic = topic.get(..V1_TOPIC_BYTES_MAX).unwrap_or(topic);
        }
        record.encode_into(out).map(drop).map_err(failed)
    }

    /// A body that the client reads. A body that cannot be decompressed is delivered with the bytes
    /// that its producer sent.
    fn body<'a>(&self, record: &Record<'a>, room: usize) -> Result<Body<'a>, Refusal> {
        let is_compressed = record.sys_flag & sys_flag::COMPRESSED != 0;
        let plain = is_compressed.then(|| decompress(record.body).ok()).flatten();
        let plain = plain.map_or(Cow::Borrowed(record.body), Cow::Owned);

        if plain.is_empty() && !self.empty_bodies {
            return Ok(Body { bytes: EMPTY_ZLIB.into(), flags: sys_flag::COMPRESSED });
        }
        if plain.len() <= room.max(record.body.len()) {
            return Ok(Body { bytes: plain, flags: 0 });
        }

        let mut zlib = ZlibEncoder::new(Vec::new(), Compression::default());
        let zlib = zlib.write_all(&plain).and_then(|()| zlib.finish()).map_err(failed)?;
        Ok(Body { bytes: zlib.into(), flags: sys_flag::COMPRESSED })
    }
}

/// A filter for the pull of a client, which gets RocketMQ's batches whole if it opens them itself.
pub(crate) struct ForReader<F>(pub(crate) Option<Reader>, pub(crate) F);

impl<F: Filter> Filter for ForReader<F> {
    fn by_tags(&mut self, tags_code: i64) -> bool {
        self.1.by_tags(tags_code)
    }

    fn wants_records(&self) -> bool {
        self.1.wants_records()
    }

    fn by_record(&mut self, record: &[u8]) -> bool {
        self.1.by_record(record)
    }

    fn takes_whole(&self, kind: Kind) -> bool {
        kind == Kind::RocketMq && self.0.is_some_and(|reader| reader.whole_batches)
    }
}

/// The converted body of a record.
struct Body<'a> {
    bytes: Cow<'a, [u8]>,
    /// Its compression bits of the system flag.
    flags: i32,
}

/// The encoded records of a response. No record spans two slices.
fn records(slices: &[Bytes]) -> impl Iterator<Item = &[u8]> {
    slices.iter().flat_map(|slice| {
        let mut rest = &slice[..];
        std::iter::from_fn(move || {
            let first;
            (first, rest) = rest.split_at(record::peek(rest).ok()?);
            Some(first)
        })
    })
}

/// The body of the response to a query or a view. It may block.
pub(crate) fn for_request(request: &Command<'_>, records: Bytes) -> Result<Bytes, Refusal> {
    let slices = std::slice::from_ref(&records);
    match Reader::of(request).filter(|reader| reader.needs_conversion(slices)) {
        Some(reader) => reader.convert(slices),
        None => Ok(records),
    }
}
