//! The binary header: fixed numbers, then length-prefixed text.

use std::borrow::Cow;

use super::{Command, Encoding, FieldWriter, FrameError, Head, Pairs, push_pair};
use crate::fields::Fields;
use crate::language::Language;

/// Codes that do not fit the header's 16 bits travel cut to them; these get their value back.
const CUT_CODES: [i32; 8] = [42_800, 200_050, 200_051, 200_052, 200_053, 200_054, 200_055, 200_151];

pub(super) fn decode<'a>(header: &'a [u8], body: &'a [u8]) -> Result<Command<'a>, FrameError> {
    let mut reader = Reader { header, at: 0 };
    let cut = i16::from_be_bytes(reader.array()?);
    let code = CUT_CODES.into_iter().find(|code| *code as i16 == cut).unwrap_or_else(|| cut.into());
    let language = Language::from_ordinal(u8::from_be_bytes(reader.array()?));
    let version = i32::from(i16::from_be_bytes(reader.array()?));
    let opaque = i32::from_be_bytes(reader.array()?);
    let flag = i32::from_be_bytes(reader.array()?);
    let (at, len) = reader.text_32()?;
    let remark = (len > 0).then(|| String::from_utf8_lossy(&header[at..at + len]));
    let (start, len) = reader.text_32()?;
    let mut fields = Reader { header: &header[..start + len], at: start };
    let mut pairs = Pairs::new();
    while fields.at < start + len {
        let key = fields.text_16()?;
        let value = fields.text_32()?;
        push_pair(&mut pairs, key, value);
    }
    let fields = Fields::from_parts(header, pairs, true);
    let body = Cow::Borrowed(body);
    let encoding = Encoding::Binary;
    Ok(Command { code, language, version, opaque, flag, remark, fields, body, encoding })
}

struct Reader<'a> {
    header: &'a [u8],
    at: usize,
}

impl Reader<'_> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], FrameError> {
        let bytes = self.header.get(self.at..).and_then(|rest| rest.first_chunk::<N>());
        self.at += N;
        bytes.copied().ok_or(FrameError::BadBinary)
    }

    fn text_16(&mut self) -> Result<(usize, usize), FrameError> {
        let len = i16::from_be_bytes(self.array()?);
        self.text(len.into())
    }

    fn text_32(&mut self) -> Result<(usize, usize), FrameError> {
        let len = i32::from_be_bytes(self.array()?);
        self.text(len)
    }

    fn text(&mut self, len: i32) -> Result<(usize, usize), FrameError> {
        let len = usize::try_from(len).map_err(|_| FrameError::BadBinary)?;
        let at = self.at;
        if len > self.header.len().saturating_sub(at) {
            return Err(FrameError::BadBinary);
        }
        self.at += len;
        Ok((at, len))
    }
}

pub(super) fn encode(
    out: &mut Vec<u8>,
    head: &Head<'_>,
    fields: impl FnOnce(&mut FieldWriter<'_>),
) {
    // The format has 16 bits for code and version; what is over is cut, as every peer expects.
    out.extend_from_slice(&(head.code as i16).to_be_bytes());
    out.push(head.language.ordinal());
    out.extend_from_slice(&(head.version as i16).to_be_bytes());
    out.extend_from_slice(&head.opaque.to_be_bytes());
    out.extend_from_slice(&head.flag.to_be_bytes());
    let remark = head.remark.unwrap_or_default();
    out.extend_from_slice(&length(remark.len()).to_be_bytes());
    out.extend_from_slice(remark.as_bytes());
    let at = out.len();
    out.extend_from_slice(&[0; 4]);
    fields(&mut FieldWriter { out, encoding: Encoding::Binary, count: 0, keep_empty: true });
    let len = length(out.len() - at - 4);
    out[at..at + 4].copy_from_slice(&len.to_be_bytes());
}

#[inline(always)]
pub(super) fn put_field(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    let name = &name[..name.len().min(i16::MAX as usize)];
    out.extend_from_slice(&(name.len() as i16).to_be_bytes());
    out.extend_from_slice(name);
    out.extend_from_slice(&length(value.len()).to_be_bytes());
    out.extend_from_slice(value);
}

#[inline]
fn length(len: usize) -> i32 {
    i32::try_from(len).expect("headers are below 16 MiB")
}
