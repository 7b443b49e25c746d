//! The frame of a command: a length word, a header in JSON or binary form, and a body.
//!
//! Decoding borrows the frame (escapes are undone in place); encoding appends to a buffer.
//!
//! A frame is `length u32 | encoding u8, header length u24 | header | body`, in big-endian byte order.
//! The length excludes its own four bytes. Encoding 0 is a JSON header and encoding 1 a binary header;
//! a peer may mix both on one connection. Numbers are accepted where strings are expected, because C++
//! clients send them.

use std::borrow::Cow;

use smallvec::SmallVec;

use crate::fields::{Fields, Header, Pair, Sink, USUAL_HEADER_BYTES};
use crate::language::{Language, version};
use crate::reply::{Refusal, ReplyCode};

mod binary;
mod json;

/// Limit (Connections): Frame of the remoting protocol. A larger request is answered with
/// `MESSAGE_ILLEGAL` and the limit.
///
/// The length word of the frame does not count.
pub const FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The form of a command's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Encoding {
    #[default]
    Json,
    Binary,
}

/// One request or reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command<'a> {
    pub code: i32,
    pub language: Language,
    pub version: i32,
    pub opaque: i32,
    pub flag: i32,
    pub remark: Option<Cow<'a, str>>,
    pub fields: Fields<'a>,
    pub body: Cow<'a, [u8]>,
    pub encoding: Encoding,
}

/// Everything of a command but its fields and body.
#[derive(Debug, Clone, Copy, Default)]
pub struct Head<'a> {
    pub code: i32,
    pub language: Language,
    pub version: i32,
    pub opaque: i32,
    pub flag: i32,
    pub remark: Option<&'a str>,
    pub encoding: Encoding,
}

const REPLY: i32 = 1;
const ONEWAY: i32 = 2;

/// Bytes that are not a command; the connection they came on cannot be trusted any further.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("a frame of {0} bytes is over the limit of {FRAME_BYTES_MAX}")]
    TooLong(u64),
    #[error("a frame of {0} bytes is too short to contain a header")]
    TooShort(usize),
    #[error("the header length is {claimed} bytes, but the frame contains only {present}")]
    HeaderOverrun { claimed: usize, present: usize },
    #[error("unknown header encoding {0}; expected JSON (0) or binary (1)")]
    UnknownEncoding(u8),
    #[error("the JSON header is malformed at byte {0}")]
    BadJson(usize),
    #[error("the binary header is truncated")]
    BadBinary,
}

/// The length of the first frame in `buffer`, its length word included, once that word is there.
///
/// A length over the limit is an error before anything is allocated for it.
pub fn frame_len(buffer: &[u8]) -> Result<Option<usize>, FrameError> {
    let Some(word) = buffer.first_chunk::<4>() else { return Ok(None) };
    let len = u32::from_be_bytes(*word) as usize;
    if len > FRAME_BYTES_MAX {
        return Err(FrameError::TooLong(len as u64));
    }
    Ok(Some(4 + len))
}

/// Whether a whole frame is a reply; unlike decoding this leaves it as it is.
pub fn is_reply(frame: &[u8]) -> Result<bool, FrameError> {
    let header =
        frame.get(5..8).map_or(0, |len| u32::from_be_bytes([0, len[0], len[1], len[2]]) as usize);
    let mut head = frame[..frame.len().min(8 + header)].to_vec();
    Ok(Command::decode(&mut head)?.is_reply())
}

impl<'a> Command<'a> {
    /// Reads one whole frame, length word included.
    pub fn decode(frame: &'a mut [u8]) -> Result<Self, FrameError> {
        let present = frame.len();
        let Some((prefix, rest)) = frame.split_first_chunk_mut::<8>() else {
            return Err(FrameError::TooShort(present));
        };
        let [_, _, _, _, form, len @ ..] = *prefix;
        let claimed = u32::from_be_bytes([0, len[0], len[1], len[2]]) as usize;
        if claimed > rest.len() {
            return Err(FrameError::HeaderOverrun { claimed, present: rest.len() });
        }
        let (header, body) = rest.split_at_mut(claimed);
        match form {
            0 => json::decode(header, body),
            1 => binary::decode(header, body),
            other => Err(FrameError::UnknownEncoding(other)),
        }
    }

