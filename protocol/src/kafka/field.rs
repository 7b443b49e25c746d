//! The byte strings of a Kafka record. Each follows its length, which is a signed varint.

use crate::varint;

/// Appends a key, a value or a part of a header. Null has the length -1.
#[inline]
pub fn put_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    varint::put_signed(out, field.map_or(-1, |bytes| bytes.len() as i64));
    out.extend_from_slice(field.unwrap_or_default());
}

/// Removes a field from the start of `bytes`. The outer `None` means that the field is incomplete.
#[inline]
pub fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let Ok(length) = usize::try_from(varint::get_signed(bytes)?) else { return Some(None) };
    bytes.split_off(..length).map(Some)
}