    /// A request of ours.
    pub fn request<'h>(code: i32, header: &impl Header<'h>) -> Command<'static> {
        Command {
            code,
            language: Language::Java,
            version: version::OURS,
            opaque: 0,
            flag: 0,
            remark: None,
            fields: Fields::of(header),
            body: Cow::Borrowed(&[]),
            encoding: Encoding::Json,
        }
    }

    /// A successful reply of ours; [`Command::answering`] addresses it.
    pub fn reply<'h>(header: &impl Header<'h>) -> Command<'static> {
        Self::request(ReplyCode::Success.to_wire(), header)
    }

    /// A refusal as a reply.
    pub fn refusal(refusal: Refusal) -> Command<'static> {
        let mut reply = Self::request(refusal.code.to_wire(), &crate::header::Empty {});
        reply.remark = Some(refusal.remark);
        reply
    }

    pub fn with_body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = Cow::Owned(body.into());
        self
    }

    pub fn with_remark(mut self, remark: impl Into<Cow<'a, str>>) -> Self {
        self.remark = Some(remark.into());
        self
    }

    /// Addresses this reply to the request with `opaque`.
    pub fn answering(mut self, opaque: i32, encoding: Encoding) -> Self {
        self.opaque = opaque;
        self.flag |= REPLY;
        self.encoding = encoding;
        self
    }

    pub fn is_reply(&self) -> bool {
        self.flag & REPLY != 0
    }

    pub fn is_oneway(&self) -> bool {
        self.flag & ONEWAY != 0
    }

    pub fn set_oneway(&mut self) {
        self.flag |= ONEWAY;
    }

    pub fn head(&self) -> Head<'_> {
        Head {
            code: self.code,
            language: self.language,
            version: self.version,
            opaque: self.opaque,
            flag: self.flag,
            remark: self.remark.as_deref(),
            encoding: self.encoding,
        }
    }

    pub fn into_owned(self) -> Command<'static> {
        Command {
            remark: self.remark.map(|remark| Cow::Owned(remark.into_owned())),
            fields: self.fields.into_owned(),
            body: Cow::Owned(self.body.into_owned()),
            ..Command {
                code: self.code,
                language: self.language,
                version: self.version,
                opaque: self.opaque,
                flag: self.flag,
                remark: None,
                fields: Fields::default(),
                body: Cow::Borrowed(&[]),
                encoding: self.encoding,
            }
        }
    }

    /// Appends this command as one frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_without_body(out);
        out.extend_from_slice(&self.body);
    }

    /// Appends the part of the frame that precedes the body.
    pub fn encode_without_body(&self, out: &mut Vec<u8>) {
        encode(
            out,
            &self.head(),
            |sink| {
                sink.keep_empty = self.fields.was_sent();
                for (name, value) in self.fields.iter() {
                    sink.put_bytes(name, value);
                }
            },
            self.body.len(),
        );
    }
}

impl Head<'_> {
    /// The head of our reply to the request with `opaque`.
    pub const fn reply(code: ReplyCode, opaque: i32, encoding: Encoding) -> Self {
        Self {
            code: code.to_wire(),
            language: Language::Java,
            version: version::OURS,
            opaque,
            flag: REPLY,
            remark: None,
            encoding,
        }
    }
}

/// Takes the fields of a frame under construction.
#[derive(Debug)]
pub struct FieldWriter<'o> {
    out: &'o mut Vec<u8>,
    encoding: Encoding,
    count: usize,
    /// An empty list is written too.
    keep_empty: bool,
}

impl Sink for FieldWriter<'_> {
    #[inline]
    fn put(&mut self, name: &str, value: &[u8]) {
        self.put_bytes(name.as_bytes(), value);
    }
}

impl FieldWriter<'_> {
    /// Like [`Sink::put`], but always inlined, so that the compiler checks and copies a constant name.
    #[inline(always)]
    pub fn put_bytes(&mut self, name: &[u8], value: &[u8]) {
        match self.encoding {
            Encoding::Json => json::put_field(self.out, self.count == 0, name, value),
            Encoding::Binary => binary::put_field(self.out, name, value),
        }
        self.count += 1;
    }
}

/// Appends a frame up to its body; `body_len` bytes of body must follow.
pub fn encode(
    out: &mut Vec<u8>,
    head: &Head<'_>,
    fields: impl FnOnce(&mut FieldWriter<'_>),
    body_len: usize,
) {
    let start = out.len();
    out.reserve(USUAL_HEADER_BYTES);
    out.extend_from_slice(&[0; 8]);
    match head.encoding {
        Encoding::Json => json::encode(out, head, fields),
        Encoding::Binary => binary::encode(out, head, fields),
    }
    let header_len = out.len() - start - 8;
    let frame_len = u32::try_from(4 + header_len + body_len).expect("frames are below 4 GiB");
    let form = match head.encoding {
        Encoding::Json => 0,
        Encoding::Binary => 1 << 24,
    };
    out[start..start + 4].copy_from_slice(&frame_len.to_be_bytes());
    let marked = u32::try_from(header_len).expect("headers are below 16 MiB") | form;
    out[start + 4..start + 8].copy_from_slice(&marked.to_be_bytes());
}

type Pairs = SmallVec<Pair, 20>;

/// Adds a pair, given the start and the length of its key and of its value.
#[inline]
fn push_pair(pairs: &mut Pairs, key: (usize, usize), value: (usize, usize)) {
    // A header is below 16 MiB, so that its positions fit 32 bits.
    let narrow = |(at, len): (usize, usize)| (at as u32, len as u32);
    // The pair is written in place. As an argument, it is stored in four parts and loaded as one, which stalls the CPU.
    *pairs.push_mut(Pair::default()) = Pair { key: narrow(key), value: narrow(value) };
}

#[cfg(test)]
mod tests;
